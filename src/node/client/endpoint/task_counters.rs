//! Nomad's counters of the starts, restarts, results and OOM kills of a task.
//!
//! They are derived from the task's state, so they need no memory and disappear with the task.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::allocation::TaskPhase;
use stead_model::gauge::{Gauge, Labels, float};
use stead_model::{Nanos, TaskState, Timestamp};

/// Time for which a dead task is still reported, so that several scrapes see its result.
const RETENTION: Nanos = Nanos::from_secs(300);

/// Returns nothing for a task that has been dead for longer than [`RETENTION`].
pub(super) fn of(task: &TaskState, oom_kills: u64, labels: &Labels, now: Timestamp) -> Vec<Gauge> {
    let is_dead = task.state == TaskPhase::Dead;
    if is_dead && now.since(task.finished_at) > RETENTION {
        return Vec::new();
    }
    let has_started = !task.started_at.is_never();
    // A restart is counted when it is scheduled, before the next start.
    let runs = task.restarts + u64::from(task.state != TaskPhase::Pending);
    [
        ("nomad.client.allocs.running", if has_started { runs } else { 0 }),
        ("nomad.client.allocs.restart", task.restarts),
        ("nomad.client.allocs.complete", u64::from(is_dead && !task.failed)),
        ("nomad.client.allocs.failed", u64::from(is_dead && task.failed)),
        ("nomad.client.allocs.oom_killed", oom_kills),
    ]
    .map(|(name, value)| Gauge::new(name, labels, float(value)))
    .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_task_is_reported_for_a_while() {
        let (started_at, finished_at) = (Timestamp(1), Timestamp(2));
        let task = TaskState {
            state: TaskPhase::Dead,
            failed: true,
            restarts: 2,
            started_at,
            finished_at,
            ..TaskState::default()
        };
        let values =
            |now| of(&task, 3, &Labels::new(), now).iter().map(|it| it.value).collect::<Vec<_>>();
        assert_eq!(values(finished_at.plus(RETENTION)), [3.0, 2.0, 0.0, 1.0, 3.0]);
        assert_eq!(values(finished_at.plus(Nanos::from_secs(301))).len(), 0);
    }
}
