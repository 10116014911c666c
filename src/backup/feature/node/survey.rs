//! Finds the node's volumes, their users, and the state of their paths.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use stead_client::ClientEndpoint;
use stead_client::volume::access::{DynamicVolume, RunningTask, is_on_network_share};
use stead_driver::HostMount;
use stead_http::node_api::NodeApiResult;
use stead_sys::tasks::blocking;

use super::{Local, failed};
use crate::local::inventory::{self, Volume};
use crate::local::paths;
use crate::local::uses::{self, Source, Use};
use crate::manifest::{ABSENT, Item, Kind, Status};
use crate::options::{Dump, Mode, TaskOptions};

/// Timeout of file system calls that normally return at once.
const IO_TIMEOUT: Duration = Duration::from_secs(10);
/// Limits of a read-only bind mount that is backed up.
const MAX_READ_ONLY_MIB: u64 = 16;
const MAX_READ_ONLY_ENTRIES: usize = 1000;

/// A running task with its mounts.
#[derive(Debug)]
pub struct Mounted {
    pub task: RunningTask,
    pub mounts: Vec<HostMount>,
}

/// The data of a node.
#[derive(Debug)]
pub(super) struct Survey {
    pub volumes: Vec<Volume>,
    pub dumps: Vec<(Item, RunningTask, Dump)>,
    pub running: Vec<Mounted>,
    /// The paths that tasks can write, apart from the operating system's.
    pub writable: Arc<Vec<PathBuf>>,
    /// The parent of new volumes.
    pub volumes_dir: PathBuf,
}

impl Survey {
    /// Returns the volumes and dumps.
    pub(super) fn items(&self, local: &Local<'_>) -> Vec<Item> {
        let volumes = self.volumes.iter().map(|volume| &volume.item);
        let all = volumes.chain(self.dumps.iter().map(|(item, ..)| item));
        all.map(|item| on_node(local, item.clone())).collect()
    }

    /// Leaves the repository's directory out of all volumes.
    pub(super) fn exclude_target(&mut self, target: Option<&Path>) {
        let Some(target) = target else { return };
        for volume in &mut self.volumes {
            exclude(volume, target, "it is the backup's target");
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

/// Combines the node's volumes, the mounts of its tasks, and the mounts in `uses`.
pub(super) async fn survey(local: &Local<'_>, mut uses: Vec<Use>) -> NodeApiResult<Survey> {
    let (dynamic, volumes_dir) = local.client.dynamic_volumes().await;
    let mut volumes: Vec<Volume> = dynamic.into_iter().map(of_dynamic).collect();
    for (name, info) in local.cx.config.client.iter().flat_map(|client| &client.host_volumes) {
        let (volume_key, name, host_path) =
            (name.clone(), name.clone(), info.path.display().to_string());
        let item = Item { volume_key, name, host_path, status: Status::Saved, ..Item::default() };
        let mut volume = Volume { item, ..Volume::default() };
        if info.read_only {
            volume.leave_out(Status::Skipped, "it is a read-only host volume");
        }
        volumes.push(volume);
    }
    let running = running(local.client).await?;
    uses.extend(running.iter().flat_map(|mounted| live_uses(local, mounted)));
    inventory::assign(&mut volumes, uses);
    let is_writable = |volume: &&Volume| {
        let is_offered = !volume.item.volume_key.is_empty() && volume.item.status == Status::Saved;
        (is_offered || volume.uses.iter().any(|used| used.writes))
            && volume.path().is_absolute()
            && !inventory::is_system(volume.path())
    };
    let spelled = volumes.iter().filter(is_writable).map(|volume| volume.path().to_owned());
    let mut writable: Vec<PathBuf> = spelled.collect();
    for path in writable.clone() {
        writable.extend(with_timeout(move || paths::resolve(&path, &[])).await);
    }
    let writable = Arc::new(writable);
    let mut dumps: Vec<_> = running.iter().filter_map(|mounted| dump_of(&mounted.task)).collect();
    dumps.sort_by(|(one, ..), (other, ..)| one.name.cmp(&other.name));
    for volume in &mut volumes {
        inspect(local, volume, &writable).await;
        if volume.is_read_only_bind() {
            limit_read_only(volume).await;
        }
        volume.apply_options(|used| {
            dumps
                .iter()
                .any(|(item, task, _)| task.name == used.task && item.jobs.contains(&used.job))
        });
    }
    Ok(Survey { volumes, dumps, running, writable, volumes_dir })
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

/// Returns the mounts of a running task, whose paths are interpolated.
fn live_uses(local: &Local<'_>, Mounted { task: running, mounts }: &Mounted) -> Vec<Use> {
    let Some((job, group)) = running.alloc.job.as_deref().zip(running.alloc.group()) else {
        return Vec::new();
    };
    let Some(task) = group.task(&running.name) else { return Vec::new() };
    let (settings, options) = (local.client.settings(), TaskOptions::of(job, group, task));
    let is_in = |path: &Path, name: &str| path.starts_with(settings.state_dir.join(name));
    let of_mount = |mount: &HostMount| {
        let path = mount.source.as_path();
        let source = if is_in(path, "image-volumes") {
            Source::Unsupported {
                name: format!(
                    "{} of {}.{}",
                    mount.target.display(),
                    uses::owner(job).id,
                    task.name
                ),
                reason: "anonymous volumes are not backed up; hint: mount a named volume"
                    .to_owned(),
            }
        } else if is_in(path, "private")
            || is_in(path, "csi")
            || path.starts_with(&settings.alloc_dir)
        {
            return None;
        } else {
            Source::Path(path.to_owned())
        };
        let (job, target, task) = (uses::owner(job), mount.target.clone(), task.name.clone());
        Some(Use { job, source, target, writes: !mount.read_only, options: options.clone(), task })
    };
    mounts.iter().filter_map(of_mount).collect()
}

fn dump_of(running: &RunningTask) -> Option<(Item, RunningTask, Dump)> {
    let (job, group) = running.alloc.job.as_deref().zip(running.alloc.group())?;
    let task = group.task(&running.name)?;
    let dump = Dump::of(task).filter(|_| TaskOptions::of(job, group, task).mode != Mode::Off)?;
    let owner = uses::owner(job);
    let index = running.alloc.index().filter(|index| *index > 0);
    let suffix = index.map(|index| format!(".{index}")).unwrap_or_default();
    let item = Item {
        kind: Kind::Dump,
        name: format!("{}.{}.{}{suffix}", owner.id, group.name, task.name).replace('/', "_"),
        namespace: owner.namespace.clone(),
        is_file: true,
        jobs: vec![owner],
        status: Status::Saved,
        ..Item::default()
    };
    Some((item, running.clone(), dump))
}

/// Sets the real path of a volume that is local data, and leaves out any other.
async fn inspect(local: &Local<'_>, volume: &mut Volume, writable: &Arc<Vec<PathBuf>>) {
    if volume.item.status != Status::Saved {
        return;
    }
    let (path, writable) = (volume.path().to_owned(), Arc::clone(writable));
    let found = with_timeout(move || {
        let real = paths::resolve(&path, &writable)?;
        Ok((paths::inspect(&real)?, is_on_network_share(&real), real))
    });
    let reason = match found.await {
        Err(error) => return volume.leave_out(Status::Failed, error.to_string()),
        Ok((None, ..)) if !volume.item.volume_key.is_empty() => {
            return volume.leave_out(Status::Failed, "its path does not exist");
        }
        Ok((None, ..)) => ABSENT,
        Ok((_, true, _)) => "it is on a network file system",
        Ok((_, _, real)) if inventory::is_system(&real) => crate::manifest::SYSTEM_PATH,
        Ok((Some(meta), _, real)) if meta.is_dir() || meta.is_file() => {
            volume.item.is_file = meta.is_file();
            volume.real = Some(real);
            let settings = local.client.settings();
            for own in [&local.cx.config.data_dir, &settings.state_dir, &settings.alloc_dir] {
                exclude(volume, own, "it is the agent's own directory");
            }
            return;
        }
        Ok(_) => "it is a socket or a device",
    };
    volume.leave_out(Status::Skipped, reason);
}

/// Keeps a read-only bind mount only if it is small, like the configuration files of a project.
async fn limit_read_only(volume: &mut Volume) {
    if volume.item.status == Status::Failed {
        volume.item.status = Status::Skipped;
    }
    let Some(real) = volume.real.clone() else { return };
    let measure = move || paths::is_within(&real, MAX_READ_ONLY_ENTRIES, MAX_READ_ONLY_MIB << 20);
    let reason = match with_timeout(measure).await {
        Ok(true) => return,
        Ok(false) => format!(
            "it is mounted read-only, and has more than {MAX_READ_ONLY_MIB} MiB or \
             {MAX_READ_ONLY_ENTRIES} files"
        ),
        Err(error) => format!("it is mounted read-only, and cannot be measured: {error}"),
    };
    volume.real = None;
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

async fn with_timeout<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let result = tokio::time::timeout(IO_TIMEOUT, blocking(work)).await;
    result.unwrap_or_else(|_| Err(io::Error::other("its file system does not respond")))
}
