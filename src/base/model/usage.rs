//! Resource accounting for a node: its [`Capacity`], its [`NodeUsage`] and the
//! [`ExhaustedDimension`] when an allocation does not fit. The state maintains one `NodeUsage` per
//! node incrementally, and the scheduler starts from it.
//!
//! An allocation is counted until its *node* reports it terminal, not merely until a server stops
//! it, so a port or core is never reassigned while it is still being released. A plan's stops do
//! free capacity for the same plan's placements, because a replacement waits on the node for its
//! predecessor.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::allocation::Allocation;
use super::id::AllocId;
use super::node::Node;
use super::port_binding::are_disjoint;
use super::resources::AllocatedResources;
use crate::reason::Exhaustion;

/// Resources available to tasks: the node's total minus its reservations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Capacity {
    /// CPU in MHz.
    pub cpu: i64,
    /// Memory in MiB.
    pub memory: i64,
    /// Disk in MiB.
    pub disk: i64,
    /// Maximum number of allocations, or 0 for no limit.
    pub max_allocs: i64,
    /// Reservable cores, in ascending order.
    pub cores: Vec<u16>,
    /// MHz of one core.
    pub mhz_per_core: i64,
    /// Ports reserved on all addresses.
    pub kept_ports: PortRanges,
    /// Addresses that ports are published on.
    pub addresses: Vec<HostAddress>,
    /// Lower bound of the dynamic port range.
    pub min_dynamic_port: u16,
    /// Upper bound of the dynamic port range.
    pub max_dynamic_port: u16,
}

/// A node address on which ports are published.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostAddress {
    /// Name of the host network.
    pub network: String,
    /// The address.
    pub address: String,
    /// Ports reserved on this address.
    pub kept_ports: PortRanges,
}

impl Capacity {
    /// Default lower bound of the dynamic port range.
    pub const MIN_DYNAMIC_PORT: u16 = 20_000;
    /// Default upper bound of the dynamic port range.
    pub const MAX_DYNAMIC_PORT: u16 = 32_000;

    /// Computes the capacity of `node`.
    pub fn of(node: &Node) -> Self {
        let (total, reserved) = (&node.node_resources, &node.reserved_resources);
        let mut cores = total.cpu.reservable_cpu_cores.clone();
        cores.retain(|core| !reserved.cpu.reserved_cpu_cores.contains(core));
        cores.sort_unstable();
        let addresses = total
            .node_networks
            .iter()
            .flat_map(|network| &network.addresses)
            .map(|address| HostAddress {
                network: if address.alias.is_empty() { "default" } else { &address.alias }
                    .to_owned(),
                address: address.address.clone(),
                kept_ports: PortRanges::parse(&address.reserved_ports),
            })
            .collect();
        let or = |port: u16, default: u16| if port == 0 { default } else { port };
        Self {
            cpu: total.cpu.cpu_shares - reserved.cpu.cpu_shares,
            memory: total.memory.memory_mb - reserved.memory.memory_mb,
            disk: total.disk.disk_mb - reserved.disk.disk_mb,
            max_allocs: node.node_max_allocs,
            cores,
            mhz_per_core: total.cpu.cpu_shares / i64::from(total.cpu.total_cpu_cores.max(1)),
            kept_ports: PortRanges::parse(&reserved.networks.reserved_host_ports),
            addresses,
            min_dynamic_port: or(total.min_dynamic_port, Self::MIN_DYNAMIC_PORT),
            max_dynamic_port: or(total.max_dynamic_port, Self::MAX_DYNAMIC_PORT),
        }
    }

    /// Checks that `usage` fits, and returns the first exhausted dimension otherwise.
    ///
    /// A port or core conflict counts only if it involves an allocation for which `is_new` is true.
    /// Existing allocations may overlap while a replacement waits for its predecessor.
    pub fn holds(
        &self,
        usage: &NodeUsage,
        is_new: impl Fn(&AllocId) -> bool,
    ) -> Result<(), ExhaustedDimension> {
        let lacks = |(core, holder): &(u16, AllocId)| {
            is_new(holder) && self.cores.binary_search(core).is_err()
        };
        if usage.cores.iter().any(lacks) || usage.has_shared_core(&is_new) {
            return Err(ExhaustedDimension::Cores);
        }
        if usage.cpu > self.cpu {
            return Err(ExhaustedDimension::Cpu);
        }
        if usage.memory > self.memory {
            return Err(ExhaustedDimension::Memory);
        }
        if usage.disk > self.disk {
            return Err(ExhaustedDimension::Disk);
        }
        if self.max_allocs > 0 && usage.allocs > self.max_allocs {
            return Err(ExhaustedDimension::Allocs);
        }
        usage.port_collision(&is_new).map_or(Ok(()), Err)
    }
}

/// A list of ports and ranges, such as `22,80,8000-9000`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PortRanges(Vec<(u16, u16)>);

impl PortRanges {
    /// Parses the list, skipping malformed entries.
    pub fn parse(text: &str) -> Self {
        let range = |part: &str| {
            let (from, to) = part.split_once('-').unwrap_or((part, part));
            Some((from.trim().parse().ok()?, to.trim().parse().ok()?))
        };
        Self(text.split(',').filter_map(range).collect())
    }

    /// Whether `port` is in the list.
    pub fn contains(&self, port: u16) -> bool {
        self.0.iter().any(|&(from, to)| (from..=to).contains(&port))
    }
}

/// Resources in use on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeUsage {
    /// CPU in MHz.
    pub cpu: i64,
    /// Memory in MiB.
    pub memory: i64,
    /// Disk in MiB.
    pub disk: i64,
    /// Number of allocations.
    pub allocs: i64,
    /// Reserved cores with their owners, sorted.
    pub cores: Vec<(u16, AllocId)>,
    /// Ports in use, sorted by number.
    pub ports: Vec<UsedPort>,
}

/// A host port held by an allocation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct UsedPort {
    /// Port number.
    pub port: u16,
    /// The host address, or empty for all addresses.
    pub address: Arc<str>,
    /// Whether other allocations may share the port.
    pub shared: bool,
    /// Port label.
    pub label: Arc<str>,
    /// The owning allocation.
    pub alloc: AllocId,
}

impl UsedPort {
    /// Whether this port conflicts with a request for `port` on `address`.
    pub fn collides(&self, port: u16, address: &str, shared: bool) -> bool {
        self.port == port && !(self.shared && shared) && same_address(&self.address, address)
    }
}

/// Whether the two addresses overlap, taking wildcards into account.
fn same_address(a: &str, b: &str) -> bool {
    let any = |address: &str| matches!(address, "" | "0.0.0.0" | "::");
    a == b || any(a) || any(b)
}

impl NodeUsage {
    /// Sums the usage of `allocs`.
    pub fn of<'a>(allocs: impl IntoIterator<Item = &'a Allocation>) -> Self {
        let mut usage = Self::default();
        allocs.into_iter().for_each(|alloc| usage.add(alloc));
        usage
    }

    /// Adds `alloc`, unless its client status is terminal.
    pub fn add(&mut self, alloc: &Allocation) {
        if alloc.is_client_terminal() {
            return;
        }
        self.claim(&alloc.id, &alloc.allocated_resources);
    }

    /// Adds resources that `alloc` holds or would hold.
    pub fn claim(&mut self, alloc: &AllocId, resources: &AllocatedResources) {
        let sum = PeakResources::of(resources);
        self.cpu += sum.cpu;
        self.memory += sum.memory;
        self.disk += resources.shared.disk_mb;
        self.allocs += 1;
        for &core in resources.tasks.values().flat_map(|task| &task.cpu.reserved_cores) {
            let core = (core, alloc.clone());
            let at = self.cores.partition_point(|other| *other < core);
            self.cores.insert(at, core);
        }
        for port in &resources.shared.ports {
            let used = UsedPort {
                port: port.value,
                address: port.host_ip.as_str().into(),
                shared: port.ignore_collision,
                label: port.label.as_str().into(),
                alloc: alloc.clone(),
            };
            let at = self.ports.partition_point(|other| *other < used);
            self.ports.insert(at, used);
        }
    }

    /// Reverses [`Self::add`]. Does nothing if the client status of `alloc` is terminal.
    pub fn remove(&mut self, alloc: &Allocation) {
        if alloc.is_client_terminal() {
            return;
        }
        let sum = PeakResources::of(&alloc.allocated_resources);
        self.cpu -= sum.cpu;
        self.memory -= sum.memory;
        self.disk -= alloc.allocated_resources.shared.disk_mb;
        self.allocs -= 1;
        self.cores.retain(|(_, holder)| *holder != alloc.id);
        self.ports.retain(|used| used.alloc != alloc.id);
    }

    /// Whether no allocation is counted.
    pub fn is_empty(&self) -> bool {
        self.allocs == 0
    }

    /// Returns the entry that conflicts with a request for `port` on `address`, if any.
    pub fn holder(&self, port: u16, address: &str, shared: bool) -> Option<&UsedPort> {
        self.holder_for("", port, address, shared)
    }

    /// Like [`Self::holder`], for a port whose `label` may limit it to one protocol.
    pub fn holder_for(
        &self,
        label: &str,
        port: u16,
        address: &str,
        shared: bool,
    ) -> Option<&UsedPort> {
        let first = self.ports.partition_point(|used| used.port < port);
        let same = self.ports.get(first..)?.iter().take_while(|used| used.port == port);
        same.into_iter()
            .find(|used| used.collides(port, address, shared) && !are_disjoint(&used.label, label))
    }

    fn has_shared_core(&self, is_new: impl Fn(&AllocId) -> bool) -> bool {
        let is_taken =
            |a: &(u16, AllocId), b: &(u16, AllocId)| a.0 == b.0 && (is_new(&a.1) || is_new(&b.1));
        self.cores.windows(2).any(|pair| matches!(pair, [a, b] if is_taken(a, b)))
    }

    fn port_collision(&self, is_new: impl Fn(&AllocId) -> bool) -> Option<ExhaustedDimension> {
        self.ports.iter().filter(|port| is_new(&port.alloc)).find_map(|port| {
            let first = self.ports.partition_point(|used| used.port < port.port);
            let mut others = self.ports.get(first..)?.iter().take_while(|o| o.port == port.port);
            others
                .find(|other| {
                    *other != port
                        && other.collides(port.port, &port.address, port.shared)
                        && !are_disjoint(&other.label, &port.label)
                })
                .map(|other| ExhaustedDimension::port(port, &other.alloc))
        })
    }
}

/// Peak concurrent resource use of an allocation. Non-sidecar prestart tasks and poststop tasks
/// never overlap with the main tasks, so they reuse their resources.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PeakResources {
    /// CPU in MHz.
    pub cpu: i64,
    /// Memory in MiB.
    pub memory: i64,
}

impl PeakResources {
    /// Computes the peak use of an allocation with these resources.
    pub fn of(resources: &AllocatedResources) -> Self {
        let (mut before, mut sidecars, mut main, mut after) =
            (Self::default(), Self::default(), Self::default(), Self::default());
        for (name, task) in &resources.tasks {
            let lifecycle = resources.task_lifecycles.get(name).and_then(Option::as_ref);
            let part = match lifecycle.map(|l| (l.hook.as_str(), l.sidecar)) {
                Some(("prestart", false)) => &mut before,
                Some(("prestart", true)) => &mut sidecars,
                Some(("poststop", _)) => &mut after,
                Some(_) | None => &mut main,
            };
            // Saturate: a job may request any amount, and an overflow must still exceed the
            // capacity.
            part.cpu = part.cpu.saturating_add(task.cpu.cpu_shares);
            part.memory = part.memory.saturating_add(task.memory.memory_mb);
        }
        Self {
            cpu: sidecars.cpu.saturating_add(before.cpu.max(main.cpu).max(after.cpu)),
            memory: sidecars
                .memory
                .saturating_add(before.memory.max(main.memory).max(after.memory)),
        }
    }
}

/// The resource that a node lacks. Displays as Nomad's dimension name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExhaustedDimension {
    /// CPU.
    Cpu,
    /// Memory.
    Memory,
    /// Disk.
    Disk,
    /// Reservable cores.
    Cores,
    /// The node's allocation limit is reached.
    Allocs,
    /// A static port is taken.
    Port {
        /// Port number.
        port: u16,
        /// The port's label in the requesting group.
        label: String,
        /// The allocation that holds the port, or `None` if the node reserves it.
        holder: Option<AllocId>,
    },
    /// The node has no address in the requested host network.
    Address {
        /// The host network.
        network: String,
    },
    /// All dynamic ports are taken.
    DynamicPorts,
    /// No matching devices are free.
    Devices,
}

impl ExhaustedDimension {
    /// Returns the allocation that holds the conflicting port.
    pub fn holder(&self) -> Option<&AllocId> {
        match self {
            Self::Port { holder, .. } => holder.as_ref(),
            Self::Cpu
            | Self::Memory
            | Self::Disk
            | Self::Cores
            | Self::Allocs
            | Self::Address { .. }
            | Self::DynamicPorts
            | Self::Devices => None,
        }
    }

    fn port(used: &UsedPort, holder: &AllocId) -> Self {
        Self::Port { port: used.port, label: used.label.to_string(), holder: Some(holder.clone()) }
    }
}

impl fmt::Display for ExhaustedDimension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cpu => f.write_str("cpu"),
            Self::Memory => f.write_str("memory"),
            Self::Disk => f.write_str("disk"),
            Self::Cores => f.write_str("cores"),
            Self::Allocs => f.write_str("max allocs"),
            Self::Port { port, label, holder: _ } => {
                write!(f, "{}{label}={port}", Exhaustion::PORT_COLLISION)
            }
            Self::Address { network } => {
                write!(f, "network: no addresses available for \"{network}\" network")
            }
            Self::DynamicPorts => f.write_str("network: dynamic port selection failed"),
            Self::Devices => f.write_str("devices"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::allocation::ClientStatus;
    use crate::resources::{AllocatedPort, AllocatedTaskResources};
    use crate::task::Lifecycle;

    fn alloc(id: &str, memory: i64, port: u16) -> Allocation {
        let mut alloc = Allocation { id: id.into(), ..Allocation::default() };
        let mut task = AllocatedTaskResources::default();
        task.memory.memory_mb = memory;
        alloc.allocated_resources.tasks.insert("t".into(), task);
        if port > 0 {
            let port = AllocatedPort { label: "http".into(), value: port, ..Default::default() };
            alloc.allocated_resources.shared.ports.push(port);
        }
        alloc
    }

    fn capacity(memory: i64) -> Capacity {
        Capacity { memory, ..Capacity::default() }
    }

    #[test]
    fn remove_reverses_add() {
        let (a, b) = (alloc("a", 10, 80), alloc("b", 20, 81));
        let mut usage = NodeUsage::of([&a, &b]);
        assert_eq!((usage.memory, usage.allocs, usage.ports.len()), (30, 2, 2));
        usage.remove(&a);
        usage.remove(&b);
        assert_eq!(usage, NodeUsage::default());
    }

    #[test]
    fn stopping_alloc_counts_until_client_terminal() {
        let mut ended = alloc("a", 10, 80);
        ended.client_status = ClientStatus::Complete;
        let mut stopping = alloc("b", 10, 80);
        stopping.desired_status = crate::DesiredStatus::Stop;
        assert_eq!(NodeUsage::of([&ended, &stopping]).memory, 10);
    }

    #[test]
    fn reports_the_exhausted_dimension() {
        let usage = NodeUsage::of([&alloc("a", 10, 80), &alloc("b", 20, 80)]);
        let is_new = |id: &AllocId| id.as_str() == "b";
        assert_eq!(capacity(29).holds(&usage, is_new), Err(ExhaustedDimension::Memory));
        let exhausted = capacity(30).holds(&usage, is_new).unwrap_err();
        assert_eq!(exhausted.to_string(), "network: reserved port collision http=80");
        assert_eq!(exhausted.holder(), Some(&"a".into()));
        assert!(capacity(30).holds(&usage, |id| id.as_str() == "c").is_ok());
    }

    #[test]
    fn non_overlapping_tasks_share_resources() {
        let mut alloc = alloc("a", 100, 0);
        for (name, hook, sidecar, memory) in [
            ("init", "prestart", false, 300),
            ("proxy", "prestart", true, 50),
            ("end", "poststop", false, 20),
        ] {
            let mut task = AllocatedTaskResources::default();
            task.memory.memory_mb = memory;
            alloc.allocated_resources.tasks.insert(name.into(), task);
            let lifecycle = Lifecycle { hook: hook.into(), sidecar };
            alloc.allocated_resources.task_lifecycles.insert(name.into(), Some(lifecycle));
        }
        assert_eq!(PeakResources::of(&alloc.allocated_resources).memory, 350);
    }

    #[test]
    fn parses_port_ranges() {
        let ranges = PortRanges::parse("22, 80,8000-9000,x");
        assert!(ranges.contains(22) && ranges.contains(8500) && !ranges.contains(81));
    }
}
