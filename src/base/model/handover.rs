//! Replacement of an allocation that keeps running until its successor is ready.
//!
//! ```text
//! The two may overlap:      Standby ──healthy or promoted──▶ Switching ──▶ Draining ──▶ Switched
//! The two must not overlap: Pulling ──▶ Pulled ──the old one is stopped──▶ (ends)
//! ```
//!
//! The node reports `Pulled`, `Draining` and `Switched`, which ends the handover. The scheduler makes
//! the other transitions, in the plan that stops the old allocation.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use super::allocation::Allocation;
use super::duration;
use super::group::TaskGroup;
use super::id::AllocId;
use super::job::Job;
use super::resources::AllocatedPort;
use super::time::Nanos;
use crate::job_meta::{self, Parsed};
pub use crate::job_meta::{DRAIN_TIMEOUT_META, OVERLAP_META};

/// Attribute of the nodes that support handovers. Older clients would start the successor at once.
pub const NODE_ATTRIBUTE: &str = "stead.update.handover";

/// Default of [`DRAIN_TIMEOUT_META`].
pub const DEFAULT_DRAIN_TIMEOUT: Nanos = Nanos::from_secs(30);

/// Upper limit of [`DRAIN_TIMEOUT_META`].
pub const MAX_DRAIN_TIMEOUT: Nanos = Nanos::from_secs(3600);

/// Suffix of the label of the dynamic port that stands in for a canary's static port.
pub const CANARY_PORT_SUFFIX: &str = ":canary";

/// The successor's record of a handover in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Handover {
    /// The allocation being replaced.
    pub from: AllocId,
    /// Current phase.
    pub phase: HandoverPhase,
}

/// Phase of a handover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HandoverPhase {
    /// The node pulls the images and starts no task.
    Pulling,
    /// The images are on the node, so the old allocation can be stopped.
    Pulled,
    /// The tasks run, and the static ports still lead to the old allocation.
    Standby,
    /// The node moves the static ports.
    Switching,
    /// The ports have moved, and connections to the old allocation are finishing.
    Draining,
    /// The ports have moved and the old allocation is drained.
    Switched,
}

impl Allocation {
    /// Returns the phase of the handover in progress, if any.
    pub fn handover_phase(&self) -> Option<HandoverPhase> {
        self.handover.as_ref().map(|handover| handover.phase)
    }

    /// Whether the tasks must not start yet, because the predecessor still runs.
    pub fn is_prefetching(&self) -> bool {
        matches!(self.handover_phase(), Some(HandoverPhase::Pulling | HandoverPhase::Pulled))
    }

    /// Whether the node is moving the predecessor's ports or waiting for its connections.
    pub fn is_taking_over(&self) -> bool {
        matches!(self.handover_phase(), Some(HandoverPhase::Switching | HandoverPhase::Draining))
    }

    /// Returns the predecessor, until the scheduler has decided to stop it.
    pub fn standby_for(&self) -> Option<&AllocId> {
        let waits = self.is_prefetching() || self.handover_phase() == Some(HandoverPhase::Standby);
        self.handover.as_ref().filter(|_| waits).map(|handover| &handover.from)
    }

    /// Returns the ports whose number the job sets.
    pub fn static_ports(&self) -> impl Iterator<Item = &AllocatedPort> {
        let shared = &self.allocated_resources.shared;
        shared.ports.iter().filter(|port| {
            let mut reserved = shared.networks.iter().flat_map(|network| &network.reserved_ports);
            reserved.any(|reserved| reserved.label == port.label)
        })
    }

    /// Removes the ports that stood in for a canary's static ports.
    pub fn remove_canary_ports(&mut self) {
        let shared = &mut self.allocated_resources.shared;
        shared.ports.retain(|port| !port.label.ends_with(CANARY_PORT_SUFFIX));
        for network in &mut shared.networks {
            network.dynamic_ports.retain(|port| !port.label.ends_with(CANARY_PORT_SUFFIX));
        }
    }
}

/// Whether the job allows two versions of the group to run at once. An invalid value forbids it.
pub fn allows_overlap(job: &Job, group: &TaskGroup) -> bool {
    job_meta::overlap(job, group).text.is_none_or(|value| value == "true")
}

pub(crate) fn parse_drain_timeout(text: &str) -> Parsed<Nanos> {
    let is_valid = |timeout: &Nanos| (Nanos::ZERO..=MAX_DRAIN_TIMEOUT).contains(timeout);
    duration::parse(text).ok().filter(is_valid).ok_or("a duration from 0s to 1h")
}

/// Returns the group's drain timeout.
pub fn drain_timeout(job: &Job, group: &TaskGroup) -> Nanos {
    job_meta::drain_timeout(job, group).value().unwrap_or(DEFAULT_DRAIN_TIMEOUT)
}

/// Returns a message for each invalid handover setting of the group.
pub fn invalid_settings(job: &Job, group: &TaskGroup) -> Vec<String> {
    let overlap = job_meta::overlap(job, group).error().map(|it| it + "; `false` is assumed");
    let timeout = job_meta::drain_timeout(job, group).error().map(|it| it + "; 30s is assumed");
    overlap.into_iter().chain(timeout).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_meta_overrides_job_meta_and_invalid_values_are_reported() {
        let (mut job, mut group) = (Job::default(), TaskGroup::default());
        assert!(allows_overlap(&job, &group));
        assert_eq!(drain_timeout(&job, &group), DEFAULT_DRAIN_TIMEOUT);
        job.meta.insert(OVERLAP_META.into(), "false".into());
        job.meta.insert(DRAIN_TIMEOUT_META.into(), "2m".into());
        assert!(!allows_overlap(&job, &group) && invalid_settings(&job, &group).is_empty());
        assert_eq!(drain_timeout(&job, &group), Nanos::from_secs(120));
        group.meta.insert(OVERLAP_META.into(), "true".into());
        assert!(allows_overlap(&job, &group));
        group.meta.insert(OVERLAP_META.into(), "no".into());
        group.meta.insert(DRAIN_TIMEOUT_META.into(), "2h".into());
        assert!(!allows_overlap(&job, &group));
        assert_eq!(drain_timeout(&job, &group), DEFAULT_DRAIN_TIMEOUT);
        assert_eq!(invalid_settings(&job, &group).len(), 2);
    }
}
