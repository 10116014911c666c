//! Assigns concrete resources on a node to an allocation: CPU, cores, memory, disk, ports and
//! addresses. Pure: no I/O, clock or randomness.

use std::borrow::Cow;

use stead_model::network::NetworkResource;
use stead_model::port_binding::{self, Binding, are_disjoint};
use stead_model::resources::{
    AllocatedCpu, AllocatedMemory, AllocatedPort, AllocatedTaskResources,
};
use stead_model::usage::{Capacity, ExhaustedDimension, HostAddress, NodeUsage, PeakResources};
use stead_model::{AllocatedResources, Port, Resources, Task, TaskGroup};

use super::rng::Rng;

/// The resources that a task group requests.
#[derive(Debug, Clone)]
pub struct ResourceAsk {
    /// The part of the assignment that is the same on every node.
    template: AllocatedResources,
    /// Tasks that request reserved cores, with the number of cores.
    cores: Vec<(String, usize)>,
    /// Total CPU and memory, excluding reserved cores.
    sum: PeakResources,
    static_ports: Vec<Port>,
    dynamic_ports: Vec<Port>,
}

impl ResourceAsk {
    /// Collects the resource requests of `group`.
    pub fn of(group: &TaskGroup, oversubscription: bool) -> Self {
        let mut template = AllocatedResources::default();
        let mut cores = Vec::new();
        let nothing = Resources::default();
        for task in &group.tasks {
            let requested = if task.is_built_in() { &nothing } else { &task.resources };
            let cpu = if requested.cores > 0 { 0 } else { requested.cpu };
            if let (true, Ok(count)) = (requested.cores > 0, usize::try_from(requested.cores)) {
                cores.push((task.name.clone(), count));
            }
            let memory_max = if oversubscription { requested.memory_max_mb } else { 0 };
            let assigned = AllocatedTaskResources {
                cpu: AllocatedCpu { cpu_shares: cpu, reserved_cores: Vec::new() },
                memory: AllocatedMemory {
                    memory_mb: requested.memory_mb,
                    memory_max_mb: memory_max,
                },
                networks: Vec::new(),
                devices: Vec::new(),
            };
            template.tasks.insert(task.name.clone(), assigned);
            template.task_lifecycles.insert(task.name.clone(), task.lifecycle.clone());
        }
        template.shared.disk_mb = group.ephemeral_disk.size_mb;
        template.shared.networks = networks(group);
        let ports = |pick: fn(&NetworkResource) -> &Vec<Port>| {
            template.shared.networks.iter().flat_map(pick).cloned().collect()
        };
        let (static_ports, dynamic_ports) =
            (ports(|n| &n.reserved_ports), ports(|n| &n.dynamic_ports));
        Self { sum: PeakResources::of(&template), template, cores, static_ports, dynamic_ports }
    }

    /// Returns this request with additional dynamic ports in its first network.
    pub(crate) fn with_dynamic_ports(&self, ports: &[Port]) -> Self {
        let mut ask = self.clone();
        if let Some(network) = ask.template.shared.networks.first_mut() {
            network.dynamic_ports.extend_from_slice(ports);
            ask.dynamic_ports.extend_from_slice(ports);
        }
        ask
    }

    /// Returns the peak CPU and memory of the group, excluding reserved cores.
    pub fn sum(&self) -> PeakResources {
        self.sum
    }

    /// Returns the node's CPU (MHz) and memory (MiB) usage after placement, or the exhausted
    /// dimension. Assigns nothing, so [`Self::assign`] can still fail on a port.
    pub fn fits(
        &self,
        capacity: &Capacity,
        usage: &NodeUsage,
    ) -> Result<PeakResources, ExhaustedDimension> {
        let sum = self.sum_on(capacity, usage)?;
        let cpu = usage.cpu.saturating_add(sum.cpu);
        let memory = usage.memory.saturating_add(sum.memory);
        if cpu > capacity.cpu {
            return Err(ExhaustedDimension::Cpu);
        }
        if memory > capacity.memory {
            return Err(ExhaustedDimension::Memory);
        }
        if usage.disk.saturating_add(self.template.shared.disk_mb) > capacity.disk {
            return Err(ExhaustedDimension::Disk);
        }
        if capacity.max_allocs > 0 && usage.allocs >= capacity.max_allocs {
            return Err(ExhaustedDimension::Allocs);
        }
        for port in &self.static_ports {
            static_port(port, capacity, usage)?;
        }
        for port in &self.dynamic_ports {
            port_in_range(port, capacity, usage, &[])?;
        }
        dynamic_ports_left(self.dynamic_ports.len(), capacity, usage)?;
        Ok(PeakResources { cpu, memory })
    }

    fn sum_on(
        &self,
        capacity: &Capacity,
        usage: &NodeUsage,
    ) -> Result<PeakResources, ExhaustedDimension> {
        if self.cores.is_empty() {
            return Ok(self.sum);
        }
        let mut with_cores = self.template.clone();
        assign_cores(&self.cores, capacity, usage, &mut with_cores)?;
        Ok(PeakResources::of(&with_cores))
    }

    /// Picks concrete cores and ports.
    pub fn assign(
        &self,
        capacity: &Capacity,
        usage: &NodeUsage,
        rng: &mut Rng,
    ) -> Result<AllocatedResources, ExhaustedDimension> {
        let mut assigned = self.template.clone();
        assign_cores(&self.cores, capacity, usage, &mut assigned)?;
        let mut ports: Vec<AllocatedPort> = Vec::new();
        for network in &mut assigned.shared.networks {
            for port in &network.reserved_ports {
                let address = static_port(port, capacity, usage)?;
                let number = u16::try_from(port.value).unwrap_or_default();
                ports.push(allocated(port, number, address.as_deref()));
            }
            for port in &mut network.dynamic_ports {
                let address = address_of(port, capacity)?;
                let address = address.as_deref();
                let number = match port_in_range(port, capacity, usage, &ports)? {
                    Some(number) => number,
                    None => dynamic_port(address, capacity, usage, &ports, rng)?,
                };
                port.value = i64::from(number);
                if port.to == -1 {
                    port.to = port.value;
                }
                ports.push(allocated(port, number, address));
            }
            if let Some(first) = ports.first() {
                network.ip.clone_from(&first.host_ip);
            }
        }
        assigned.shared.ports = ports;
        Ok(assigned)
    }
}

/// Returns the networks of a group. Jobs written before Nomad 0.12 declare them on tasks and map
/// ports with `port_map`. Their labels are made unique at job registration.
pub(crate) fn networks(group: &TaskGroup) -> Vec<NetworkResource> {
    let task_networks = group.tasks.iter().flat_map(|task| &task.resources.networks);
    let mut networks: Vec<_> = group.networks.iter().chain(task_networks).cloned().collect();
    for (label, to) in group.tasks.iter().flat_map(Task::port_map) {
        for network in &mut networks {
            let ports = network.reserved_ports.iter_mut().chain(&mut network.dynamic_ports);
            let unmapped = ports.filter(|port| port.label == label && port.to == 0);
            unmapped.for_each(|port| port.to = to);
        }
    }
    networks
}

/// Host IP used when the node reports no address. The port is then published on all addresses.
const ANY_ADDRESS: &str = "";

fn allocated(port: &Port, number: u16, address: Option<&HostAddress>) -> AllocatedPort {
    AllocatedPort {
        label: port.label.clone(),
        value: number,
        to: if port.to == -1 { number } else { u16::try_from(port.to).unwrap_or_default() },
        host_ip: address.map_or(ANY_ADDRESS, |a| &a.address).to_owned(),
        ignore_collision: port.ignore_collision,
    }
}

/// Returns the address of a port's host network. Only one address per network is used, so a port is
/// either free or taken for the whole network.
fn address_of<'a>(
    port: &Port,
    capacity: &'a Capacity,
) -> Result<Option<Cow<'a, HostAddress>>, ExhaustedDimension> {
    if let Some(ip) = port_binding::address(&port.label) {
        let address = ip.to_string();
        return match capacity.addresses.iter().find(|own| own.address == address) {
            Some(own) => Ok(Some(Cow::Borrowed(own))),
            None if ip.is_loopback() => {
                Ok(Some(Cow::Owned(HostAddress { address, ..HostAddress::default() })))
            }
            None => Err(ExhaustedDimension::Address { network: address }),
        };
    }
    let name = if port.host_network.is_empty() { "default" } else { port.host_network.as_str() };
    let found = capacity.addresses.iter().find(|address| address.network == name);
    match found {
        Some(address) => Ok(Some(Cow::Borrowed(address))),
        None if name == "default" => Ok(None),
        None => Err(ExhaustedDimension::Address { network: name.to_owned() }),
    }
}

fn static_port<'a>(
    port: &Port,
    capacity: &'a Capacity,
    usage: &NodeUsage,
) -> Result<Option<Cow<'a, HostAddress>>, ExhaustedDimension> {
    let address = address_of(port, capacity)?;
    let number = u16::try_from(port.value).unwrap_or_default();
    let taken =
        |holder| ExhaustedDimension::Port { port: number, label: port.label.clone(), holder };
    if is_reserved(number, address.as_deref(), capacity) {
        return Err(taken(None));
    }
    let ip = address.as_deref().map_or(ANY_ADDRESS, |a| &a.address);
    match usage.holder_for(&port.label, number, ip, port.ignore_collision) {
        Some(used) => Err(taken(Some(used.alloc.clone()))),
        None => Ok(address),
    }
}

/// Returns the lowest free number of a port whose label has a range.
fn port_in_range(
    port: &Port,
    capacity: &Capacity,
    usage: &NodeUsage,
    chosen: &[AllocatedPort],
) -> Result<Option<u16>, ExhaustedDimension> {
    let label = &port.label;
    let Some((first, last)) = Binding::of(label).and_then(|it| it.range) else { return Ok(None) };
    let address = address_of(port, capacity)?;
    let ip = address.as_deref().map_or(ANY_ADDRESS, |a| &a.address);
    let is_free = |number: &u16| {
        !is_reserved(*number, address.as_deref(), capacity)
            && usage.holder_for(label, *number, ip, false).is_none()
            && chosen.iter().all(|it| it.value != *number || are_disjoint(&it.label, label))
    };
    (first.max(1)..=last).find(is_free).map(Some).ok_or_else(|| {
        let holder = usage.holder_for(label, last, ip, false).map(|used| used.alloc.clone());
        ExhaustedDimension::Port { port: last, label: label.clone(), holder }
    })
}

fn is_reserved(port: u16, address: Option<&HostAddress>, capacity: &Capacity) -> bool {
    capacity.kept_ports.contains(port) || address.is_some_and(|a| a.kept_ports.contains(port))
}

fn dynamic_ports_left(
    requested: usize,
    capacity: &Capacity,
    usage: &NodeUsage,
) -> Result<(), ExhaustedDimension> {
    if requested == 0 {
        return Ok(());
    }
    let (from, to) = (capacity.min_dynamic_port, capacity.max_dynamic_port);
    let first = usage.ports.partition_point(|used| used.port < from);
    let last = usage.ports.partition_point(|used| used.port <= to);
    let size = usize::from(to.saturating_sub(from)) + 1;
    if size < last - first + requested { Err(ExhaustedDimension::DynamicPorts) } else { Ok(()) }
}

fn dynamic_port(
    address: Option<&HostAddress>,
    capacity: &Capacity,
    usage: &NodeUsage,
    chosen: &[AllocatedPort],
    rng: &mut Rng,
) -> Result<u16, ExhaustedDimension> {
    const MAX_RANDOM_ATTEMPTS: u32 = 20;
    let (from, to) = (capacity.min_dynamic_port, capacity.max_dynamic_port);
    let ip = address.map_or(ANY_ADDRESS, |a| &a.address);
    let is_free = |port: u16| {
        !is_reserved(port, address, capacity)
            && usage.holder(port, ip, false).is_none()
            && chosen.iter().all(|other| other.value != port)
    };
    let size = u32::from(to.saturating_sub(from)) + 1;
    for _ in 0..MAX_RANDOM_ATTEMPTS {
        let port = from + u16::try_from(rng.below(size)).unwrap_or_default();
        if is_free(port) {
            return Ok(port);
        }
    }
    (from..=to).find(|port| is_free(*port)).ok_or(ExhaustedDimension::DynamicPorts)
}

fn assign_cores(
    requested: &[(String, usize)],
    capacity: &Capacity,
    usage: &NodeUsage,
    assigned: &mut AllocatedResources,
) -> Result<(), ExhaustedDimension> {
    let taken = |core: &u16| usage.cores.iter().any(|(other, _)| other == core);
    let mut free = capacity.cores.iter().copied().filter(|core| !taken(core));
    for (name, count) in requested {
        let cores: Vec<u16> = free.by_ref().take(*count).collect();
        if cores.len() < *count {
            return Err(ExhaustedDimension::Cores);
        }
        if let Some(task) = assigned.tasks.get_mut(name) {
            let count = i64::try_from(*count).unwrap_or_default();
            task.cpu.cpu_shares = count * capacity.mhz_per_core;
            task.cpu.reserved_cores = cores;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn task_level_ports_are_assigned_like_group_ports() {
        let group: TaskGroup = serde_json::from_value(json!({
            "Networks": [{"DynamicPorts": [{"Label": "admin"}]}],
            "Tasks": [{
                "Name": "web",
                "Config": {"port_map": [{"http": 80, "admin": "81"}]},
                "Resources": {"Networks": [{"ReservedPorts": [{"Label": "http", "Value": 8080}]}]},
            }],
        }))
        .unwrap();
        let capacity =
            Capacity { min_dynamic_port: 20_000, max_dynamic_port: 20_000, ..Capacity::default() };
        let assigned = ResourceAsk::of(&group, false).assign(
            &capacity,
            &NodeUsage::default(),
            &mut Rng::new(1),
        );
        let ports = assigned.unwrap().shared.ports;
        let ports: Vec<_> = ports.iter().map(|p| (p.label.as_str(), p.value, p.to)).collect();
        assert_eq!(ports, [("admin", 20_000, 81), ("http", 8080, 80)]);
    }
}
