//! Keeps a task from starting on an empty directory in place of its data.
//!
//! After a task has started, the journal records the `disks` that hold its mounts, and the `paths`
//! of its bind mounts. A later start waits while one of them is missing. Any start waits
//! for a disk that the host has `declared`.

mod arrival;
pub mod declared;
mod disks;
mod failover;
mod paths;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub use disks::KnownDisks;
use serde_json::Value;
use stead_driver::TaskHandle;
use stead_model::bind_mount::items;
use stead_model::{Allocation, Task};
use stead_sys::tasks::blocking;

use super::access::StartPermit;
use crate::ClientEndpoint;
use crate::config::ClientConfig;
use crate::context::ClientContext;
use crate::journal::Journal;
use crate::task::event::TaskEventKind;
use crate::task::prepare::TaskRef;

/// Type of the task event that reports a wait.
pub(crate) const WAIT_EVENT: &str = "Missing Data";
/// The file of [`note_restored`], in the state directory.
const RESTORED_FILE: &str = "restored-disks.json";
/// Number of checks between two requests to mount a disk.
const CHECKS_PER_REQUEST: u64 = 15;
/// Directories whose contents and mounts the operating system manages.
const SYSTEM_TREES: [&str; 5] = ["/dev", "/proc", "/run", "/sys", "/var/run"];

/// Paces the wait for a disk.
#[derive(Debug, Default, Clone, Copy)]
pub struct Retry {
    checks: u64,
}

impl Retry {
    /// Interval of the checks.
    pub const INTERVAL: Duration = Duration::from_secs(1);

    /// Counts a failed check, and periodically has systemd mount a declared disk. Blocks.
    pub fn request_mount(&mut self, point: &Path) {
        if self.checks.is_multiple_of(CHECKS_PER_REQUEST)
            && let Err(error) = declared::request_mount(point)
        {
            tracing::debug!(%error, point = %point.display(), "failed to request a mount");
        }
        self.checks += 1;
    }

    /// Returns the cause and its fix if `paths` lack a disk, and requests its mount.
    async fn check(
        &mut self,
        journal: &Journal,
        paths: &[PathBuf],
        nested: bool,
    ) -> Option<String> {
        let absence = disks::absent(journal, paths, nested).await.into_iter().next()?;
        let (mut retry, point) = (*self, absence.point().to_owned());
        let request = move || {
            retry.request_mount(&point);
            Ok(retry)
        };
        *self = inspect(request).await;
        Some(absence.problem())
    }
}

/// Waits until the data of `sources` is present, and no backup or restore holds it.
pub(crate) async fn admit(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    sources: Vec<PathBuf>,
    writable: &[PathBuf],
    emit: &impl Fn(TaskEventKind),
) -> StartPermit {
    failover::confirm(client, task_ref, emit).await;
    let (data, mut reported) = (data_paths(client, &sources), String::new());
    let (nested, mut retry) = (needs_nested_mounts(task_ref.task), Retry::default());
    loop {
        let permit = client.volume_access.admit(sources.clone(), emit).await;
        let mut problem = retry.check(&client.journal, &data, nested).await;
        if problem.is_none() {
            problem = paths::check(&client.journal, task_ref, &data).await;
        }
        if problem.is_none() {
            problem = arrival::check(client, task_ref, writable).await;
        }
        let Some(problem) = problem else { return permit };
        // A restore can bring the data back meanwhile.
        drop(permit);
        report_and_pause(problem, &mut reported, emit).await;
    }
}

/// Waits until the disk that holds `path` is mounted.
pub(crate) async fn wait_for_disk(
    client: &ClientContext,
    path: &Path,
    emit: &impl Fn(TaskEventKind),
) {
    let (paths, mut reported, mut retry) = ([path.to_owned()], String::new(), Retry::default());
    while let Some(problem) = retry.check(&client.journal, &paths, false).await {
        report_and_pause(problem, &mut reported, emit).await;
    }
}

/// Waits until the block device of a named volume exists.
pub(crate) async fn wait_for_device(device: &str, emit: &impl Fn(TaskEventKind)) {
    let mut reported = String::new();
    while device.starts_with("/dev/") && matches!(Path::new(device).try_exists(), Ok(false)) {
        let problem = format!(
            "the device {device} does not exist; hint: attach it, or correct the volume's `device`"
        );
        report_and_pause(problem, &mut reported, emit).await;
    }
}

/// Fails with the cause and its fix if the disk that holds `path` is missing.
pub(crate) async fn check_disk_of(client: &ClientContext, path: &Path) -> Result<(), String> {
    disks::check(&client.journal, &[path.to_owned()], false).await.map_or(Ok(()), Err)
}

async fn report_and_pause(problem: String, reported: &mut String, emit: &impl Fn(TaskEventKind)) {
    if problem != *reported {
        tracing::warn!(cause = problem, "task waits for its data");
        let message = format!("Waiting for the task's data: {problem}");
        emit(TaskEventKind::Source { source: WAIT_EVENT, message });
        *reported = problem;
    }
    tokio::time::sleep(Retry::INTERVAL).await;
}

/// Records the disks and paths of a task that has started with the mounts `sources`.
pub(crate) fn record(
    client: &Arc<ClientContext>,
    alloc: &Arc<Allocation>,
    task: &str,
    sources: Vec<PathBuf>,
) -> impl Future<Output = ()> + use<> {
    let (client, alloc, task) = (Arc::clone(client), Arc::clone(alloc), task.to_owned());
    async move {
        let data = data_paths(&client, &sources);
        let found = TaskRef::find(&alloc, &task).ok().filter(|_| !data.is_empty());
        let Some(task_ref) = found else { return };
        disks::record(&client.journal, data.clone(), needs_nested_mounts(task_ref.task)).await;
        paths::record(&client.journal, task_ref, data).await;
    }
}

/// Like [`record`], for a task of the previous agent, whose release may have recorded nothing.
pub(crate) fn record_recovered(
    client: &Arc<ClientContext>,
    alloc: &Arc<Allocation>,
    task: &str,
    handle: &TaskHandle,
) -> impl Future<Output = ()> + use<> {
    let (recorded, mounts) = (record(client, alloc, task, sources(handle)), handle.host_mounts());
    let (client, alloc) = (Arc::clone(client), Arc::clone(alloc));
    async move {
        super::writers::record(&client, &alloc, mounts.unwrap_or_default(), true).await;
        recorded.await;
    }
}

/// Leaves the disks of `paths` for the first agent of a rebuilt node, which has no journal. Blocks.
pub fn note_restored(state_dir: &Path, paths: &[PathBuf]) -> std::io::Result<()> {
    let disks = serde_json::to_vec(&disks::needed(paths, true)?)?;
    std::fs::create_dir_all(state_dir)?;
    stead_sys::fs::write_atomic(&state_dir.join(RESTORED_FILE), &disks, 0o600)
}

/// Accepts the disk to which the node's state was copied together with its tasks' data. Blocks.
pub(crate) fn adopt_copy(journal: &Journal, config: &ClientConfig) {
    let volumes = &config.dynamic_volumes.dir;
    let mut data: Vec<_> = paths::all(journal).filter(|it| !it.starts_with(volumes)).collect();
    // A host volume that no task has mounted may be empty.
    data.extend(config.host_volumes.values().map(|it| it.path.clone()).filter(|it| !it.exists()));
    // Volumes in the data directory were copied with it, and may be empty or deleted.
    data.extend((volumes.parent() != config.state_dir.parent()).then(|| volumes.clone()));
    disks::adopt_copy(journal, &config.state_dir, &data);
}

/// Records the disks that can have data before a task starts: those of [`note_restored`], and that of
/// the directory for volumes.
pub(crate) async fn record_initial(client: &ClientContext, volumes_dir: &Path) {
    super::writers::record_restored(client);
    let file = client.settings.state_dir.join(RESTORED_FILE);
    if let Ok(json) = std::fs::read(&file) {
        disks::add(&client.journal, stead_sys::json::from_slice(&json).unwrap_or_default()).await;
        inspect(move || std::fs::remove_file(file)).await;
    }
    disks::record(&client.journal, vec![volumes_dir.to_owned()], false).await;
}

/// Returns the mounts of a task that still runs.
pub(crate) fn sources(handle: &TaskHandle) -> Vec<PathBuf> {
    let mounts = handle.is_alive().then(|| handle.host_mounts().unwrap_or_default());
    mounts.into_iter().flatten().map(|mount| mount.source).collect()
}

/// Returns the sources that can hold the operator's data. A view of the whole host does not.
fn data_paths(client: &ClientContext, sources: &[PathBuf]) -> Vec<PathBuf> {
    let own = [&client.settings.state_dir, &client.settings.alloc_dir];
    let is_data = |path: &&PathBuf| {
        !SYSTEM_TREES.iter().any(|tree| path.starts_with(tree))
            && !own.iter().any(|dir| path.starts_with(dir) || dir.starts_with(path))
    };
    sources.iter().filter(is_data).cloned().collect()
}

/// Returns false if the task uses mount propagation. It then expects mounts to appear later, or
/// creates them itself.
fn needs_nested_mounts(task: &Task) -> bool {
    let is_mode = |word: &str| matches!(word, "shared" | "rshared" | "slave" | "rslave");
    let propagates = |mount: &Value| match mount.as_str() {
        Some(entry) => entry.split([':', ',']).skip(2).any(is_mode),
        None => {
            mount["bind_options"].to_string().split('"').any(is_mode)
                || stead_model::bind_mount::fstab_options(mount).any(is_mode)
        }
    };
    let keys = ["volumes", "mount", "mounts"];
    let mut mounts = task.config.iter().flat_map(|it| keys.map(|key| items(it, key))).flatten();
    task.volume_mounts.iter().all(|it| matches!(it.propagation_mode.as_str(), "" | "private"))
        && !mounts.any(propagates)
}

/// Runs `work`, which accesses file systems. An error is logged, and gives the default.
async fn inspect<T: Default + Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> T {
    blocking(work).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to inspect the mounts of a task");
        T::default()
    })
}

/// See [`ClientEndpoint::check_disks`].
pub(crate) async fn check_disks(client: &ClientContext, paths: &[PathBuf]) -> Result<(), String> {
    disks::check(&client.journal, paths, true).await.map_or(Ok(()), Err)
}

impl ClientEndpoint {
    /// Fails with the cause and its fix if a disk that tasks have used at, above or below one of
    /// `paths` is not mounted, or another one is in its place.
    pub async fn check_disks(&self, paths: &[PathBuf]) -> Result<(), String> {
        check_disks(&self.client, paths).await
    }

    /// Describes the disk of `path`, if tasks have had their data on another one at its mount point.
    pub async fn other_disk(&self, path: &Path) -> Option<String> {
        let absent = disks::absent(&self.client.journal, &[path.to_owned()], false).await;
        absent.iter().find_map(disks::Absence::replacement)
    }

    /// Lets tasks start without the disks for which [`Self::check_disks`] fails, until
    /// [`Self::end_disk_waiver`].
    pub async fn waive_disks(&self, operation: &str, paths: &[PathBuf]) {
        disks::waive(&self.client.journal, operation, paths).await;
    }

    /// Requires the waived disks again. After a commit, records their replacements instead.
    pub async fn end_disk_waiver(&self, operation: &str, is_committed: bool) {
        disks::end_waiver(&self.client.journal, operation, is_committed).await;
    }
}
