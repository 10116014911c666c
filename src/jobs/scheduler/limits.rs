//! Bounds on the work of one evaluation.
//!
//! The scheduler builds a request for every missing allocation before it looks at a node, so its
//! memory grows with a job's counts. Admission rejects large counts, but a job may have been stored
//! by an earlier release or under a higher `job_max_count`. Callers check an input here before they
//! schedule it.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt;

use stead_model::job::JobType;
use stead_model::{Job, TaskGroup};

use super::input::Input;

/// Maximum sum of the counts of a job's groups.
pub const MAX_TOTAL_COUNT: i64 = 1_000_000;
/// Maximum sum of a job's canaries, unless its total count is higher.
pub const MAX_TOTAL_CANARIES: i64 = 50_000;

/// A job that asks for more allocations than one evaluation can plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LimitExceeded {
    /// The job attribute: `count` or `canary`.
    field: &'static str,
    /// The group with the highest value.
    group: String,
    total: i64,
    max: i64,
}

impl fmt::Display for LimitExceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { field, group, total, max } = self;
        write!(f, "invalid {field} in group {group:?}: the job's total is {total}, ")?;
        write!(f, "expected at most {max}")
    }
}

impl std::error::Error for LimitExceeded {}

/// Checks that `input` can be scheduled in bounded memory. A stopped job always can, and a canary
/// count matters only while an update needs canaries.
pub fn check(input: &Input<'_>) -> Result<(), LimitExceeded> {
    let Some(job) = input.job.as_ref().filter(|job| !job.is_stopped()) else { return Ok(()) };
    if matches!(job.kind, JobType::System | JobType::Sysbatch) {
        // These have one allocation per node, whatever their counts.
        return Ok(());
    }
    let count = check_sum(job, "count", MAX_TOTAL_COUNT, |group| group.count)?;
    let max = count.max(MAX_TOTAL_CANARIES);
    let canaries = |group: &TaskGroup| group.update.as_ref().map_or(0, |update| update.canary);
    if check_sum(job, "canary", max, canaries).is_ok() {
        return Ok(());
    }
    let needed =
        |group: &TaskGroup| if is_updating(input, job, group) { canaries(group) } else { 0 };
    check_sum(job, "canary", max, needed).map(drop)
}

fn check_sum(
    job: &Job,
    field: &'static str,
    max: i64,
    value: impl Fn(&TaskGroup) -> i64,
) -> Result<i64, LimitExceeded> {
    let total =
        job.task_groups.iter().map(|group| value(group).max(0)).fold(0, i64::saturating_add);
    if total <= max {
        return Ok(total);
    }
    let largest = job.task_groups.iter().max_by_key(|group| value(group));
    let group = largest.map(|group| group.name.clone()).unwrap_or_default();
    Err(LimitExceeded { field, group, total, max })
}

/// Whether an allocation of the group runs another version, and may therefore need a destructive
/// update. Even an unchanged task is replaced if it no longer fits on its node.
fn is_updating(input: &Input<'_>, job: &Job, group: &TaskGroup) -> bool {
    let allocs = input.allocs.iter().filter(|alloc| alloc.task_group == group.name);
    allocs.filter(|alloc| !alloc.is_server_terminal()).any(|alloc| {
        alloc.job.as_ref().is_some_and(|old| old.job_modify_index != job.job_modify_index)
    })
}
