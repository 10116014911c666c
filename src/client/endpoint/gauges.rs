//! Builds Nomad's client gauges for the host, its allocated resources and its tasks.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::allocation::TaskEvent;
use stead_model::gauge::{Gauge, Labels, float, launch};
use stead_model::usage::{Capacity, NodeUse};
use stead_model::{Allocation, ClientStatus, Node, TaskState};

use super::stats::{AllocUsage, DiskUsage, HostUsage, Usage};
use crate::alloc::status;

/// An allocation with the state and resource usage of its tasks.
#[derive(Debug, Clone, Default)]
pub(super) struct Measured {
    pub alloc: Arc<Allocation>,
    pub tasks: BTreeMap<String, TaskState>,
    pub usage: AllocUsage,
}

const MIB: i64 = 1 << 20;

/// Returns the labels that identify the node.
fn labels(node: &Node) -> Labels {
    [
        ("node_id", node.id.to_string()),
        ("datacenter", node.datacenter.clone()),
        ("node_class", node.node_class.clone()),
        ("node_pool", node.node_pool.clone()),
    ]
    .into()
}

/// Returns all gauges of a node.
pub(super) fn all(node: &Node, host: &HostUsage, allocs: &[Measured]) -> Vec<Gauge> {
    let mut gauges = of_room(node, allocs);
    gauges.extend(of_host(&labels(node), host));
    gauges.extend(allocs.iter().flat_map(of_alloc));
    gauges
}

/// Returns the gauges for allocated and unallocated resources, and the allocation counts.
fn of_room(node: &Node, allocs: &[Measured]) -> Vec<Gauge> {
    let states = || allocs.iter().map(|one| status::derive(&one.tasks).0);
    let live = allocs.iter().zip(states()).filter(|(_, status)| !status.is_terminal());
    let mut used = NodeUse::default();
    live.for_each(|(one, _)| used.claim(&one.alloc.id, &one.alloc.allocated_resources));
    let has = Capacity::of(node);
    let count = |wanted: fn(ClientStatus) -> bool| {
        float(i64::try_from(states().filter(|status| wanted(*status)).count()).unwrap_or(i64::MAX))
    };
    let labels = labels(node);
    [
        ("nomad.client.allocated.cpu", float(used.cpu)),
        ("nomad.client.allocated.memory", float(used.memory)),
        ("nomad.client.allocated.disk", float(used.disk)),
        ("nomad.client.unallocated.cpu", float(has.cpu - used.cpu)),
        ("nomad.client.unallocated.memory", float(has.memory - used.memory)),
        ("nomad.client.unallocated.disk", float(has.disk - used.disk)),
        // Allocations are never in these states here.
        ("nomad.client.allocations.blocked", 0.0),
        ("nomad.client.allocations.migrating", 0.0),
        ("nomad.client.allocations.pending", count(|status| status == ClientStatus::Pending)),
        ("nomad.client.allocations.running", count(|status| status == ClientStatus::Running)),
        ("nomad.client.allocations.terminal", count(ClientStatus::is_terminal)),
    ]
    .map(|(name, value)| Gauge::new(name, &labels, value))
    .into()
}

fn of_host(labels: &Labels, host: &HostUsage) -> Vec<Gauge> {
    let memory = &host.memory;
    let mut gauges: Vec<Gauge> = [
        ("nomad.client.uptime", host.uptime),
        ("nomad.client.host.memory.total", memory.total),
        ("nomad.client.host.memory.available", memory.available),
        ("nomad.client.host.memory.used", memory.used),
        ("nomad.client.host.memory.free", memory.free),
    ]
    .map(|(name, value)| Gauge::new(name, labels, float(value)))
    .into();
    for cpu in &host.cpu {
        let labels = with(labels, "cpu", &cpu.cpu);
        gauges.extend(
            [
                ("nomad.client.host.cpu.total", cpu.total_percent),
                ("nomad.client.host.cpu.total_percent", cpu.total_percent),
                ("nomad.client.host.cpu.total_ticks", cpu.total_ticks),
                ("nomad.client.host.cpu.user", cpu.user),
                ("nomad.client.host.cpu.system", cpu.system),
                ("nomad.client.host.cpu.idle", cpu.idle),
            ]
            .map(|(name, value)| Gauge::new(name, &labels, value)),
        );
    }
    gauges.extend(host.disk_stats.iter().flat_map(|disk| of_disk(labels, disk)));
    gauges
}

fn of_disk(labels: &Labels, disk: &DiskUsage) -> [Gauge; 5] {
    let labels = with(labels, "disk", &disk.device);
    [
        ("nomad.client.host.disk.size", float(disk.size)),
        ("nomad.client.host.disk.used", float(disk.used)),
        ("nomad.client.host.disk.available", float(disk.available)),
        ("nomad.client.host.disk.used_percent", disk.used_percent),
        ("nomad.client.host.disk.inodes_percent", disk.inodes_used_percent),
    ]
    .map(|(name, value)| Gauge::new(name, &labels, value))
}

fn of_alloc(one: &Measured) -> Vec<Gauge> {
    let alloc = &one.alloc;
    let mut own: Labels = [
        ("alloc_id", alloc.id.to_string()),
        ("job", alloc.job_id.clone()),
        ("namespace", alloc.namespace.clone()),
        ("task_group", alloc.task_group.clone()),
    ]
    .into();
    let parent = alloc.job.as_ref().map_or("", |job| job.parent_id.as_str());
    own.extend(launch(&alloc.job_id, parent));
    let mut gauges = Vec::new();
    for (name, usage) in &one.usage.tasks {
        let labels = with(&own, "task", name);
        gauges.extend(of_usage(&labels, &usage.resource_usage));
        let given = alloc.allocated_resources.tasks.get(name);
        let given = given.map_or((0, 0), |task| (task.cpu.cpu_shares, task.memory.memory_mb));
        let restarts = one.tasks.get(name).map_or(0, |task| task.restarts);
        let events = one.tasks.get(name).into_iter().flat_map(|task| &task.events);
        let is_oom = |event: &&TaskEvent| {
            event.details.get("oom_killed").is_some_and(|killed| killed == "true")
        };
        let oom_kills = i64::try_from(events.filter(is_oom).count()).unwrap_or(i64::MAX);
        gauges.extend(
            [
                ("nomad.client.allocs.cpu.allocated", float(given.0)),
                ("nomad.client.allocs.memory.allocated", float(given.1 * MIB)),
                ("nomad.client.allocs.restart", float(restarts)),
                // Counted from the last ten task events.
                ("nomad.client.allocs.oom_killed", float(oom_kills)),
            ]
            .map(|(name, value)| Gauge::new(name, &labels, value)),
        );
    }
    gauges
}

fn of_usage(labels: &Labels, usage: &Usage) -> [Gauge; 13] {
    let (memory, cpu) = (&usage.memory_stats, &usage.cpu_stats);
    [
        ("nomad.client.allocs.cpu.total_percent", cpu.percent),
        ("nomad.client.allocs.cpu.total_ticks", cpu.total_ticks),
        ("nomad.client.allocs.cpu.user", cpu.user_mode),
        ("nomad.client.allocs.cpu.system", cpu.system_mode),
        ("nomad.client.allocs.cpu.throttled_periods", float(cpu.throttled_periods)),
        ("nomad.client.allocs.cpu.throttled_time", float(cpu.throttled_time)),
        ("nomad.client.allocs.memory.usage", float(memory.usage)),
        ("nomad.client.allocs.memory.max_usage", float(memory.max_usage)),
        ("nomad.client.allocs.memory.rss", float(memory.rss)),
        ("nomad.client.allocs.memory.cache", float(memory.cache)),
        ("nomad.client.allocs.memory.swap", float(memory.swap)),
        ("nomad.client.allocs.memory.kernel_usage", float(memory.kernel_usage)),
        ("nomad.client.allocs.memory.kernel_max_usage", float(memory.kernel_max_usage)),
    ]
    .map(|(name, value)| Gauge::new(name, labels, value))
}

fn with(labels: &Labels, name: &'static str, value: &str) -> Labels {
    let mut labels = labels.clone();
    labels.insert(name, value.to_owned());
    labels
}

#[cfg(test)]
mod tests {
    use stead_model::allocation::TaskPhase;
    use stead_model::resources::AllocatedTaskResources;

    use super::*;
    use crate::endpoint::stats::TaskUsage;

    #[test]
    #[expect(clippy::float_cmp, reason = "these numbers are exact")]
    fn what_runs_takes_room_and_what_has_ended_does_not() {
        let mut node = Node { id: "n".into(), ..Node::default() };
        node.node_resources.memory.memory_mb = 1000;
        let one = |state: TaskPhase| {
            let mut alloc = Allocation { job_id: "web".into(), ..Allocation::default() };
            let mut given = AllocatedTaskResources::default();
            given.memory.memory_mb = 300;
            alloc.allocated_resources.tasks.insert("main".into(), given);
            let task = TaskState { state, restarts: 2, ..TaskState::default() };
            let mut usage = AllocUsage::default();
            if state == TaskPhase::Running {
                usage.tasks.insert("main".into(), TaskUsage::default());
            }
            Measured { alloc: alloc.into(), tasks: [("main".to_owned(), task)].into(), usage }
        };
        let allocs = [one(TaskPhase::Running), one(TaskPhase::Dead)];
        let gauges = all(&node, &HostUsage::default(), &allocs);
        let value = |name: &str| {
            let found: Vec<&Gauge> = gauges.iter().filter(|gauge| gauge.name == name).collect();
            assert_eq!(found.len(), 1, "{name}");
            (found[0].value, found[0].labels.get("job").cloned().unwrap_or_default())
        };
        assert_eq!(value("nomad.client.allocated.memory").0, 300.0);
        assert_eq!(value("nomad.client.unallocated.memory").0, 700.0);
        assert_eq!(value("nomad.client.allocations.running").0, 1.0);
        assert_eq!(value("nomad.client.allocations.terminal").0, 1.0);
        assert_eq!(value("nomad.client.allocs.restart"), (2.0, "web".to_owned()));
        assert_eq!(value("nomad.client.allocs.memory.allocated").0, 300.0 * 1024.0 * 1024.0);
    }
}
