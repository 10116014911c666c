//! The agent settings that a job depends on, and whether a node has them.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::fmt;

use stead_driver::inspect::config_errors;
use stead_driver::{DEFAULT_CAPS, DriverError, Settings};
use stead_model::bind_mount::items;
use stead_model::exposure::{DEFAULT_NETWORK, DEFAULT_PUBLIC_PORTS, PREDEFINED_NETWORKS};
use stead_model::{
    Constraint, Job, Nanos, NetworkResource, Node, Port, Task, TaskGroup, docker_socket, duration,
    glob, host_volume,
};
use stead_scheduler::constraint::{self, ConstraintCache, DISTINCT_HOSTS, DISTINCT_PROPERTY};
use stead_scheduler::feasible::has_driver;

/// Default of `client.max_kill_timeout`.
const MAX_KILL_TIMEOUT: Nanos = Nanos::from_secs(30);
/// Maximum number of instances whose `per_alloc` volumes are listed.
const MAX_INSTANCES: u64 = 16;
pub(super) const DATACENTER: &str = "${node.datacenter}";
pub(super) const NODE_POOL: &str = "${node.pool}";
/// The operator of a [`Property`] with the comma-separated patterns of `datacenters`.
const ONE_OF: &str = "in";

/// Something that the agent's configuration must provide.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Setting {
    /// A name or metadata of the node.
    Property(Property),
    /// A driver that is disabled by default.
    Driver(String),
    /// `allow_privileged`.
    Privileged,
    /// Bind mounts of host paths.
    HostPaths,
    /// An entry of `allow_caps`, in lower case.
    Capability(String),
    /// `exec` tasks that run as root.
    RootUser,
    /// A host volume.
    HostVolume(String),
    /// A named host network.
    HostNetwork(String),
    /// `max_kill_timeout` of at least this.
    KillTimeout(Nanos),
    /// A template function that is denied by default.
    TemplateFunction(String),
    /// The Consul-compatible listener.
    ConsulApi,
    /// Consul's DNS port.
    ConsulDns,
    /// The read-only Docker Engine API.
    DockerApi,
    /// A real Vault.
    Vault,
}

/// A condition on a value that the configuration gives the node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Property {
    /// As in a constraint, such as `${meta.rack}`.
    pub(super) target: String,
    operator: String,
    operand: String,
}

impl Property {
    fn new(target: &str, operator: &str, operand: &str) -> Self {
        Self {
            target: target.to_owned(),
            operator: operator.to_owned(),
            operand: operand.to_owned(),
        }
    }

    pub(super) fn accepts(&self, value: Option<&str>) -> bool {
        if self.operator != ONE_OF {
            return ConstraintCache::default().holds(&self.operator, value, Some(&self.operand));
        }
        value.is_some_and(|value| self.operand.split(',').any(|one| glob::matches(one, value)))
    }

    /// Returns values that meet the condition, as far as they can be read from it.
    pub(super) fn candidates(&self) -> Vec<String> {
        let whole = if self.operator == "is_set" { "true" } else { &self.operand };
        let parts = whole.split([',', '|']).map(|part| {
            let part = part.trim().trim_matches(['^', '$', '(', ')']);
            part.replace(".*", "").replace(['*', '?'], "1")
        });
        let all = parts.chain((self.operator != ONE_OF).then(|| whole.to_owned()));
        all.filter(|value| !value.is_empty() && self.accepts(Some(value))).collect()
    }
}

/// Returns the name of the setting that determines `target`.
pub(super) fn setting_of(target: &str) -> Option<String> {
    Some(match target {
        DATACENTER => "datacenter".to_owned(),
        NODE_POOL => "client.node_pool".to_owned(),
        "${node.class}" => "client.node_class".to_owned(),
        "${node.unique.name}" => "name".to_owned(),
        _ => format!("client.meta.{}", target.strip_prefix("${meta.")?.strip_suffix('}')?),
    })
}

/// Returns a node with the default configuration.
pub(super) fn default_node() -> Node {
    let (datacenter, node_pool) = ("dc1".to_owned(), "default".to_owned());
    Node { datacenter, node_pool, ..Node::default() }
}

impl Setting {
    /// Returns whether `node` has the setting, or `None` if only the client's code can tell.
    pub(super) fn is_on(&self, node: &Node, namespace: &str) -> Option<bool> {
        let drivers = |has: &dyn Fn(&Settings) -> bool| {
            Settings::from_attributes(&node.attributes).is_some_and(|found| has(&found))
        };
        Some(match self {
            Self::Property(it) => it.accepts(constraint::resolve(&it.target, node)),
            Self::Driver(name) => has_driver(node, name),
            Self::Privileged => drivers(&|found| found.allow_privileged),
            Self::HostPaths => {
                drivers(&|found| found.volumes || found.podman_volumes == Some(true))
            }
            Self::Capability(name) => drivers(&|found| {
                let allowed = found.allow_caps.iter().chain(found.exec_allow_caps.iter().flatten());
                allowed.map(|cap| capability(cap)).any(|cap| cap == "all" || cap == *name)
            }),
            Self::RootUser => drivers(&|found| found.denied_users.is_empty()),
            Self::HostVolume(name) => {
                host_volume::resolve(&node.host_volumes, namespace, name).is_some()
            }
            Self::HostNetwork(name) => {
                PREDEFINED_NETWORKS.contains(&name.as_str())
                    || node.host_networks.contains_key(name)
            }
            Self::KillTimeout(_)
            | Self::TemplateFunction(_)
            | Self::ConsulApi
            | Self::ConsulDns
            | Self::DockerApi
            | Self::Vault => return None,
        })
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Property(Property { target, operator, operand }) => {
                let name = setting_of(target).unwrap_or_default();
                match operator.as_str() {
                    ONE_OF if !operand.contains([',', '*']) => write!(f, "{name} = {operand:?}"),
                    _ if operand.is_empty() => write!(f, "{name} {operator}"),
                    _ => write!(f, "{name} {operator} {operand:?}"),
                }
            }
            Self::Driver(name) if name == "java" => {
                f.write_str("a Java runtime in the agent's PATH")
            }
            Self::Driver(name) => write!(f, "plugin {name:?}: enabled"),
            Self::Privileged => f.write_str("plugin \"docker\": allow_privileged"),
            Self::HostPaths => f.write_str("plugin \"docker\": volumes.enabled"),
            Self::Capability(name) => write!(f, "plugin \"docker\": allow_caps with {name:?}"),
            Self::RootUser => f.write_str("client.options: an empty user.denylist"),
            Self::HostVolume(name) => write!(f, "client.host_volume {name:?}"),
            Self::HostNetwork(name) => write!(f, "client.host_network {name:?}"),
            Self::KillTimeout(timeout) => {
                write!(f, "client.max_kill_timeout >= {}", duration::format(*timeout))
            }
            Self::TemplateFunction(name) => {
                write!(f, "client.template.function_denylist without {name:?}")
            }
            Self::ConsulApi => f.write_str("consul.builtin_api"),
            Self::ConsulDns => f.write_str("consul.builtin_dns"),
            Self::DockerApi => f.write_str("client.docker_api (which refuses writes)"),
            Self::Vault => f.write_str(
                "vault.address and vault.paths (a real Vault, for its API or dynamic secrets)",
            ),
        }
    }
}

/// Returns the name of a capability as `allow_caps` usually has it.
pub(super) fn capability(name: &str) -> String {
    name.trim().to_lowercase().trim_start_matches("cap_").to_owned()
}

/// Returns the constraints on a group's nodes that compare an attribute with a literal.
pub(super) fn constraints<'a>(
    job: &'a Job,
    group: &'a TaskGroup,
) -> impl Iterator<Item = &'a Constraint> {
    stead_model::connect::constraints(job, group).filter(|one| {
        one.left.starts_with("${")
            && !one.right.contains("${")
            && !matches!(one.operator.as_str(), DISTINCT_HOSTS | DISTINCT_PROPERTY)
    })
}

/// Returns the setting that meets a constraint.
pub(super) fn of_constraint(one: &Constraint) -> Option<Setting> {
    let is_wanted =
        || ConstraintCache::default().holds(&one.operator, Some("true"), Some(&one.right));
    match one.left.as_str() {
        "${attr.driver.docker.privileged.enabled}" if is_wanted() => Some(Setting::Privileged),
        "${attr.driver.docker.volumes.enabled}" if is_wanted() => Some(Setting::HostPaths),
        target => setting_of(target)
            .map(|_| Setting::Property(Property::new(target, &one.operator, &one.right))),
    }
}

fn ports(group: &TaskGroup) -> impl Iterator<Item = &Port> {
    let of_tasks = group.tasks.iter().flat_map(|task| &task.resources.networks);
    group.networks.iter().chain(of_tasks).flat_map(NetworkResource::ports)
}

/// Returns the static ports that Nomad opens on every address, and stead only on private ones.
pub(super) fn private_ports(group: &TaskGroup) -> impl Iterator<Item = u16> {
    let default =
        ports(group).filter(|port| matches!(port.host_network.as_str(), "" | DEFAULT_NETWORK));
    let numbers = default.filter_map(|port| u16::try_from(port.value).ok());
    numbers.filter(|number| *number > 0 && !DEFAULT_PUBLIC_PORTS.contains(number))
}

/// Returns the settings that a group depends on, including those that the defaults satisfy.
pub(super) fn of_group(job: &Job, group: &TaskGroup) -> BTreeSet<Setting> {
    let mut all = BTreeSet::new();
    if job.datacenters.iter().all(|pattern| pattern != "*") {
        all.insert(Setting::Property(Property::new(
            DATACENTER,
            ONE_OF,
            &job.datacenters.join(","),
        )));
    }
    if job.node_pool != "all" {
        all.insert(Setting::Property(Property::new(NODE_POOL, "=", &job.node_pool)));
    }
    all.extend(constraints(job, group).filter_map(of_constraint));
    for name in ports(group).map(|port| port.host_network.as_str()) {
        if !matches!(name, "" | DEFAULT_NETWORK) && !name.contains("${") {
            all.insert(Setting::HostNetwork(name.to_owned()));
        }
    }
    for volume in group.volumes.values().filter(|volume| host_volume::is_host(volume)) {
        let instances = u64::try_from(group.count).unwrap_or_default().clamp(1, MAX_INSTANCES);
        let names = (0..instances).map(|index| host_volume::source_name(volume, index));
        all.extend(names.filter(|name| !name.contains("${")).map(Setting::HostVolume));
    }
    for task in &group.tasks {
        all.extend(of_driver(task));
        all.extend(of_task(task));
    }
    all
}

fn of_task(task: &Task) -> Vec<Setting> {
    let mut all = Vec::new();
    if matches!(task.driver.as_str(), "raw_exec" | "java" | "qemu" | "mock_driver") {
        all.push(Setting::Driver(task.driver.clone()));
    }
    if task.is_chrooted() && (matches!(&*task.user, "root" | "0") || task.user.contains(':')) {
        all.push(Setting::RootUser);
    }
    if task.kill_timeout > MAX_KILL_TIMEOUT {
        all.push(Setting::KillTimeout(task.kill_timeout));
    }
    for template in &task.templates {
        let delimiters = (template.left_delim.as_str(), template.right_delim.as_str());
        let mut called = stead_template::called_functions(&template.embedded_tmpl, delimiters);
        called.retain(|name| {
            stead_template::DENIED.contains(&name.as_str())
                && stead_template::unavailable_function(name).is_none()
        });
        all.extend(called.into_iter().map(Setting::TemplateFunction));
    }
    all
}

/// Returns the settings that the driver demands for the task's `config`.
fn of_driver(task: &Task) -> Vec<Setting> {
    let mut config = task.config.clone().unwrap_or_default();
    drop(docker_socket::take_mounts(&mut config, |path| docker_socket::is_socket_path(path)));
    let mut all = Vec::new();
    for error in config_errors(&task.driver, &config, &Settings::default()) {
        let DriverError::NotAllowed { setting, .. } = error else { continue };
        match setting {
            "allow_privileged" => all.push(Setting::Privileged),
            "allow_caps" => {
                let added = items(&config, "cap_add").iter().filter_map(serde_json::Value::as_str);
                let is_default =
                    |name: &str| DEFAULT_CAPS.iter().any(|cap| capability(cap) == name);
                let added = added.map(capability).filter(|name| !is_default(name));
                all.extend(added.map(Setting::Capability));
            }
            _ if setting.starts_with("volumes") => all.push(Setting::HostPaths),
            _ => {}
        }
    }
    all
}
