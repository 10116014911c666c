//! Puts the `VOLUME` paths of a task's image into the volume of [`stead_model::image_volume`].
//!
//! A task that already has data in its allocation's directory keeps using it. That data is set aside
//! when the allocation ends, and the next allocation moves it into the volume.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fs, io};

use stead_driver::{NamedVolume, Plan, TaskContext};
use stead_model::host_volume::named_key;
use stead_model::{Allocation, image_volume, project};
use stead_sys::remove_tree;
use stead_sys::tasks::blocking;
use stead_sys::text::excerpt;

use super::mounts::{failed, provide};
use super::record::create_volumes_dir;
use crate::context::ClientContext;
use crate::task::event::TaskEventKind;
use crate::task::prepare::{PrepareError, TaskRef};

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
    if !image_volume::is_kept(job, group, task, client.safe_defaults) {
        if project::is_project(job) && image_volume::choice(job, group, task) != Some(false) {
            report(
                "an update discards; hint: to keep it, add that path to the service's `volumes`",
            );
        }
        return Ok(());
    }
    if !subdirectories(&own).is_ok_and(|names| names.is_empty()) {
        return Ok(());
    }
    let mut wanted = NamedVolume::default();
    wanted.name =
        image_volume::name(job, &group.name, &task.name, alloc.index().unwrap_or_default());
    let key = named_key(&alloc.namespace, &wanted.name);
    let aside = aside_dir(client, &key);
    if let Err(reason) = provide(client, alloc, &mut wanted, emit).await {
        if client.host_volumes.entry(&key).is_some() || aside.exists() {
            return Err(failed(&task.name, reason));
        }
        // A leader of an older release refuses the volume.
        report(&format!("has no volume yet: {reason}"));
        return Ok(());
    }
    let dir = wanted.dir.clone();
    let filled = blocking(move || transfer(&aside, &dir).and_then(|()| subdirectories(&dir))).await;
    filled.map_err(|error| {
        failed(&task.name, format!("failed to prepare volume `{}`: {error}", wanted.name))
    })?;
    report(&format!("is stored in volume {}", wanted.name));
    plan.set_image_volumes(wanted.dir, paths);
    Ok(())
}

/// Sets aside the data of an ended allocation whose tasks have no volume yet. Returns the failures.
pub(crate) async fn set_aside(client: &ClientContext, alloc: &Allocation) -> Vec<String> {
    let (parent, mut failures) = (client.image_volumes_dir(&alloc.id), Vec::new());
    let found = alloc.job.as_deref().zip(alloc.group()).filter(|_| parent.exists());
    let Some((job, group)) = found else { return failures };
    for task in &group.tasks {
        let index = alloc.index().unwrap_or_default();
        let name = image_volume::name(job, &group.name, &task.name, index);
        let key = named_key(&alloc.namespace, &name);
        if image_volume::is_kept(job, group, task, client.safe_defaults)
            && client.host_volumes.entry(&key).is_none()
        {
            let (from, to) = (parent.join(&task.name), aside_dir(client, &key));
            let error = blocking(move || transfer(&from, &to)).await.err();
            failures.extend(error.map(|it| format!("failed to keep the data of `{name}`: {it}")));
        }
    }
    failures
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
