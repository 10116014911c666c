//! Keeps a job that the scheduler cannot process from stopping the agent.
//!
//! | Fault | Detection |
//! |---|---|
//! | A count above the scheduler's limits | Checked before scheduling |
//! | A claim or volume that cannot be decoded | Checked before scheduling |
//! | A panic | Caught |
//! | Out of memory, a stack overflow or a hang | A marker file that outlives the process |
//!
//! The evaluation then fails with the cause, and so do the job's later evaluations, without running
//! the scheduler. Its allocations keep running. That ends when the job changes, or when an operator
//! runs or evaluates it again. Stops and drains work throughout, because [`fallback`] needs no
//! scheduler.
//!
//! A crash leaves its evaluation pending, so only evaluations from before the leader's term get a
//! marker. All others cost no I/O.

use std::fmt::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use sha2::{Digest as _, Sha256};
use stead_model::evaluation::SET_ASIDE_PREFIX;
use stead_model::plan::DeploymentStatusUpdate;
use stead_model::{
    ClientStatus, DeploymentStatus, DesiredStatus, EvalStatus, EvalTrigger, Evaluation, Index,
    JobKey, NodeStatus, Plan, Timestamp,
};
use stead_scheduler::reconcile::reason;
use stead_scheduler::{Input, Outcome, limits};
use stead_state::{Operation, State};
use stead_sys::crash::panic_message;

use crate::lease::hold::Hold;

/// Number of marked attempts that must end the process before the job is set aside. One could be a
/// power cut.
const MAX_CRASHES: u32 = 2;

/// Serializes the marked attempts, so that a crash is attributed to one job.
static MARKED_ATTEMPT: Mutex<()> = Mutex::new(());

/// Runs the scheduler. The error is the cause of a refusal or a panic.
pub(crate) fn schedule(input: &Input<'_>, now: Timestamp) -> Result<Outcome, String> {
    limits::check(input).map_err(|error| error.to_string())?;
    without_panic(|| stead_scheduler::schedule(input, stead_sys::ids::random_u64(), now))
}

fn without_panic<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    // The scheduler changes nothing but its own result, so unwinding leaves no broken state.
    catch_unwind(AssertUnwindSafe(work))
        .map_err(|panic| format!("the scheduler panicked: {}", panic_message(&*panic)))
}

/// Returns the job's most recently processed evaluation, if it set the job aside.
pub(crate) fn latest<'a>(state: &'a State, key: &JobKey) -> Option<&'a Evaluation> {
    let processed = state
        .evals_by_job(key)
        .filter(|eval| matches!(eval.status, EvalStatus::Complete | EvalStatus::Failed));
    let last = processed.max_by_key(|eval| eval.modify_index)?;
    last.set_aside_cause().map(|_| &**last)
}

/// Returns the cause if the job is already set aside and `eval` must not reach the scheduler.
pub(crate) fn earlier_cause(state: &State, eval: &Evaluation) -> Option<String> {
    let key = eval.job_key();
    let earlier = latest(state, &key)?;
    let is_retry =
        eval.triggered_by == EvalTrigger::JobRegister && eval.create_index > earlier.modify_index;
    let may_work = state.job(&key).is_some_and(|job| {
        !job.is_stopped() && (is_retry || job.job_modify_index != earlier.job_modify_index)
    });
    earlier.set_aside_cause().filter(|_| !may_work).map(str::to_owned)
}

/// Returns the operation that finishes `eval` without the scheduler. It stops the allocations of a
/// stopped or purged job. For any other job it fails the evaluation with `cause`, and stops only
/// the allocations that a drain or an operator has marked for stopping, or that an operation holds.
pub(crate) fn fallback(state: &State, eval: &Evaluation, cause: &str, now: Timestamp) -> Operation {
    let key = eval.job_key();
    let job = state.job(&key).filter(|job| !job.is_stopped());
    let mut plan =
        Plan { eval_id: eval.id.clone(), snapshot_index: state.index(), ..Plan::default() };
    for alloc in state.allocs_by_job_non_terminal(&key) {
        let description = match job {
            None => reason::NOT_NEEDED,
            Some(_) if alloc.desired_transition.should_migrate() => reason::MIGRATING,
            Some(job) if let Some(reason) = Hold::on(state, job).reason(alloc) => reason,
            Some(_) => continue,
        };
        let mut stopped = alloc.detached();
        stopped.desired_status = DesiredStatus::Stop;
        description.clone_into(&mut stopped.desired_description);
        stopped.modify_time = now;
        if state.node(&alloc.node_id).is_none_or(|node| node.status == NodeStatus::Down) {
            stopped.client_status = ClientStatus::Lost;
        }
        plan.node_update.entry(alloc.node_id.clone()).or_default().push(stopped);
    }
    let mut done = Evaluation { modify_time: now, ..eval.clone() };
    done.failed_tg_allocs.clear();
    if let Some(job) = job {
        done.status = EvalStatus::Failed;
        done.status_description = format!("{SET_ASIDE_PREFIX}{cause}");
        done.job_modify_index = job.job_modify_index;
    } else {
        done.status = EvalStatus::Complete;
        let active = state.deployments_by_job(&key).filter(|deployment| deployment.is_active());
        plan.deployment_updates.extend(active.map(|deployment| DeploymentStatusUpdate {
            deployment_id: deployment.id.clone(),
            status: DeploymentStatus::Cancelled,
            status_description: "Cancelled because job is stopped".to_owned(),
        }));
    }
    Operation::ApplyPlan { plan: Box::new(plan), preemption_evals: Vec::new(), on_full: vec![done] }
}

/// A file that exists only while one job is being scheduled. It holds the job's modify index and
/// the number of attempts. The page cache survives a crash of the process, so it is not fsynced.
#[derive(Debug)]
pub(crate) struct CrashMarker {
    path: PathBuf,
    job_modify_index: Index,
}

impl CrashMarker {
    /// Returns the marker of the job `key` in `directory`.
    pub(crate) fn new(directory: &Path, state: &State, key: &JobKey) -> Self {
        let name = [state.cluster_id().unwrap_or_default(), &*key.namespace, &*key.id].join("\0");
        let mut file = "scheduling-".to_owned();
        for byte in Sha256::digest(name).iter().take(16) {
            write!(file, "{byte:02x}").unwrap_or_default();
        }
        let job_modify_index = state.job(key).map_or(0, |job| job.job_modify_index);
        Self { path: directory.join(file), job_modify_index }
    }

    /// Returns the number of attempts for this job version that did not return.
    fn crashes(&self) -> u32 {
        let text = std::fs::read_to_string(&self.path).unwrap_or_default();
        let attempts = text.strip_prefix(&format!("{} ", self.job_modify_index));
        attempts.and_then(|attempts| attempts.parse().ok()).unwrap_or(0)
    }

    /// Runs `work` while the marker exists, unless too many earlier attempts did not return.
    pub(crate) fn attempt<T>(&self, work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
        let _only_one = MARKED_ATTEMPT.lock().unwrap_or_else(PoisonError::into_inner);
        let crashes = self.crashes();
        if crashes >= MAX_CRASHES {
            return Err(format!(
                "the agent crashed or was killed {crashes} times in a row while scheduling this job"
            ));
        }
        let content = format!("{} {}", self.job_modify_index, crashes + 1);
        // A full disk must not keep jobs from being scheduled.
        if let Err(error) = std::fs::write(&self.path, content) {
            tracing::debug!(%error, path = %self.path.display(), "failed to write the crash marker");
        }
        let result = work();
        self.remove();
        result
    }

    /// Removes the marker, if it exists.
    pub(crate) fn remove(&self) {
        std::fs::remove_file(&self.path).unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panic_becomes_a_cause() {
        let index = 3;
        let cause = without_panic::<()>(|| panic!("index {index} is out of range")).unwrap_err();
        assert_eq!(cause, "the scheduler panicked: index 3 is out of range");
    }

    #[test]
    fn job_is_refused_after_two_attempts_that_did_not_return() {
        let dir = tempfile::tempdir().unwrap();
        let marker = |id| CrashMarker::new(dir.path(), &State::new(), &JobKey::new("default", id));
        // Like a crash, unwinding skips the removal of the marker.
        let crash = || without_panic(|| marker("bad").attempt::<()>(|| panic!("crash")));
        assert!(crash().is_err());
        assert_eq!(marker("bad").attempt(|| Ok(1)), Ok(1), "one crash is not enough");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        assert!(crash().is_err() && crash().is_err());
        assert!(marker("bad").attempt(|| Ok(1)).unwrap_err().contains("2 times"));
        assert_eq!(marker("good").attempt(|| Ok(1)), Ok(1));
        let changed = CrashMarker { job_modify_index: 9, ..marker("bad") };
        assert_eq!(changed.attempt(|| Ok(1)), Ok(1));
    }
}
