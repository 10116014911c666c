//! Puts the `VOLUME` paths of a task's image into the volume of [`stead_model::image_volume`].
//!
//! A task that already has data in its allocation's directory keeps using it. It gets an empty volume,
//! so that updates and moves treat it as stateful, and the data enters that when the allocation ends.
//! Without a volume, the data of the newest allocation is set aside for the next one.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use stead_driver::{NamedVolume, Plan, TaskContext};
use stead_model::host_volume::named_key;
use stead_model::{Allocation, JobType, image_volume, project};
use stead_sys::remove_tree;
use stead_sys::tasks::blocking;
use stead_sys::text::excerpt;

use super::mounts::{failed, provide};
use super::record::{Phase, create_volumes_dir};
use super::{Stage, image_content};
use crate::ClientEndpoint;
use crate::context::ClientContext;
use crate::task::event::TaskEventKind;
use crate::task::prepare::{PrepareError, TaskRef};

/// Time for which an operation waits until the data of a stopped allocation is in its volume.
const SETTLE_TIMEOUT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Fails for the name of an image's volume. The driver trusts the entries at the top of that volume,
/// so no task may write there.
pub(super) fn check_mountable(name: &str) -> Result<(), String> {
    if !image_volume::is_name(name) {
        return Ok(());
    }
    Err(format!(
        "volume `{name}` holds the `VOLUME` paths of an image, and cannot be mounted; hint: copy \
         the data to a named volume"
    ))
}

/// Like [`check_mountable`], but allows one path of the volume, for a project's `volumes_from`.
pub(super) fn check_shared(
    client: &ClientContext,
    alloc: &Allocation,
    wanted: &NamedVolume,
) -> Result<(), String> {
    if !wanted.is_path_of_image() {
        return check_mountable(&wanted.name);
    }
    let key = named_key(&alloc.namespace, &wanted.name);
    let holder = client.host_volumes.state().holders.get(&key).map(|it| it.task_group.clone());
    holder.map_or(Ok(()), |service| {
        Err(format!(
            "the data of {} is still in the container of `{service}`; hint: run `stead compose up \
             --force-recreate {service}`",
            wanted.target.display()
        ))
    })
}

/// Sets the directory for those of the image's `paths` on which the task mounts nothing.
pub(crate) async fn prepare(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    paths: Vec<String>,
    plan: &mut Plan,
    context: &TaskContext,
    emit: &impl Fn(TaskEventKind),
) -> Result<(), PrepareError> {
    let TaskRef { alloc, job, group, task } = task_ref;
    let own = client.image_volumes_dir(&alloc.id).join(&task.name);
    plan.set_image_volumes(own.clone(), &paths);
    let unmounted = plan.host_mounts(context).into_iter().find(|mount| mount.source == own);
    let Some(unmounted) = unmounted else { return Ok(()) };
    let report = |fate: &str| {
        let path = unmounted.target.display().to_string();
        let message = format!("The image keeps data in {}, which {fate}", excerpt(&path));
        emit(TaskEventKind::Source { source: "Volume", message });
    };
    let is_discarded = image_volume::choice(job, group, task) == Some(false)
        || matches!(job.kind, JobType::Batch | JobType::Sysbatch);
    if is_discarded || has_data(&own) {
        return Ok(());
    }
    let mut wanted = NamedVolume::default();
    wanted.name =
        image_volume::name(job, &group.name, &task.name, alloc.index().unwrap_or_default());
    let key = named_key(&alloc.namespace, &wanted.name);
    if !image_volume::is_kept(job, group, task, client.safe_defaults) {
        if !image_content::has_data(client, &key).await {
            return Ok(());
        }
        let reason = format!(
            "the task would start without its data in volume `{}`; hint: set the meta `{}` to \
             `keep` and use no canaries, or set it to `discard`",
            wanted.name,
            image_volume::META
        );
        return Err(failed(&task.name, reason));
    }
    let holder = client.host_volumes.state().holders.get(&key).map(|it| it.id.clone());
    if let Some(holder) = holder {
        let reason = format!(
            "allocation {} still writes the data of the image's `VOLUME`; hint: stop it first",
            holder.short()
        );
        return Err(failed(&task.name, reason));
    }
    image_content::open(client, &key, &alloc.id);
    let aside = aside_dir(client, &key);
    if let Err(reason) = provide(client, alloc, &mut wanted, emit).await {
        if client.host_volumes.entry(&key).is_some() || has_data(&aside) {
            return Err(failed(&task.name, reason));
        }
        // A leader of an older release refuses the volume.
        report(&format!("has no volume yet: {reason}"));
        return Ok(());
    }
    fill(client, &key, wanted.dir.clone()).await.map_err(|error| {
        failed(&task.name, format!("failed to prepare volume `{}`: {error}", wanted.name))
    })?;
    report(&format!("is stored in volume {}", wanted.name));
    plan.set_image_volumes(wanted.dir, paths);
    if !project::is_project(job) {
        plan.refill_image_volumes();
    }
    Ok(())
}

/// Moves the data that is set aside into the volume at `dir`, and checks its entries.
async fn fill(client: &ClientContext, key: &str, dir: PathBuf) -> io::Result<()> {
    let (lock, aside) =
        (client.host_volumes.lock(&format!("\0{key}")).await, aside_dir(client, key));
    blocking(move || {
        // The transfer outlives a cancelled caller.
        let _lock = lock;
        transfer(&aside, &dir).and_then(|()| subdirectories(&dir)).map(drop)
    })
    .await
}

impl ClientEndpoint {
    /// Returns whether the data for the volume with this key is still in an allocation.
    pub fn is_unfilled(&self, key: &str) -> bool {
        self.client.host_volumes.state().holders.contains_key(key)
    }

    /// Waits until the image volumes at `paths` have the data of the stopped allocations.
    pub async fn settle_volumes(&self, paths: &[PathBuf]) -> Result<(), String> {
        for (key, dir) in image_volumes_at(&self.client, paths) {
            let settled = async {
                while self.has_stopping_holder(&key) {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                if self.is_unfilled(&key)
                    || !has_data(&aside_dir(&self.client, &key))
                    || !dir.is_dir()
                {
                    return Ok(());
                }
                fill(&self.client, &key, dir).await
            };
            let result = tokio::time::timeout(SETTLE_TIMEOUT, settled).await;
            result.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
                format!("failed to move the data of an allocation into volume `{key}`: {error}")
            })?;
        }
        Ok(())
    }

    fn has_stopping_holder(&self, key: &str) -> bool {
        let holder = self.client.host_volumes.state().holders.get(key).map(|it| it.id.clone());
        let handles = self.handles.borrow();
        let runner = holder.and_then(|id| handles.get(&id));
        runner.is_some_and(|runner| runner.snapshot.borrow().alloc.is_terminal())
    }
}

/// Returns the key and the path of each image volume among `paths`.
fn image_volumes_at(client: &ClientContext, paths: &[PathBuf]) -> Vec<(String, PathBuf)> {
    let state = client.host_volumes.state();
    let all = state.entries.iter();
    all.filter(|(key, entry)| image_volume::is_name(key) && entry.record.phase == Phase::Created)
        .map(|(key, entry)| (key.clone(), entry.record.path().to_owned()))
        .filter(|(_, path)| paths.contains(path))
        .collect()
}

/// Returns the directory of each task that has data for a volume, with the key of that volume.
fn unmoved(client: &ClientContext, alloc: &Allocation) -> Vec<(PathBuf, String)> {
    let parent = client.image_volumes_dir(&alloc.id);
    let found = alloc.job.as_deref().zip(alloc.group()).filter(|_| parent.exists());
    let Some((job, group)) = found else { return Vec::new() };
    let (tasks, index) = (group.tasks.iter(), alloc.index().unwrap_or_default());
    let kept = tasks.filter(|task| image_volume::is_kept(job, group, task, client.safe_defaults));
    let all = kept.map(|task| {
        let name = image_volume::name(job, &group.name, &task.name, index);
        (parent.join(&task.name), named_key(&alloc.namespace, &name))
    });
    all.filter(|(dir, _)| has_data(dir)).collect()
}

/// Records an allocation that has not ended, if it has a volume or data for one.
pub(crate) fn track(client: &ClientContext, alloc: &Arc<Allocation>) {
    let names = image_volume::of_alloc(alloc, &client.node.borrow());
    for name in names {
        image_content::open(client, &named_key(&alloc.namespace, &name), &alloc.id);
    }
    for (_, key) in unmoved(client, alloc) {
        client.host_volumes.state().holders.insert(key, Arc::clone(alloc));
        client.host_volumes.needs_reserve.notify_one();
    }
}

/// Creates the volumes for the allocations of [`track`].
#[expect(clippy::infinite_loop, reason = "the caller cancels it")]
pub(super) async fn reserve_loop(client: &ClientContext) {
    let volumes = &client.host_volumes;
    loop {
        volumes.needs_reserve.notified().await;
        volumes.reached(Stage::Synced).await;
        let holders = volumes.state().holders.clone();
        for (key, alloc) in holders {
            let mut wanted = NamedVolume::default();
            key.rsplit('/').next().unwrap_or_default().clone_into(&mut wanted.name);
            if let Err(error) = Box::pin(provide(client, &alloc, &mut wanted, &drop)).await {
                tracing::warn!(%error, "failed to create the volume for the data of an image");
            }
        }
    }
}

/// Keeps the data of an ended allocation, unless a newer one has data. Returns the failures.
pub(crate) async fn set_aside(client: &ClientContext, alloc: &Allocation) -> Vec<String> {
    let (volumes, mut failures) = (&client.host_volumes, Vec::new());
    for (own, key) in unmoved(client, alloc) {
        let _lock = volumes.lock(&format!("\0{key}")).await;
        let is_holder = volumes.state().holders.get(&key).is_some_and(|it| it.id == alloc.id);
        let volume = volumes.entry(&key).map(|entry| entry.record.path().to_owned());
        let (aside, created) = (aside_dir(client, &key), alloc.create_time.0);
        let moved = blocking(move || {
            if volume.as_deref().is_some_and(has_data) || !claim(&aside, &own, created)? {
                return Ok(());
            }
            transfer(&own, &aside)?;
            volume.filter(|it| is_holder && it.is_dir()).map_or(Ok(()), |it| transfer(&aside, &it))
        });
        failures.extend(
            moved.await.err().map(|it| format!("failed to keep the data of `{key}`: {it}")),
        );
    }
    volumes.state().holders.retain(|_, holder| holder.id != alloc.id);
    image_content::close(client, &alloc.id);
    failures
}

/// Returns whether `aside` is for the allocation that was created at this time. The data of an older
/// one is moved beside `own`, from where it goes to the trash.
fn claim(aside: &Path, own: &Path, created: i64) -> io::Result<bool> {
    let record = aside.join("created");
    let known = fs::read_to_string(&record).ok().and_then(|text| text.parse().ok());
    if known >= Some(created) {
        return Ok(known == Some(created));
    }
    let mut earlier = own.as_os_str().to_owned();
    earlier.push(".earlier");
    transfer(aside, Path::new(&earlier))?;
    create_volumes_dir(aside)?;
    fs::write(&record, created.to_string())?;
    fs::File::open(record)?.sync_all().map(|()| true)
}

fn has_data(dir: &Path) -> bool {
    !subdirectories(dir).is_ok_and(|names| names.is_empty())
}

fn aside_dir(client: &ClientContext, key: &str) -> PathBuf {
    client.settings.state_dir.join("image-volumes/next").join(key)
}

/// Returns the names of the directories in `dir` that hold a path. Fails if one is a symlink.
fn subdirectories(dir: &Path) -> io::Result<Vec<OsString>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry?;
        if image_volume::target_of(&entry.file_name().to_string_lossy()).is_none() {
            continue;
        }
        if !entry.file_type()?.is_dir() {
            return Err(io::Error::other(format!("{} is not a directory", entry.path().display())));
        }
        names.push(entry.file_name());
    }
    Ok(names)
}

/// Moves the subdirectories that `to` lacks. A repeated call completes an interrupted one.
fn transfer(from: &Path, to: &Path) -> io::Result<()> {
    for name in subdirectories(from)?.iter().filter(|name| !to.join(name).exists()) {
        create_volumes_dir(to)?;
        let (source, target) = (from.join(name), to.join(name));
        match fs::rename(&source, &target) {
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                let unfinished = to.join("unfinished");
                remove_tree::remove(&unfinished)?;
                stead_sys::tree::copy(&source, &unfinished)?;
                nix::unistd::syncfs(fs::File::open(to)?)?;
                fs::rename(unfinished, target)?;
                fs::File::open(to)?.sync_all()?;
                remove_tree::remove(&source)?;
            }
            renamed => renamed?,
        }
    }
    // This fails if the directory is missing or holds other data.
    drop(fs::remove_dir(from));
    Ok(())
}
