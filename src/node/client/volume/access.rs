//! Lets backups and restores work on the data of volumes while the node runs.
//!
//! A hold keeps tasks from starting on data that is being replaced. It is journaled, so it is in
//! effect from the start of the next agent. A pause keeps health checks from failing while tasks
//! are frozen.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stead_driver::TaskHandle;
use stead_model::Allocation;
use stead_model::host_volume::HostVolume;
use stead_sys::error;
use tokio::sync::watch;

use super::host;
use crate::ClientEndpoint;
use crate::journal::Journal;
use crate::task::event::TaskEventKind;

/// Kind of the journal records, whose keys are the IDs of holds.
const KIND: &str = "volume-hold";

#[derive(Debug, Default)]
struct State {
    /// The paths of each hold.
    holds: BTreeMap<String, Vec<PathBuf>>,
    /// The mounts of the tasks that are starting.
    starting: Vec<std::sync::Weak<Vec<PathBuf>>>,
}

/// The holds and the pause of a node.
#[derive(Debug)]
pub(crate) struct VolumeAccess {
    state: watch::Sender<State>,
    /// Incremented when a pause begins and when it ends, so it is odd during a pause.
    pauses: watch::Sender<u64>,
}

/// The mounts of a task that is allowed to start. They count as used until this is dropped.
pub(crate) type StartPermit = Arc<Vec<PathBuf>>;

impl VolumeAccess {
    pub(crate) fn new(journal: &Journal) -> Self {
        let state = State { holds: journal.records(KIND), starting: Vec::new() };
        Self { state: watch::channel(state).0, pauses: watch::channel(0).0 }
    }

    pub(crate) fn pauses(&self) -> watch::Receiver<u64> {
        self.pauses.subscribe()
    }

    /// Waits until no task is frozen.
    pub(crate) async fn resumed(&self) {
        // The sender is in `self`, so this cannot fail.
        drop(self.pauses().wait_for(|count| count.is_multiple_of(2)).await);
    }

    /// Waits until no hold covers one of `sources`.
    pub(crate) async fn admit(
        &self,
        sources: Vec<PathBuf>,
        emit: impl Fn(TaskEventKind),
    ) -> StartPermit {
        let (permit, mut changes) = (Arc::new(sources), self.state.subscribe());
        let mut has_reported = false;
        loop {
            let mut is_held = false;
            self.state.send_if_modified(|state| {
                is_held = state.holds.values().any(|held| is_within(&permit, held));
                state.starting.retain(|other| other.strong_count() > 0);
                if !is_held {
                    state.starting.push(Arc::downgrade(&permit));
                }
                false
            });
            if !is_held {
                return permit;
            }
            if !std::mem::replace(&mut has_reported, true) {
                let text = "Waiting until the data of a volume is copied or restored";
                emit(TaskEventKind::Driver(text.to_owned()));
            }
            // The sender is in `self`, so this cannot fail.
            changes.changed().await.unwrap_or_default();
        }
    }
}

fn is_within(sources: &[PathBuf], held: &[PathBuf]) -> bool {
    sources.iter().any(|source| held.iter().any(|path| source.starts_with(path)))
}

/// A task that has a process.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct RunningTask {
    /// Its allocation.
    pub alloc: Arc<Allocation>,
    /// Its name.
    pub name: String,
    /// Its driver's handle.
    pub handle: TaskHandle,
}

/// A dynamic host volume or a Docker named volume.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct DynamicVolume {
    /// Its record.
    pub volume: HostVolume,
    /// The directory that a named volume binds instead of its own.
    pub bound: Option<PathBuf>,
    /// The file system that a named volume mounts instead of its directory.
    pub file_system: Option<String>,
    /// The reason why tasks cannot use it.
    pub unavailable: Option<String>,
}

/// Ends a pause when it is dropped.
#[derive(Debug)]
pub struct Pause(watch::Sender<u64>);

impl Drop for Pause {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count += 1);
    }
}

/// Returns whether `path` is on a network file system. Blocks.
pub fn is_on_network_share(path: &Path) -> bool {
    crate::fingerprint::is_on_network_share(path)
}

impl ClientEndpoint {
    /// Returns the client's paths and configuration.
    pub fn settings(&self) -> &crate::context::Settings {
        &self.client.settings
    }

    /// Returns the tasks that have a process.
    pub fn running_tasks(&self) -> Vec<RunningTask> {
        let mut tasks = Vec::new();
        for runner in self.handles.borrow().values() {
            let alloc = Arc::clone(&runner.snapshot.borrow().alloc);
            for (name, task) in &runner.tasks {
                let handle = task.snapshot.borrow().handle.clone();
                if let Some(handle) = handle.filter(TaskHandle::is_alive) {
                    let (alloc, name) = (Arc::clone(&alloc), name.clone());
                    tasks.push(RunningTask { alloc, name, handle });
                }
            }
        }
        tasks
    }

    /// Substitutes the secrets of a project's task in a command that is to run in it.
    pub async fn fill_secrets(&self, task: &RunningTask, command: &str) -> String {
        let credentials = (self.handles.borrow().get(&task.alloc.id))
            .and_then(|runner| Some(Arc::clone(&runner.tasks.get(&task.name)?.credentials)));
        let Some(credentials) = credentials else { return command.to_owned() };
        credentials.fill(vec![command.to_owned()]).await.concat()
    }

    /// Returns the dynamic volumes, and the directory in which new ones are created.
    pub async fn dynamic_volumes(&self) -> (Vec<DynamicVolume>, PathBuf) {
        host::list(&self.client).await
    }

    /// Creates or registers a volume, or checks an existing one again, and reports it to the leader.
    pub async fn provide_volume(&self, volume: HostVolume) -> Result<(), String> {
        host::provide(&self.client, volume).await
    }

    /// Keeps tasks that mount `paths`, or paths below them, from starting until the hold is released.
    pub async fn hold_paths(&self, id: &str, paths: Vec<PathBuf>) -> Result<(), String> {
        self.settle_volumes(&paths).await?;
        let written = self.client.journal.put_record(KIND, id, &paths).await;
        written.map_err(|cause| error::chain(&cause))?;
        let state = &self.client.volume_access.state;
        state.send_modify(|state| drop(state.holds.insert(id.to_owned(), paths)));
        Ok(())
    }

    /// Releases a hold, if it exists.
    pub async fn release_paths(&self, id: &str) {
        let state = &self.client.volume_access.state;
        state.send_if_modified(|state| state.holds.remove(id).is_some());
        if self.client.journal.record::<Vec<PathBuf>>(KIND, id).is_some() {
            // The journal retries a failed write by itself.
            drop(self.client.journal.remove_record(KIND, id).await);
        }
    }

    /// Returns the IDs of the holds.
    pub fn holds(&self) -> Vec<String> {
        self.client.volume_access.state.borrow().holds.keys().cloned().collect()
    }

    /// Returns the IDs of the holds at, above or below one of `paths`.
    pub fn holds_on(&self, paths: &[PathBuf]) -> Vec<String> {
        let state = self.client.volume_access.state.borrow();
        let holds = state.holds.iter();
        let found = holds.filter(|(_, held)| is_within(paths, held) || is_within(held, paths));
        found.map(|(id, _)| id.clone()).collect()
    }

    /// Returns whether a task that mounts one of `paths`, or a path below it, is being started.
    pub fn is_starting_on(&self, paths: &[PathBuf]) -> bool {
        let state = self.client.volume_access.state.borrow();
        state.starting.iter().filter_map(std::sync::Weak::upgrade).any(|it| is_within(&it, paths))
    }

    /// Returns whether all tasks are stopping. If it is false after [`Self::pause_checks`], no such
    /// stop begins before the pause ends.
    pub fn is_halting(&self) -> bool {
        self.client.halts.load(std::sync::atomic::Ordering::Acquire)
    }

    /// Repeats the node's health checks that fail from now until the result is dropped. Only one
    /// pause may exist at a time.
    pub fn pause_checks(&self) -> Pause {
        let pauses = self.client.volume_access.pauses.clone();
        pauses.send_modify(|count| *count += 1);
        Pause(pauses)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn tasks_count_as_resumed_only_after_the_pause() {
        let access = VolumeAccess { state: watch::Sender::default(), pauses: watch::channel(1).0 };
        assert_eq!(access.resumed().now_or_never(), None);
        drop(Pause(access.pauses.clone()));
        assert_eq!(access.resumed().now_or_never(), Some(()));
    }
}
