//! Compares the inventories of two versions of a job. The first replica stands for all.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use stead_inventory::Kind;
use stead_model::named_volume::Backing;
use stead_model::{Job, Task, image_volume, project};

use crate::compare::Facts;
use crate::service::Service;

/// Paths of the host that every service may read, and that hold no data.
pub(crate) const HARMLESS: [&str; 7] = [
    "/dev/null",
    "/dev/random",
    "/dev/urandom",
    "/etc/localtime",
    "/etc/ssl/certs",
    "/etc/timezone",
    "/usr/share/zoneinfo",
];

struct Mount<'a> {
    /// A path of the host, or the name of a volume with its subpath.
    source: PathBuf,
    /// Empty if only the node knows it.
    target: &'a str,
    /// Whether it exists, and the task can write it.
    is_data: bool,
    is_database: bool,
}

fn inventory(service: Service<'_>) -> Vec<stead_inventory::Mount<'_>> {
    stead_inventory::of_task(service.job, service.group, service.task, 0)
}

fn mounts<'a>(service: Service<'a>, facts: &Facts) -> Vec<Mount<'a>> {
    let convert = |mount: stead_inventory::Mount<'a>| {
        let exists = facts.volumes.as_ref().map(|all| all.contains(&mount.name));
        let may_exist = match mount.kind {
            Kind::System | Kind::Anonymous | Kind::Unknown | Kind::Named(Backing::Memory) => {
                return None;
            }
            // Most images have no `VOLUME`.
            Kind::Image => exists == Some(true),
            Kind::Named(_) => exists != Some(false) || mount.name.contains('*'),
            Kind::Path => !HARMLESS.iter().any(|it| Path::new(&mount.name).starts_with(it)),
            Kind::Block | Kind::Csi | Kind::Variable | Kind::StickyDisk => true,
        };
        let mut source = PathBuf::from(&mount.name);
        source.extend(Some(mount.subpath).filter(|it| !it.is_empty()));
        let is_settings = mount.looks_like_settings() && !facts.directories.contains(&source);
        Some(Mount {
            source,
            target: mount.target.trim_end_matches('/'),
            is_data: mount.writes && may_exist && !is_settings,
            is_database: mount.looks_like_database(),
        })
    };
    inventory(service).into_iter().filter_map(convert).collect()
}

/// Whether `new` lacks a writable mount of `old` that has the name of a configuration file. Only its
/// node knows whether that is one: see [`Facts::directories`].
pub fn drops_settings(old: &Job, new: &Job) -> bool {
    let kept: Vec<_> = Service::all(new).flat_map(inventory).collect();
    Service::all(old).flat_map(inventory).any(|mount| {
        mount.writes_data()
            && mount.looks_like_settings()
            && kept.iter().all(|it| it.name != mount.name)
    })
}

/// Returns the paths at which a task mounts anything.
fn targets(service: Service<'_>) -> BTreeSet<&str> {
    let blocks = service.option("mount").iter().chain(service.option("mounts"));
    let entries = service.option("volumes").iter().filter_map(|it| it.as_str()?.split(':').nth(1));
    let requested = service.task.volume_mounts.iter().map(|it| it.destination.as_str());
    blocks.filter_map(|it| it["target"].as_str()).chain(entries).chain(requested).collect()
}

/// Returns the tasks of `old` that have mounts at other paths in `new`.
pub fn remounted<'a>(old: &'a Job, new: &'a Job) -> Vec<&'a Task> {
    Service::all(old)
        .filter(|it| it.find_in(new).is_some_and(|next| targets(next) != targets(*it)))
        .map(|it| it.task)
        .collect()
}

/// Returns the data that a `VOLUME` path loses when a mount starts or ceases to cover it.
fn displaced(old: Service<'_>, new: Service<'_>, facts: &Facts) -> Vec<PathBuf> {
    let volume = PathBuf::from(image_volume::name(old.job, &old.group.name, &old.task.name, 0));
    let (before, after, mut found) = (mounts(old, facts), mounts(new, facts), Vec::new());
    for path in facts.image_paths.get(&old.task.name).into_iter().flatten() {
        let path = Path::new("/").join(path);
        let covers = |target: &str| !target.is_empty() && path.starts_with(target);
        let was_covered = targets(old).into_iter().any(covers);
        // With `volumes_from`, a service mounts the paths of its own image's volume.
        let is_lent = after.iter().any(|it| covers(it.target) && it.source.starts_with(&volume));
        if is_lent || was_covered == targets(new).into_iter().any(covers) {
            continue;
        }
        for mount in before.iter().filter(|it| it.is_data) {
            let is_lost = if was_covered {
                covers(mount.target) && !after.iter().any(|it| mount.source.starts_with(&it.source))
            } else {
                mount.source == volume
            };
            found.extend(is_lost.then(|| mount.source.clone()));
        }
    }
    found
}

/// Returns the data that `new` no longer mounts, or that a service exchanges for other data.
pub(crate) fn detached(old: &Job, new: &Job, facts: &Facts) -> BTreeSet<PathBuf> {
    let all: Vec<_> = Service::all(new).flat_map(|it| mounts(it, facts)).collect();
    let mut found = BTreeSet::new();
    for service in Service::all(old) {
        let next = service.find_in(new);
        found.extend(next.map(|it| displaced(service, it, facts)).unwrap_or_default());
        let own = next.map(|it| mounts(it, facts)).unwrap_or_default();
        for Mount { source, target, .. } in
            mounts(service, facts).into_iter().filter(|it| it.is_data)
        {
            let is_exchanged = !target.is_empty()
                && own.iter().any(|it| it.target == target)
                && own.iter().all(|it| it.source != source);
            if is_exchanged || !all.iter().any(|it| source.starts_with(&it.source)) {
                found.insert(source);
            }
        }
    }
    found
}

/// Returns the data that the code of a task must understand: its own, that of its dependencies, and
/// the app's databases unless it has one itself. Each is a path of the host, or the name of a volume
/// with its subpath.
pub fn reached(job: &Job, task: &str, facts: &Facts) -> BTreeSet<PathBuf> {
    let data = |service| mounts(service, facts).into_iter().filter(|it| it.is_data);
    let (mut open, mut seen, mut found) = (vec![task], BTreeSet::from([task]), Vec::new());
    while let Some(name) = open.pop() {
        for service in Service::all(job).filter(|it| it.task.name == name) {
            found.extend(data(service));
            let wanted = project::dependencies(service.group, service.task).map(|it| it.task);
            open.extend(wanted.filter(|it| seen.insert(it)));
        }
    }
    if !found.iter().any(|it| it.is_database) {
        found.extend(Service::all(job).flat_map(data).filter(|it| it.is_database));
    }
    found.into_iter().map(|it| it.source).collect()
}
