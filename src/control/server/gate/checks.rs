//! Keeps gated features out of a cluster with older servers, and older servers out of a cluster
//! that uses such features.

use stead_model::Job;
use stead_raft::Member;
use stead_scheduler::release::required_of_nodes;
use stead_state::{Operation, State};

use super::{is_current, uses};
use crate::{Server, ServerError};

impl Server {
    fn is_mixed(&self) -> bool {
        self.raft().has_other(|member| !is_current(&member.version))
    }

    /// Refuses a command that starts to use a closed feature.
    pub(crate) fn check_gates(&self, intent: &Operation) -> Result<(), ServerError> {
        if !self.is_mixed() {
            return Ok(());
        }
        uses::of_command(&self.state(), intent).map_or(Ok(()), |gate| self.require(gate))
    }

    /// Refuses a job that gains a feature which a server or one of its nodes lacks. The holder of a
    /// lease is exempt, because its operation must be able to finish or undo its changes.
    pub(crate) fn check_job_gates(&self, state: &State, job: &Job) -> Result<(), ServerError> {
        if self.holder.is_some() {
            return Ok(());
        }
        if self.is_mixed() {
            let stored =
                state.job(&job.key()).map(|it| uses::of_job(state, it)).unwrap_or_default();
            uses::of_job(state, job)
                .difference(&stored)
                .try_for_each(|gate| self.require(*gate))?;
        }
        check_nodes(state, job)
    }

    /// Refuses a snapshot that would bring a closed feature.
    pub(crate) fn check_snapshot_gates(&self, snapshot: &State) -> Result<(), ServerError> {
        if !self.is_mixed() {
            return Ok(());
        }
        let current = uses::of_state(&self.state());
        uses::of_state(snapshot).difference(&current).try_for_each(|gate| self.require(*gate))
    }
}

/// Fails if `member` lacks a feature that is in use, so that it must not join or lead.
pub fn check_member(state: &State, member: &Member) -> Result<(), String> {
    if is_current(&member.version) {
        return Ok(());
    }
    let mut missing = uses::of_state(state);
    missing.retain(|gate| gate.since.is_after(&member.version));
    let Some(release) = missing.iter().map(|gate| gate.since).max() else { return Ok(()) };
    let names: Vec<&str> = missing.iter().map(|gate| gate.name).collect();
    Err(format!(
        "server {:?} runs stead {}, which lacks features that this cluster uses ({}); hint: \
         upgrade that server to {release} or later",
        member.name,
        member.version.escape_debug(),
        names.join("; ")
    ))
}

/// The scheduler would stop such an allocation, and could not replace it beside its data.
fn check_nodes(state: &State, job: &Job) -> Result<(), ServerError> {
    for group in job.task_groups.iter().filter(|group| !job.stop && group.count > 0) {
        let Some((release, setting)) = required_of_nodes(job, group) else { continue };
        let key = job.key();
        let mut older = state.nodes().filter(|node| release.is_after_node(node));
        let host = older.find(|node| {
            let mut allocs = state.allocs_by_job_non_terminal(&key);
            allocs.any(|alloc| alloc.node_id == node.id && alloc.task_group == group.name)
        });
        if let Some(node) = host {
            return Err(ServerError::Invalid(format!(
                "group {:?} runs on node {:?}, which needs stead {release} or later for \
                 {setting}; hint: upgrade or drain that node first",
                group.name, node.name
            )));
        }
    }
    Ok(())
}
