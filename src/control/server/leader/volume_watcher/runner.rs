//! The volume watcher's loop. Each step runs as a task of its own, so a plugin that hangs delays only
//! its own volume. Without a volume in use, only a change to a record wakes the loop.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;
use stead_model::csi::{
    CapacityRange, ControllerPublished, NodeCall, NodeInfo, PluginInfo, Volume,
};
use stead_model::{AllocId, Allocation, Index, NodeId, NodeStatus};
use stead_state::records::RECORD_TOPIC;
use stead_state::watch::WatchGuard;
use stead_state::{State, Table, Topic};
use stead_sys::tasks::TaskSet;

use super::retries::Retries;
use super::{Completion, Step, View, complete, fail, is_shared_attachment, steps};
use crate::endpoint::csi::controller::{Controller, check_size};
use crate::leader::event_loop::{mailbox, sleep_until, steady_now};
use crate::{Server, ServerError};

impl View for State {
    fn allocation(&self, id: &AllocId) -> Option<Arc<Allocation>> {
        self.alloc(id).cloned()
    }

    fn live_on(&self, node: &NodeId) -> Vec<Arc<Allocation>> {
        self.allocs_by_node_non_terminal(node).cloned().collect()
    }

    fn status(&self, node: &NodeId) -> Option<NodeStatus> {
        self.node(node).map(|node| node.status)
    }

    fn node_info(&self, node: &NodeId, plugin: &str) -> Option<NodeInfo> {
        PluginInfo::node_plugin(self.node(node)?, plugin)?.node_info
    }
}

/// Runs the steps of all volumes until the tasks are stopped.
pub(crate) async fn run(server: Server, tasks: TaskSet) {
    let stop = tasks.stop_token();
    let (finished, mut results) = mailbox::<((String, Step), bool)>();
    let records = server.watch().wait_for(&[RECORD_TOPIC]);
    let mut cluster: Option<WatchGuard> = None;
    let mut retries = Retries::new();
    let mut busy: Vec<Volume> = Vec::new();
    let (mut records_index, mut nodes_index): (Index, Index) = (0, 0);
    stop.run_until_cancelled(server.delete_unused_csi_secrets()).await;
    loop {
        let state = server.state();
        if std::mem::replace(&mut records_index, state.records_index()) != records_index {
            busy = state.csi_volumes().filter(|one| one.is_in_use() || one.deleting).collect();
            server.wake_drainer();
        }
        if busy.is_empty() {
            cluster = None;
        } else if cluster.is_none() {
            let topics = [Table::Allocs, Table::Nodes].map(Topic::Table);
            cluster = Some(server.watch().wait_for(&topics));
            // Read again, so that no change before the registration is missed.
            continue;
        }
        if std::mem::replace(&mut nodes_index, state.table_index(Table::Nodes)) != nodes_index {
            retries.reset();
        }
        for work in retries.start(wanted_steps(&busy, &state), steady_now()) {
            let (server, finished, stop) = (server.clone(), finished.clone(), stop.clone());
            tasks.spawn("volume", async move {
                let result = stop.run_until_cancelled(perform(&server, &work.0, &work.1)).await;
                let _ended = finished.send((work, matches!(result, Some(Ok(()))))).await.is_err();
            });
        }
        drop(state);
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            Some((work, has_succeeded)) = results.recv() => retries.finish(&work, has_succeeded, steady_now()),
            () = records.changed() => {}
            () = changed(cluster.as_ref()) => {}
            () = sleep_until(retries.deadline()) => {}
        }
    }
}

fn wanted_steps(volumes: &[Volume], state: &State) -> BTreeSet<(String, Step)> {
    let mut wanted = BTreeSet::new();
    for volume in volumes {
        wanted.extend(steps(volume, state).into_iter().map(|step| (volume.key(), step)));
    }
    wanted
}

async fn changed(guard: Option<&WatchGuard>) {
    match guard {
        Some(guard) => guard.changed().await,
        None => std::future::pending().await,
    }
}

/// Performs `step` if the volume `key` still needs it, and records the result.
pub(crate) async fn perform(server: &Server, key: &str, step: &Step) -> Result<(), ServerError> {
    let _lock = match step {
        Step::Attach(_) | Step::Detach(_) | Step::CancelDelete => {
            Some(server.lock_csi_volume(key).await)
        }
        Step::Unpublish(_) | Step::Abandon(_) | Step::BeginDetach(_) | Step::Expand(..) => None,
    };
    // A deposed leader must not act on an outdated record.
    if !server.raft().is_newest().await {
        return Err(ServerError::NoLeader);
    }
    let volume = {
        let state = server.state();
        let volume = state.record::<Volume>(key).map(|stored| stored.value);
        volume.filter(|volume| steps(volume, &*state).contains(step))
    };
    let Some(volume) = volume else { return Ok(()) };
    let result = call(server, &volume, step).await;
    let record = |state: &State, current: &mut Volume| {
        // The volume may have been deregistered and registered again.
        if current.create_index != volume.create_index {
            return;
        }
        match &result {
            Ok(done) => complete(current, step, done, state),
            Err(error) => fail(current, step, &error.to_string()),
        }
    };
    let updated = server.update_csi_volume(key, record).await?;
    let has_changed = updated.is_some_and(|((), now)| now.problems() != volume.problems());
    if let (Err(error), true) = (&result, has_changed) {
        tracing::warn!(volume = key, ?step, %error, "CSI volume operation failed; retrying");
    }
    result.map(drop)
}

async fn call(server: &Server, volume: &Volume, step: &Step) -> Result<Completion, ServerError> {
    match step {
        Step::Attach(node) => return attach(server, volume, node).await,
        Step::Detach(node) => detach(server, volume, node).await?,
        Step::Unpublish(alloc) => unpublish(server, volume, alloc).await?,
        Step::Expand(alloc, bytes) => expand(server, volume, alloc, *bytes).await?,
        Step::Abandon(_) | Step::BeginDetach(_) | Step::CancelDelete => {}
    }
    Ok(Completion::Done)
}

/// Returns the controller for an attachment, or `None` if the plugin does not attach volumes.
fn attacher(
    server: &Server,
    volume: &Volume,
    node: &NodeId,
) -> Result<Option<Controller>, ServerError> {
    if !volume.attachments.get(node).is_some_and(|attachment| attachment.needs_controller) {
        return Ok(None);
    }
    let controller = server.csi_controller(&volume.plugin_id)?;
    Ok(controller.info.supports_attach_detach.then_some(controller))
}

async fn attach(
    server: &Server,
    volume: &Volume,
    node: &NodeId,
) -> Result<Completion, ServerError> {
    let found = attacher(server, volume, node)?.zip(volume.attachments.get(node));
    let Some((controller, attachment)) = found else { return Ok(Completion::Done) };
    let credentials = server.csi_credentials(volume)?;
    let claim = volume.claims.iter().find(|(_, claim)| claim.node_id == *node);
    let options = claim.and_then(|(id, claim)| server.requested_mount_options(id, claim));
    let call = NodeCall::ControllerPublish {
        plugin_id: volume.plugin_id.clone(),
        external_id: volume.remote_id().to_owned(),
        external_node_id: attachment.external_node_id.clone(),
        capability: credentials.capability(volume, attachment.capability, options.as_ref()),
        read_only: controller.info.supports_read_only_attach
            && !attachment.capability.access_mode.is_writable(),
        context: volume.context.clone(),
        secrets: credentials.secrets.clone(),
    };
    let published: ControllerPublished =
        server.call_plugin(&controller.node, call, &credentials).await?;
    check_size("publish context", &published)?;
    Ok(Completion::Published(published.publish_context))
}

async fn detach(server: &Server, volume: &Volume, node: &NodeId) -> Result<(), ServerError> {
    if is_shared_attachment(volume, node) {
        return Ok(());
    }
    let found = attacher(server, volume, node)?.zip(volume.attachments.get(node));
    let Some((controller, attachment)) = found else { return Ok(()) };
    let credentials = server.csi_credentials(volume)?;
    let call = NodeCall::ControllerUnpublish {
        plugin_id: volume.plugin_id.clone(),
        external_id: volume.remote_id().to_owned(),
        external_node_id: attachment.external_node_id.clone(),
        secrets: credentials.secrets.clone(),
    };
    server.call_plugin::<Value>(&controller.node, call, &credentials).await.map(drop)
}

async fn unpublish(server: &Server, volume: &Volume, alloc: &AllocId) -> Result<(), ServerError> {
    let Some(claim) = volume.claims.get(alloc) else { return Ok(()) };
    let call = NodeCall::NodeDetach {
        plugin_id: volume.plugin_id.clone(),
        namespace: volume.namespace.clone(),
        volume_id: volume.id.clone(),
        alloc_id: alloc.clone(),
    };
    // The call needs no credentials, but its error may quote them.
    let credentials = server.csi_credentials(volume).unwrap_or_default();
    server.call_plugin::<Value>(&claim.node_id, call, &credentials).await.map(drop)
}

async fn expand(
    server: &Server,
    volume: &Volume,
    alloc: &AllocId,
    bytes: i64,
) -> Result<(), ServerError> {
    let Some(claim) = volume.claims.get(alloc) else { return Ok(()) };
    let credentials = server.csi_credentials(volume)?;
    let options = server.requested_mount_options(alloc, claim);
    let call = NodeCall::NodeExpand {
        plugin_id: volume.plugin_id.clone(),
        namespace: volume.namespace.clone(),
        volume_id: volume.id.clone(),
        external_id: volume.remote_id().to_owned(),
        alloc_id: alloc.clone(),
        capacity: CapacityRange { required_bytes: bytes, limit_bytes: 0 },
        capability: credentials.capability(volume, claim.capability, options.as_ref()),
        secrets: credentials.secrets.clone(),
    };
    server.call_plugin::<Value>(&claim.node_id, call, &credentials).await.map(drop)
}
