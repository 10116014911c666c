//! Feasibility: whether a node can run a task group at all, regardless of free capacity.
//!
//! Most checks give the same result for all nodes of a computed class, so they run once per class.
//! Checks on node-unique attributes "escape" the class and run on every node.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use sha2::{Digest as _, Sha256};
use stead_model::reason::Filter;
use stead_model::{Constraint, Job, Node, TaskGroup, connect, host_volume};

use super::constraint::{ConstraintCache, DISTINCT_HOSTS, DISTINCT_PROPERTY, escapes_class, text};
use super::device::DeviceRequest;
use super::input::NodeSet;
use super::release::{Release, required_of_nodes};
use super::volume_claims::MISSING_VOLUME;

/// The feasibility checks of one task group.
#[derive(Debug)]
pub struct Requirements {
    shared: Vec<Check>,
    escaped: Vec<Check>,
    /// Cached result per class: `None` if not checked yet, otherwise feasible or the index of the
    /// first failed check.
    classes: Vec<Option<Result<(), usize>>>,
}

#[derive(Debug)]
struct Check {
    label: String,
    kind: CheckKind,
}

#[derive(Debug)]
enum CheckKind {
    Constraint(Constraint),
    Driver(String),
    Connect,
    NetworkMode(String),
    HostNetwork(String),
    HostVolume { namespace: String, source: String, writable: bool },
    Device(Box<DeviceRequest>),
    ConnectNative,
    Release(Release),
}

impl Requirements {
    /// Collects the checks for `group` of `job`.
    pub fn of(job: &Job, group: &TaskGroup, nodes: &NodeSet) -> Self {
        let mut all =
            Vec::from_iter(required_of_nodes(job, group).map(|(release, setting)| Check {
                label: format!("missing stead {release} or later, for {setting}"),
                kind: CheckKind::Release(release),
            }));
        let tasks = group.tasks.iter().filter(|task| !task.is_built_in());
        let drivers: BTreeSet<String> = tasks.map(|task| task.driver.clone()).collect();
        for driver in drivers {
            // Unlike Nomad's, these labels name the missing driver, network, volume or device.
            all.push(Check {
                label: format!("{}: {driver}", Filter::MISSING_DRIVER),
                kind: CheckKind::Driver(driver),
            });
        }
        if group.tasks.iter().any(connect::is_built_in) {
            all.push(Check { label: "missing Connect proxy".to_owned(), kind: CheckKind::Connect });
        }
        for constraint in connect::constraints(job, group) {
            if constraint.operator == DISTINCT_HOSTS || constraint.operator == DISTINCT_PROPERTY {
                continue;
            }
            all.push(Check {
                label: text(constraint),
                kind: CheckKind::Constraint(constraint.clone()),
            });
        }
        for network in &group.networks {
            if !matches!(network.mode.as_str(), "" | "host" | "none") {
                let kind = CheckKind::NetworkMode(network.mode.clone());
                all.push(Check { label: format!("missing network: {}", network.mode), kind });
            }
            for port in network.ports() {
                if !matches!(port.host_network.as_str(), "" | "default")
                    && !port.host_network.starts_with("${")
                {
                    let label = format!(
                        "missing host network \"{}\" for port \"{}\"",
                        port.host_network, port.label
                    );
                    let kind = CheckKind::HostNetwork(port.host_network.clone());
                    all.push(Check { label, kind });
                }
            }
        }
        // The placer checks `per_alloc` volumes, and the state and modes of dynamic ones.
        for volume in group.volumes.values().filter(|v| host_volume::is_host(v) && !v.per_alloc) {
            let kind = CheckKind::HostVolume {
                namespace: job.namespace.clone(),
                source: volume.source.clone(),
                writable: !volume.read_only,
            };
            let label = format!("{MISSING_VOLUME}: {}", volume.source);
            all.push(Check { label, kind });
        }
        for request in DeviceRequest::all(group) {
            let label = format!("missing devices: {}", request.block.name);
            all.push(Check { label, kind: CheckKind::Device(Box::new(request)) });
        }
        if connect::native_services(group).next().is_some() {
            let label = "missing support for Connect native".to_owned();
            all.push(Check { label, kind: CheckKind::ConnectNative });
        }
        let (escaped, shared) = all.into_iter().partition(Check::escapes);
        Self { shared, escaped, classes: vec![None; nodes.classes()] }
    }

    /// Checks the node at index `at` of `nodes`. The error is the label of the first failed check.
    pub fn allow(
        &mut self,
        nodes: &NodeSet,
        at: u32,
        cache: &mut ConstraintCache,
    ) -> Result<(), &str> {
        let node = nodes.node(at);
        let class = nodes.class(at).map(|class| class as usize);
        let cached = class.and_then(|class| self.classes.get(class).copied().flatten());
        let shared = cached.unwrap_or_else(|| {
            // Always check the same representative node, which stays in the CPU cache.
            let example = nodes.class(at).map_or(&**node, |class| nodes.example(class));
            first_unmet(&self.shared, example, cache)
        });
        if let Some(slot) = class.and_then(|class| self.classes.get_mut(class)) {
            *slot = Some(shared);
        }
        shared.map_err(|unmet| self.shared[unmet].label.as_str())?;
        first_unmet(&self.escaped, node, cache).map_err(|unmet| self.escaped[unmet].label.as_str())
    }

    /// Checks a node that is not in the evaluation's node set.
    pub fn allow_one(&self, node: &Node, cache: &mut ConstraintCache) -> bool {
        first_unmet(&self.shared, node, cache).is_ok()
            && first_unmet(&self.escaped, node, cache).is_ok()
    }

    /// Whether any check must run on every node.
    pub fn escapes(&self) -> bool {
        !self.escaped.is_empty()
    }

    /// Returns the classes checked so far, and whether each is feasible.
    pub fn classes(&self) -> impl Iterator<Item = (u32, bool)> + '_ {
        (0u32..).zip(&self.classes).filter_map(|(class, cached)| Some((class, (*cached)?.is_ok())))
    }
}

fn first_unmet(checks: &[Check], node: &Node, cache: &mut ConstraintCache) -> Result<(), usize> {
    checks.iter().position(|check| !check.holds(node, cache)).map_or(Ok(()), Err)
}

impl Check {
    fn escapes(&self) -> bool {
        match &self.kind {
            CheckKind::Constraint(constraint) => {
                escapes_class(&constraint.left) || escapes_class(&constraint.right)
            }
            // The instances of a device are not part of the class.
            CheckKind::Device(_) => true,
            CheckKind::Driver(_)
            | CheckKind::Connect
            | CheckKind::NetworkMode(_)
            | CheckKind::HostNetwork(_)
            | CheckKind::HostVolume { .. }
            | CheckKind::Release(_)
            | CheckKind::ConnectNative => false,
        }
    }

    fn holds(&self, node: &Node, cache: &mut ConstraintCache) -> bool {
        match &self.kind {
            CheckKind::Constraint(constraint) => cache.meets(node, constraint),
            CheckKind::Driver(driver) => has_driver(node, driver),
            CheckKind::Connect => node.attributes.contains_key(connect::ATTRIBUTE),
            CheckKind::NetworkMode(mode) => has_network_mode(node, mode),
            CheckKind::HostNetwork(name) => {
                let addresses = node.node_resources.node_networks.iter().flat_map(|n| &n.addresses);
                addresses.into_iter().any(|address| address.alias == *name)
            }
            CheckKind::HostVolume { namespace, source, writable } => {
                let found = host_volume::resolve(&node.host_volumes, namespace, source);
                found.is_some_and(|(_, volume)| !(*writable && volume.read_only))
            }
            CheckKind::Device(request) => request.is_feasible(node, cache),
            CheckKind::Release(release) => !release.is_after_node(node),
            CheckKind::ConnectNative => node.attributes.contains_key(connect::NATIVE_ATTRIBUTE),
        }
    }
}

/// Whether `group` needs a feature that earlier releases lack. A node without it counts as a
/// placement failure, not as one that the job excludes.
pub(crate) fn needs_special_resources(group: &TaskGroup) -> bool {
    connect::native_services(group).next().is_some()
}

/// Whether `driver` is detected and healthy on `node`.
pub fn has_driver(node: &Node, driver: &str) -> bool {
    if let Some(info) = node.drivers.get(driver) {
        return info.detected && info.healthy;
    }
    let attribute = resolve_driver(node, driver);
    matches!(attribute, Some("1" | "true"))
}

fn resolve_driver<'a>(node: &'a Node, driver: &str) -> Option<&'a str> {
    let mut key = String::from("driver.");
    key.push_str(driver);
    node.attributes.get(&key).map(String::as_str)
}

fn has_network_mode(node: &Node, mode: &str) -> bool {
    let resources = &node.node_resources;
    resources.networks.iter().any(|network| network.mode == mode)
        || resources.node_networks.iter().any(|network| network.mode == mode)
}

/// Computes the class of `node`: a hash of every non-unique property that [`Requirements`] can
/// check.
pub fn computed_class(node: &Node) -> String {
    let mut text = String::new();
    let mut add = |key: &str, value: &str| {
        // Length prefixes make the encoding unambiguous. Writing to a `String` cannot fail.
        let _ = write!(text, "{}:{key}={}:{value};", key.len(), value.len());
    };
    add("datacenter", &node.datacenter);
    add("class", &node.node_class);
    add("pool", &node.node_pool);
    for (kind, map) in [("attr", &node.attributes), ("meta", &node.meta)] {
        for (key, value) in map.iter().filter(|(key, _)| !key.starts_with("unique.")) {
            add(kind, key);
            add(kind, value);
        }
    }
    for (name, info) in &node.drivers {
        add("driver", name);
        add("driver", if info.detected && info.healthy { "1" } else { "0" });
    }
    for network in &node.node_resources.networks {
        add("mode", &network.mode);
    }
    for network in &node.node_resources.node_networks {
        add("mode", &network.mode);
        network.addresses.iter().for_each(|address| add("alias", &address.alias));
    }
    for (key, volume) in &node.host_volumes {
        add("volume", key);
        add("volume", if volume.read_only { "ro" } else { "rw" });
    }
    for device in &node.node_resources.devices {
        add("device", &format!("{}/{}/{}", device.vendor, device.kind, device.name));
        add("device", &serde_json::to_string(&device.attributes).unwrap_or_default());
    }
    let digest = Sha256::digest(text.as_bytes());
    let first = digest.iter().take(8).fold(0u64, |sum, byte| (sum << 8) | u64::from(*byte));
    format!("v1:{first}")
}
