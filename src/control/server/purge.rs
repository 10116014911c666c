//! Purges the launches of a periodic or parameterized job together with that job.

use std::sync::Arc;

use stead_model::{Job, JobKey, JobStatus};
use stead_state::{Operation, State};
use stead_sys::error::ErrorKind;

use crate::{DeregisterJob, Server, ServerError};

impl Server {
    /// Purges the launches of `parent` that have finished or still wait for placement. A launch
    /// that is running is left to finish.
    pub(crate) async fn purge_launches(
        &self,
        parent: &JobKey,
        request: DeregisterJob,
    ) -> Result<(), ServerError> {
        let (finished, waiting): (Vec<_>, Vec<_>) = idle_launches(&self.state(), parent)
            .into_iter()
            .partition(|launch| launch.status == JobStatus::Dead);
        for launch in waiting {
            match self.deregister_one(&launch, request).await {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        if !finished.is_empty() {
            // Their evaluations and allocations are garbage-collected later, as after any purge.
            self.propose(Operation::Collect {
                jobs: finished.iter().map(|launch| launch.key()).collect(),
                evals: Vec::new(),
                allocs: Vec::new(),
                deployments: Vec::new(),
                nodes: Vec::new(),
            })
            .await?;
        }
        Ok(())
    }
}

/// Returns the launches that have no live allocation. A dispatched job may be periodic, and have
/// launches of its own.
fn idle_launches(state: &State, parent: &JobKey) -> Vec<Arc<Job>> {
    let (mut found, mut parents) = (Vec::new(), vec![parent.clone()]);
    while let Some(parent) = parents.pop() {
        // An earlier release stored any submitted `ParentID`, so the ID must match too.
        let prefix = format!("{}/", parent.id);
        for launch in state.children(&parent).filter(|launch| launch.id.starts_with(&prefix)) {
            if launch.is_parent() {
                parents.push(launch.key());
            }
            if state.allocs_by_job_non_terminal(&launch.key()).next().is_none() {
                found.push(Arc::clone(launch));
            }
        }
    }
    found
}
