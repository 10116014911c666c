//! Scaling policies in nomad-autoscaler's format, from a job's `scaling` block or from a file.
//!
//! Both arrive as the JSON that the HCL parser produces without a schema. An invalid value makes
//! the policy invalid, and an unknown key is a warning, because other autoscalers read the same
//! block.
//!
//! Pure: no I/O, clock or randomness.

mod block;
mod check;
mod query;
mod read;
mod schedule;
#[cfg(test)]
pub(crate) mod tests;

use stead_model::{Nanos, Timestamp};

pub use self::check::{Check, OnError};
pub use self::query::{Aggregate, PrometheusQuery, Query, Resource, UsageQuery};
pub use self::read::{from_file, from_job, is_for_autoscaler};
pub use self::schedule::Schedule;
use crate::target::Target;

/// A valid policy, with its defaults applied.
#[derive(Debug, Clone, PartialEq)]
pub struct Policy {
    /// `<job>/<group>` for a job's policy. For a file's policy, the label of the `scaling` block,
    /// which is unique among the files and has 1 to 128 characters of any kind.
    pub name: String,
    /// Path of the file. Empty for a job's policy.
    pub file: String,
    pub enabled: bool,
    /// Between 0 and `max`.
    pub min: i64,
    pub max: i64,
    pub target: Target,
    /// Whether changes are only reported.
    pub is_dry_run: bool,
    pub evaluation_interval: Nanos,
    pub cooldown: Nanos,
    /// The cooldown that follows an increase.
    pub cooldown_on_scale_up: Nanos,
    pub schedule: Option<Schedule>,
    pub checks: Vec<Check>,
    /// Parts of the document that are ignored or adjusted.
    pub warnings: Vec<String>,
}

impl Policy {
    /// Returns the reason why the policy is not evaluated at `now`, if there is one.
    pub fn pause(&self, now: Timestamp) -> Option<&'static str> {
        if !self.enabled {
            return Some(
                "the policy is disabled; hint: set `enabled = true` in its `scaling` block",
            );
        }
        let is_outside = self.schedule.as_ref().is_some_and(|schedule| !schedule.contains(now));
        is_outside.then_some("the policy is outside its schedule")
    }
}
