//! The rights on its host that a project's task gets without a node setting.
//!
//! The conversion requests them by setting the task's [`HOST_PATHS_META`]. The servers replace the
//! value with the rights that the task needs if root or an Admin submits it, and otherwise remove
//! the key. The grant is thus part of one version of the job, wherever that runs or is restored.
//!
//! All rights share that key because servers since 0.2.0 guard it. They would store a new key for
//! any submitter, and an upgrade would turn it into a grant.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::bind_mount::{bind_mounts, device_paths, is_true, items};
use crate::container::hooks::Hooks;
use crate::docker_socket::{self, is_socket_path};
use crate::job_meta::{self, HOST_PATHS_META};
use crate::task_network::TaskNetwork;
use crate::{Constraint, Job, Node, Task, TaskGroup, named_volume, project};

/// Stands for `volumes { enabled = true }`. It was the only right up to 0.3.0.
pub const HOST_PATHS: &str = "true";
/// Stands for `allow_privileged = true`.
pub const PRIVILEGED: &str = "privileged";
/// Stands for `client.docker_api`.
pub const SOCKET: &str = "socket";
/// Docker's default of `NET_RAW`, outside the bridge of an isolated project.
pub const RAW_SOCKETS: &str = "raw_sockets";
/// Start of a right that stands for an entry of `allow_caps`.
pub const CAPABILITY_PREFIX: &str = "CAP_";

/// Attribute of the nodes that honor more rights than [`HOST_PATHS`].
pub const NODE_ATTRIBUTE: &str = "stead.driver.grants";

/// The description of `privileged` in [`privileges`].
pub const ALL_PRIVILEGES: &str = "all privileges of the host (`privileged`)";
/// The devices that give no control of the host.
pub const HARMLESS_DEVICES: [&str; 3] = ["/dev/dri", "/dev/dri/renderD128", "/dev/net/tun"];

const DEFAULT_CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD \
    NET_BIND_SERVICE SETFCAP SETGID SETPCAP SETUID SYS_CHROOT";
const NAMESPACES: [(&str, &str); 4] =
    [("pid_mode", "PID"), ("ipc_mode", "IPC"), ("uts_mode", "UTS"), ("cgroupns", "cgroup")];
/// The options that [`HOST_PATHS`] unlocks.
const PATH_KEYS: &str = "volumes mount mounts pid_mode ipc_mode";
/// The options that [`PRIVILEGED`] unlocks.
const PRIVILEGED_KEYS: &str = "privileged devices device_cgroup_rules security_opt \
    seccomp_profile sysctl pid_mode ipc_mode uts_mode cgroupns";

/// Returns the rights of an admitted task.
pub fn rights(task: &Task) -> impl Iterator<Item = &str> {
    job_meta::host_paths(task).text.into_iter().flat_map(|list| list.split(','))
}

/// Whether an admitted task has `right`.
pub fn has(task: &Task, right: &str) -> bool {
    rights(task).any(|it| it == right)
}

/// Whether the task has a right that no other user's container may share through a namespace.
pub fn reaches_host(task: &Task) -> bool {
    rights(task).any(|it| it != RAW_SOCKETS)
}

/// Whether a change of the grant alone must replace the container. One that runs without a right
/// has had it from a node setting, unless the node has left out its device rules.
pub fn replaces(old: &Task, new: &Task) -> bool {
    let has_rules = new.config.iter().any(|it| !items(it, "device_cgroup_rules").is_empty());
    rights(old).any(|it| !has(new, it))
        || (has_rules && has(new, PRIVILEGED) && !has(old, PRIVILEGED))
}

/// Whether the node has [`NODE_ATTRIBUTE`].
pub fn is_honored_by(node: &Node) -> bool {
    node.attributes.contains_key(NODE_ATTRIBUTE)
}

/// Returns the name in upper case without a prefix, unless every container has the capability.
pub fn extra_capability(name: &str) -> Option<String> {
    let name = name.trim().to_ascii_uppercase();
    let name = name.trim_start_matches(CAPABILITY_PREFIX);
    DEFAULT_CAPABILITIES.split(' ').all(|it| it != name).then(|| name.to_owned())
}

/// Whether a mount of `source` needs [`HOST_PATHS`]. The socket that stead serves does not.
pub fn is_host_path(task: &Task, source: &str) -> bool {
    let wants_real_socket = job_meta::docker_socket(task).value() == Some(false);
    source.starts_with('/') && (wants_real_socket || !is_socket_path(source))
}

/// Describes the task's access to the host apart from paths, each with the right that it needs.
pub fn privileges(task: &Task) -> BTreeMap<String, Option<String>> {
    let mut found = BTreeMap::new();
    let Some(config) = &task.config else { return found };
    let words = |key| items(config, key).iter().filter_map(Value::as_str);
    for name in words("cap_add").filter_map(extra_capability) {
        let is_literal = name.chars().all(|it| it.is_ascii_uppercase() || it == '_');
        let right = is_literal.then(|| format!("{CAPABILITY_PREFIX}{name}"));
        found.insert(format!("the capability {name}"), right);
    }
    for mount in bind_mounts(config).iter().filter(|it| is_socket_path(it.source)) {
        found.insert(format!("the socket {}", mount.source), Some(SOCKET.to_owned()));
    }
    let mut add = |what: String, needs_right: bool| {
        found.insert(what, needs_right.then(|| PRIVILEGED.to_owned()));
    };
    if items(config, "privileged").iter().any(is_true) || task.is_unconfined() {
        add(ALL_PRIVILEGES.to_owned(), true);
    }
    for device in device_paths(config).chain(words("device_cgroup_rules")) {
        let is_cdi_name = !device.starts_with('/') && device.contains('=');
        add(format!("the device {device}"), !is_cdi_name && !HARMLESS_DEVICES.contains(&device));
    }
    for option in words("security_opt").filter(|it| it.ends_with("unconfined")) {
        add(format!("`{}`", option.replace(':', "=")), option.starts_with("seccomp"));
    }
    for (key, name) in NAMESPACES {
        if words(key).any(|it| it == "host") {
            add(format!("the host's {name} namespace"), true);
        }
    }
    let hooks = Hooks::of(task).unwrap_or_default();
    if hooks.post_start.iter().chain(&hooks.pre_stop).any(|it| it.privileged) {
        add("a privileged hook".to_owned(), true);
    }
    found
}

/// Whether the task needs [`RAW_SOCKETS`]. A project from 0.2.0 gains no capability.
pub fn needs_raw_sockets(job: &Job, group: &TaskGroup, task: &Task) -> bool {
    let dropped = task.config.iter().flat_map(|it| items(it, "cap_drop")).filter_map(Value::as_str);
    let is_shared =
        |is_isolated: bool| !is_isolated || group.task_network(task) == TaskNetwork::Host;
    job_meta::isolation(job).value().is_some_and(is_shared)
        && dropped.filter_map(extra_capability).all(|it| it != "ALL" && it != "NET_RAW")
}

/// Returns the rights that the task needs, without those whose use depends on interpolation, which
/// other users could influence.
fn needed(job: &Job, group: &TaskGroup, task: &Task) -> BTreeSet<String> {
    let Some(config) = task.config.as_ref().filter(|_| task.is_container()) else {
        return BTreeSet::new();
    };
    let mut found: BTreeSet<_> = privileges(task).into_values().flatten().collect();
    found.extend(needs_raw_sockets(job, group, task).then(|| RAW_SOCKETS.to_owned()));
    // A task that joins a service reaches the mounts of that service.
    let mut modes =
        ["pid_mode", "ipc_mode"].into_iter().filter_map(|key| config.get(key)?.as_str());
    if modes.any(|it| it.starts_with("service:"))
        || bind_mounts(config).iter().any(|it| is_host_path(task, it.source))
        || !named_volume::mount_options(task).is_empty()
    {
        found.insert(HOST_PATHS.to_owned());
    }
    for (right, keys) in [(HOST_PATHS, PATH_KEYS), (PRIVILEGED, PRIVILEGED_KEYS)] {
        if is_interpolated(task, keys) {
            found.remove(right);
        }
    }
    found
}

fn is_interpolated(task: &Task, keys: &str) -> bool {
    let values = keys.split(' ').filter_map(|key| task.config.as_ref()?.get(key));
    values.map(Value::to_string).any(|it| it.contains("${") || it.contains("%{"))
}

/// Keeps a group off the nodes of 0.3.0, which take any right for [`HOST_PATHS`], if it would get
/// more than its grant there.
fn constrain(group: &mut TaskGroup) {
    let gets_more = |task: &Task| {
        (has(task, SOCKET) && docker_socket::is_read_only(task))
            || (rights(task).next().is_some() && is_interpolated(task, PATH_KEYS))
    };
    let left = format!("${{attr.{NODE_ATTRIBUTE}}}");
    let constraint = Constraint { left, right: "true".to_owned(), operator: "=".to_owned() };
    if group.tasks.iter().any(gets_more) && !group.constraints.contains(&constraint) {
        group.constraints.push(constraint);
    }
}

/// Answers the requests of a submitted job. A trusted submitter can already mount any directory by
/// registering it as a volume, and so controls the host.
///
/// The key is only kept, never added: an Admin may resubmit tasks that another user has stored.
pub fn admit(job: &mut Job, stored: Option<&Job>, is_trusted: bool) {
    let answer = |(group, task): (&TaskGroup, &Task)| {
        job_meta::host_paths(task).text.filter(|_| is_trusted && project::is_project(job))?;
        let mut found = needed(job, group, task);
        // The file does not name this right, so a service that runs without it does not gain it.
        if let Some(stored) = stored
            && let Some(group) = stored.group(&group.name)
            && let Some(task) = group.task(&task.name)
            && needs_raw_sockets(stored, group, task)
            && !has(task, RAW_SOCKETS)
        {
            found.remove(RAW_SOCKETS);
        }
        (!found.is_empty()).then(|| Vec::from_iter(found).join(","))
    };
    let lists: Vec<_> = crate::image_pin::tasks(job).map(answer).collect();
    for (task, list) in job.task_groups.iter_mut().flat_map(|it| &mut it.tasks).zip(lists) {
        task.meta.remove(HOST_PATHS_META);
        task.meta.extend(list.map(|it| (HOST_PATHS_META.to_owned(), it)));
    }
    job.task_groups.iter_mut().for_each(constrain);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn granted(config: &Value, request: Option<&str>, is_trusted: bool) -> String {
        let (driver, config) = ("docker".to_owned(), config.as_object().cloned());
        let mut task = Task { driver, config, ..Task::default() };
        task.meta.extend(request.map(|it| (HOST_PATHS_META.to_owned(), it.to_owned())));
        let group = TaskGroup { tasks: vec![task], ..TaskGroup::default() };
        let mut job = Job { task_groups: vec![group].into(), ..Job::default() };
        job.meta.insert(job_meta::PROJECT_META.to_owned(), "app".to_owned());
        admit(&mut job, None, is_trusted);
        rights(&job.task_groups[0].tasks[0]).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_trusted_request_gets_only_what_the_task_names_literally() {
        for (config, expected) in [
            (json!({"cap_add": ["chown"], "devices": ["/dev/net/tun"]}), ""),
            (json!({"cap_add": ["cap_net_admin", "${A}", "a,privileged"]}), "CAP_NET_ADMIN"),
            (json!({"volumes": ["/run/docker.sock:/s"]}), "socket"),
            (json!({"volumes": ["/srv:/srv"], "pid_mode": "host"}), "privileged true"),
            (json!({"volumes": ["/srv/${A}:/srv"], "devices": ["/dev/${A}"]}), ""),
            (json!({"device_cgroup_rules": ["b 8:* r"]}), "privileged"),
        ] {
            assert_eq!(granted(&config, Some("true,privileged"), true), expected, "{config}");
            assert_eq!(granted(&config, Some("true,privileged"), false), "");
            assert_eq!(granted(&config, None, true), "");
        }
    }
}
