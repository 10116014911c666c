//! The groups that an operation has stopped, without a change of their job. Internal, with no stable
//! API.
//!
//! A held group counts as one with a count of zero. When the hold ends, the group starts as it would
//! in a new version: with a deployment of its own, even if the previous one has failed.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stead_model::container::{HELD, JOB_STOPPED, keeps_containers};
use stead_model::plan::DeploymentStatusUpdate;
use stead_model::{Allocation, DeploymentStatus};

use crate::input::Input;
use crate::reconcile::status_update;

const CANCELLED: &str = "Cancelled because an operation has stopped the job";

/// The held part of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Held {
    /// Like a stop: containers keep their files.
    Job,
    /// Like a count of zero: containers are recreated.
    Groups(BTreeSet<String>),
}

impl Held {
    pub const NOTHING: Self = Self::Groups(BTreeSet::new());

    pub(crate) fn of(input: &Input<'_>) -> Self {
        input.job.as_ref().map_or(Self::NOTHING, |job| input.lookup.held(job))
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::NOTHING
    }

    pub fn contains(&self, group: &str) -> bool {
        match self {
            Self::Job => true,
            Self::Groups(names) => names.contains(group),
        }
    }

    /// Returns the reason for stopping `alloc`, if its group is held.
    pub fn reason(&self, alloc: &Allocation) -> Option<&'static str> {
        let keeps_files = *self == Self::Job && keeps_containers(alloc);
        self.contains(&alloc.task_group).then_some(if keeps_files { JOB_STOPPED } else { HELD })
    }
}

fn was_held(alloc: &Allocation) -> bool {
    [HELD, JOB_STOPPED].contains(&alloc.desired_description.as_str())
}

/// Whether a group with the allocations `all` has not been placed since a hold.
pub(crate) fn resumes(all: &[Arc<Allocation>]) -> bool {
    all.iter().max_by_key(|alloc| alloc.create_index).is_some_and(|alloc| was_held(alloc))
}

/// Returns the input without the current version's deployment if a hold ends that, and the update
/// that cancels it.
pub(crate) fn end_deployment<'a>(
    input: &Input<'a>,
) -> Option<(Input<'a>, Option<DeploymentStatusUpdate>)> {
    let (job, deployment) = (input.job.as_ref()?, input.deployment.as_ref()?);
    let is_current =
        (deployment.job_create_index, deployment.job_version) == (job.create_index, job.version);
    let has_ended = if deployment.is_active() {
        let held = Held::of(input);
        deployment.task_groups.keys().any(|group| held.contains(group))
    } else if deployment.status == DeploymentStatus::Failed {
        let mut allocs = input.allocs.iter();
        allocs.any(|it| was_held(it) && it.alloc_modify_index > deployment.create_index)
    } else {
        deployment.status_description == CANCELLED
    };
    (is_current && has_ended && !job.is_stopped()).then(|| {
        let cancellation = deployment
            .is_active()
            .then(|| status_update(deployment, DeploymentStatus::Cancelled, CANCELLED));
        (Input { deployment: None, ..input.clone() }, cancellation)
    })
}
