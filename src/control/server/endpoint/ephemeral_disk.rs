//! Relays an ephemeral disk from the node of a predecessor to the node of its successor, and
//! finds the node that last wrote the bind mounts of an allocation.

use std::time::Duration;

use serde_json::Value;
use stead_model::bind_mount::bind_mounts;
use stead_model::ephemeral_disk::{DatedSource, ServerCall, Source, is_sticky, predecessors};
use stead_model::volume_call::encode;
use stead_model::volume_claim::VolumeClaim;
use stead_model::{AllocId, Allocation, NodeId, NodeStatus, Task};
use stead_scheduler::release::Release;
use stead_state::State;

use crate::{Server, ServerError};

/// Time that the predecessor's node has to respond to one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

impl Server {
    /// Handles a call from `node` about the disk of one of its allocations.
    pub(crate) async fn disk_call(
        &self,
        node: &NodeId,
        call: ServerCall,
    ) -> Result<Value, ServerError> {
        match call {
            ServerCall::Sources(alloc) => {
                Ok(encode(&self.disk_sources(node, &alloc, self.has_strict_volumes())?)?)
            }
            ServerCall::Forward { alloc, call } => {
                let sources = self.disk_sources(node, &alloc, false)?;
                let Some(DatedSource { source, .. }) =
                    sources.iter().find(|one| one.source.alloc == call.source)
                else {
                    let (alloc, source) = (alloc.short(), call.source.short());
                    let text = format!("alloc {alloc} does not replace alloc {source}");
                    return Err(ServerError::Denied(text));
                };
                self.call_node(&source.node, call, CALL_TIMEOUT).await
            }
        }
    }

    /// With `binds`, the source of a group without a sticky disk is its [`last_writer`].
    fn disk_sources(
        &self,
        node: &NodeId,
        id: &AllocId,
        binds: bool,
    ) -> Result<Vec<DatedSource>, ServerError> {
        let state = self.state();
        let alloc = state.alloc(id).filter(|alloc| alloc.node_id == *node && !alloc.is_terminal());
        let Some(alloc) = alloc else {
            return Err(ServerError::Denied(format!("alloc {} has been stopped", id.short())));
        };
        let was_moved = self.volume_claims(&alloc.job_key()).iter().any(|it| {
            it.volume == VolumeClaim::MOVED && it.node_id == *node && it.group == alloc.task_group
        });
        let source = |previous: &Allocation| {
            let is_reachable = state.node(&previous.node_id).is_some_and(|node| {
                !matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected)
                    && !Release::V0_2.is_after_node(node)
            });
            let source = Source {
                alloc: previous.id.clone(),
                node: previous.node_id.clone(),
                node_name: previous.node_name.clone(),
                is_reachable,
            };
            let left = previous.modify_time.min(alloc.create_time);
            DatedSource {
                source,
                left_nanos: (!was_moved).then(|| crate::now().0.saturating_sub(left.0)),
            }
        };
        if binds && !alloc.group().is_some_and(is_sticky) {
            return Ok(last_writer(&state, alloc).into_iter().map(source).collect());
        }
        let found = predecessors(alloc, |id| state.alloc(id).map(|alloc| &**alloc));
        Ok(found.into_iter().map(source).collect())
    }
}

/// Returns the latest other allocation of the instance that has started all its main tasks with
/// one of the writable bind mounts of `alloc`.
pub(crate) fn last_writer<'a>(state: &'a State, alloc: &Allocation) -> Option<&'a Allocation> {
    let wanted: Vec<&str> = alloc.group()?.tasks.iter().flat_map(written_paths).collect();
    if wanted.is_empty() {
        return None;
    }
    let created = |one: &Allocation| one.job.as_ref().map(|job| job.create_index);
    let has_written = |one: &&Allocation| {
        let tasks = one.group().into_iter().flat_map(|group| &group.tasks);
        let mut writers = tasks
            .filter(|task| written_paths(task).any(|path| wanted.contains(&path)))
            .filter(|task| task.lifecycle.is_none())
            .peekable();
        writers.peek().is_some()
            && writers.all(|task| {
                one.task_states.get(&task.name).is_some_and(|it| !it.started_at.is_never())
            })
    };
    state
        .allocs_by_job(&alloc.job_key())
        .map(|one| &**one)
        .filter(|one| {
            one.id != alloc.id && one.name == alloc.name && created(one) == created(alloc)
        })
        .filter(has_written)
        .max_by_key(|one| one.create_index)
}

fn written_paths(task: &Task) -> impl Iterator<Item = &str> {
    task.config.iter().flat_map(bind_mounts).filter(|bind| !bind.read_only).map(|bind| bind.source)
}
