//! Finds the node's volumes, their users, and the state of their paths.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use stead_client::ClientEndpoint;
use stead_client::volume::access::{DynamicVolume, RunningTask, is_on_network_share};
use stead_client::volume::host::imported;
use stead_client::volume::writers::Writers;
use stead_driver::HostMount;
use stead_http::node_api::NodeApiResult;
use stead_inventory::system::is_host_file;
use stead_model::{Allocation, JobType, image_volume};
use stead_sys::sort::Order as _;
use stead_sys::tasks::blocking;

use super::{Local, dump, failed};
use crate::local::inventory::{self, Volume};

use crate::local::uses::{self, Source, Use};
use crate::local::{nested, paths};
use crate::manifest::{ABSENT, AGENT_DIR, Item, LINKED, SPECIAL_FILE, SYSTEM_PATH, Status, TARGET};
use crate::options::{Dump, Purpose};
use crate::verdict::dumps;

/// Timeout of file system calls that normally return at once.
const IO_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of the search for nested mounts, which reads all directories of a volume on btrfs.
const SEARCH_TIMEOUT: Duration = Duration::from_mins(30);

/// Selects the volumes that are searched for mounts and subvolumes.
type Searches<'a> = &'a (dyn Fn(&Volume) -> bool + Sync);

/// A running task with its mounts.
#[derive(Debug)]
pub struct Mounted {
    pub task: RunningTask,
    pub mounts: Vec<HostMount>,
}

/// A task that runs or may wake, with its mounts.
#[derive(Debug)]
pub struct User {
    pub alloc: Arc<Allocation>,
    pub name: String,
    pub mounts: Vec<HostMount>,
}

/// The data of a node.
#[derive(Debug)]
pub(super) struct Survey {
    pub volumes: Vec<Volume>,
    pub dumps: Vec<(Item, RunningTask, Dump)>,

    /// The paths that tasks can write, apart from the operating system's.
    pub writable: Arc<Vec<PathBuf>>,
    /// Judges the symlinks in the path of a volume, as it does for a mount.
    pub writers: Writers,
    /// The parent of new volumes.
    pub volumes_dir: PathBuf,
    targets: Vec<PathBuf>,
}

impl Survey {
    /// Returns the volumes and dumps.
    pub(super) fn items(&self, local: &Local<'_>) -> Vec<Item> {
        let volumes = self.volumes.iter().map(|volume| &volume.item);
        let all = volumes.chain(self.dumps.iter().map(|(item, ..)| item));
        all.map(|item| on_node(local, item.clone())).collect()
    }

    /// Leaves the directories of `target` and of the other repositories out of all volumes.
    pub(super) fn exclude_target(&mut self, target: Option<&Path>) {
        let others = self.targets.iter().map(PathBuf::as_path).filter(|it| Some(*it) != target);
        for target in others.chain(target) {
            for volume in &mut self.volumes {
                exclude(volume, target, TARGET);
            }
        }
    }

    /// Returns the paths by which tasks mount `real` or a path below it.
    pub(super) fn aliases(&self, real: &Path) -> Vec<PathBuf> {
        let is_within =
            |volume: &&Volume| volume.real.as_ref().is_some_and(|it| it.starts_with(real));
        let spelled = self.volumes.iter().filter(is_within).map(|volume| volume.path().to_owned());
        spelled.chain([real.to_owned()]).collect()
    }
}

/// Sets the node of an item.
pub(super) fn on_node(local: &Local<'_>, item: Item) -> Item {
    let node = local.client.node();
    Item { node_id: node.id.to_string(), node_name: node.name.clone(), ..item }
}

/// Returns the running tasks.
pub async fn running(client: &ClientEndpoint) -> NodeApiResult<Vec<Mounted>> {
    let tasks = client.running_tasks();
    let read = move || {
        let mut found = Vec::new();
        for task in tasks {
            match task.handle.host_mounts() {
                Ok(mounts) => found.push(Mounted { task, mounts }),
                Err(error) if task.handle.is_alive() => return Err(error),
                Err(_) => {}
            }
        }
        Ok(found)
    };
    blocking(read).await.map_err(failed("read the mounts of a task"))
}

/// Returns the running tasks and the sleeping ones.
pub async fn users(client: &ClientEndpoint) -> NodeApiResult<Vec<User>> {
    with_slept(client, |_, _| true).await
}

/// Like [`users`], without the tasks that have stopped since their sleep.
pub async fn active_users(client: &ClientEndpoint) -> NodeApiResult<Vec<User>> {
    with_slept(client, |alloc, task| client.runs_or_sleeps(alloc, task)).await
}

async fn with_slept(
    client: &ClientEndpoint,
    counts: impl Fn(&str, &str) -> bool + Send,
) -> NodeApiResult<Vec<User>> {
    let user = |it: Mounted| User { alloc: it.task.alloc, name: it.task.name, mounts: it.mounts };
    let mut all: Vec<User> = running(client).await?.into_iter().map(user).collect();
    for task in client.slept_tasks().await.map_err(failed("read the mounts of a sleeping task"))? {
        if counts(task.alloc.id.as_str(), &task.name)
            && !all.iter().any(|it| it.alloc.id == task.alloc.id && it.name == task.name)
        {
            all.push(User { alloc: task.alloc, name: task.name, mounts: task.mounts });
        }
    }
    Ok(all)
}

/// Combines the node's volumes, the mounts of its tasks, and the mounts in `uses`.
pub(super) async fn survey(local: &Local<'_>, uses: Vec<Use>) -> NodeApiResult<Survey> {
    take(local, uses, Purpose::Backup, &|_| local.finds_nested).await
}

/// Like [`survey`], with the slots for the data of allocations.
pub(super) async fn with_allocations(local: &Local<'_>, uses: Vec<Use>) -> NodeApiResult<Survey> {
    let mut survey = survey(local, uses).await?;
    let slots = super::allocations::volumes(local, |_| true).into_iter();
    survey.volumes.extend(slots.map(|it| Volume { real: None, ..it }));
    Ok(survey)
}

/// Like [`survey`], with the exclusions of update snapshots instead of those of backups.
pub(super) async fn for_snapshot(
    local: &Local<'_>,
    uses: Vec<Use>,
    searches: Searches<'_>,
) -> NodeApiResult<Survey> {
    take(local, uses, Purpose::Snapshot, searches).await
}

fn is_ephemeral(used: &Use) -> bool {
    matches!(&used.source, Source::Unsupported { reason, .. } if reason == uses::EPHEMERAL)
}

async fn take(
    local: &Local<'_>,
    mut uses: Vec<Use>,
    purpose: Purpose,
    searches: Searches<'_>,
) -> NodeApiResult<Survey> {
    let mut read_only = Vec::new();
    let (dynamic, volumes_dir) = local.client.dynamic_volumes().await;
    let mut volumes: Vec<Volume> = dynamic.into_iter().map(of_dynamic).collect();
    settle(local.client, &mut volumes).await;
    for (name, info) in local.cx.config.client.iter().flat_map(|client| &client.host_volumes) {
        let (volume_key, name, host_path) =
            (name.clone(), name.clone(), info.path.display().to_string());
        let item = Item { volume_key, name, host_path, status: Status::Saved, ..Item::default() };
        let mut volume = Volume { item, ..Volume::default() };
        if info.read_only {
            read_only.push(volume.item.volume_key.clone());
            if is_host_file(&info.path) {
                volume.leave_out(Status::Skipped, SYSTEM_PATH);
            }
        }
        volumes.push(volume);
    }
    let users = users(local.client).await?;
    let mut live: Vec<Use> = users.iter().flat_map(|it| live_uses(local, it, purpose)).collect();
    if purpose == Purpose::Snapshot {
        uses::adopt_options(&mut live, &uses);
    }
    follow_imports(local, &volumes, &mut uses);
    uses.append(&mut live);
    uses.retain(|it| !is_ephemeral(it));
    inventory::assign(&mut volumes, uses);
    let is_writable = |volume: &&Volume| {
        let is_offered = !volume.item.volume_key.is_empty() && volume.item.status == Status::Saved;
        ((is_offered && !read_only.contains(&volume.item.volume_key))
            || volume.uses.iter().any(|used| used.writes))
            && volume.path().is_absolute()
            && !inventory::is_system(volume.path())
    };
    let spelled = volumes.iter().filter(is_writable).map(|volume| volume.path().to_owned());
    let mut writable: Vec<PathBuf> = spelled.collect();
    for path in writable.clone() {
        writable.extend(with_timeout(move || paths::resolve(&path, &[])).await);
    }
    let saved = volumes.iter().filter(|it| it.item.status == Status::Saved);
    let saved: Vec<PathBuf> = saved.map(|it| it.path().to_owned()).collect();
    writable.extend(escaped_dirs(local.client, saved).await);
    let writable = Arc::new(writable);
    let mut dumps: Vec<_> = local.client.running_tasks().iter().filter_map(dump_of).collect();
    dumps.order_by(|(one, ..), (other, ..)| one.name.cmp(&other.name));
    // The volumes of a paused container are saved instead, like those of a stopped one.
    dumps.retain(|(_, task, _)| purpose == Purpose::Backup && !task.handle.is_paused());
    let (writers, targets) = (local.client.writers(), local.targets.clone());
    let mut survey = Survey { volumes, dumps, writable, writers, volumes_dir, targets };
    // Outer volumes come first, because they pass their users on to the mounts within them.
    let mut pending: Vec<usize> = (0..survey.volumes.len()).collect();
    while let Some(index) =
        pending.iter().copied().min_by_key(|it| survey.volumes[*it].item.host_path.len())
    {
        pending.retain(|other| *other != index);
        for inner in examine(local, &mut survey, index, searches).await {
            let is_it =
                |it: &&mut Volume| (&it.item.name, it.path()) == (&inner.item.name, inner.path());
            if let Some(known) = survey.volumes.iter_mut().find(is_it) {
                known.uses.extend(inner.uses);
            } else {
                pending.push(survey.volumes.len());
                survey.volumes.push(inner);
            }
        }
    }
    if purpose == Purpose::Backup {
        skip_unfilled(local.client, &mut survey.volumes);
    }
    Ok(survey)
}

/// Points the binds of Docker's volume directory at the data that their tasks get.
fn follow_imports(local: &Local<'_>, volumes: &[Volume], uses: &mut [Use]) {
    for Use { job, source, .. } in uses {
        if let Source::Path(path) = source
            && let Some(moved) =
                imported::successor(&local.client.settings().state_dir, &job.namespace, path)
        {
            let own = volumes.iter().filter(|it| it.item.namespace == job.namespace);
            let own = own.map(|it| (it.item.name.clone(), it.path().to_owned())).collect();
            if let Some(current) = imported::locate(&own, &moved) {
                *path = current;
            }
        }
    }
}

/// Returns the directories that `paths` leave through the symlink of a task, which may be gone.
pub async fn escaped_dirs(client: &ClientEndpoint, paths: Vec<PathBuf>) -> Vec<PathBuf> {
    let mut dirs = Vec::new();
    for path in paths {
        let writers = client.writers();
        dirs.extend(with_timeout(move || Ok(writers.escaped_by(&path))).await.ok().flatten());
    }
    dirs
}

/// Lets the volumes of images receive the data of stopped allocations before they are read.
async fn settle(client: &ClientEndpoint, volumes: &mut [Volume]) {
    for volume in volumes {
        if image_volume::is_name(&volume.item.name)
            && let Err(reason) = client.settle_volumes(&[volume.path().to_owned()]).await
        {
            volume.leave_out(Status::Failed, reason);
        }
    }
}

/// Leaves out the volume of an image while its task still has that data in its allocation.
fn skip_unfilled(client: &ClientEndpoint, volumes: &mut [Volume]) {
    for volume in volumes.iter_mut().filter(|it| client.is_unfilled(&it.item.volume_key)) {
        let reason = "its data is still in the running allocation; hint: replace that with \
                      `stead job restart -reschedule`";
        volume.leave_out(Status::Skipped, reason);
    }
}

/// Decides whether a volume is saved, and returns the mounts and subvolumes within it.
async fn examine(
    local: &Local<'_>,
    survey: &mut Survey,
    index: usize,
    searches: Searches<'_>,
) -> Vec<Volume> {
    let is_linked = is_link_within_saved(survey, &survey.volumes[index]).await;
    let volume = &mut survey.volumes[index];
    volume.item = on_node(local, std::mem::take(&mut volume.item));
    volume.list_users();
    if is_linked {
        volume.leave_out(Status::Skipped, LINKED);
    }
    inspect(local, volume, &survey.writable).await;
    let name = volume.item.name.clone();
    let mut image_paths = Vec::new();
    if let Some(real) = volume.real.clone().filter(|_| image_volume::is_name(&name)) {
        let read = move || {
            let names = real.read_dir()?.flatten().map(|entry| entry.file_name());
            Ok(names.filter_map(|name| image_volume::target_of(name.to_str()?)).collect())
        };
        image_paths = with_timeout(read).await.unwrap_or_default();
        volume.map_image_paths(&image_paths);
    }
    volume.apply_options(|used| {
        let is_own = |(item, task, _): &&(Item, RunningTask, Dump)| {
            item.jobs.contains(&used.job)
                && uses::task_key(&task.alloc.task_group, &task.name) == used.task
        };
        let Some((_, task, _)) = survey.dumps.iter().find(is_own) else { return false };
        let entries = dump::covered(task);
        let has = |path: &Path| entries.iter().any(|entry| Path::new(entry) == path);
        entries.contains(&name)
            || has(&used.target)
            || (!image_paths.is_empty() && image_paths.iter().all(|path| has(Path::new(path))))
    });
    let Item { status, is_dumped, is_file, excluded, .. } = volume.item.clone();
    let is_searched = searches(volume) && !is_file && (status == Status::Saved || is_dumped);
    let Some(real) = volume.real.clone().filter(|_| is_searched) else { return Vec::new() };
    let found = within(SEARCH_TIMEOUT, move || nested::find(&real, &excluded)).await;
    let found = found.unwrap_or_else(|error| {
        (volume.item.status, volume.item.reason) = (Status::Failed, error.to_string());
        Vec::new()
    });
    volume.item.excluded.extend(found.iter().map(|inner| inner.offset.clone()));
    found.iter().map(|inner| inner.volume(volume)).collect()
}

/// Returns whether a read-only bind mount leads through a task's symlink, and an enclosing volume
/// saves both the link and its target. certbot's `live` directory is an example.
async fn is_link_within_saved(survey: &Survey, volume: &Volume) -> bool {
    let holds = |outer: &Volume, root: &Path, path: &Path| {
        let is_excluded = |rest: &Path| outer.item.excluded.iter().any(|it| rest.starts_with(it));
        path.strip_prefix(root).is_ok_and(|rest| !is_excluded(rest))
    };
    if volume.is_written() || !volume.item.volume_key.is_empty() {
        return false;
    }
    for outer in survey.volumes.iter().filter(|it| it.item.status == Status::Saved) {
        let Some(real) = outer.real.as_ref().filter(|_| holds(outer, outer.path(), volume.path()))
        else {
            continue;
        };
        let (path, writable) = (volume.path().to_owned(), Arc::clone(&survey.writable));
        let target = with_timeout(move || {
            paths::resolve(&path, &writable).is_err().then(|| path.canonicalize()).transpose()
        });
        if target.await.ok().flatten().is_some_and(|target| holds(outer, real, &target)) {
            return true;
        }
    }
    false
}

fn of_dynamic(
    DynamicVolume { volume, bound, file_system, unavailable, .. }: DynamicVolume,
) -> Volume {
    let item = Item {
        name: volume.name.clone(),
        namespace: volume.namespace.clone(),
        volume_key: volume.node_key(),
        host_path: bound
            .as_ref()
            .map_or_else(|| volume.host_path.clone(), |it| it.display().to_string()),
        definition: if bound.is_some() { json!(null) } else { json!(volume) },
        status: Status::Saved,
        ..Item::default()
    };
    let mut volume = Volume { item, ..Volume::default() };
    if let Some(file_system) = file_system {
        volume.leave_out(Status::Skipped, format!("it is on {file_system}"));
    }
    if let Some(reason) = unavailable {
        volume.leave_out(Status::Failed, reason);
    }
    volume
}

/// Returns the mounts of a task, whose paths are interpolated.
fn live_uses(local: &Local<'_>, user: &User, purpose: Purpose) -> Vec<Use> {
    let Some((job, group)) = user.alloc.job.as_deref().zip(user.alloc.group()) else {
        return Vec::new();
    };
    let Some(task) = group.task(&user.name) else { return Vec::new() };
    let (settings, options) = (local.client.settings(), purpose.options(job, group, task));
    let is_scratch = matches!(job.kind, JobType::Batch | JobType::Sysbatch)
        || image_volume::choice(job, group, task) == Some(false);
    let is_in = |path: &Path, name: &str| path.starts_with(settings.state_dir.join(name));
    let of_mount = |mount: &HostMount| {
        let path = mount.source.as_path();
        let source = if is_in(path, "image-volumes") {
            if is_scratch {
                return None;
            }
            Source::Unsupported {
                name: format!(
                    "{} of {}.{}",
                    mount.target.display(),
                    uses::owner(job).id,
                    task.name
                ),
                reason: crate::manifest::ANONYMOUS.to_owned(),
            }
        } else if is_in(path, "private")
            || is_in(path, "csi")
            || is_in(path, imported::VIEWS_DIR)
            || path.starts_with(&settings.alloc_dir)
        {
            return None;
        } else {
            Source::Path(path.to_owned())
        };
        let (job, target, task) =
            (uses::owner(job), mount.target.clone(), uses::task_key(&group.name, &task.name));
        Some(Use { job, source, target, writes: !mount.read_only, options: options.clone(), task })
    };
    user.mounts.iter().filter_map(of_mount).collect()
}

pub(super) fn dump_of(running: &RunningTask) -> Option<(Item, RunningTask, Dump)> {
    let (job, group) = running.alloc.job.as_deref().zip(running.alloc.group())?;
    let task = group.task(&running.name)?;
    let item = dumps::declared(job, group, task, running.alloc.index().unwrap_or_default())?;
    Some((item, running.clone(), Dump::of(task)?))
}

/// Sets the real path of a volume that is local data, and leaves out any other.
async fn inspect(local: &Local<'_>, volume: &mut Volume, writable: &Arc<Vec<PathBuf>>) {
    if volume.item.status != Status::Saved {
        return;
    }
    let (path, writers) = (volume.path().to_owned(), local.client.writers());
    let writable = Arc::clone(writable);
    let found = with_timeout(move || {
        let real = writers.resolve(&path)?;
        // A manifest can mark only the symlinks to a directory as accepted, which a restore needs.
        if real.is_file() {
            paths::resolve(&path, &writable)?;
        }
        // Reading a directory mounts it, if it is an automount point.
        drop(real.read_dir());
        Ok((paths::inspect(&real)?, is_on_network_share(&real), real))
    });
    let reason = match found.await {
        Err(error) => return volume.leave_out(Status::Failed, error.to_string()),
        Ok((None, ..)) if !volume.item.volume_key.is_empty() => {
            return volume.leave_out(Status::Failed, "its path does not exist");
        }
        Ok((None, ..)) => ABSENT,
        Ok((_, true, _)) => "it is on a network file system",
        Ok((_, _, real)) if inventory::is_system(&real) => {
            inventory::system_reason(&real, volume.is_written())
        }
        Ok((Some(meta), _, real)) if meta.is_dir() || meta.is_file() => {
            volume.item.is_file = meta.is_file();
            volume.real = Some(real);
            let settings = local.client.settings();
            for own in [&local.cx.config.data_dir, &settings.state_dir, &settings.alloc_dir] {
                exclude(volume, own, AGENT_DIR);
            }
            return;
        }
        Ok(_) => SPECIAL_FILE,
    };
    volume.leave_out(Status::Skipped, reason);
}

/// Leaves out the directory `dir` if it is within the volume.
fn exclude(volume: &mut Volume, dir: &Path, reason: &str) {
    let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    let Some(relative) = volume.real.as_ref().and_then(|real| dir.strip_prefix(real).ok()) else {
        return;
    };
    if relative.as_os_str().is_empty() {
        volume.real = None;
        volume.leave_out(Status::Skipped, reason);
    } else {
        volume.item.excluded.push(relative.display().to_string());
    }
}

/// Runs file system calls that block if a disk or a server hangs.
pub(super) async fn with_timeout<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    within(IO_TIMEOUT, work).await
}

async fn within<T: Send + 'static>(
    timeout: Duration,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let result = tokio::time::timeout(timeout, blocking(work)).await;
    result.unwrap_or_else(|_| Err(io::Error::other("its file system does not respond")))
}
