//! Keeps a service that last ran on another node from starting without the data of its bind mounts.
//!
//! A source with content counts as the data: a move, a restore or the operator has put it there. An
//! empty one counts after a move, or if it was created or touched since the service left that node.
//! Only a start with a missing or empty source calls the servers.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use stead_model::JobType;
use stead_model::ephemeral_disk::{DatedSource, ServerCall};
use stead_sys::clock;
use stead_sys::error::ErrorKind;

use super::{data_paths, inspect, paths};
use crate::ClientEndpoint;
use crate::context::ClientContext;
use crate::fingerprint::is_on_network_share;
use crate::task::prepare::TaskRef;

/// Stands for the age of a source that does not exist.
const MISSING: i64 = i64::MAX;

/// Returns the cause and its fix if one of the `writable` sources has stayed on another node.
pub(super) async fn check(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    writable: &[PathBuf],
) -> Option<String> {
    let (TaskRef { alloc, job, .. }, data) = (task_ref, data_paths(client, writable));
    if data.is_empty()
        || job.kind != JobType::Service
        || !client.strict_binds.load(Ordering::Relaxed)
        || !paths::is_first_start(&client.journal, task_ref)
    {
        return None;
    }
    // Claims protect the data of volumes.
    let node = Arc::clone(&client.node.borrow());
    let is_bind =
        move |path: &PathBuf| node.host_volumes.values().all(|it| !path.starts_with(&it.path));
    let oldest = move || {
        let age = |path: &PathBuf| {
            if is_missing(path) {
                Some(MISSING)
            } else {
                empty_nanos(path).filter(|_| is_bind(path))
            }
        };
        Ok(data.into_iter().filter_map(|path| Some((age(&path)?, path))).max())
    };
    let (age, path) = inspect(oldest).await?;
    let call = ServerCall::Sources(alloc.id.clone());
    let cause = match client.call_server::<Vec<DatedSource>>(call).await {
        Ok(mut sources) => {
            let last = sources.pop().filter(|last| last.source.node != alloc.node_id)?;
            if age < last.left_nanos.unwrap_or(MISSING) {
                return None;
            }
            let node = last.source.node_name;
            format!(
                "the task last ran on node {node}; hint: copy or restore the data to this node, \
                 return the job to {node} with a `constraint` and then use `stead job move`"
            )
        }
        // The upstream has no volume calls.
        Err(error) if matches!(error.kind, ErrorKind::NotFound) => return None,
        Err(error) => {
            format!("the task's last node is unknown: {}; hint: wait for the servers", error.reason)
        }
    };
    let (state, verb) =
        if age == MISSING { ("does not exist", "create") } else { ("is empty", "`touch`") };
    Some(format!(
        "{} {state}, and {cause}, or {verb} the directory to start without the data",
        path.display()
    ))
}

/// Whether `path` is absent, and would hold local data. Blocks.
fn is_missing(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
        && path.extension().is_none_or(|it| it != "sock" && it != "socket")
        && !path.ancestors().find(|it| it.exists()).is_some_and(is_on_network_share)
}

/// Returns the time since the last change of an empty local directory. Blocks.
fn empty_nanos(path: &Path) -> Option<i64> {
    let is_empty = path.read_dir().ok()?.flatten().all(|entry| entry.file_name() == "lost+found");
    let meta = path.metadata().ok().filter(|_| is_empty && !is_on_network_share(path))?;
    let changed = meta.ctime().saturating_mul(1_000_000_000).saturating_add(meta.ctime_nsec());
    Some(clock::unix_nanos().saturating_sub(changed))
}

impl ClientEndpoint {
    /// Keeps a default of version 0.2.0: a task from another node gets a new directory for a bind
    /// mount whose source is missing.
    pub fn relax_bind_rules(&self) {
        self.client.strict_binds.store(false, Ordering::Relaxed);
    }
}
