//! Keeps a service that last ran on another node from starting without the data of its bind mounts.
//!
//! A source that exists counts as the data: a move, a restore or the operator has put it there.
//! Only a start with a missing source calls the servers.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use stead_model::JobType;
use stead_model::ephemeral_disk::{ServerCall, Source};
use stead_sys::error::ErrorKind;

use super::{data_paths, inspect, paths};
use crate::ClientEndpoint;
use crate::context::ClientContext;
use crate::fingerprint::is_on_network_share;
use crate::task::prepare::TaskRef;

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
    let path = inspect(move || Ok(data.into_iter().find(|path| is_missing(path)))).await?;
    let call = ServerCall::Sources(alloc.id.clone());
    let cause = match client.call_server::<Vec<Source>>(call).await {
        Ok(mut sources) => {
            let node = sources.pop().filter(|last| last.node != alloc.node_id)?.node_name;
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
    Some(format!(
        "{} does not exist, and {cause}, or create the directory to start without the data",
        path.display()
    ))
}

/// Whether `path` is absent, and would hold local data. Blocks.
fn is_missing(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
        && path.extension().is_none_or(|it| it != "sock" && it != "socket")
        && !path.ancestors().find(|it| it.exists()).is_some_and(is_on_network_share)
}

impl ClientEndpoint {
    /// Keeps a default of version 0.2.0: a task from another node gets a new directory for a bind
    /// mount whose source is missing.
    pub fn relax_bind_rules(&self) {
        self.client.strict_binds.store(false, Ordering::Relaxed);
    }
}
