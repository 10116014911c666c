//! Narrows the nodes to those that each group may use, and warns about requirements that leave
//! none. Pure: no I/O, clock or randomness.

use std::sync::Arc;

use stead_model::task::is_built_in_driver;
use stead_model::volume::VolumeRequest;
use stead_model::{
    Constraint, Job, JobType, NetworkResource, Node, Port, TaskGroup, connect, host_volume,
};
use stead_scheduler::NodeSet;
use stead_scheduler::constraint::{self, ConstraintCache};
use stead_scheduler::feasible::{Requirements, has_driver};
use stead_scheduler::input::may_host;
use stead_sys::escape::HclString;

use super::requirements::{AgentSetting, is_socket_volume};

/// The nodes that are left for one group.
struct Candidates<'a, 'w> {
    group: &'w TaskGroup,
    nodes: Vec<&'a Arc<Node>>,
    warnings: &'w mut Vec<String>,
}

impl Candidates<'_, '_> {
    /// Keeps the nodes that meet a requirement. If none does, warns and keeps them all, so that the
    /// other requirements are checked too.
    fn require(
        &mut self,
        mut is_met: impl FnMut(&Node) -> bool,
        reason: impl FnOnce(&[&Arc<Node>]) -> String,
    ) {
        let left: Vec<_> = self.nodes.iter().copied().filter(|node| is_met(node)).collect();
        if !left.is_empty() {
            self.nodes = left;
        } else if !self.nodes.is_empty() {
            let reason = reason(&self.nodes);
            self.warn(&reason);
        }
    }

    fn warn(&mut self, reason: &str) {
        self.warnings.push(format!("group {:?} cannot be placed: {reason}", self.group.name));
    }
}

/// Returns the nodes that each group of `job` may use, in the order of the groups.
pub(super) fn usable_nodes<'a>(
    job: &Job,
    all: &[&'a Arc<Node>],
    warnings: &mut Vec<String>,
) -> Vec<Vec<&'a Arc<Node>>> {
    let in_scope: Vec<&Arc<Node>> =
        all.iter().copied().filter(|node| may_host(node, job)).collect();
    if in_scope.is_empty() && !all.is_empty() {
        warnings.push(format!(
            "the job cannot be placed: no node is in node pool {:?} and one of the datacenters \
             {:?}; hint: compare them with `stead node status`, or remove `datacenters` and \
             `node_pool`",
            job.node_pool, job.datacenters
        ));
    }
    let mut cache = ConstraintCache::default();
    let is_selected = |group: &TaskGroup, cache: &mut ConstraintCache| {
        in_scope.iter().any(|node| constraints(job, group).all(|one| cache.meets(node, one)))
    };
    // A system job commonly has one group per kind of node, and a cluster need not have all kinds.
    let may_skip_groups = matches!(job.kind, JobType::System | JobType::Sysbatch)
        && job.task_groups.iter().any(|group| is_selected(group, &mut cache));
    let mut usable = Vec::new();
    for group in &job.task_groups {
        let is_idle = group.count == 0 || (may_skip_groups && !is_selected(group, &mut cache));
        let nodes = if is_idle { Vec::new() } else { in_scope.clone() };
        let mut candidates = Candidates { group, nodes, warnings };
        for one in constraints(job, group) {
            let left = candidates.nodes.iter().copied().filter(|node| cache.meets(node, one));
            let left: Vec<_> = left.collect();
            if left.is_empty()
                && let Some(reason) = unmeetable_constraint(one, &candidates.nodes)
            {
                candidates.warn(&reason);
            }
            candidates.nodes = left;
        }
        drivers(&mut candidates);
        networks(&mut candidates, &mut cache);
        volumes(&mut candidates, &job.namespace);
        for request in stead_scheduler::device::DeviceRequest::all(group) {
            candidates.require(
                |node| request.is_feasible(node, &mut cache),
                |nodes| super::devices::unavailable(&request, nodes),
            );
        }
        usable.push(candidates.nodes);
    }
    usable
}

/// Returns the constraints of a group, without those implied by features that have their own
/// warning.
fn constraints<'a>(job: &'a Job, group: &'a TaskGroup) -> impl Iterator<Item = &'a Constraint> {
    connect::constraints(job, group).filter(|one| !one.left.starts_with("${attr.plugins.secrets."))
}

/// Explains an unmet constraint on something that the nodes do not have at all. A constraint that
/// only asks for another value is left to the scheduler, which reports it as Nomad does.
fn unmeetable_constraint(one: &Constraint, nodes: &[&Arc<Node>]) -> Option<String> {
    nodes.first()?;
    let is_unset = nodes.iter().all(|node| constraint::resolve(&one.left, node).is_none());
    let hint = match one.left.as_str() {
        "${attr.os.signals}" => "check the names in `kill_signal` and `change_signal`",
        "${attr.driver.docker.privileged.enabled}" => {
            "set `allow_privileged = true` in the agent's `plugin \"docker\"` block"
        }
        "${attr.driver.docker.volumes.enabled}" => {
            "set `volumes { enabled = true }` in the agent's `plugin \"docker\"` block"
        }
        "${attr.stead.network.isolation}" | "${attr.stead.driver.grants}" => {
            "upgrade stead on the node"
        }
        left if is_unset && left.starts_with("${meta.") => {
            "no node has this key; set it with `stead node meta apply`, or remove the constraint"
        }
        _ if is_unset => "no node has this attribute; remove the constraint",
        _ => return None,
    };
    let text = constraint::text(one);
    Some(format!("no node that it may use meets the constraint {text:?}; hint: {hint}"))
}

fn drivers(candidates: &mut Candidates<'_, '_>) {
    let group = candidates.group;
    if group.tasks.iter().any(connect::is_built_in) {
        candidates.require(
            |node| node.attributes.contains_key(connect::ATTRIBUTE),
            |_| {
                "no node that it may use can run the Connect proxy; hint: upgrade a node, and run \
                 its agent as root"
                    .to_owned()
            },
        );
    }
    if connect::native_services(group).next().is_some() {
        candidates.require(
            |node| node.attributes.contains_key(connect::NATIVE_ATTRIBUTE),
            |_| "no node that it may use supports Connect native; hint: upgrade a node".to_owned(),
        );
    }
    let tasks = group.tasks.iter().filter(|task| !task.is_built_in());
    for driver in tasks.map(|task| task.driver.as_str()) {
        if !is_built_in_driver(driver) {
            let hint = match driver {
                "containerd" | "nerdctl" => {
                    "use `driver = \"docker\"`, which runs OCI images without a daemon"
                }
                "exec2" => "run the program with `driver = \"exec\"`",
                _ => "use `docker`, `exec` or `raw_exec`",
            };
            candidates.warn(&format!("stead has no driver {driver:?}; hint: {hint}"));
            continue;
        }
        candidates.require(
            |node| has_driver(node, driver),
            |nodes| {
                let hint = match nodes.iter().find_map(|node| node.drivers.get(driver)) {
                    Some(info) => format!("{}; run `stead doctor` there", info.health_description),
                    None if driver == "java" => {
                        "install a Java runtime, allow `exec` tasks, and restart the agent"
                            .to_owned()
                    }
                    None if matches!(driver, "raw_exec" | "qemu" | "mock_driver") => format!(
                        "add `plugin \"{driver}\" {{ config {{ enabled = true }} }}` to the \
                         agent's configuration"
                    ),
                    None => "check the agent's `driver.allowlist` and `driver.denylist`".to_owned(),
                };
                format!("driver {driver:?} is available on no node that it may use; hint: {hint}")
            },
        );
    }
}

fn networks(candidates: &mut Candidates<'_, '_>, cache: &mut ConstraintCache) {
    let group = candidates.group;
    for network in &group.networks {
        if let Some(name) = stead_model::cni::network_name(&network.mode) {
            candidates.require(
                |node| super::cni::is_available(node, name),
                |nodes| super::cni::unavailable(nodes, name),
            );
            candidates.warnings.extend(super::cni::warnings(group, &candidates.nodes));
        }
        for port in network.ports().filter(|port| !port.host_network.is_empty()) {
            let (name, requirements) = (&port.host_network, requirements_of(port));
            candidates.require(
                |node| requirements.allow_one(node, cache),
                |nodes| {
                    let is_defined = nodes.iter().any(|node| node.host_networks.contains_key(name));
                    let hint = if is_defined {
                        "it is defined but has no address; check that its interface is up"
                    } else {
                        "define it with `client { host_network }`, or remove `host_network`"
                    };
                    format!(
                        "host network {name:?} of port {:?} is on no node that it may use; hint: \
                         {hint}",
                        port.label
                    )
                },
            );
        }
    }
}

/// Returns the scheduler's requirements for a group that has nothing but `port`.
fn requirements_of(port: &Port) -> Requirements {
    let network =
        NetworkResource { dynamic_ports: vec![port.clone()], ..NetworkResource::default() };
    let group = TaskGroup { networks: vec![network], ..TaskGroup::default() };
    Requirements::of(&Job::default(), &group, &NodeSet::default())
}

fn volumes(candidates: &mut Candidates<'_, '_>, namespace: &str) {
    for volume in candidates.group.volumes.values().filter(|volume| volume.kind == "host") {
        let name = host_volume::source_name(volume, 0);
        let find = |node: &Node| {
            host_volume::resolve(&node.host_volumes, namespace, &name).map(|(_, info)| info.clone())
        };
        let is_dynamic = |node: &Node| find(node).is_some_and(|found| !found.id.is_empty());
        let before = candidates.nodes.clone();
        candidates.require(
            |node| find(node).is_some_and(|found| volume.read_only || !found.read_only),
            |nodes| {
                if nodes.iter().any(|node| find(node).is_some()) {
                    return format!(
                        "host volume {name:?} is read-only on every node that it may use; hint: \
                         set `read_only = true` in the job's `volume` block"
                    );
                }
                let label = HclString(&name);
                if is_socket_volume(&name) {
                    return format!(
                        "host volume {name:?} is on no node that it may use; hint: add `client {{ \
                         host_volume {label} {{ path = \"/var/run/docker.sock\" }} }}` and `{}` \
                         to the agent's configuration",
                        AgentSetting::DockerApi.hcl()
                    );
                }
                format!(
                    "host volume {name:?} is on no node that it may use; hint: create the \
                     directory, add `client {{ host_volume {label} {{ path = … }} }}` to the \
                     agent's configuration and restart the agent, or run `stead volume create`"
                )
            },
        );
        let is_static = candidates.nodes.iter().any(|node| find(node).is_some())
            && !candidates.nodes.iter().any(|node| is_dynamic(node));
        if is_static {
            warn_about_static_volume(candidates, volume);
        }
        // The other instances may use other nodes.
        if volume.per_alloc {
            candidates.nodes = before;
        }
    }
}

/// Warns about the options that only a dynamic host volume has.
fn warn_about_static_volume(candidates: &mut Candidates<'_, '_>, volume: &VolumeRequest) {
    let source = &volume.source;
    if volume.sticky {
        candidates.warn(&format!(
            "`sticky` needs a dynamic host volume, and {source:?} is static; hint: remove \
             `sticky`, because a job stays with the data of a static volume anyway"
        ));
    }
    let modes =
        [("access_mode", &volume.access_mode), ("attachment_mode", &volume.attachment_mode)];
    for (option, _) in modes.into_iter().filter(|(_, mode)| !mode.is_empty()) {
        candidates.warnings.push(format!(
            "group {:?}: a volume's `{option}` has no effect: {source:?} is a static host volume, \
             which has no modes; hint: use `read_only`, or remove it",
            candidates.group.name
        ));
    }
}
