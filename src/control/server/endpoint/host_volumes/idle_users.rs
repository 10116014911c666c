//! Finds the jobs that will mount a host or CSI volume when they start: stopped, scaled to zero, or
//! between two runs.

use std::sync::atomic::Ordering;

use stead_model::host_volume::{HostVolume, VolumeState};
use stead_model::volume_use::VolumeUse;
use stead_model::{EvalStatus, Job, TaskGroup, csi, image_volume};
use stead_state::State;

use crate::lease::Ticket;
use crate::{Server, ServerError};

/// Instances of a group whose mounts are examined.
const MAX_INSTANCES: u64 = 1024;

impl Server {
    /// Keeps two defaults of version 0.2.0: a stopped job does not prevent the deletion of its
    /// volumes, and the volume of an image does not tie its job to a node.
    pub fn relax_volume_rules(&self) {
        self.inner.relaxed_volumes.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_strict_volumes(&self) -> bool {
        !self.inner.relaxed_volumes.load(Ordering::Relaxed)
    }

    /// Returns the IDs of the idle jobs that prevent the deletion of a host volume. `if_unused`
    /// selects all or none of them instead of the default. It is empty while an allocation uses the
    /// volume.
    pub fn idle_volume_users(
        &self,
        namespace: &str,
        id: &str,
        if_unused: Option<bool>,
    ) -> Result<Vec<String>, ServerError> {
        let state = self.state();
        let volume = state.host_volume(namespace, id);
        let Some(volume) = volume.filter(|it| state.host_volume_users(it).is_empty()) else {
            return Ok(Vec::new());
        };
        self.check_volume_lease(&volume)?;
        let has_namesake =
            state.host_volumes(namespace).any(|it| it.name == volume.name && it.id != volume.id);
        let is_elsewhere = |job: &Job| {
            let claims = self.volume_claims(&job.key());
            has_namesake
                && !claims.is_empty()
                && claims.iter().all(|claim| claim.node_id != volume.node_id)
        };
        let is_ready = volume.state == VolumeState::Ready;
        let mut jobs =
            users(&state, namespace, |job, group, index| mounts(job, group, index, &volume));
        jobs.retain(|job| {
            !is_elsewhere(job)
                && if_unused.unwrap_or_else(|| is_ready && self.protects(&state, job))
        });
        Ok(jobs.iter().map(|job| job.id.clone()).collect())
    }

    /// Like [`Self::idle_volume_users`], for a CSI volume.
    pub fn idle_csi_users(
        &self,
        namespace: &str,
        id: &str,
        if_unused: Option<bool>,
    ) -> Result<Vec<String>, ServerError> {
        self.check_csi_leases(namespace, id)?;
        let state = self.state();
        // The deletion itself names the allocations that keep running.
        let runs = |job: &Job| {
            let key = job.key();
            let mut live = state.allocs_by_job_non_terminal(&key);
            !job.stop && live.any(|it| csi::requested_volumes(it).any(|(used, _)| used == id))
        };
        let mut jobs = csi_users(&state, namespace, id);
        jobs.retain(|job| !runs(job) && if_unused.unwrap_or_else(|| self.protects(&state, job)));
        Ok(jobs.iter().map(|job| job.id.clone()).collect())
    }

    /// Fails if an operation holds a job that mounts the CSI volume.
    pub(crate) fn check_csi_leases(
        &self,
        namespace: &str,
        id: &str,
    ) -> Result<Vec<Ticket>, ServerError> {
        let state = self.state();
        csi_users(&state, namespace, id)
            .iter()
            .map(|job| self.check_job_lease(&job.key()))
            .collect()
    }

    /// Deleting its volume is the way to place a job that waits for the volume's node.
    fn protects(&self, state: &State, job: &Job) -> bool {
        let is_blocked = state.evals_by_job(&job.key()).any(|it| it.status == EvalStatus::Blocked);
        self.has_strict_volumes() && (job.stop || !is_blocked)
    }
}

/// Returns the jobs with an instance for which `uses` holds.
pub(super) fn users<'a>(
    state: &'a State,
    namespace: &str,
    uses: impl Fn(&Job, &TaskGroup, u64) -> bool,
) -> Vec<&'a Job> {
    let is_user = |job: &Job| {
        job.task_groups.iter().any(|group| {
            let count = u64::try_from(group.count).unwrap_or_default().clamp(1, MAX_INSTANCES);
            (0..count).any(|index| uses(job, group, index))
        })
    };
    let own = state.jobs().filter(|job| job.namespace == namespace && job.parent_id.is_empty());
    own.map(|job| &**job).filter(|job| is_user(job)).collect()
}

fn csi_users<'a>(state: &'a State, namespace: &str, id: &str) -> Vec<&'a Job> {
    if state.record::<csi::Volume>(&csi::volume_key(namespace, id)).is_none() {
        return Vec::new();
    }
    users(state, namespace, |_, group, index| {
        csi::requests(group).any(|request| csi::volume_id(request, index) == id)
    })
}

pub(super) fn mounts(job: &Job, group: &TaskGroup, index: u64, volume: &HostVolume) -> bool {
    VolumeUse::of_instance(job, group, index).iter().any(|used| used.selects(volume))
        || image_volume::of_instance(job, group, index).any(|name| name == volume.name)
}
