//! Decides when periodic jobs are launched.
//!
//! ```text
//!              ┌───────────── next launch time ◀───────────────┐
//!  registered ─┴─▶ waiting ──launch time──▶ due ──▶ launched ──┤
//!                    │                       └─ skipped if a child runs and overlap is prohibited
//!                    └─stopped, purged, disabled──▶ untracked
//! ```
//!
//! Launches that were missed, because there was no leader or the clock jumped, are coalesced into
//! one. After the clock is set back, the schedule continues from the new time.
//!
//! Pure: no I/O, clock or randomness.

pub(crate) mod runner;

use std::collections::BTreeMap;

use stead_model::policy::PeriodicConfig;
use stead_model::{Job, JobKey, JobStatus, Nanos, Timestamp};
use stead_state::State;

/// Largest backward step of the clock that is waited out, so that no launch is repeated.
const MAX_AWAITED_STEP: Nanos = Nanos::from_secs(60);

/// The periodic jobs with their next launch times.
#[derive(Debug, Default)]
pub struct Periodic {
    jobs: BTreeMap<JobKey, Waiting>,
}

#[derive(Debug)]
struct Waiting {
    config: PeriodicConfig,
    next: Timestamp,
    /// The most recent due time, whether it was launched or skipped.
    seen: Timestamp,
}

impl Periodic {
    /// Updates the tracking of a job that may be new, changed, stopped or purged.
    pub fn look(&mut self, state: &State, key: &JobKey) {
        self.look_at(state, key, Timestamp(i64::MAX));
    }

    /// Like [`Self::look`], and ignores the times that were recorded before the clock was set back.
    pub(crate) fn look_at(&mut self, state: &State, key: &JobKey, now: Timestamp) {
        let before = self.jobs.remove(key);
        let Some(job) = state.job(key).filter(|job| is_scheduled(job)) else { return };
        let mut seen = before.map_or(Timestamp::NEVER, |waiting| waiting.seen);
        let is_past = |time: &Timestamp| time.since(now) <= MAX_AWAITED_STEP;
        let stored = [state.last_launch(key), job.submit_time];
        if !is_past(&seen) || (seen.is_never() && !stored.iter().all(is_past)) {
            seen = now;
        }
        let last = stored.into_iter().filter(is_past).fold(seen, Timestamp::max);
        let Some(config) = &job.periodic else { return };
        if let Some(next) = config.next_launch(last) {
            self.jobs.insert(key.clone(), Waiting { config: config.clone(), next, seen });
        }
    }

    /// Returns the jobs that are due, with their launch times. Each launch is returned once.
    pub fn due(&mut self, now: Timestamp) -> Vec<(JobKey, Timestamp)> {
        let mut due = Vec::new();
        self.jobs.retain(|key, waiting| {
            if waiting.next > now {
                return true;
            }
            let after = waiting.config.next_launch(waiting.next);
            let missed_more = after.is_some_and(|after| after <= now);
            waiting.seen = if missed_more { now } else { waiting.next };
            due.push((key.clone(), waiting.seen));
            let next = if missed_more { waiting.config.next_launch(now) } else { after };
            next.inspect(|next| waiting.next = *next).is_some()
        });
        due
    }

    /// Returns the earliest launch time.
    pub fn deadline(&self) -> Option<Timestamp> {
        self.jobs.values().map(|waiting| waiting.next).min()
    }
}

/// Whether the job is launched on a schedule.
fn is_scheduled(job: &Job) -> bool {
    job.periodic.as_ref().is_some_and(|periodic| periodic.enabled)
        && !job.is_stopped()
        && !job.is_parameterized()
}

/// Whether a later launch has become due since the one at `at`.
pub fn is_missed(job: &Job, at: Timestamp, now: Timestamp) -> bool {
    let next = job.periodic.as_ref().and_then(|periodic| periodic.next_launch(at));
    next.is_some_and(|next| next <= now)
}

/// Whether a launch must be skipped because an earlier child is still running.
pub fn overlaps(state: &State, job: &Job) -> bool {
    job.periodic.as_ref().is_some_and(|periodic| periodic.prohibit_overlap)
        && state.children(&job.key()).any(|child| child.status != JobStatus::Dead)
}

#[cfg(test)]
mod tests {
    use stead_model::JobType;
    use stead_state::{Command, Operation, apply};

    use super::*;

    const MINUTE: i64 = 60_000_000_000;
    /// A time on a minute boundary.
    const START: i64 = 1_800_000_000_000_000_000;

    fn at(minutes: i64) -> Timestamp {
        Timestamp(START + minutes * MINUTE)
    }

    fn register(state: &mut State, job: Job, time: Timestamp) {
        let intent = Operation::RegisterJob {
            job: Box::new(job),
            submission: None,
            enforce_index: None,
            eval: None,
            first_plan: None,
        };
        let index = state.index() + 1;
        apply(state, &Command { time, intent }, index);
    }

    fn job(specs: &str) -> Job {
        Job {
            id: "tick".to_owned(),
            namespace: "default".to_owned(),
            kind: JobType::Batch,
            periodic: Some(PeriodicConfig {
                enabled: true,
                specs: vec![specs.to_owned()],
                spec_type: "cron".to_owned(),
                prohibit_overlap: true,
                time_zone: "UTC".to_owned(),
                ..PeriodicConfig::default()
            }),
            ..Job::default()
        }
    }

    #[test]
    fn job_is_due_on_schedule_and_missed_launches_coalesce() {
        let mut state = State::new();
        register(&mut state, job("* * * * *"), at(0));
        let key = job("").key();
        let mut periodic = Periodic::default();
        periodic.look(&state, &key);
        assert_eq!(periodic.deadline(), Some(at(1)));
        assert_eq!(periodic.due(at(0)), []);
        assert_eq!(periodic.due(at(1)), [(key.clone(), at(1))]);
        assert_eq!(periodic.due(at(1)), []);
        assert_eq!(periodic.due(at(9)), [(key.clone(), at(9))]);
        assert_eq!(periodic.deadline(), Some(at(10)));
        // A notification that arrives before the launch is committed changes nothing.
        periodic.look(&state, &key);
        assert_eq!(periodic.deadline(), Some(at(10)));
    }

    #[test]
    fn new_leader_resumes_after_the_last_launch_and_drops_stopped_jobs() {
        let mut state = State::new();
        register(&mut state, job("0 * * * *"), at(0));
        let child = Job {
            id: "tick/periodic-1".to_owned(),
            parent_id: "tick".to_owned(),
            periodic: None,
            ..job("")
        };
        register(&mut state, child, at(60));
        let key = job("").key();
        let mut periodic = Periodic::default();
        periodic.look(&state, &key);
        assert_eq!(periodic.deadline(), Some(at(120)));
        let parent = state.job(&key).cloned().unwrap();
        assert!(overlaps(&state, &parent), "the child is still running");

        register(&mut state, Job { stop: true, ..job("0 * * * *") }, at(61));
        periodic.look(&state, &key);
        assert_eq!(periodic.deadline(), None);
    }

    #[test]
    fn schedule_continues_after_the_clock_is_set_back() {
        let (mut state, mut periodic, key) = (State::new(), Periodic::default(), job("").key());
        register(&mut state, job("* * * * *"), at(300));
        periodic.look_at(&state, &key, at(300));
        assert_eq!(periodic.due(at(301)).len(), 1);
        periodic.look_at(&state, &key, at(300));
        assert_eq!(periodic.deadline(), Some(at(302)), "a small step repeats no launch");
        for mut periodic in [periodic, Periodic::default()] {
            periodic.look_at(&state, &key, at(1));
            periodic.look_at(&state, &key, at(2));
            assert_eq!(periodic.due(at(2)), [(key.clone(), at(2))]);
        }
    }
}
