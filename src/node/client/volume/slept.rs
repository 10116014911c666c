//! Keeps the mounts of a task that falls asleep, so that backups and copies still find its data.
//! The job's definition lacks the interpolated paths and the volumes of the image.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use stead_driver::{HostMount, TaskHandle};
use stead_model::{Allocation, sleep};
use stead_sys::tasks::blocking;

use crate::ClientEndpoint;
use crate::context::ClientContext;

/// The directory of the records, beside the state directories of an allocation's tasks.
const DIR: &str = "@mounts";

/// A task that has slept. It can start at any moment, or may be running again.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct SleptTask {
    /// Its allocation.
    pub alloc: Arc<Allocation>,
    /// Its name.
    pub name: String,
    /// The mounts of its run before the last sleep.
    pub mounts: Vec<HostMount>,
}

fn dir(client: &ClientContext, alloc: &Allocation) -> PathBuf {
    client.task_state_dir(alloc.id.as_str(), DIR)
}

/// Durably records the mounts of a running task. It must not sleep if this fails.
pub(crate) async fn record(
    client: &ClientContext,
    alloc: &Allocation,
    task: &str,
    handle: TaskHandle,
) -> io::Result<()> {
    let dir = dir(client, alloc);
    let file = dir.join(task);
    blocking(move || {
        let json = serde_json::to_vec(&handle.host_mounts()?)?;
        if !std::fs::read(&file).is_ok_and(|old| old == json) {
            std::fs::create_dir_all(dir)?;
            stead_sys::fs::write_atomic(&file, &json, 0o600)?;
        }
        Ok(())
    })
    .await
}

impl ClientEndpoint {
    /// Returns the live allocations of the jobs that may sleep.
    pub fn sleepy_allocs(&self) -> Vec<Arc<Allocation>> {
        let mut allocs = self.active_allocs();
        allocs.retain(|it| it.job.as_deref().and_then(sleep::Settings::of).is_some());
        allocs
    }

    /// Returns the tasks that have slept. Call it after [`Self::running_tasks`], so that a task that
    /// falls asleep in between is in one of the lists.
    pub async fn slept_tasks(&self) -> io::Result<Vec<SleptTask>> {
        let (allocs, client) = (self.sleepy_allocs(), Arc::clone(&self.client));
        if allocs.is_empty() {
            return Ok(Vec::new());
        }
        blocking(move || {
            let mut found = Vec::new();
            for alloc in &allocs {
                for task in alloc.group().into_iter().flat_map(|group| &group.tasks) {
                    let json = match std::fs::read(dir(&client, alloc).join(&task.name)) {
                        Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                        json => json?,
                    };
                    let (alloc, name) = (Arc::clone(alloc), task.name.clone());
                    found.push(SleptTask {
                        alloc,
                        name,
                        mounts: stead_sys::json::from_slice(&json)?,
                    });
                }
            }
            Ok(found)
        })
        .await
    }
}
