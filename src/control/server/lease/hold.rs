//! The groups that the holder of a lease has stopped. Internal, with no stable API.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_model::{Index, Job, JobKey};
pub use stead_scheduler::hold::Held;
use stead_state::State;

use super::Lease;

/// The hold on one job. It stays in the lease when it ends, so that the job is evaluated again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Hold {
    pub job: JobKey,
    pub held: Held,
    /// The index before the job's first hold.
    pub since: Index,
    /// Whether the next version of the job ends it, so that the version starts in one step.
    pub ends_with_version: bool,
}

impl Hold {
    /// Returns the held groups of any job. A periodic job launches nothing while it has some.
    pub fn on(state: &State, job: &Job) -> Held {
        let mut all = Lease::all(state).into_iter().flat_map(|lease| lease.holds);
        all.find(|hold| hold.covers(job)).map_or(Held::NOTHING, |hold| hold.held)
    }

    /// Whether it applies to this version of a job.
    pub fn covers(&self, job: &Job) -> bool {
        job.key() == self.job && !(self.ends_with_version && job.job_modify_index > self.since)
    }
}
