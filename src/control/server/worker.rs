//! Scheduler worker: dequeues an evaluation, schedules it against a snapshot, proposes the plan,
//! and retries after a partial rejection.

use std::sync::Arc;
use std::time::Duration;

use stead_model::job::JobType;
use stead_model::{
    EvalId, EvalStatus, EvalTrigger, Evaluation, Index, Job, JobKey, Nanos, Plan, PlanResult,
    Timestamp,
};
use stead_scheduler::Outcome;
use stead_state::{FirstPlan, Operation, Reply};
use stead_sys::metrics::{self, Timer};
use stead_sys::sort::Order as _;
use stead_sys::tasks::CancellationToken;
use tokio::sync::mpsc;

use super::error::ServerError;
use super::leader::evals;
use super::leader::evals::eval_broker::{Delivery, WaiterId};
use super::lease::Lease;
use super::scheduler_view::SchedulerView;
use super::set_aside::{self, CrashMarker};
use super::{Server, now, scheduler_config};

/// Processes evaluations until `stop` is cancelled.
pub(crate) async fn run(
    server: Server,
    id: WaiterId,
    mut deliveries: mpsc::Receiver<Delivery>,
    broker: mpsc::Sender<evals::runner::Event>,
    stop: CancellationToken,
) {
    loop {
        if broker.send(evals::runner::Event::Dequeue(id)).await.is_err() {
            return;
        }
        let delivery = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancel-safe: `recv` removes a delivery only when it returns.
            delivery = deliveries.recv() => delivery,
        };
        let Some(Delivery { eval, token }) = delivery else { return };
        server.set_worker_busy(id, true);
        let processed = process(&server, &eval).await;
        server.set_worker_busy(id, false);
        let event = match processed {
            Ok(()) => evals::runner::Event::Ack(eval.id.clone(), token),
            Err(error) if error.is_transient() => {
                tracing::debug!(eval = %eval.id, job = %eval.job_id, %error, "postponing evaluation");
                evals::runner::Event::Postpone(eval.id.clone(), token)
            }
            Err(error) => {
                tracing::warn!(eval = %eval.id, job = %eval.job_id, %error, "evaluation failed; retrying");
                metrics::increment("stead.eval.failures", &[]);
                evals::runner::Event::Nack(eval.id.clone(), token)
            }
        };
        if broker.send(event).await.is_err() {
            return;
        }
    }
}

/// Returns the number of consecutive plan rejections after which the evaluation is blocked.
fn attempts(eval: &Evaluation) -> u32 {
    match eval.kind.as_str() {
        "batch" | "sysbatch" => 2,
        _ => 5,
    }
}

async fn process(server: &Server, eval: &Arc<Evaluation>) -> Result<(), ServerError> {
    let _timer = Timer::start("nomad.nomad.broker.process_time");
    let mut left = attempts(eval);
    let mut at_least: Index = eval.modify_index;
    while left > 0 {
        let state = server.state_at(at_least).await;
        let Some(current) = state.eval(&eval.id).filter(|eval| !eval.is_terminal()).cloned() else {
            // The evaluation was cancelled or garbage-collected in the meantime.
            return Ok(());
        };
        // It may hold the job. The evaluation is retried, because the leader soon deletes such a lease.
        state.check_records::<Lease>("")?;
        let snapshot = SchedulerView::new(state, server);
        let outcome = match decide_stored(server, &snapshot, &current) {
            Ok(outcome) => outcome,
            Err(cause) => return finish_set_aside(server, &snapshot, &current, &cause).await,
        };
        drop(snapshot);
        match submit(server, &current, outcome).await? {
            None => return Ok(()),
            Some(result) => {
                at_least = result.refresh_index;
                let progress = !result.node_allocation.is_empty() || !result.node_update.is_empty();
                left = if progress { attempts(eval) } else { left - 1 };
            }
        }
    }
    fail_after_conflicts(server, eval).await
}

/// Schedules an evaluation of a stored job. The error is the cause for setting the job aside.
fn decide_stored(
    server: &Server,
    snapshot: &SchedulerView,
    eval: &Evaluation,
) -> Result<Outcome, String> {
    let (state, key) = (&snapshot.0, eval.job_key());
    if let Some(cause) = set_aside::earlier_cause(state, eval) {
        return Err(cause);
    }
    let work = || decide(server, snapshot, eval, state.job(&key).cloned());
    let is_inherited = server.loops().is_some_and(|loops| eval.create_index <= loops.epoch.since);
    let result = if is_inherited {
        CrashMarker::new(server.directory(), state, &key).attempt(work)
    } else {
        work()
    };
    result.inspect_err(|cause| tracing::error!(job = %eval.job_id, %cause, "job was set aside"))
}

async fn finish_set_aside(
    server: &Server,
    snapshot: &SchedulerView,
    eval: &Evaluation,
    cause: &str,
) -> Result<(), ServerError> {
    let intent = set_aside::fallback(&snapshot.0, eval, cause, now());
    server.propose(intent).await?;
    // The evaluation now holds the cause.
    CrashMarker::new(server.directory(), &snapshot.0, &eval.job_key()).remove();
    Ok(())
}

fn decide(
    server: &Server,
    snapshot: &SchedulerView,
    eval: &Evaluation,
    job: Option<Arc<Job>>,
) -> Result<Outcome, String> {
    if let Some(job) = job.as_ref().filter(|job| !job.is_stopped()) {
        snapshot.check_records(job).map_err(|error| ServerError::from(error).to_string())?;
    }
    let config = scheduler_config(&snapshot.0);
    let input = snapshot.input(eval, job, &config, &server.inner.node_sets);
    let start = stead_sys::clock::monotonic();
    let mut outcome = set_aside::schedule(&input, now())?;
    metrics::observe(crate::metrics::scheduler_sample(eval), &[], start.elapsed());
    record_allocation_time(&mut outcome, start.elapsed());
    Ok(outcome)
}

/// Sets each placement's allocation time to the mean over the evaluation.
fn record_allocation_time(outcome: &mut Outcome, elapsed: Duration) {
    let placed =
        outcome.plan.node_allocation.values_mut().flatten().map(|alloc| &mut alloc.metrics);
    let all: Vec<_> = placed.chain(outcome.failed.values_mut()).collect();
    let count = u32::try_from(all.len()).unwrap_or(u32::MAX).max(1);
    let each = Nanos(i64::try_from((elapsed / count).as_nanos()).unwrap_or(i64::MAX));
    for metrics in all {
        metrics.allocation_time = each;
    }
}

/// Proposes the scheduler's outcome. Returns the plan result if part of the plan was rejected.
async fn submit(
    server: &Server,
    eval: &Evaluation,
    outcome: Outcome,
) -> Result<Option<Arc<PlanResult>>, ServerError> {
    let mut on_full = resulting_evals(eval, &outcome);
    let Outcome { plan, follow_ups, .. } = outcome;
    if plan.is_no_op() {
        on_full.extend(follow_ups);
        server.propose(Operation::UpsertEvals(on_full)).await?;
        return Ok(None);
    }
    if !follow_ups.is_empty() {
        // Commit the follow-up evaluations first, because the plan refers to them.
        server.propose(Operation::UpsertEvals(follow_ups)).await?;
    }
    let _timer = Timer::start("nomad.nomad.plan.submit");
    let preemption_evals = preemption_evals(&plan, eval);
    let intent = Operation::ApplyPlan { plan: Box::new(plan), preemption_evals, on_full };
    match server.propose(intent).await?.reply {
        Reply::Plan(result) if !result.is_full() => {
            tracing::debug!(eval = %eval.id, rejected = ?result.rejected_nodes, "plan was partially rejected");
            Ok(Some(result))
        }
        Reply::Plan(_)
        | Reply::Done
        | Reply::Job { .. }
        | Reply::Variable(_)
        | Reply::Refused(_) => Ok(None),
    }
}

/// Creates an evaluation for each job that has a preempted allocation.
fn preemption_evals(plan: &Plan, eval: &Evaluation) -> Vec<Evaluation> {
    let mut jobs: Vec<_> = plan
        .node_preemptions
        .values()
        .flatten()
        .map(|alloc| (alloc.job_key(), alloc.job.clone()))
        .collect();
    jobs.order_by(|a, b| a.0.cmp(&b.0));
    jobs.dedup_by(|a, b| a.0 == b.0);
    let follow = |(key, job): (JobKey, Option<Arc<Job>>)| Evaluation {
        id: EvalId::from(stead_sys::ids::uuid()),
        namespace: key.namespace.to_string(),
        job_id: key.id.to_string(),
        priority: job.as_ref().map_or(50, |job| job.priority),
        kind: job.map_or(JobType::Service, |job| job.kind).as_str().to_owned(),
        triggered_by: EvalTrigger::Preemption,
        previous_eval: eval.id.clone(),
        ..Evaluation::default()
    };
    jobs.into_iter().map(follow).collect()
}

/// Returns the evaluations to write once the plan is applied: this one as complete, and the blocked
/// one if any.
fn resulting_evals(eval: &Evaluation, outcome: &Outcome) -> Vec<Evaluation> {
    // An evaluation that stays blocked is written only once, in its blocked state.
    let stays_blocked = outcome.blocked.as_ref().is_some_and(|blocked| blocked.id == eval.id);
    let done = (!stays_blocked).then(|| completed(eval, outcome, now()));
    outcome.blocked.iter().cloned().chain(done).collect()
}

fn completed(eval: &Evaluation, outcome: &Outcome, now: Timestamp) -> Evaluation {
    let blocked = outcome.blocked.as_ref().map(|blocked| blocked.id.clone());
    Evaluation {
        status: EvalStatus::Complete,
        status_description: String::new(),
        failed_tg_allocs: outcome.failed.clone(),
        queued_allocations: outcome.queued.clone(),
        plan_annotations: outcome.plan.annotations.clone(),
        deployment_id: if outcome.deployment_id.is_empty() {
            eval.deployment_id.clone()
        } else {
            outcome.deployment_id.clone()
        },
        blocked_eval: blocked.unwrap_or_default(),
        snapshot_index: outcome.plan.snapshot_index,
        modify_time: now,
        ..eval.clone()
    }
}

/// Fails the evaluation after too many conflicts, and creates a blocked one that retries after a
/// minute.
async fn fail_after_conflicts(server: &Server, eval: &Evaluation) -> Result<(), ServerError> {
    let now = now();
    let blocked = Evaluation {
        id: EvalId::from(stead_sys::ids::uuid()),
        status: EvalStatus::Blocked,
        triggered_by: EvalTrigger::MaxPlanAttempts,
        status_description: "created due to placement conflicts".to_owned(),
        previous_eval: eval.id.clone(),
        snapshot_index: server.state().index(),
        create_time: now,
        modify_time: now,
        ..eval.clone()
    };
    let failed = Evaluation {
        status: EvalStatus::Failed,
        status_description: format!("maximum attempts reached ({})", attempts(eval)),
        blocked_eval: blocked.id.clone(),
        modify_time: now,
        ..eval.clone()
    };
    server.propose(Operation::UpsertEvals(vec![blocked, failed])).await.map(drop)
}

impl Server {
    /// Schedules a job before it is registered, so that the job and its plan share one log entry.
    ///
    /// Returns `None` if the job already has state, or if the outcome needs follow-ups or
    /// preemption. A worker then processes the evaluation.
    pub(crate) fn plan_ahead(&self, job: &Arc<Job>, eval: &Evaluation) -> Option<FirstPlan> {
        let snapshot = SchedulerView::new(self.state(), self);
        let is_paused = scheduler_config(&snapshot.0).pause_eval_broker;
        // A hold depends on the job's index, which is not known yet.
        let is_leased = Lease::of_job(&snapshot.0, &job.key()).is_some();
        if !self.is_leading() || is_paused || is_leased || snapshot.has_job(&job.key()) {
            return None;
        }
        let outcome = decide(self, &snapshot, eval, Some(Arc::clone(job))).ok()?;
        let is_self_contained =
            outcome.follow_ups.is_empty() && outcome.plan.node_preemptions.is_empty();
        let evals = resulting_evals(eval, &outcome);
        let plan = Plan { all_at_once: true, job: None, annotations: None, ..outcome.plan };
        is_self_contained.then_some(FirstPlan { plan, evals })
    }

    /// Waits for a state snapshot at or after `index`.
    async fn state_at(&self, index: Index) -> Arc<stead_state::State> {
        let state = self.state();
        if state.index() >= index {
            return state;
        }
        let mut follow = self.watch().follow();
        // This fails only when Raft has shut down, in which case no newer state will come.
        match follow.wait_for(|state| state.index() >= index).await {
            Ok(state) => Arc::clone(&state),
            Err(_) => state,
        }
    }
}
