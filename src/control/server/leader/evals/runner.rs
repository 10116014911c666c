//! The evaluation loop, which runs the broker and the blocked evaluations tracker.

use std::sync::Arc;

use stead_model::{EvalId, EvalStatus, EvalTrigger, Evaluation, Index, JobKey, Nanos, Timestamp};
use stead_scheduler::rng::Rng;
use stead_state::Operation;
use stead_sys::cluster_clock;
use stead_sys::tasks::TaskSet;
use tokio::sync::{mpsc, oneshot};

use super::blocked_evals::{self, BlockedEvals};
use super::eval_broker::{self, Delivery, EvalBroker, WaiterId};
use crate::leader::event_loop;
use crate::{Server, now};

/// Minimum delay before the follow-up of a failed evaluation.
const FOLLOW_UP_DELAY: Nanos = Nanos::from_secs(60);
/// Maximum random addition to that delay, in seconds.
const FOLLOW_UP_JITTER_SECS: u32 = 300;

/// Addition to each delay, so that it has also passed by the scheduler's reading of the clocks.
const DELAY_MARGIN: Nanos = Nanos::from_millis(50);

/// An input of the loop.
#[derive(Debug)]
pub(crate) enum Event {
    /// An evaluation was created or changed.
    Eval(Arc<Evaluation>),
    /// A worker is waiting for an evaluation.
    Dequeue(WaiterId),
    /// A worker processed its evaluation.
    Ack(EvalId, u64),
    /// A worker failed to process its evaluation.
    Nack(EvalId, u64),
    /// A worker's result could not be committed.
    Postpone(EvalId, u64),
    /// Nodes of a class may have gained capacity.
    CapacityGained(String, Index),
    /// A job was purged.
    Purged(JobKey),
    /// The scheduler configuration changed.
    Settings {
        /// Whether the broker is paused.
        paused: bool,
    },
    /// A request for the queue lengths.
    Count(oneshot::Sender<BrokerStats>),
}

/// Queue lengths of the evaluation broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BrokerStats {
    /// Ready for a worker.
    pub ready: usize,
    /// Being processed by a worker.
    pub unacked: usize,
    /// Waiting for another evaluation of the same job.
    pub pending: usize,
    /// Delayed until a future time.
    pub waiting: usize,
    /// Blocked on capacity.
    pub blocked: usize,
}

/// State of the evaluation loop.
pub(crate) struct EvalLoop {
    broker: EvalBroker,
    blocked: BlockedEvals,
    workers: Vec<mpsc::Sender<Delivery>>,
    server: Server,
    tasks: TaskSet,
}

impl EvalLoop {
    /// Creates the loop and enqueues the non-terminal evaluations from the state.
    pub(crate) fn new(
        server: Server,
        tasks: TaskSet,
        workers: Vec<mpsc::Sender<Delivery>>,
    ) -> Self {
        let mut evals = Self {
            broker: EvalBroker::default(),
            blocked: BlockedEvals::default(),
            workers,
            server,
            tasks,
        };
        let state = evals.server.state();
        if crate::scheduler_config(&state).pause_eval_broker {
            evals.broker.pause();
        }
        for eval in state.evals().filter(|eval| !eval.is_terminal()) {
            evals.handle(Event::Eval(Arc::clone(eval)), event_loop::steady_now());
        }
        // Capacity changes during the election were not tracked, so unblock everything.
        let unblocked = evals.blocked.gain_all();
        evals.unblock(unblocked, event_loop::steady_now());
        evals
    }

    pub(crate) fn turn(&mut self, events: Vec<Event>, now: Timestamp) -> Option<Timestamp> {
        for event in events {
            self.handle(event, now);
        }
        let unblocked = self.blocked.tick(now);
        self.unblock(unblocked, now);
        let due = self.broker.tick(now);
        self.perform(due);
        let deadlines = [self.broker.deadline(), self.blocked.deadline()];
        deadlines.into_iter().flatten().min()
    }

    fn handle(&mut self, event: Event, now: Timestamp) {
        match event {
            Event::Eval(eval) => self.eval(eval, now),
            Event::Dequeue(waiter) => {
                let actions = self.broker.dequeue(waiter, now);
                self.perform(actions);
            }
            Event::Ack(id, token) => {
                let actions = self.broker.ack(&id, token, now);
                self.perform(actions);
            }
            Event::Nack(id, token) => {
                let actions = self.broker.nack(&id, token, now);
                self.perform(actions);
            }
            Event::Postpone(id, token) => self.broker.postpone(&id, token, now),
            Event::CapacityGained(class, index) => {
                let unblocked = self.blocked.gain(&class, index);
                self.unblock(unblocked, now);
            }
            Event::Purged(key) => self.blocked.forget(&key),
            Event::Count(reply) => {
                let [ready, unacked, pending, waiting] = self.broker.counts();
                let blocked = self.blocked.count();
                let queues = BrokerStats { ready, unacked, pending, waiting, blocked };
                // The caller may have been cancelled.
                let _gone = reply.send(queues).is_err();
            }
            Event::Settings { paused: true } => self.broker.pause(),
            Event::Settings { paused: false } => {
                let actions = self.broker.go_on(now);
                self.perform(actions);
                let unblocked = self.blocked.gain_all();
                self.unblock(unblocked, now);
            }
        }
    }

    fn eval(&mut self, eval: Arc<Evaluation>, now: Timestamp) {
        match eval.status {
            EvalStatus::Pending => {
                let due = delayed_until(&eval).unwrap_or(now);
                let actions = self.broker.enqueue_at(eval, due, now);
                self.perform(actions);
            }
            EvalStatus::Blocked => {
                let unblocked = self.blocked.block(eval, now);
                self.unblock(unblocked, now);
            }
            EvalStatus::Complete if eval.failed_tg_allocs.is_empty() => {
                self.blocked.forget(&eval.job_key());
            }
            EvalStatus::Complete | EvalStatus::Failed | EvalStatus::Canceled => {}
        }
    }

    fn unblock(&mut self, actions: Vec<blocked_evals::Action>, now: Timestamp) {
        for action in actions {
            match action {
                blocked_evals::Action::Unblock(eval) => {
                    let actions = self.broker.enqueue_at(eval, now, now);
                    self.perform(actions);
                }
                blocked_evals::Action::Cancel(id) => self.cancel(&[id]),
            }
        }
    }

    fn perform(&mut self, actions: Vec<eval_broker::Action>) {
        let mut cancelled = Vec::new();
        for action in actions {
            match action {
                eval_broker::Action::Deliver(waiter, delivery) => {
                    let worker = usize::try_from(waiter).ok().and_then(|at| self.workers.get(at));
                    // A worker has one request outstanding and a free slot for the reply, so this
                    // fails only during shutdown.
                    if let Some(worker) = worker
                        && worker.try_send(delivery).is_err()
                    {
                        tracing::warn!("failed to deliver evaluation: the worker has exited");
                    }
                }
                eval_broker::Action::Cancel(id) => cancelled.push(id),
                eval_broker::Action::Fail(eval) => self.fail(&eval),
            }
        }
        self.cancel(&cancelled);
    }

    fn cancel(&self, ids: &[EvalId]) {
        let state = self.server.state();
        let cancelled: Vec<Evaluation> = ids
            .iter()
            .filter_map(|id| state.eval(id))
            .filter(|eval| !eval.is_terminal())
            .map(|eval| Evaluation {
                status: EvalStatus::Canceled,
                status_description: "canceled after more recent eval was processed".to_owned(),
                modify_time: now(),
                ..Evaluation::clone(eval)
            })
            .collect();
        if !cancelled.is_empty() {
            self.propose("cancel", Operation::UpsertEvals(cancelled));
        }
    }

    /// Marks the evaluation failed and schedules a follow-up.
    fn fail(&self, eval: &Evaluation) {
        let now = now();
        let mut rng = Rng::new(stead_sys::ids::random_u64());
        let jitter = Nanos::from_secs(i64::from(rng.below(FOLLOW_UP_JITTER_SECS)));
        let next = Evaluation {
            id: EvalId::from(stead_sys::ids::uuid()),
            status: EvalStatus::Pending,
            status_description: String::new(),
            triggered_by: EvalTrigger::FailedFollowUp,
            wait_until: now.plus(FOLLOW_UP_DELAY).plus(jitter),
            previous_eval: eval.id.clone(),
            create_time: now,
            modify_time: now,
            ..eval.clone()
        };
        let failed = Evaluation {
            status: EvalStatus::Failed,
            status_description: "evaluation reached delivery limit (3)".to_owned(),
            next_eval: next.id.clone(),
            modify_time: now,
            ..eval.clone()
        };
        tracing::warn!(eval = %eval.id, job = %eval.job_id, "evaluation reached its delivery limit");
        self.propose("fail", Operation::UpsertEvals(vec![failed, next]));
    }

    /// Proposes from a separate task. The proposal notifies this loop, so awaiting it here could
    /// deadlock.
    fn propose(&self, name: &str, intent: Operation) {
        let (server, stop) = (self.server.clone(), self.tasks.stop_token());
        self.tasks.spawn(name, async move {
            let proposed = event_loop::retry(&stop, || server.propose(intent.clone())).await;
            if let Err(error) = proposed {
                tracing::warn!(%error, "failed to update evaluations");
            }
        });
    }
}

/// Returns the end of an evaluation's delay, by the clock of the loop.
fn delayed_until(eval: &Evaluation) -> Option<Timestamp> {
    (!eval.wait_until.is_never()).then(|| {
        let end =
            crate::delays::deadline(&cluster_clock::lead(), eval.create_time.0, eval.wait_until.0);
        event_loop::to_steady(Timestamp(end).plus(DELAY_MARGIN))
    })
}

pub(crate) async fn run(mut evals: EvalLoop, mailbox: mpsc::Receiver<Event>) {
    let stop = evals.tasks.stop_token();
    event_loop::drive(mailbox, stop, |events, now| evals.turn(events, now)).await;
}
