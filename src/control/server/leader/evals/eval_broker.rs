//! The evaluation broker: queues evaluations and hands them to workers.
//!
//! ```text
//!              wait_until in the future ┌─────────┐ due
//! pending eval ────────────────────────▶│ delayed │─────┐
//!      │                                └─────────┘     ▼
//!      ├ no eval of its job in flight ─────────────▶ ready ──deliver──▶ unacked ──ack──▶ done
//!      │                                              ▲  ▲                │
//!      └ else ──▶ waiting ──previous eval is acked────┘  └─── nack ───────┤ at most 3 times, then
//!                 (older ones are cancelled)                 or timeout   └──────▶ failed
//! ```
//!
//! At most one evaluation per job is in flight. Ready evaluations are ordered by priority, then by
//! age. The broker exists only on the leader and is rebuilt from the state after a leadership
//! change.
//!
//! Pure: no I/O, clock or randomness.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use stead_model::hash::HashMap;
use stead_model::{EvalId, Evaluation, Index, JobKey, Nanos, Timestamp};

/// Time after which an unacknowledged delivery is nacked.
const NACK_TIMEOUT: Nanos = Nanos::from_secs(60);
/// Maximum number of deliveries of one evaluation.
const DELIVERY_LIMIT: u32 = 3;
/// Delay before the first redelivery.
const INITIAL_NACK_DELAY: Nanos = Nanos::from_secs(1);
/// Delay before later redeliveries.
const SUBSEQUENT_NACK_DELAY: Nanos = Nanos::from_secs(20);

/// ID of a worker that waits for an evaluation.
pub type WaiterId = u64;

/// An action for the runner.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Hand the evaluation to the worker.
    Deliver(WaiterId, Delivery),
    /// Cancel the evaluation, which a newer one of the same job supersedes.
    Cancel(EvalId),
    /// Fail the evaluation, which reached the delivery limit.
    Fail(Arc<Evaluation>),
}

/// An evaluation that was handed to a worker.
#[derive(Debug, Clone, PartialEq)]
pub struct Delivery {
    /// The evaluation.
    pub eval: Arc<Evaluation>,
    /// Identifies this delivery. Acks and nacks with an older token are ignored.
    pub token: u64,
}

type Rank = (Reverse<i64>, Index, EvalId);

#[derive(Debug)]
struct Unacked {
    token: u64,
    deadline: Timestamp,
}

/// State of the evaluation broker.
#[derive(Debug, Default)]
pub struct EvalBroker {
    evals: HashMap<EvalId, Arc<Evaluation>>,
    ready: BTreeSet<Rank>,
    delayed: BTreeSet<(Timestamp, EvalId)>,
    unacked: HashMap<EvalId, Unacked>,
    /// The ready or unacked evaluation of each job.
    in_flight: HashMap<JobKey, EvalId>,
    /// The other evaluations of each job, newest last.
    waiting: HashMap<JobKey, BTreeSet<(Index, EvalId)>>,
    deliveries: HashMap<EvalId, u32>,
    /// Evaluations that were enqueued again while unacked.
    requeued: HashMap<EvalId, Arc<Evaluation>>,
    waiters: VecDeque<WaiterId>,
    paused: bool,
    tokens: u64,
}

impl EvalBroker {
    /// Adds an evaluation. Duplicates are ignored.
    pub fn enqueue(&mut self, eval: Arc<Evaluation>, now: Timestamp) -> Vec<Action> {
        let due = eval.wait_until;
        self.enqueue_at(eval, due, now)
    }

    /// Like [`Self::enqueue`], for a caller whose clock is not that of `wait_until`.
    pub(crate) fn enqueue_at(
        &mut self,
        eval: Arc<Evaluation>,
        due: Timestamp,
        now: Timestamp,
    ) -> Vec<Action> {
        let id = eval.id.clone();
        if self.unacked.contains_key(&id) {
            // The evaluation blocked and was unblocked again before its worker acked it.
            self.requeued.insert(id, eval);
            return Vec::new();
        }
        if self.evals.contains_key(&id) {
            return Vec::new();
        }
        self.evals.insert(id.clone(), Arc::clone(&eval));
        if due > now {
            self.delayed.insert((due, id));
            return Vec::new();
        }
        self.admit(&eval);
        self.deliver(now)
    }

    /// Marks the evaluation ready, unless another one of its job is in flight.
    fn admit(&mut self, eval: &Arc<Evaluation>) {
        let key = eval.job_key();
        if self.in_flight.contains_key(&key) {
            let order = (eval.create_index, eval.id.clone());
            self.waiting.entry(key).or_default().insert(order);
            return;
        }
        self.in_flight.insert(key, eval.id.clone());
        self.ready.insert(rank(eval));
    }

    /// Registers a worker that waits for an evaluation.
    pub fn dequeue(&mut self, waiter: WaiterId, now: Timestamp) -> Vec<Action> {
        self.waiters.push_back(waiter);
        self.deliver(now)
    }

    /// Acknowledges a delivery as processed.
    pub fn ack(&mut self, id: &EvalId, token: u64, now: Timestamp) -> Vec<Action> {
        if self.unacked.get(id).is_none_or(|unacked| unacked.token != token) {
            return Vec::new();
        }
        self.finish(id, now)
    }

    fn finish(&mut self, id: &EvalId, now: Timestamp) -> Vec<Action> {
        self.unacked.remove(id);
        self.deliveries.remove(id);
        let Some(eval) = self.evals.remove(id) else { return Vec::new() };
        let key = eval.job_key();
        self.in_flight.remove(&key);
        let mut actions = self.promote_waiting(&key);
        actions.extend(self.deliver(now));
        if let Some(requeued) = self.requeued.remove(id) {
            actions.extend(self.enqueue_at(requeued, now, now));
        }
        actions
    }

    /// Readies the job's newest waiting evaluation and cancels the older ones, which it supersedes.
    fn promote_waiting(&mut self, key: &JobKey) -> Vec<Action> {
        let Some(mut waiting) = self.waiting.remove(key) else { return Vec::new() };
        let Some((_, newest)) = waiting.pop_last() else { return Vec::new() };
        if let Some(eval) = self.evals.get(&newest).cloned() {
            self.admit(&eval);
        }
        let old = waiting.into_iter().map(|(_, id)| id);
        old.filter(|id| self.evals.remove(id).is_some()).map(Action::Cancel).collect()
    }

    /// Returns a delivery that the worker failed to process.
    pub fn nack(&mut self, id: &EvalId, token: u64, now: Timestamp) -> Vec<Action> {
        if self.unacked.get(id).is_none_or(|unacked| unacked.token != token) {
            return Vec::new();
        }
        self.redeliver(id, now)
    }

    /// Returns a delivery whose result could not be committed. This does not count towards the
    /// delivery limit.
    pub fn postpone(&mut self, id: &EvalId, token: u64, now: Timestamp) {
        if self.unacked.get(id).is_none_or(|unacked| unacked.token != token) {
            return;
        }
        self.unacked.remove(id);
        if let Some(deliveries) = self.deliveries.get_mut(id) {
            *deliveries = deliveries.saturating_sub(1);
        }
        self.delayed.insert((now.plus(INITIAL_NACK_DELAY), id.clone()));
    }

    fn redeliver(&mut self, id: &EvalId, now: Timestamp) -> Vec<Action> {
        self.unacked.remove(id);
        let Some(eval) = self.evals.get(id).cloned() else { return Vec::new() };
        let deliveries = self.deliveries.get(id).copied().unwrap_or(0);
        if deliveries >= DELIVERY_LIMIT {
            let mut actions = vec![Action::Fail(eval)];
            actions.extend(self.finish(id, now));
            return actions;
        }
        let wait = if deliveries <= 1 { INITIAL_NACK_DELAY } else { SUBSEQUENT_NACK_DELAY };
        self.delayed.insert((now.plus(wait), id.clone()));
        Vec::new()
    }

    /// Readies the delayed evaluations that are due, and nacks deliveries that timed out.
    pub fn tick(&mut self, now: Timestamp) -> Vec<Action> {
        let late: Vec<EvalId> = self
            .unacked
            .iter()
            .filter(|(_, unacked)| unacked.deadline <= now)
            .map(|(id, _)| id.clone())
            .collect();
        let mut actions: Vec<Action> = late.iter().flat_map(|id| self.redeliver(id, now)).collect();
        while let Some((at, id)) = self.delayed.first().cloned().filter(|(at, _)| *at <= now) {
            self.delayed.remove(&(at, id.clone()));
            let Some(eval) = self.evals.get(&id).cloned() else { continue };
            // A nacked evaluation keeps its job's slot, so no other evaluation of the job ran in
            // between.
            if self.in_flight.get(&eval.job_key()) == Some(&id) {
                self.ready.insert(rank(&eval));
            } else {
                self.admit(&eval);
            }
        }
        actions.extend(self.deliver(now));
        actions
    }

    /// Suspends deliveries until [`Self::go_on`].
    pub fn pause(&mut self) {
        self.paused = true;
    }

    /// Resumes deliveries.
    pub fn go_on(&mut self, now: Timestamp) -> Vec<Action> {
        self.paused = false;
        self.deliver(now)
    }

    fn deliver(&mut self, now: Timestamp) -> Vec<Action> {
        let mut actions = Vec::new();
        while !self.paused && !self.waiters.is_empty() {
            let Some((_, _, id)) = self.ready.pop_first() else { break };
            let (Some(eval), Some(waiter)) =
                (self.evals.get(&id).cloned(), self.waiters.pop_front())
            else {
                break;
            };
            self.tokens += 1;
            let token = self.tokens;
            self.unacked.insert(id.clone(), Unacked { token, deadline: now.plus(NACK_TIMEOUT) });
            *self.deliveries.entry(id).or_default() += 1;
            actions.push(Action::Deliver(waiter, Delivery { eval, token }));
        }
        actions
    }

    /// Returns the time at which [`Self::tick`] is next due.
    pub fn deadline(&self) -> Option<Timestamp> {
        let late = self.unacked.values().map(|unacked| unacked.deadline).min();
        let due = self.delayed.first().map(|(at, _)| *at);
        late.into_iter().chain(due).min()
    }

    /// Returns the numbers of ready, unacked, waiting and delayed evaluations.
    pub fn counts(&self) -> [usize; 4] {
        let waiting = self.waiting.values().map(BTreeSet::len).sum();
        [self.ready.len(), self.unacked.len(), waiting, self.delayed.len()]
    }
}

fn rank(eval: &Evaluation) -> Rank {
    (Reverse(eval.priority), eval.create_index, eval.id.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_000_000_000_000);

    fn eval(id: &str, job: &str, priority: i64, index: Index) -> Arc<Evaluation> {
        Arc::new(Evaluation {
            id: id.into(),
            job_id: job.into(),
            priority,
            create_index: index,
            ..Evaluation::default()
        })
    }

    fn delivered(actions: &[Action]) -> Vec<(&str, u64)> {
        let of = |action: &'_ Action| match action {
            Action::Deliver(_, delivery) => Some((delivery.eval.id.clone(), delivery.token)),
            Action::Cancel(_) | Action::Fail(_) => None,
        };
        actions
            .iter()
            .filter_map(of)
            .map(|(id, token)| (&*Box::leak(id.as_str().to_owned().into_boxed_str()), token))
            .collect()
    }

    #[test]
    fn orders_by_priority_then_age() {
        let mut broker = EvalBroker::default();
        for (id, priority, index) in [("a", 50, 1), ("b", 90, 3), ("c", 50, 2), ("d", 90, 2)] {
            broker.enqueue(eval(id, id, priority, index), NOW);
        }
        let order: Vec<_> = (0..4).flat_map(|w| broker.dequeue(w, NOW)).collect();
        let order: Vec<_> = delivered(&order).into_iter().map(|(id, _)| id).collect();
        assert_eq!(order, ["d", "b", "a", "c"]);
    }

    #[test]
    fn one_eval_per_job_is_in_flight_and_the_newest_follows() {
        let mut broker = EvalBroker::default();
        broker.enqueue(eval("a", "job", 50, 1), NOW);
        let first = broker.dequeue(1, NOW);
        for (id, index) in [("b", 2), ("c", 3), ("d", 4)] {
            assert!(broker.enqueue(eval(id, "job", 50, index), NOW).is_empty());
        }
        assert!(broker.dequeue(2, NOW).is_empty());
        let actions = broker.ack(&"a".into(), delivered(&first)[0].1, NOW);
        assert_eq!(delivered(&actions)[0].0, "d");
        let cancelled: Vec<_> =
            actions.iter().filter(|action| matches!(action, Action::Cancel(_))).collect();
        assert_eq!(cancelled.len(), 2);
    }

    #[test]
    fn delayed_eval_waits_until_due() {
        let mut broker = EvalBroker::default();
        let mut later = Evaluation::clone(&eval("a", "job", 50, 1));
        later.wait_until = NOW.plus(Nanos::from_secs(5));
        broker.enqueue(Arc::new(later), NOW);
        assert!(broker.dequeue(1, NOW).is_empty());
        let due = broker.deadline().unwrap();
        assert_eq!(due, NOW.plus(Nanos::from_secs(5)));
        assert!(broker.tick(NOW).is_empty());
        assert_eq!(delivered(&broker.tick(due)).len(), 1);
    }

    #[test]
    fn eval_fails_after_three_deliveries() {
        let mut broker = EvalBroker::default();
        let mut now = NOW;
        let mut actions = broker.enqueue(eval("a", "job", 50, 1), now);
        actions.extend(broker.dequeue(1, now));
        for _ in 0..2 {
            let token = delivered(&actions)[0].1;
            assert!(broker.nack(&"a".into(), token, now).is_empty());
            assert!(broker.nack(&"a".into(), token, now).is_empty(), "a stale token is ignored");
            now = broker.deadline().unwrap();
            broker.dequeue(1, now);
            actions = broker.tick(now);
        }
        let actions = broker.nack(&"a".into(), delivered(&actions)[0].1, now);
        assert!(matches!(actions[..], [Action::Fail(_)]));
        assert_eq!(broker.counts(), [0, 0, 0, 0]);
    }

    #[test]
    fn postponed_eval_has_no_delivery_limit() {
        let (mut broker, mut now) = (EvalBroker::default(), NOW);
        let mut actions = broker.enqueue(eval("a", "job", 50, 1), now);
        for _ in 0..10 {
            actions.extend(broker.dequeue(1, now));
            broker.postpone(&"a".into(), delivered(&actions)[0].1, now);
            now = broker.deadline().unwrap();
            actions = broker.tick(now);
        }
        assert_eq!(broker.counts(), [1, 0, 0, 0]);
    }

    #[test]
    fn delivery_times_out() {
        let mut broker = EvalBroker::default();
        broker.enqueue(eval("a", "job", 50, 1), NOW);
        let first = broker.dequeue(1, NOW);
        let late = broker.deadline().unwrap();
        broker.tick(late);
        assert!(broker.ack(&"a".into(), delivered(&first)[0].1, late).is_empty());
        assert_eq!(broker.counts(), [0, 0, 0, 1]);
    }

    #[test]
    fn a_paused_broker_delivers_nothing() {
        let mut broker = EvalBroker::default();
        broker.pause();
        broker.enqueue(eval("a", "job", 50, 1), NOW);
        assert!(broker.dequeue(1, NOW).is_empty());
        assert_eq!(broker.go_on(NOW).len(), 1);
    }
}
