//! Tracks evaluations that are blocked on capacity.
//!
//! ```text
//! blocked eval ──▶ waits on the node classes that were feasible
//!                    │ such a node changes, or an allocation on it stops ──▶ back to the broker
//!                    │ a newer evaluation of the job blocks              ──▶ cancelled
//!                    │ the job is fully placed                           ──▶ dropped
//! ```
//!
//! The index at which each class last gained capacity is recorded, so capacity freed between the
//! scheduler's snapshot and the evaluation's arrival is not missed.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::HashMap;
use std::sync::Arc;

use stead_model::{EvalId, EvalTrigger, Evaluation, Index, JobKey, Nanos, Timestamp};

/// Delay before retrying an evaluation that exhausted its plan attempts.
const CONFLICT_RETRY_DELAY: Nanos = Nanos::from_secs(60);

/// An action for the runner.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Capacity may be available: enqueue the evaluation again.
    Unblock(Arc<Evaluation>),
    /// A newer evaluation of the job is blocked.
    Cancel(EvalId),
}

#[derive(Debug)]
struct Waiting {
    eval: Arc<Evaluation>,
    /// Retry time of an evaluation that was blocked by plan conflicts.
    retry: Option<Timestamp>,
}

/// The blocked evaluations, at most one per job.
#[derive(Debug, Default)]
pub struct BlockedEvals {
    jobs: HashMap<JobKey, Waiting>,
    /// Index at which each class last gained capacity.
    gained: HashMap<String, Index>,
    gained_any: Index,
}

impl BlockedEvals {
    /// Starts tracking a blocked evaluation.
    pub fn block(&mut self, eval: Arc<Evaluation>, now: Timestamp) -> Vec<Action> {
        let key = eval.job_key();
        let mut actions = Vec::new();
        if let Some(existing) = self.jobs.get(&key) {
            if existing.eval.id != eval.id && existing.eval.create_index > eval.create_index {
                return vec![Action::Cancel(eval.id.clone())];
            }
            if existing.eval.id != eval.id {
                actions.push(Action::Cancel(existing.eval.id.clone()));
            }
        }
        self.jobs.remove(&key);
        if self.missed_unblock(&eval) {
            actions.push(Action::Unblock(eval));
            return actions;
        }
        let conflicts = eval.triggered_by == EvalTrigger::MaxPlanAttempts;
        let retry = conflicts.then(|| now.plus(CONFLICT_RETRY_DELAY));
        self.jobs.insert(key, Waiting { eval, retry });
        actions
    }

    /// Whether a usable class gained capacity after the scheduler's snapshot.
    fn missed_unblock(&self, eval: &Evaluation) -> bool {
        let newer = |index: &Index| *index > eval.snapshot_index;
        if !newer(&self.gained_any) {
            return false;
        }
        self.gained.iter().any(|(class, index)| newer(index) && may_use(eval, class))
    }

    /// Records that nodes of `class` may have gained capacity at `index`.
    pub fn gain(&mut self, class: &str, index: Index) -> Vec<Action> {
        self.gained_any = self.gained_any.max(index);
        match self.gained.get_mut(class) {
            Some(existing) => *existing = index.max(*existing),
            None => drop(self.gained.insert(class.to_owned(), index)),
        }
        let found: Vec<JobKey> = self
            .jobs
            .iter()
            .filter(|(_, waiting)| may_use(&waiting.eval, class))
            .map(|(key, _)| key.clone())
            .collect();
        self.unblock(found)
    }

    /// Unblocks all evaluations, for example after a configuration change.
    pub fn gain_all(&mut self) -> Vec<Action> {
        let all = self.jobs.keys().cloned().collect();
        self.unblock(all)
    }

    fn unblock(&mut self, mut keys: Vec<JobKey>) -> Vec<Action> {
        keys.sort();
        let taken = keys.into_iter().filter_map(|key| self.jobs.remove(&key));
        taken.map(|waiting| Action::Unblock(waiting.eval)).collect()
    }

    /// Stops tracking a job that is fully placed or deleted.
    pub fn forget(&mut self, key: &JobKey) {
        self.jobs.remove(key);
    }

    /// Unblocks the evaluations whose retry time has passed.
    pub fn tick(&mut self, now: Timestamp) -> Vec<Action> {
        let due = |waiting: &Waiting| waiting.retry.is_some_and(|at| at <= now);
        let keys = self.jobs.iter().filter(|(_, w)| due(w)).map(|(key, _)| key.clone()).collect();
        self.unblock(keys)
    }

    /// Returns the time at which [`Self::tick`] is next due.
    pub fn deadline(&self) -> Option<Timestamp> {
        self.jobs.values().filter_map(|waiting| waiting.retry).min()
    }

    /// Returns the number of blocked evaluations.
    pub fn count(&self) -> usize {
        self.jobs.len()
    }
}

/// A class that the scheduler has not seen is assumed to be feasible.
fn may_use(eval: &Evaluation, class: &str) -> bool {
    eval.escaped_computed_class || eval.class_eligibility.get(class).copied().unwrap_or(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_000_000_000_000);

    fn eval(id: &str, job: &str, classes: &[(&str, bool)]) -> Arc<Evaluation> {
        Arc::new(Evaluation {
            id: id.into(),
            job_id: job.into(),
            class_eligibility: classes.iter().map(|(c, ok)| ((*c).to_owned(), *ok)).collect(),
            snapshot_index: 10,
            ..Evaluation::default()
        })
    }

    fn unblocked(actions: &[Action]) -> Vec<&str> {
        let mut ids = Vec::new();
        for action in actions {
            match action {
                Action::Unblock(eval) => ids.push(eval.id.as_str()),
                Action::Cancel(_) => {}
            }
        }
        ids
    }

    #[test]
    fn unblocks_only_evals_eligible_for_the_class() {
        let mut blocked = BlockedEvals::default();
        blocked.block(eval("a", "a", &[("big", true), ("small", false)]), NOW);
        blocked.block(eval("b", "b", &[("big", false), ("small", true)]), NOW);
        let mut escaped = Evaluation::clone(&eval("c", "c", &[("big", false)]));
        escaped.escaped_computed_class = true;
        blocked.block(Arc::new(escaped), NOW);
        assert_eq!(unblocked(&blocked.gain("big", 11)), ["a", "c"]);
        assert_eq!(unblocked(&blocked.gain("new", 12)), ["b"]);
        assert_eq!(blocked.count(), 0);
    }

    #[test]
    fn capacity_freed_during_scheduling_is_not_missed() {
        let mut blocked = BlockedEvals::default();
        blocked.gain("big", 11);
        assert_eq!(unblocked(&blocked.block(eval("a", "a", &[("big", true)]), NOW)), ["a"]);
        assert!(blocked.block(eval("b", "b", &[("big", false)]), NOW).is_empty());
    }

    #[test]
    fn keeps_only_the_newest_eval_per_job() {
        let mut blocked = BlockedEvals::default();
        blocked.block(eval("a", "job", &[]), NOW);
        let mut newer = Evaluation::clone(&eval("b", "job", &[]));
        newer.create_index = 5;
        assert_eq!(blocked.block(Arc::new(newer), NOW), [Action::Cancel("a".into())]);
        assert_eq!(blocked.block(eval("a", "job", &[]), NOW), [Action::Cancel("a".into())]);
        assert_eq!(blocked.count(), 1);
    }

    #[test]
    fn plan_conflicts_are_retried_after_a_minute() {
        let mut blocked = BlockedEvals::default();
        let mut conflicts = Evaluation::clone(&eval("a", "job", &[]));
        conflicts.triggered_by = EvalTrigger::MaxPlanAttempts;
        blocked.block(Arc::new(conflicts), NOW);
        let due = blocked.deadline().unwrap();
        assert_eq!(due, NOW.plus(Nanos::from_secs(60)));
        assert!(blocked.tick(NOW).is_empty());
        assert_eq!(unblocked(&blocked.tick(due)), ["a"]);
    }
}
