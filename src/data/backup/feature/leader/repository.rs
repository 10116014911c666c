//! The leader's access to the repository and to nodes.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use stead_feature::calls::within;
use stead_feature::{Store, fail};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::Node;
use stead_state::{Table, Topic};
use stead_sys::error::{ErrorKind, split_hint};
use stead_sys::sort::Order as _;
use stead_sys::{remove_tree, tasks};

use super::records::Settings;
use crate::Session;
use crate::catalog::Catalog;
use crate::feature::Backups;
pub(crate) use crate::placement::is_alive;

/// Time in which a request must have read the manifests.
const READ_TIMEOUT: Duration = Duration::from_mins(5);

pub(crate) async fn open(cx: &Backups, settings: &Settings) -> NodeApiResult<Session> {
    Ok(Session::open(&settings.repository().options(cx)).await?)
}

/// Reads the manifests for a request, beside the running operation.
pub(super) async fn read_catalog(cx: &Backups, settings: &Settings) -> NodeApiResult<Catalog> {
    let read = async {
        let _reading = cx.reading.lock().await;
        Ok(Catalog::read(&mut open(cx, settings).await?).await?)
    };
    within(READ_TIMEOUT, "failed to list the backups: timed out", read).await?
}

/// Like [`read_catalog`]. An error names another target, if there is one.
pub(super) async fn read_for_restore(
    cx: &Backups,
    store: &Store,
    settings: &Settings,
) -> NodeApiResult<Catalog> {
    let other = Settings::all(store)?.into_iter().map(|it| it.name).find(|it| *it != settings.name);
    read_catalog(cx, settings).await.map_err(|error| {
        let Some(other) = other else { return error };
        let lead = if split_hint(&error.text).1.is_some() { "or" } else { "hint:" };
        fail(
            error.kind,
            format!("{}; {lead} read another target with `-target {other}`", error.text),
        )
    })
}

/// Returns all nodes, by name.
pub(crate) fn nodes(store: &Store) -> Vec<Arc<Node>> {
    let mut nodes: Vec<Arc<Node>> = store.0.state().nodes().cloned().collect();
    nodes.order_by(|a, b| a.name.cmp(&b.name));
    nodes
}

/// Runs a request to a node until it ends or the node misses its heartbeat.
pub(crate) async fn on_node<T>(
    store: &Store,
    node: &Node,
    request: impl Future<Output = NodeApiResult<T>>,
) -> NodeApiResult<T> {
    let lost = async {
        let changes = store.0.watch().wait_for(&[Topic::Table(Table::Nodes)]);
        while store.0.state().node(&node.id).is_some_and(|node| is_alive(node)) {
            changes.changed().await;
        }
    };
    tokio::select! {
        biased;
        () = lost => Err(fail(ErrorKind::Unavailable, format!("node {} is down", node.name))),
        result = request => result,
    }
}

/// The temporary directory of the running operation. It is deleted when dropped.
pub(crate) struct Scratch(PathBuf);

impl Scratch {
    /// Creates the directory, and deletes the one that a killed agent left.
    pub(crate) async fn create(store: &Store) -> NodeApiResult<Self> {
        let path = store.0.directory().join("backup-scratch");
        let create = move || {
            if path.exists() {
                remove_tree::remove(&path)?;
            }
            DirBuilder::new().mode(0o700).create(&path)?;
            Ok(Self(path))
        };
        tasks::blocking(create).await.map_err(|error| Self::error(&error))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn error(cause: &io::Error) -> NodeApiError {
        fail(ErrorKind::Internal, format!("failed to write temporary files: {cause}"))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = remove_tree::remove(&self.0) {
            tracing::warn!(%error, "failed to delete the temporary files of a backup");
        }
    }
}
