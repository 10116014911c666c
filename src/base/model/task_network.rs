//! Decides which network each task of a group uses, from the group's mode and the containers'
//! `network_mode` as written in the job.
//!
//! An allocation has at most one network namespace. Without a mode, a container is in it and any
//! other task is in the host's network, so one group can have both.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde_json::Value;

use super::bind_mount::{is_true, items};
use super::exposure::{Filtering, PortPolicy};
use super::fixed_address;
use super::group::TaskGroup;
use super::network::NetworkResource;
use super::task::{CONTAINERD, Task};

/// Nomad names a container `<task>-<allocation ID>`.
const CONTAINER_NAME_SUFFIX: &str = "-${NOMAD_ALLOC_ID}";

/// A container's `network_mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetworkMode<'a> {
    /// The default, or one of Podman's replacements for the bridge.
    Bridge,
    /// A network of Docker or Podman. The node's bridge stands in for all of them.
    Named(&'a str),
    /// The host's network.
    Host,
    /// Only a loopback interface.
    None,
    /// The network of the task with this name.
    Task(&'a str),
    /// A value that is known only when the task starts.
    Interpolated,
    /// Any other value, such as `ns:/path`.
    Invalid,
}

impl<'a> NetworkMode<'a> {
    /// Classifies the value of a `network_mode`.
    pub fn parse(text: &'a str) -> Self {
        let is_name = |c: char| c.is_ascii_alphanumeric() || "_.-${}".contains(c);
        match text.split_once(':') {
            _ if text.starts_with("${") => Self::Interpolated,
            Some(("task", name)) => Self::Task(name),
            Some(("container", name)) => {
                Self::Task(name.strip_suffix(CONTAINER_NAME_SUFFIX).unwrap_or(name))
            }
            Some(("slirp4netns" | "pasta", _)) => Self::Bridge,
            Some(_) => Self::Invalid,
            None => match text {
                "" | "default" | "bridge" | "private" | "slirp4netns" | "pasta" => Self::Bridge,
                "host" => Self::Host,
                "none" => Self::None,
                name if name.chars().all(is_name) => Self::Named(name),
                _ => Self::Invalid,
            },
        }
    }

    /// Returns the mode that `task` sets.
    pub fn of(task: &'a Task) -> Self {
        let written = |key: &str| task.config.as_ref().and_then(|config| config.get(key));
        if task.driver != CONTAINERD {
            return Self::parse(
                written("network_mode").and_then(Value::as_str).unwrap_or_default(),
            );
        }
        match written("host_network") {
            Some(flag) if is_true(flag) => Self::Host,
            Some(Value::String(text)) if text.contains("${") => Self::Interpolated,
            Some(_) | None => Self::Bridge,
        }
    }
}

/// The network of one task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskNetwork {
    /// The host's network.
    Host,
    /// The allocation's namespace.
    Group,
    /// A namespace of its own with only a loopback interface.
    Loopback,
}

/// Use of the node's bridge by a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bridging {
    /// No task is on the bridge.
    None,
    /// The group is on the bridge, and no task uses the host's network.
    All,
    /// The group's mode is `bridge`, so all ports are published, but a container uses the host's
    /// network.
    Partial,
    /// Some containers default to the bridge, and other tasks do not. See [`separates_tasks`].
    Mixed,
}

/// Whether a node keeps the containers of a [`Bridging::Mixed`] group on the bridge. A node
/// without `safe_defaults` puts them in the host's network, as 0.1.0 did.
pub fn separates_tasks(node: &PortPolicy) -> bool {
    node.filtering == Filtering::All
}

/// Returns the reason why the network options of `task` cannot work in its group, if any.
pub fn start_error(group: &TaskGroup, task: &Task) -> Option<String> {
    if let Err(problem) = group.network_owner(task) {
        return Some(problem);
    }
    let (option, _) = fixed_address::of_task(task).next()?;
    // The driver reports a conflict with the task's own mode.
    let has_own_mode = matches!(group.mode_of(task), NetworkMode::Host | NetworkMode::None);
    let is_bridged =
        group.task_network(task) == TaskNetwork::Group && group.bridging() != Bridging::None;
    (!is_bridged && !has_own_mode).then(|| {
        format!(
            "`{option}` needs the bridge; hint: set `mode = \"bridge\"` in the group's `network`, \
             or use its `cni {{ args }}` for an address in a CNI network"
        )
    })
}

impl TaskGroup {
    /// Returns the `network_mode` that applies to `task`. The drivers of Podman and containerd
    /// ignore it in a group that has a namespace.
    pub fn mode_of<'a>(&self, task: &'a Task) -> NetworkMode<'a> {
        let is_ignored = matches!(task.driver.as_str(), "podman" | CONTAINERD)
            && !matches!(self.network_mode(), "" | "host");
        if is_ignored { NetworkMode::Bridge } else { NetworkMode::of(task) }
    }

    /// Returns the task whose network `task` joins, or `task` itself if it joins none.
    pub fn network_owner<'a>(&'a self, task: &'a Task) -> Result<&'a Task, String> {
        let mut owner = task;
        for _ in 0..=self.tasks.len() {
            match self.mode_of(owner) {
                NetworkMode::Task(name) => {
                    owner = self.task(name).ok_or_else(|| {
                        format!(
                            "`network_mode` names {name:?}, which is not a task of its group; \
                             hint: write `task:<task>` or `container:<task>{CONTAINER_NAME_SUFFIX}`"
                        )
                    })?;
                }
                NetworkMode::None if owner.name != task.name => {
                    return Err(format!(
                        "`network_mode` names task {:?}, which has no network; hint: remove both \
                         options and set `mode = \"none\"` in the group's `network`",
                        owner.name
                    ));
                }
                NetworkMode::Bridge
                | NetworkMode::Named(_)
                | NetworkMode::Host
                | NetworkMode::None
                | NetworkMode::Interpolated
                | NetworkMode::Invalid => return Ok(owner),
            }
        }
        Err("the `network_mode` options of its group form a cycle; hint: remove one".to_owned())
    }

    /// Returns the network of `task`, on a node that [`separates_tasks`].
    pub fn task_network(&self, task: &Task) -> TaskNetwork {
        let mode = self.network_mode();
        // The task does not start, so it must not move the others to the host's network.
        let Ok(owner) = self.network_owner(task) else { return TaskNetwork::Group };
        let own = self.mode_of(owner);
        if own == NetworkMode::None {
            TaskNetwork::Loopback
        } else if own != NetworkMode::Host
            && (!matches!(mode, "" | "host") || owner.is_bridged(mode))
        {
            TaskNetwork::Group
        } else {
            TaskNetwork::Host
        }
    }

    /// Returns how the group uses the node's bridge.
    pub fn bridging(&self) -> Bridging {
        let count = |wanted: TaskNetwork| {
            self.tasks.iter().filter(|task| self.task_network(task) == wanted).count()
        };
        match self.network_mode() {
            "bridge" if count(TaskNetwork::Host) > 0 => Bridging::Partial,
            "bridge" => Bridging::All,
            "" | "host" => match count(TaskNetwork::Group) {
                0 => Bridging::None,
                bridged if bridged == self.tasks.len() => Bridging::All,
                _ => Bridging::Mixed,
            },
            _ => Bridging::None,
        }
    }

    /// Returns the labels of the ports that the host-network tasks of a [`Bridging::Mixed`] group
    /// bind themselves. The other ports are published to its containers. Empty for any other group.
    ///
    /// A port belongs to the tasks that list it, else to those with a service on it. If both kinds
    /// do, it is published. A port that no task names is published only if it has a `to`.
    pub fn host_port_labels(&self) -> BTreeSet<&str> {
        if self.bridging() != Bridging::Mixed {
            return BTreeSet::new();
        }
        let (bridged, others): (Vec<&Task>, Vec<&Task>) =
            self.tasks.iter().partition(|task| self.task_network(task) == TaskNetwork::Group);
        let side = |label: &str, names: fn(&Task, &str) -> bool| {
            let is_named = |tasks: &[&Task]| tasks.iter().any(|task| names(task, label));
            if is_named(&bridged) { Some(false) } else { is_named(&others).then_some(true) }
        };
        let of_tasks = self.tasks.iter().flat_map(|task| &task.resources.networks);
        let ports = self.networks.iter().chain(of_tasks).flat_map(NetworkResource::ports);
        let on_host = ports.filter(|port| {
            let named = side(&port.label, lists_port).or_else(|| side(&port.label, serves_port));
            named.unwrap_or(port.to == 0)
        });
        on_host.map(|port| port.label.as_str()).collect()
    }
}

fn lists_port(task: &Task, label: &str) -> bool {
    let mut published = task.config.iter().flat_map(|config| items(config, "ports"));
    let mut own = task.resources.networks.iter().flat_map(NetworkResource::ports);
    published.any(|listed| listed == label)
        || task.port_map().any(|(mapped, _)| mapped == label)
        || own.any(|port| port.label == label)
}

fn serves_port(task: &Task, label: &str) -> bool {
    task.services.iter().any(|service| service.port_label == label)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Builds a group of tasks named `0`, `1` and so on, from their drivers and modes.
    fn group(mode: &str, tasks: &[(&str, &str)]) -> TaskGroup {
        let task = |(at, (driver, mode)): (usize, &(&str, &str))| json!({"Name": at.to_string(), "Driver": driver, "Config": {"network_mode": mode}});
        let tasks: Vec<Value> = tasks.iter().enumerate().map(task).collect();
        serde_json::from_value(json!({"Networks": [{"Mode": mode}], "Tasks": tasks})).unwrap()
    }

    #[test]
    fn groups_are_classified_by_the_networks_of_their_tasks() {
        let joined = "container:0-${NOMAD_ALLOC_ID}";
        for (mode, tasks, expected) in [
            ("", &[("docker", ""), ("podman", "pasta"), ("docker", "proxy")][..], Bridging::All),
            ("host", &[("docker", ""), ("docker", joined), ("podman", "task:1")], Bridging::All),
            ("", &[("docker", "host"), ("docker", joined)], Bridging::None),
            ("host", &[("container", "")], Bridging::None),
            ("", &[("docker", "${meta.mode}")], Bridging::None),
            ("", &[("docker", ""), ("raw_exec", "")], Bridging::Mixed),
            ("", &[("docker", ""), ("docker", "none")], Bridging::Mixed),
            ("bridge", &[("exec", ""), ("podman", "host")], Bridging::All),
            ("bridge", &[("exec", ""), ("docker", "host")], Bridging::Partial),
            ("cni/lan", &[("docker", "")], Bridging::None),
        ] {
            assert_eq!(group(mode, tasks).bridging(), expected, "{mode} {tasks:?}");
        }
    }

    #[test]
    fn a_task_joins_only_a_task_of_its_group_that_has_a_network() {
        for (modes, expected) in [
            (["container:db", ""], "not a task of its group"),
            (["task:1", "none"], "has no network"),
            (["task:1", "task:0"], "cycle"),
            (["task:0", ""], "cycle"),
        ] {
            let group = group("", &modes.map(|mode| ("docker", mode)));
            let error = group.network_owner(&group.tasks[0]).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn ports_of_a_mixed_group_follow_the_tasks_that_name_them() {
        let port = |label: &str, to: u16| json!({"Label": label, "To": to});
        let ports = [("listed", 0), ("served", 0), ("mapped", 80), ("plain", 0), ("host", 81)];
        let group: TaskGroup = serde_json::from_value(json!({
            "Networks": [{"DynamicPorts": ports.map(|(label, to)| port(label, to))}],
            "Tasks": [
                {"Name": "a", "Driver": "docker", "Config": {"ports": ["listed"]},
                 "Services": [{"PortLabel": "served"}]},
                {"Name": "b", "Driver": "exec",
                 "Services": [{"PortLabel": "listed"}, {"PortLabel": "host"}]},
            ],
        }))
        .unwrap();
        assert_eq!(group.host_port_labels(), ["host", "plain"].into());
    }
}
