//! Decides where the data of each Docker volume goes.

use std::path::{Path, PathBuf};

use stead_api_client::{v1, views};
use stead_client::volume::host::imported::{self, Moved, reaches};
use stead_compose::convert::mounts_of;
use stead_compose::project::MountKind;
use stead_driver::HostSource;
use stead_model::bind_mount::bind_mounts;
use stead_model::image_volume;

use super::container::Container;
use super::files::Source;
use super::inspect::Volume;
use super::survey::{Inventory, Level, Plan};
use super::{Context, Result};
use crate::exit::Failure;

views! { "PascalCase"
    struct Users { allocations: Vec<User> }
    struct User { job_id: String }
}

#[derive(Default)]
pub(super) struct VolumeCopy {
    /// Docker's name.
    pub from: String,
    /// Docker's directory, without symlinks.
    pub path: PathBuf,
    /// The name in stead.
    pub to: String,
    /// The subdirectory in the volume of an image, or else empty.
    pub subdirectory: String,
    pub bytes: u64,
}

/// Adds the volumes that the containers mount, and the others that the files declare.
pub(super) async fn select(
    cx: &Context<'_>,
    docker: &Inventory,
    source: &Source,
    plan: &mut Plan,
) -> Result<()> {
    let project = &source.complete.project;
    for service in &project.services {
        let replicas = source.containers.iter().filter(|it| it.service() == service.name);
        for (index, container) in (0..).zip(replicas) {
            let mounts = mounts_of(project, service, index);
            for (name, target) in container.volumes() {
                let volume = &docker.volume(name);
                match mounts.iter().find(|(it, _)| Path::new(&it.target) == Path::new(target)) {
                    Some((_, Some(to))) => add(source, volume, to, String::new(), plan),
                    Some((it, None)) if matches!(it.kind, MountKind::Tmpfs { .. }) => {}
                    _ => {
                        let real = cx.docker.resolve(&container.id, target).await?;
                        let mut declared = container.image.config.volumes.keys();
                        let choice = service.extensions.get("x-stead-image-volumes");
                        if declared.any(|it| Path::new("/").join(it) == Path::new(target))
                            && choice.is_none_or(|it| it.value != "discard")
                            && !mounts.iter().any(|(it, _)| real.starts_with(&it.target))
                        {
                            let to =
                                image_volume::name_in_project(&project.name, &service.name, index);
                            add(source, volume, &to, image_volume::dir_name(&real), plan);
                        } else {
                            refuse_unmounted(container, volume, target, plan);
                        }
                    }
                }
            }
        }
    }
    let names = project.volumes.values().map(|declared| &declared.name);
    let existing: Vec<&String> =
        names.filter(|name| !docker.volume(name).name.is_empty()).collect();
    // An external volume would match any name of a project.
    let is_own = |name: &&String| {
        let is_external = project.volumes.values().any(|it| it.name == **name && it.external);
        !is_external || source.is_named_by_files
    };
    if !existing.iter().any(is_own) && source.containers.is_empty() {
        let problem = format!("Docker has no container or volume of \"{}\"", project.name);
        plan.add(Level::Error, problem, "`stead import docker` lists the projects");
    }
    for name in existing {
        add(source, &docker.volume(name), name, String::new(), plan);
    }
    Ok(())
}

fn refuse_unmounted(container: &Container, volume: &Volume, target: &str, plan: &mut Plan) {
    let dir = Path::new(&volume.mountpoint);
    if !dir.read_dir().is_ok_and(|mut names| names.next().is_none()) {
        let problem = format!(
            "{} has data in a volume at {target}, which stead would not mount",
            container.name()
        );
        plan.add(Level::Error, problem, format!("add `- {target}` to the service's `volumes`"));
    }
}

fn add(source: &Source, volume: &Volume, to: &str, subdirectory: String, plan: &mut Plan) {
    let from = volume.name.as_str();
    if volume.driver != "local" {
        let problem = format!("volume {from} belongs to the plugin {}", volume.driver);
        return plan.add(Level::Error, problem, "copy its data to a local volume first");
    }
    let declared = source.complete.project.volumes.values().find(|it| it.name == to);
    let device =
        declared.and_then(|it| it.driver_opts.get("device")).map(|it| Path::new(it.as_str()));
    let actual = volume.options.get("device");
    if device != actual.map(Path::new) {
        let problem = format!("volume {from} has other `driver_opts` in Docker than in the files");
        let hint = format!(
            "declare it with the options of `docker volume inspect {from}`, without `external`"
        );
        return plan.add(Level::Error, problem, hint);
    }
    if actual.is_some() {
        // stead mounts the same device.
        return;
    }
    let has_target = |it: &VolumeCopy| it.to == to && it.subdirectory == subdirectory;
    if let Some(other) = plan.volumes.iter().find(|it| it.from == from || has_target(it)) {
        if other.from != from || !has_target(other) {
            let problem = format!("the files do not share volume {from} as the containers do");
            plan.add(Level::Error, problem, "pass -from-containers");
        }
        return;
    }
    let measured = Path::new(&volume.mountpoint).canonicalize().and_then(|path| {
        let bytes = stead_transfer::local::measure(std::slice::from_ref(&path))?.iter().sum();
        Ok(VolumeCopy { from: from.to_owned(), path, to: to.to_owned(), subdirectory, bytes })
    });
    match measured {
        Ok(copy) => plan.volumes.push(copy),
        Err(error) => {
            let problem = format!("failed to read volume {from}: {error}");
            plan.add(Level::Error, problem, "run this command as root on Docker's host");
        }
    }
}

/// Checks the volumes against stead's, and against the `others` that stay in Docker.
pub(super) async fn check(cx: &Context<'_>, others: &[&Container], plan: &mut Plan) -> Result<()> {
    plan.moved = plan
        .volumes
        .iter()
        .map(|it| {
            (it.path.clone(), Path::new(&it.to).join(&it.subdirectory).components().collect())
        })
        .collect();
    check_jobs(cx, plan).await?;
    for (name, id) in cx.volumes().await? {
        if plan.volumes.iter().all(|copy| copy.to != name) {
            continue;
        }
        if cx.args.keep_volumes {
            plan.volumes.retain(|copy| copy.to != name);
            plan.add(
                Level::Warning,
                format!("volume {name} is not copied, because of -keep-volumes"),
                "",
            );
            continue;
        }
        let call = v1::host_volume(&id).read_as();
        let Users { allocations } = cx.stead.call(call, "Error reading a volume").await?;
        let hint = "-keep-volumes uses stead's data instead of Docker's";
        if let Some(User { job_id }) = allocations.first() {
            plan.add(Level::Error, format!("job {job_id:?} uses stead's volume {name}"), hint);
        } else if cx.volume_record(&id).exists() {
            plan.add(
                Level::Risk,
                format!("volume {name} was imported before, so stead's data may be newer"),
                hint,
            );
        }
        plan.replaced.insert(name, id);
    }
    for other in others {
        for mount in &other.mounts {
            let source = real(&mount.source);
            let is_same = |it: &&VolumeCopy| mount.name == it.from || reaches(&source, &it.path);
            let Some(copy) = plan.volumes.iter().find(is_same) else { continue };
            let level = match (
                other.is_running(),
                mount.rw && (mount.kind != "bind" || source.starts_with(&copy.path)),
            ) {
                (true, true) => Level::Error,
                (true, false) => Level::Risk,
                (false, _) => Level::Warning,
            };
            let problem = format!(
                "{} stays in Docker, with the old copy of volume {}",
                other.name(),
                copy.from
            );
            plan.add(level, problem, "name its project too, or keep it stopped");
        }
    }
    Ok(())
}

/// Returns the source of a mount without symlinks. That of a tmpfs stays empty.
pub(super) fn real(source: &str) -> PathBuf {
    if source.starts_with('/') {
        HostSource::resolve(Path::new(source)).real
    } else {
        PathBuf::new()
    }
}

/// Names the jobs that have mounted Docker's copy of a volume by its path.
async fn check_jobs(cx: &Context<'_>, plan: &mut Plan) -> Result<()> {
    for stub in cx.stead.call(v1::jobs(), "Error listing jobs").await? {
        let Ok(job) = cx.job(&stub.id).await else { continue };
        let tasks = job.task_groups.iter().flat_map(|it| &it.tasks);
        let mut sources = tasks
            .filter_map(|it| it.config.as_ref())
            .flat_map(bind_mounts)
            .map(|it| real(it.source));
        if !job.stop && sources.any(|source| plan.moved.keys().any(|dir| reaches(&source, dir))) {
            let problem =
                format!("job {:?} keeps the old copy of a volume until its next start", job.id);
            plan.add(Level::Risk, problem, "stop it during the import");
        }
    }
    Ok(())
}

/// Changes the node's record of the volumes that bind mounts follow.
pub(super) fn record(cx: &Context<'_>, change: impl FnOnce(&mut Moved)) -> Result<()> {
    imported::edit(&cx.places.tasks_dir.with_file_name(""), &cx.namespace, change)
        .map_err(|error| Failure::with_context("failed to record the moved volumes", &error))
}
