//! Endpoints that create child jobs: periodic launch and dispatch.

use std::sync::Arc;

use stead_model::{EvalTrigger, Job, JobKey, Nanos, Timestamp};
use stead_state::Operation;

use super::jobs::JobChanged;
use super::new_eval;
use crate::dispatch::{Dispatch, dispatched, launched};
use crate::{Server, ServerError, now};

/// The result of a dispatch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dispatched {
    /// ID of the child job.
    pub job_id: String,
    /// Create index of the child job.
    pub job_create_index: stead_model::Index,
    /// The child's registration. Has no evaluation if none was needed.
    pub changed: JobChanged,
}

impl Server {
    /// Launches a periodic job with launch time `at`.
    pub(crate) async fn launch(
        &self,
        parent: &Job,
        at: Timestamp,
    ) -> Result<JobChanged, ServerError> {
        self.add_child(launched(parent, at, now()), EvalTrigger::PeriodicJob).await
    }

    /// Launches a periodic job now, ignoring its schedule and `prohibit_overlap`.
    pub async fn force_periodic_job(&self, key: &JobKey) -> Result<JobChanged, ServerError> {
        let _ticket = self.check_job_lease(key)?;
        let state = self.state();
        let job = state.job(key).cloned().ok_or_else(ServerError::job_not_found)?;
        if job.periodic.is_none() || job.is_parameterized() {
            return Err(ServerError::Invalid("can't force launch non-periodic job".to_owned()));
        }
        if job.is_stopped() {
            return Err(ServerError::Invalid(format!("job \"{}\" is stopped", job.id)));
        }
        self.launch(&job, self.free_launch_time(&job, now())).await
    }

    /// Returns the first second from `at` that is not part of a child's ID.
    pub(crate) fn free_launch_time(&self, parent: &Job, mut at: Timestamp) -> Timestamp {
        let state = self.state();
        while state.job(&launched(parent, at, at).key()).is_some() {
            at = at.plus(Nanos::from_secs(1));
        }
        at
    }

    /// Dispatches a parameterized job.
    pub async fn dispatch_job(
        &self,
        key: &JobKey,
        request: &Dispatch,
    ) -> Result<Dispatched, ServerError> {
        let _ticket = self.check_job_lease(key)?;
        let missing = || ServerError::NotFound("parameterized job not found".to_owned());
        let parent = self.state().job(key).cloned().ok_or_else(missing)?;
        let unique = stead_sys::ids::uuid();
        let unique = unique.get(..8).unwrap_or(&unique);
        let job = dispatched(&parent, request, unique, now()).map_err(ServerError::Invalid)?;
        if let Some(first) = self.find_dispatched(key, &request.idempotency_token) {
            return Ok(first);
        }
        let job_id = job.id.clone();
        match self.add_child(job, EvalTrigger::JobRegister).await {
            Ok(changed) => Ok(Dispatched { job_id, job_create_index: changed.index, changed }),
            // A concurrent dispatch with the same idempotency token won.
            Err(error @ ServerError::Conflict(_)) => {
                self.find_dispatched(key, &request.idempotency_token).ok_or(error)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the child that was already dispatched with this idempotency token.
    fn find_dispatched(&self, parent: &JobKey, token: &str) -> Option<Dispatched> {
        let state = self.state();
        let is_same = |child: &&Arc<Job>| child.dispatch_idempotency_token == *token;
        let first = state.children(parent).filter(|_| !token.is_empty()).find(is_same)?;
        Some(Dispatched {
            job_id: first.id.clone(),
            job_create_index: first.create_index,
            changed: JobChanged { index: first.modify_index, ..JobChanged::default() },
        })
    }

    async fn add_child(&self, job: Job, trigger: EvalTrigger) -> Result<JobChanged, ServerError> {
        // A dispatched job may be periodic itself.
        let eval = (!job.is_parent()).then(|| Box::new(new_eval(&job, trigger, now())));
        let intent = Operation::RegisterJob {
            job: Box::new(job),
            submission: None,
            enforce_index: Some(0),
            eval,
            first_plan: None,
        };
        self.propose(intent).await.map(|proposed| JobChanged::from_proposed(&proposed))
    }
}
