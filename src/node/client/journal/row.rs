//! Journal rows and their JSON encoding. The field names are part of the stored format.
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use stead_driver::StoredHandle;
use stead_model::allocation::AllocDeploymentStatus;
use stead_model::{AllocId, Allocation, Registration, TaskState, Timestamp};

use super::JournalError;
use crate::task::lifecycle::StopReason;
use crate::task::restart::RestartTracker;

/// An allocation and its progress on this node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags of the stored format")]
pub struct AllocRow {
    /// Latest version from the servers, with its job.
    pub alloc: Arc<Allocation>,
    /// ID of the cluster that assigned it. Empty if the cluster had no ID yet.
    pub cluster: Arc<str>,
    /// Serialized network plan.
    pub network: Option<Value>,
    /// Deployment health, once decided.
    pub health: Option<AllocDeploymentStatus>,
    /// Service registrations as last reported.
    pub services: Vec<Registration>,
    /// Time of assignment, or of the latest deployment. Older agent versions track health from this
    /// time.
    pub since: Timestamp,
    /// Whether that deployment changed the templates in place. The tasks must then run for
    /// `min_healthy_time` with the new files.
    pub rewritten: bool,
    /// Whether all tasks are dead and the shared resources are released. Only the directory
    /// remains.
    pub ended: bool,
    /// Start time of the first task. Recorded only with `max_run_duration`.
    pub began: Timestamp,
    /// Whether `max_run_duration` has passed.
    pub expired: bool,
    /// Whether it was stopped by `stop_on_client_after`.
    pub forsaken: bool,
    /// Whether the servers restored a snapshot from before they stopped it.
    pub recalled: bool,
    /// Whether it is to be removed with its directory. Set before removal begins.
    pub doomed: bool,
}

/// A task's state and the handle of its process.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskRow {
    /// State as reported to the servers.
    pub state: TaskState,
    /// Restart history.
    pub tracker: RestartTracker,
    /// Driver handle for reattaching. Written before the task starts.
    pub handle: Option<StoredHandle>,
    /// Whether that process has exited and its exit has been handled.
    pub is_over: bool,
    /// Reason for the stop in progress.
    pub purpose: StopReason,
    /// Time when the stop signal was sent. Reset when the task starts.
    pub asked_at: Timestamp,
    /// ID of the task's image, which is protected from garbage collection.
    pub image: Option<String>,
    /// Stop signal, resolved from the job, the image and the driver when the task started.
    pub kill_signal: i32,
    /// Digest of each rendered template, by destination, as of the last time the task was notified.
    pub templates: BTreeMap<String, String>,
    /// Indexes of the artifacts that are already downloaded.
    pub artifacts: BTreeSet<usize>,
}

/// A journal write.
#[derive(Debug, Clone)]
pub enum Entry<'a> {
    /// Store an allocation row.
    Alloc(&'a AllocRow),
    /// Store a task row.
    Task(&'a AllocId, &'a str, &'a TaskRow),
    /// Delete the rows of an allocation and its tasks.
    Forget(&'a AllocId),
}

pub(super) fn to_json(row: &impl Serialize, of: &str) -> Result<String, JournalError> {
    serde_json::to_string(row)
        .map_err(|error| JournalError::Encode { of: of.to_owned(), source: Arc::new(error) })
}

/// Rows left by the previous agent.
#[derive(Debug, Default)]
pub struct Recovered {
    /// Allocations with their tasks.
    pub allocs: BTreeMap<AllocId, (AllocRow, BTreeMap<String, TaskRow>)>,
    /// Unreadable rows, each with its error. Their allocations are removed.
    pub damaged: BTreeMap<AllocId, String>,
}

impl Recovered {
    pub(super) fn add_alloc(&mut self, id: &str, body: &str) {
        match stead_sys::json::from_slice::<AllocRow>(body.as_bytes()) {
            Ok(row) if row.alloc.id.as_str() == id && row.alloc.job.is_some() => {
                self.allocs.insert(id.into(), (row, BTreeMap::new()));
            }
            Ok(_) => {
                self.damaged
                    .insert(id.into(), "row has a different allocation ID or no job".to_owned());
            }
            Err(error) => {
                self.damaged.insert(id.into(), error.to_string());
            }
        }
    }

    /// Call after all allocations are added. An unreadable task row is ignored, so the task starts
    /// again.
    pub(super) fn add_task(&mut self, alloc: &str, name: &str, body: &str) {
        if let Some((_, tasks)) = self.allocs.get_mut(alloc)
            && let Ok(row) = stead_sys::json::from_slice(body.as_bytes())
        {
            tasks.insert(name.to_owned(), row);
        }
    }
}
