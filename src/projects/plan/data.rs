//! The data that the tasks of a job mount. The first replica stands for all.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::Value;
use stead_model::bind_mount::bind_mounts;
use stead_model::named_volume::{self, Backing};
use stead_model::{Job, Task, TaskGroup, host_volume, image_volume, project};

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
const SYSTEM_TREES: [&str; 7] =
    ["/dev", "/lib", "/proc", "/run", "/sys", "/var/lib/docker", "/var/run"];
const SYSTEM_DIRS: [&str; 5] = ["/", "/etc", "/tmp", "/var", "/var/log"];
/// Endings of files that are often mounted without `:ro`, although their service only reads them.
const SETTINGS: [&str; 10] =
    [".cnf", ".conf", ".env", ".ini", ".sh", ".sock", ".sql", ".toml", ".yaml", ".yml"];

pub(crate) fn is_system(path: &Path) -> bool {
    SYSTEM_TREES.iter().chain(&HARMLESS).any(|it| path.starts_with(it))
        || SYSTEM_DIRS.iter().any(|it| path == Path::new(it))
}

struct Mount<'a> {
    /// A path of the host, or the name of a volume with its subpath.
    source: PathBuf,
    /// Empty if only the node knows it.
    target: &'a str,
    /// Whether it exists, and the task can write it.
    is_data: bool,
}

fn mounts<'a>(service: Service<'a>, facts: &Facts) -> Vec<Mount<'a>> {
    let (Service { job, group, task }, mut found) = (service, Vec::new());
    let mut add = |source: PathBuf, target: &'a str, is_written: bool| {
        let is_data = is_written && !SETTINGS.iter().any(|it| target.ends_with(it));
        found.push(Mount { source, target: target.trim_end_matches('/'), is_data });
    };
    let exists = |name: &str| facts.volumes.as_ref().map(|all| all.contains(name));
    let blocks = || service.option("mount").iter().chain(service.option("mounts"));
    for mount in &task.volume_mounts {
        let Some(request) = group.volumes.get(&mount.volume) else { continue };
        add(
            host_volume::source_name(request, 0).into(),
            &mount.destination,
            !mount.read_only && !request.read_only,
        );
    }
    let named = named_volume::of_task(task);
    for mount in named.iter().filter(|it| it.backing != Backing::Memory && !it.name.contains("${"))
    {
        let options =
            blocks().find(|it| it["target"] == mount.target).map(|it| &it["volume_options"]);
        let mut source = PathBuf::from(mount.name);
        source.extend(options.and_then(|it| it.get(0).unwrap_or(it)["subpath"].as_str()));
        add(source, mount.target, !mount.read_only && exists(mount.name) != Some(false));
    }
    if named.iter().any(|it| it.name.contains("${")) {
        let alone = TaskGroup { tasks: vec![task.clone()], ..group.clone() };
        for used in named_volume::of_instance(job, &alone, 0) {
            if used.backing != Backing::Memory && named.iter().all(|it| it.name != used.name) {
                let may_exist = !used.is_exact() || exists(&used.name) != Some(false);
                add(used.name.into(), "", !used.read_only && may_exist);
            }
        }
    }
    let binds = task.config.iter().flat_map(bind_mounts);
    for bind in binds.filter(|it| it.source.starts_with('/') && !is_system(it.source.as_ref())) {
        let mut entries = service.option("volumes").iter().filter_map(Value::as_str);
        let target = entries
            .find_map(|it| it.strip_prefix(bind.source)?.strip_prefix(':')?.split(':').next());
        let target =
            target.or_else(|| blocks().find(|it| it["source"] == bind.source)?["target"].as_str());
        add(bind.source.into(), target.unwrap_or_default(), !bind.read_only);
    }
    if image_volume::is_kept(job, group, task, true) {
        // Most images have no `VOLUME`.
        let name = image_volume::name(job, &group.name, &task.name, 0);
        add(PathBuf::from(&name), "", exists(&name) == Some(true));
    }
    if group.ephemeral_disk.sticky || group.ephemeral_disk.migrate {
        add(format!("ephemeral disk of {}.{}", job.id, group.name).into(), "", true);
    }
    found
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

/// Returns the data that a task can change, by itself or through its dependencies. Each is a path of
/// the host, or the name of a volume with its subpath.
pub fn reached(job: &Job, task: &str, facts: &Facts) -> BTreeSet<PathBuf> {
    let (mut open, mut seen, mut found) = (vec![task], BTreeSet::from([task]), BTreeSet::new());
    while let Some(name) = open.pop() {
        for service in Service::all(job).filter(|it| it.task.name == name) {
            found.extend(
                mounts(service, facts).into_iter().filter(|it| it.is_data).map(|it| it.source),
            );
            let wanted = project::dependencies(service.group, service.task).map(|it| it.task);
            open.extend(wanted.filter(|it| seen.insert(it)));
        }
    }
    found
}
