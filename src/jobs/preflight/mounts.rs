//! Bind sources and devices that do not exist.
//!
//! As in Docker, `volumes` creates a missing source as a directory. This is normal for a new
//! data directory, so a missing source is reported only if an empty directory would be an error.
//!
//! Pure: no I/O, clock or randomness.

use std::path::Path;

use stead_driver::Settings;
use stead_http::preflight::{HostCheck, HostResource, Preflight};
use stead_model::bind_mount::{BindMount, bind_mounts, device_paths, is_file_name};
use stead_model::docker_socket::is_socket_path;
use stead_model::{Node, Task};

use super::Subject;

/// Directories whose content the host provides.
const SYSTEM_DIRS: [&str; 3] = ["/dev", "/proc", "/sys"];

pub(super) fn check(subject: Subject<'_>, found: &mut Preflight) {
    let task = subject.task;
    let Some(config) = task.config.as_ref().filter(|_| task.is_container()) else { return };
    for mount in bind_mounts(config).into_iter().filter(|mount| !mount.source.contains("${")) {
        let mount =
            BindMount { creates_source: mount.creates_source && task.driver != "podman", ..mount };
        if mount.source.starts_with('/') {
            found.host_checks.extend(host_source(subject, mount));
        } else {
            found.warnings.extend(task_source(task, mount));
        }
    }
    let is_checkable = |path: &&str| path.starts_with("/dev/") && !path.contains("${");
    for path in device_paths(config).filter(is_checkable) {
        let warning = format!(
            "task {:?} will not start: device {path:?} exists on no node that it may use; hint: \
             attach the device or load its kernel module, or remove it from `devices`",
            task.name
        );
        if !has_earlier_host_task(subject) {
            found
                .host_checks
                .push(subject.host_check(HostResource::Device(path.to_owned()), warning));
        }
    }
}

/// Returns the start of a warning about a missing source.
fn outcome(task: &Task, mount: BindMount<'_>) -> String {
    let outcome =
        if mount.creates_source { "will get an empty directory" } else { "will not start" };
    format!("task {:?} {outcome}: bind source {:?}", task.name, mount.source)
}

fn host_source(subject: Subject<'_>, mount: BindMount<'_>) -> Option<HostCheck> {
    let (source, is_file) = (Path::new(mount.source), is_file_name(mount.source));
    let is_system = SYSTEM_DIRS.iter().any(|dir| source.starts_with(dir));
    let is_data_dir = mount.creates_source && !mount.read_only && !is_file && !is_system;
    let forbids_mounts = |node: &Node| {
        Settings::from_attributes(&node.attributes).is_some_and(|found| !found.volumes)
    };
    // `docker_socket` reports the socket.
    if is_data_dir || is_socket_path(source) || may_be_created(subject, source) {
        return None;
    }
    // The node provides imported volumes there.
    if source.ancestors().any(|dir| dir.ends_with("docker/volumes")) {
        return None;
    }
    let hint = "create it on the node, or correct the path";
    let start = outcome(subject.task, mount);
    let warning = format!("{start} exists on no node that it may use; hint: {hint}");
    let path = mount.source.to_owned();
    let resource = if is_file { HostResource::File(path) } else { HostResource::Path(path) };
    let mut check = subject.host_check(resource, warning);
    check.nodes.retain(|node| !forbids_mounts(node));
    Some(check)
}

fn other_tasks(subject: Subject<'_>) -> impl Iterator<Item = &Task> {
    subject.group.tasks.iter().filter(move |other| other.name != subject.task.name)
}

/// Returns whether a task that can change anything on the host may run first.
fn has_earlier_host_task(subject: Subject<'_>) -> bool {
    let is_privileged = |task: &Task| {
        task.config
            .as_ref()
            .and_then(|config| config.get("privileged"))
            .is_some_and(|flag| *flag == true)
    };
    other_tasks(subject).any(|other| other.is_unconfined() || is_privileged(other))
}

/// Returns whether another task of the group may create `source`.
fn may_be_created(subject: Subject<'_>, source: &Path) -> bool {
    let reaches = |mount: &BindMount<'_>| {
        let is_above = source != Path::new(mount.source) && source.starts_with(mount.source);
        let creates = mount.creates_source && !is_file_name(mount.source);
        !mount.read_only && (is_above || (creates && Path::new(mount.source).starts_with(source)))
    };
    has_earlier_host_task(subject)
        || other_tasks(subject).any(|other| {
            (!other.is_main() && !other.volume_mounts.is_empty())
                || other.config.iter().flat_map(bind_mounts).any(|mount| reaches(&mount))
        })
}

/// Checks a source in the task directory against the files that exist before the task starts.
fn task_source(task: &Task, mount: BindMount<'_>) -> Option<String> {
    let source = Path::new(mount.source.trim_start_matches("./"));
    let is_built_in = ["", ".", "local", "secrets", "tmp", "private", "secrets/api.sock"]
        .iter()
        .any(|dir| source == Path::new(dir));
    let is_opaque = mount.source.contains("..")
        || !task.artifacts.is_empty()
        || task.dispatch_payload.is_some()
        || task.shown_identities().any(|identity| identity.file);
    let may_be_rendered = task.templates.iter().any(|template| {
        let destination = template
            .dest_path
            .replace("${NOMAD_TASK_DIR}", "local")
            .replace("${NOMAD_SECRETS_DIR}", "secrets");
        destination.contains("${")
            || destination.contains("..")
            || !template.source_path.is_empty()
            || template.embedded_tmpl.contains("writeToFile")
            || Path::new(destination.trim_start_matches("./").trim_start_matches('/'))
                .starts_with(source)
    });
    let is_needed = !mount.creates_source || is_file_name(mount.source);
    (is_needed && !is_built_in && !is_opaque && !may_be_rendered).then(|| {
        format!(
            "{} is not in the task directory; hint: create it with a `template` or an `artifact`, \
             or use an absolute path for a file on the host",
            outcome(task, mount)
        )
    })
}
