//! Records volumes as they are at one instant: first while their tasks run, and then the difference
//! while the tasks are frozen. A backup uploads them, and an update copies them.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use stead_client::ClientEndpoint;
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_sys::clock;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::tasks::blocking;
use tokio::sync::watch;

use super::journal::Entry;
use super::survey::{self, Survey};
use super::{Local, MOVE_HOLD_PREFIX, failed};
use crate::Session;
use crate::feature::Backups;
use crate::local::copier::{Copier, Request, Results};
use crate::local::{freezer, fs_snapshot, inventory};

/// Longest time for which tasks are frozen.
pub(super) const MAX_PAUSE: Duration = Duration::from_secs(30);
/// Time for which a capture waits for a task that is being started.
const START_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const PAUSE: &str = "pause the tasks";
/// Lists the frozen cgroups for the next agent.
const FROZEN_FILE: &str = "frozen.json";
/// ID of the hold during a pause. No operation has it.
pub(super) const HOLD_ID: &str = "backup.pause";

/// The longest time for which tasks are frozen.
#[derive(Debug, Clone, Copy)]
pub struct PauseLimit {
    pub time: Duration,
    /// The remedy, if the work takes longer.
    pub hint: &'static str,
}

/// Makes the copies of a snapshot exact. `time` limits the pause.
pub(super) async fn finish(
    local: &Local<'_>,
    survey: &Survey,
    entries: &[Entry],
    copier: &mut Copier,
    time: Duration,
) -> NodeApiResult<Results> {
    let entries: Vec<&Entry> = entries.iter().collect();
    let finish =
        async { copier.call(&Request::Finish, |_, _| {}).await.map_err(failed("copy the data")) };
    Ok(paused(local, survey, &entries, time, finish).await?.0)
}

/// Has the worker stage the changes of its capture. Returns the pause, if a task was running.
pub(super) async fn stage(
    local: &Local<'_>,
    survey: &Survey,
    entries: &[&Entry],
    session: &mut Session,
) -> NodeApiResult<Option<Duration>> {
    let stage = async { Ok(session.stage_capture().await?) };
    Ok(paused(local, survey, entries, MAX_PAUSE, stage).await?.1)
}

/// Destroys the file system snapshot in a work directory, if the worker took one.
pub(super) async fn remove_snapshot(work_dir: &Path) {
    let dir = work_dir.to_owned();
    if let Err(error) = blocking(move || fs_snapshot::remove(&dir)).await {
        tracing::warn!(%error, "failed to destroy the file system snapshot of a backup");
    }
}

/// Runs `work` while no task can write the entries' volumes.
async fn paused<T>(
    local: &Local<'_>,
    survey: &Survey,
    entries: &[&Entry],
    time: Duration,
    work: impl Future<Output = NodeApiResult<T>>,
) -> NodeApiResult<(T, Option<Duration>)> {
    let mut paths: Vec<PathBuf> = entries.iter().flat_map(|it| it.aliases.clone()).collect();
    // A task also writes a volume through a mount of one of its parents.
    let mut parents = Vec::new();
    for volume in &survey.volumes {
        let real = volume.real.as_deref().unwrap_or_else(|| volume.path());
        let is_parent = entries.iter().any(|entry| entry.path.starts_with(real));
        if is_parent && real.is_absolute() && !inventory::is_system(real) {
            parents.push(volume.path().to_owned());
        }
    }
    paths.dedup();
    let hint = "free some disk space, exclude the files that change, replace them with a dump, or \
                set the job's meta `stead_backup = \"live\"` to read them without a pause";
    hold_and_freeze(local, paths, &parents, PauseLimit { time, hint }, work).await
}

/// Runs `work` while no task can write the `real` paths, which tasks also mount as `aliases`. Returns
/// the pause, if a task was running. The future must not be dropped.
pub async fn pause_writers<T>(
    cx: &Backups,
    real: &[PathBuf],
    aliases: &[PathBuf],
    limit: PauseLimit,
    work: impl Future<Output = NodeApiResult<T>>,
) -> NodeApiResult<(T, Option<Duration>)> {
    let local = Local::new(cx, watch::Sender::default()).await?;
    let (tasks, mut paths) = (survey::users(local.client).await?, [real, aliases].concat());
    let classify = move || {
        let mut parents = Vec::new();
        for mount in tasks.into_iter().flat_map(|it| it.mounts).filter(|it| !it.read_only) {
            let Ok(source) = mount.source.canonicalize() else { continue };
            if paths.iter().any(|path| source.starts_with(path)) {
                paths.push(mount.source);
            } else if !inventory::is_system(&source)
                && paths.iter().any(|path| path.starts_with(&source))
            {
                parents.push(mount.source);
            }
        }
        Ok::<_, io::Error>((paths, parents))
    };
    let found = tokio::time::timeout(START_TIMEOUT, blocking(classify)).await;
    let found = found.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let (paths, parents) = found.map_err(failed("resolve the mounts of the tasks"))?;
    hold_and_freeze(&local, paths, &parents, limit, work).await
}

/// Returns whether a restore or an update has begun to replace data in `paths`, and has not ended.
pub fn is_being_replaced(client: &ClientEndpoint, paths: &[PathBuf]) -> bool {
    client.holds_on(paths).iter().any(|id| id != HOLD_ID && !id.starts_with(MOVE_HOLD_PREFIX))
}

async fn hold_and_freeze<T>(
    local: &Local<'_>,
    paths: Vec<PathBuf>,
    parents: &[PathBuf],
    limit: PauseLimit,
    work: impl Future<Output = NodeApiResult<T>>,
) -> NodeApiResult<(T, Option<Duration>)> {
    let _only_pause = local.cx.volumes.pause.lock().await;
    // A task that starts on a parent, as a sleeping one may, could write too.
    let held = local.client.hold_paths(HOLD_ID, [paths.as_slice(), parents].concat()).await;
    let result = match held {
        Ok(()) => Box::pin(freeze_for(local, &paths, parents, limit, work)).await,
        Err(reason) => Err(fail(ErrorKind::Internal, reason)),
    };
    local.client.release_paths(HOLD_ID).await;
    result
}

/// Releases the hold of a capture that was cancelled.
pub(super) async fn release(local: &Local<'_>) {
    if let Ok(_only_pause) = local.cx.volumes.pause.try_lock() {
        local.client.release_paths(HOLD_ID).await;
    }
}

async fn freeze_for<T>(
    local: &Local<'_>,
    paths: &[PathBuf],
    parents: &[PathBuf],
    limit: PauseLimit,
    work: impl Future<Output = NodeApiResult<T>>,
) -> NodeApiResult<(T, Option<Duration>)> {
    let started = async {
        while local.client.is_starting_on(paths) || local.client.is_starting_on(parents) {
            tokio::time::sleep(10 * POLL_INTERVAL).await;
        }
    };
    // A task that takes longer is waiting for something else, and does not write yet.
    drop(tokio::time::timeout(START_TIMEOUT, started).await);
    let running = survey::running(local.client).await?;
    // From here on, a container that the operator has paused stays paused.
    let checks = local.client.pause_checks();
    let mut owners = local.client.local_data();
    owners.retain(|it| super::allocations::real(it).is_some_and(|real| paths.contains(&real)));
    let writers = running.iter().filter(|mounted| {
        let owns_data = owners.iter().any(|it| it.alloc.id == mounted.task.alloc.id);
        let mut written = mounted.mounts.iter().filter(|mount| !mount.read_only);
        (owns_data && mounted.task.handle.freezer().is_some())
            || written.any(|it| {
                parents.contains(&it.source) || paths.iter().any(|path| it.source.starts_with(path))
            })
    });
    let (held, active): (Vec<_>, Vec<_>) = writers.partition(|it| it.task.handle.is_paused());
    if held.is_empty() && active.is_empty() {
        drop(checks);
        return Ok((work.await?, None));
    }
    let text = "failed to pause a task: the kernel has no cgroup freezer";
    let files: Option<Vec<_>> = active.iter().map(|it| it.task.handle.freezer()).collect();
    let files = files.ok_or_else(|| fail(ErrorKind::Internal, text))?;
    // This process thaws the tasks if the agent is killed or hangs.
    let guarded = clock::monotonic();
    let _guard = Copier::guard(files.clone(), limit.time).await.map_err(failed(PAUSE))?;
    let frozen = Frozen { record: local.dir.join(FROZEN_FILE), files };
    let paused = async {
        if local.client.is_halting() {
            return Err(fail(ErrorKind::Unavailable, "the node is shutting down"));
        }
        // No freezer outlives a power cut, so this needs no sync.
        let record = serde_json::to_vec(&frozen.files).map_err(io::Error::from);
        record.and_then(|json| fs::write(&frozen.record, json)).map_err(failed(PAUSE))?;
        while frozen.freeze().map_err(failed(PAUSE))? > 0 {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let result = work.await;
        // A stop that began just before the pause has not waited for its end.
        if held.iter().any(|it| !it.task.handle.is_paused()) {
            let text = "a paused container continued while its data was copied";
            return Err(Error::conflict(text).hint("try again").into());
        }
        result
    };
    let since = clock::monotonic();
    let results = tokio::time::timeout(limit.time, paused).await;
    // After the limit, the guard may have thawed the tasks during the work.
    let results = results.ok().filter(|_| guarded.elapsed() < limit.time);
    drop((frozen, checks));
    let results = results.ok_or_else(|| {
        let (seconds, hint) = (limit.time.as_secs(), limit.hint);
        let text = format!("the changes could not be copied within a pause of {seconds} s");
        Error::internal(text).hint(hint)
    })?;
    Ok((results?, Some(since.elapsed())))
}

/// Thaws its tasks when it is dropped.
struct Frozen {
    record: PathBuf,
    files: Vec<PathBuf>,
}

impl Frozen {
    /// Returns the number of tasks that have not stopped yet.
    fn freeze(&self) -> io::Result<usize> {
        self.files.iter().map(|file| Ok(usize::from(!freezer::freeze(file)?))).sum()
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        freezer::thaw(&self.files);
        // Thawing again at the next start would do no harm.
        drop(fs::remove_file(&self.record));
    }
}

/// Thaws the tasks that were frozen when the previous agent and its copy process were killed.
pub(super) async fn thaw_leftovers(local: &Local<'_>) {
    let _only_pause = local.cx.volumes.pause.lock().await;
    let record = local.dir.join(FROZEN_FILE);
    if let Ok(bytes) = fs::read(&record) {
        drop(Frozen { record, files: stead_sys::json::from_slice(&bytes).unwrap_or_default() });
    }
    local.client.release_paths(HOLD_ID).await;
}
