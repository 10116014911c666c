//! Job endpoints: register, plan, evaluate, scale, revert, tag and deregister.

use std::sync::Arc;

use serde_json::Value;
use stead_model::allocation::DesiredTransition;
use stead_model::job::JobSubmission;
use stead_model::plan::PlanAnnotations;
use stead_model::reason::Refusal;
use stead_model::{
    AllocMetric, ClientStatus, EvalId, EvalTrigger, Evaluation, Index, Job, JobKey, Timestamp,
};
use stead_state::{Command, Operation, Reply, RowTable, State, apply};
use stead_sys::error;

use super::new_eval;
use crate::propose::Proposed;
use crate::scheduler_view::SchedulerView;
use crate::{Server, ServerError, now, revive, scheduler_config, set_aside};

/// A request to register a job.
#[derive(Debug, Clone, Default)]
pub struct RegisterJob {
    /// The job, validated and with defaults filled in.
    pub job: Job,
    /// The job's source text.
    pub submission: Option<JobSubmission>,
    /// If set, the job's `job_modify_index` must equal this. 0 requires that the job does not
    /// exist.
    pub enforce_index: Option<Index>,
    /// Overrides the job's priority for the evaluation.
    pub eval_priority: Option<i64>,
    /// Values to preserve from the current version.
    pub kept: Preserve,
}

/// Values that a new job version inherits from the current one, because an autoscaler may have
/// changed them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Preserve {
    /// Group counts.
    pub counts: bool,
    /// Task resources.
    pub resources: bool,
}

/// Options for stopping a job.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeregisterJob {
    /// Whether the job is also deleted.
    pub purge: bool,
    /// Whether the allocations skip their shutdown delay.
    pub no_shutdown_delay: bool,
    /// Overrides the job's priority for the evaluation.
    pub eval_priority: Option<i64>,
}

/// The result of a job change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JobChanged {
    /// The state's index after the change.
    pub index: Index,
    /// Index of the last change to the specification.
    pub job_modify_index: Index,
    /// The job's version.
    pub version: u64,
    /// The resulting evaluation. Empty for periodic and parameterized jobs.
    pub eval_id: EvalId,
    /// Create index of that evaluation, or 0.
    pub eval_create_index: Index,
}

/// The result of planning a job without registering it.
#[derive(Debug, Clone)]
pub struct DryRun {
    /// The current job, or `None` if it is new.
    pub before: Option<Arc<Job>>,
    /// The job as it would be registered.
    pub after: Arc<Job>,
    /// Counts of the planned changes.
    pub annotations: Option<PlanAnnotations>,
    /// Placement failures by group.
    pub failed: std::collections::BTreeMap<String, AllocMetric>,
    /// Evaluations that would be created.
    pub created_evals: Vec<Evaluation>,
    /// First launch time of a periodic job.
    pub next_launch: Option<Timestamp>,
    /// The index to enforce when registering this plan. 0 for a new job.
    pub job_modify_index: Index,
}

impl JobChanged {
    pub(super) fn from_proposed(proposed: &Proposed) -> Self {
        let (job_modify_index, version, eval_id) = proposed.job();
        Self {
            index: proposed.index,
            job_modify_index,
            version,
            eval_create_index: if eval_id.is_some() { proposed.index } else { 0 },
            eval_id: eval_id.unwrap_or_default(),
        }
    }
}

impl Server {
    /// Registers a job, creating a new version if its specification changed. An unchanged job
    /// whose deployment or allocations have failed is tried again.
    pub async fn register_job(&self, request: RegisterJob) -> Result<JobChanged, ServerError> {
        let RegisterJob { mut job, submission, enforce_index, eval_priority, .. } = request;
        self.check_job_lease(&job.key())?;
        let state = self.state();
        if let Some(existing) = state.job(&job.key()) {
            request.kept.apply(&mut job, existing);
        }
        admit(&state, &job)?;
        self.check_job_gates(&state, &job)?;
        let preparation = preparation(&state, &job, enforce_index);
        // Holding the snapshot during the proposal would pin every row that is replaced meanwhile.
        drop(state);
        if let Some(intent) = preparation {
            self.propose(intent).await?;
        }
        let eval = (!job.is_parent()).then(|| {
            let eval = new_eval(&job, EvalTrigger::JobRegister, now());
            Box::new(Evaluation { priority: eval_priority.unwrap_or(eval.priority), ..eval })
        });
        let job = Arc::new(job);
        let first_plan = eval.as_ref().and_then(|eval| self.plan_ahead(&job, eval)).map(Box::new);
        let intent = Operation::RegisterJob {
            job: Box::new(Arc::unwrap_or_clone(job)),
            submission: submission.map(Box::new),
            enforce_index,
            eval,
            first_plan,
        };
        self.propose(intent).await.map(|proposed| JobChanged::from_proposed(&proposed))
    }

    /// Plans the registration of `job` without changing the state.
    pub fn plan_job(&self, job: Job) -> Result<DryRun, ServerError> {
        self.plan_with_allocs(job).map(|(run, _)| run)
    }

    /// Like [`Self::plan_job`], and also returns the allocations that would be placed or updated.
    pub fn plan_with_allocs(
        &self,
        job: Job,
    ) -> Result<(DryRun, Vec<stead_model::Allocation>), ServerError> {
        let state = self.state();
        admit(&state, &job)?;
        self.check_job_gates(&state, &job)?;
        let key = job.key();
        let before = state.job(&key).cloned();
        let mut eval = new_eval(&job, EvalTrigger::JobRegister, now());
        eval.annotate_plan = true;
        // Run the real registration on a private copy of the state.
        let mut would_be = State::clone(&state);
        if let Some(intent) = preparation(&state, &job, None) {
            apply(&mut would_be, &Command { time: now(), intent }, state.index() + 1);
        }
        let index = would_be.index() + 1;
        let intent = Operation::RegisterJob {
            job: Box::new(job),
            submission: None,
            enforce_index: None,
            eval: Some(Box::new(eval.clone())),
            first_plan: None,
        };
        let command = Command { time: now(), intent };
        if let Reply::Refused(error) = apply(&mut would_be, &command, index).reply {
            return Err(error.into());
        }
        let after = would_be.job(&key).cloned().ok_or_else(ServerError::job_not_found)?;
        let snapshot = SchedulerView::without_holds(Arc::new(would_be), self);
        let config = scheduler_config(&state);
        let job = Some(Arc::clone(&after));
        let input = snapshot.input(&eval, job, &config, &self.inner.node_sets);
        let outcome = set_aside::schedule(&input, now()).map_err(ServerError::Invalid)?;
        let placed = outcome.plan.node_allocation.into_values().flatten().collect();
        let run = DryRun {
            job_modify_index: before.as_ref().map_or(0, |job| job.job_modify_index),
            next_launch: after.periodic.as_ref().and_then(|periodic| periodic.next_launch(now())),
            before,
            after,
            annotations: outcome.plan.annotations,
            failed: outcome.failed,
            created_evals: outcome.follow_ups.into_iter().chain(outcome.blocked).collect(),
        };
        Ok((run, placed))
    }

    /// Stops a job, or purges it with all its versions. As in Nomad, a missing job is not an error
    /// and yields a zero result. Purging a periodic or parameterized job also purges its launches,
    /// except running ones.
    pub async fn deregister_job(
        &self,
        key: &JobKey,
        request: DeregisterJob,
    ) -> Result<JobChanged, ServerError> {
        let job = self.state().job(key).cloned();
        let Some(job) = job else { return Ok(JobChanged::default()) };
        if !(request.purge && job.is_parent()) {
            return self.deregister_one(&job, request).await;
        }
        self.check_job_lease(key)?;
        // The launches go first, so that an interrupted purge can be repeated.
        self.purge_launches(key, request).await?;
        let changed = self.deregister_one(&job, request).await?;
        // The job may have launched once more in the meantime.
        self.purge_launches(key, request).await?;
        Ok(changed)
    }

    /// Stops or purges `job` alone.
    pub(crate) async fn deregister_one(
        &self,
        job: &Job,
        request: DeregisterJob,
    ) -> Result<JobChanged, ServerError> {
        let mut eval = new_eval(job, EvalTrigger::JobDeregister, now());
        eval.priority = request.eval_priority.unwrap_or(eval.priority);
        let intent = Operation::DeregisterJob {
            key: job.key(),
            purge: request.purge,
            eval: (!job.is_parent()).then(|| Box::new(eval)),
            no_shutdown_delay: request.no_shutdown_delay,
        };
        self.propose(intent).await.map(|proposed| JobChanged::from_proposed(&proposed))
    }

    /// Creates an evaluation of a job. [`ForceReschedule::Replace`] reschedules failed allocations
    /// regardless of their policy.
    pub async fn evaluate_job(
        &self,
        key: &JobKey,
        failed: ForceReschedule,
    ) -> Result<JobChanged, ServerError> {
        if matches!(failed, ForceReschedule::Replace) {
            self.check_job_lease(key)?;
        }
        let state = self.state();
        let job = state.job(key).cloned().ok_or_else(ServerError::job_not_found)?;
        if job.periodic.is_some() {
            return Err(ServerError::Invalid("can't evaluate periodic job".to_owned()));
        }
        if job.is_parent() {
            return Err(ServerError::Invalid("can't evaluate parameterized job".to_owned()));
        }
        let eval = new_eval(&job, EvalTrigger::JobRegister, now());
        let (eval_id, job_modify_index) = (eval.id.clone(), job.job_modify_index);
        let force =
            DesiredTransition { force_reschedule: Some(true), ..DesiredTransition::default() };
        let transitions = match failed {
            ForceReschedule::Leave => std::collections::BTreeMap::new(),
            ForceReschedule::Replace => state
                .allocs_by_job(key)
                .filter(|alloc| {
                    alloc.client_status == ClientStatus::Failed
                        && alloc.next_allocation.is_empty()
                        && !alloc.is_server_terminal()
                })
                .map(|alloc| (alloc.id.clone(), force.clone()))
                .collect(),
        };
        let intent = Operation::UpdateDesiredTransitions { transitions, evals: vec![eval] };
        let index = self.propose(intent).await?.index;
        let version = job.version;
        Ok(JobChanged { index, job_modify_index, version, eval_id, eval_create_index: index })
    }

    /// Registers an older version again. If `enforce` is set, it must equal the current version.
    pub async fn revert_job(
        &self,
        key: &JobKey,
        version: u64,
        enforce: Option<u64>,
    ) -> Result<JobChanged, ServerError> {
        self.revert_job_as(key, version, enforce, None).await
    }

    /// Like [`Self::revert_job`], with an `adjusted` copy of the version in its place.
    pub async fn revert_job_as(
        &self,
        key: &JobKey,
        version: u64,
        enforce: Option<u64>,
        adjusted: Option<Job>,
    ) -> Result<JobChanged, ServerError> {
        let state = self.state();
        let current = state.job(key).cloned().ok_or_else(ServerError::job_not_found)?;
        if version == current.version {
            return Err(ServerError::Invalid(Refusal::CurrentVersion.to_string()));
        }
        if let Some(enforced) = enforce.filter(|enforced| *enforced != current.version) {
            let text = format!(
                "Current job has version {}; {} {enforced}",
                current.version,
                Refusal::VersionConflict
            );
            return Err(ServerError::Conflict(text));
        }
        let Some(old) = state.job_version(key, version) else {
            return Err(ServerError::NotFound(format!(
                "job \"{}\" in namespace \"{}\" at version {version} not found",
                key.id, key.namespace
            )));
        };
        let old = adjusted.unwrap_or_else(|| Job::clone(old));
        let job = Job { stable: false, version_tag: None, submit_time: now(), ..old };
        let submission = state.job_submission(key, version).map(|s| JobSubmission::clone(s));
        let request = RegisterJob {
            job,
            submission,
            enforce_index: Some(current.job_modify_index),
            ..RegisterJob::default()
        };
        self.register_job(request).await
    }

    /// Marks a job version as stable or unstable.
    pub async fn set_job_stability(
        &self,
        key: &JobKey,
        version: u64,
        stable: bool,
    ) -> Result<Index, ServerError> {
        let intent = Operation::SetJobStability { key: key.clone(), version, stable };
        self.propose(intent).await.map(|proposed| proposed.index)
    }

    /// Sets a tag on a version (`tag` is the version and a description), or removes the tag.
    pub async fn tag_job_version(
        &self,
        key: &JobKey,
        name: &str,
        tag: Option<(u64, String)>,
    ) -> Result<Index, ServerError> {
        let intent = Operation::TagJobVersion { key: key.clone(), name: name.to_owned(), tag };
        self.propose(intent).await.map(|proposed| proposed.index)
    }

    /// Changes a group's count. Without a count, only records the scaling event.
    pub async fn scale_job(
        &self,
        key: &JobKey,
        group: &str,
        count: Option<i64>,
        (event, enforce_index): (Value, Option<Index>),
    ) -> Result<JobChanged, ServerError> {
        let state = self.state();
        let job = state
            .job(key)
            .cloned()
            .ok_or_else(|| ServerError::NotFound(format!("job \"{}\" not found", key.id)))?;
        // A periodic or parameterized parent has nothing to place.
        let count_of_own = count.filter(|_| !job.is_parent());
        let eval = count_of_own.map(|_| Box::new(new_eval(&job, EvalTrigger::JobScaling, now())));
        let (key, group) = (key.clone(), group.to_owned());
        let intent = Operation::ScaleJob { key, group, count, event, enforce_index, eval };
        self.propose(intent).await.map(|proposed| JobChanged::from_proposed(&proposed))
    }
}

/// Returns the operation that must precede the registration of `job`, if any.
fn preparation(state: &State, job: &Job, enforce_index: Option<Index>) -> Option<Operation> {
    let stored = state.job(&job.key())?;
    if revive::is_stable_without_deployment(state, stored) {
        let (key, version) = (job.key(), stored.version);
        return Some(Operation::SetJobStability { key, version, stable: true });
    }
    let revival = revive::revival(state, stored, now())?;
    // Only the state machine knows whether the specification has changed, so try it on a copy.
    let intent = Operation::RegisterJob {
        job: Box::new(job.clone()),
        submission: None,
        enforce_index,
        eval: None,
        first_plan: None,
    };
    let command = Command { time: now(), intent };
    let reply = apply(&mut state.clone(), &command, state.index() + 1).reply;
    matches!(reply, Reply::Job { version, .. } if version == stored.version).then_some(revival)
}

impl Preserve {
    /// Copies the preserved counts and resources from the existing version.
    pub fn apply(self, job: &mut Job, existing: &Job) {
        for group in &mut job.task_groups {
            let Some(current) =
                existing.task_groups.iter().find(|current| current.name == group.name)
            else {
                continue;
            };
            if self.counts {
                group.count = current.count;
            }
            for task in group.tasks.iter_mut().filter(|_| self.resources) {
                if let Some(current) = current.task(&task.name) {
                    task.resources.clone_from(&current.resources);
                }
            }
        }
    }
}

/// Treatment of failed allocations when a job is evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForceReschedule {
    /// Follow the reschedule policy.
    Leave,
    /// Reschedule them regardless of the policy.
    Replace,
}

/// Runs the admission checks that depend on the state. The messages are Nomad's.
fn admit(state: &State, job: &Job) -> Result<(), ServerError> {
    let mut problems = Vec::new();
    if state.row(RowTable::Namespaces, &job.namespace).is_none() {
        problems
            .push(format!("job \"{}\" is in nonexistent namespace \"{}\"", job.id, job.namespace));
    }
    if !job.node_pool.is_empty() && state.row(RowTable::NodePools, &job.node_pool).is_none() {
        problems
            .push(format!("job \"{}\" is in nonexistent node pool \"{}\"", job.id, job.node_pool));
    }
    if !problems.is_empty() {
        return Err(ServerError::Invalid(error::multierror(&problems)));
    }
    let Some(current) = state.job(&job.key()) else { return Ok(()) };
    if current.kind != job.kind {
        return Err(ServerError::Invalid(format!(
            "cannot update job from type \"{}\" to \"{}\"",
            current.kind.as_str(),
            job.kind.as_str()
        )));
    }
    let change = |was: bool, is: bool, word: &str| match (was, is) {
        (true, false) => Err(format!("cannot update {word} job to being non-{word}")),
        (false, true) => Err(format!("cannot update non-{word} job to being {word}")),
        (true, true) | (false, false) => Ok(()),
    };
    change(current.periodic.is_some(), job.periodic.is_some(), "periodic")
        .and_then(|()| {
            let parameterized = |job: &Job| job.parameterized_job.is_some();
            change(parameterized(current), parameterized(job), "parameterized")
        })
        .map_err(ServerError::Invalid)
}
