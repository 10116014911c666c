//! Builds Nomad's client gauges for the host, its allocated resources and its tasks.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::gauge::{Gauge, Labels, float, launch};
use stead_model::usage::{Capacity, NodeUsage};
use stead_model::{Allocation, ClientStatus, Node, TaskState};

use super::stats::{AllocUsage, DiskUsage, HostUsage, Usage};
use super::task_counters;
use crate::alloc::status;

/// An allocation with the state and resource usage of its tasks.
#[derive(Debug, Clone, Default)]
pub(super) struct AllocSample {
    pub alloc: Arc<Allocation>,
    pub tasks: BTreeMap<String, TaskState>,
    pub oom_kills: BTreeMap<String, u64>,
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
pub(super) fn all(node: &Node, host: &HostUsage, allocs: &[AllocSample]) -> Vec<Gauge> {
    let mut gauges = capacity_gauges(node, allocs);
    gauges.extend(host_gauges(&labels(node), host));
    gauges.extend(allocs.iter().flat_map(alloc_gauges));
    gauges
}

/// Returns the gauges for allocated and unallocated resources, and the allocation counts.
fn capacity_gauges(node: &Node, allocs: &[AllocSample]) -> Vec<Gauge> {
    let states = || allocs.iter().map(|sample| status::derive(&sample.tasks).0);
    let live = allocs.iter().zip(states()).filter(|(_, status)| !status.is_terminal());
    let mut used = NodeUsage::default();
    live.for_each(|(sample, _)| used.claim(&sample.alloc.id, &sample.alloc.allocated_resources));
    let capacity = Capacity::of(node);
    let count = |matches: fn(ClientStatus) -> bool| {
        float(i64::try_from(states().filter(|status| matches(*status)).count()).unwrap_or(i64::MAX))
    };
    let labels = labels(node);
    [
        ("nomad.client.allocated.cpu", float(used.cpu)),
        ("nomad.client.allocated.memory", float(used.memory)),
        ("nomad.client.allocated.disk", float(used.disk)),
        ("nomad.client.unallocated.cpu", float(capacity.cpu - used.cpu)),
        ("nomad.client.unallocated.memory", float(capacity.memory - used.memory)),
        ("nomad.client.unallocated.disk", float(capacity.disk - used.disk)),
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

fn host_gauges(labels: &Labels, host: &HostUsage) -> Vec<Gauge> {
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
        let labels = with_label(labels, "cpu", &cpu.cpu);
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
    gauges.extend(host.disk_stats.iter().flat_map(|disk| disk_gauges(labels, disk)));
    gauges
}

fn disk_gauges(labels: &Labels, disk: &DiskUsage) -> [Gauge; 5] {
    let labels = with_label(labels, "disk", &disk.device);
    [
        ("nomad.client.host.disk.size", float(disk.size)),
        ("nomad.client.host.disk.used", float(disk.used)),
        ("nomad.client.host.disk.available", float(disk.available)),
        ("nomad.client.host.disk.used_percent", disk.used_percent),
        ("nomad.client.host.disk.inodes_percent", disk.inodes_used_percent),
    ]
    .map(|(name, value)| Gauge::new(name, &labels, value))
}

fn alloc_gauges(sample: &AllocSample) -> Vec<Gauge> {
    let alloc = &sample.alloc;
    let mut alloc_labels: Labels = [
        ("alloc_id", alloc.id.to_string()),
        ("job", alloc.job_id.clone()),
        ("namespace", alloc.namespace.clone()),
        ("task_group", alloc.task_group.clone()),
    ]
    .into();
    let parent = alloc.job.as_ref().map_or("", |job| job.parent_id.as_str());
    alloc_labels.extend(launch(&alloc.job_id, parent));
    let mut gauges = Vec::new();
    for (name, task) in &sample.tasks {
        let oom_kills = sample.oom_kills.get(name).copied().unwrap_or(0);
        let labels = with_label(&alloc_labels, "task", name);
        gauges.extend(task_counters::of(task, oom_kills, &labels, sample.usage.timestamp));
    }
    for (name, usage) in &sample.usage.tasks {
        let labels = with_label(&alloc_labels, "task", name);
        gauges.extend(usage_gauges(&labels, &usage.resource_usage));
        let allocated = alloc.allocated_resources.tasks.get(name);
        let allocated =
            allocated.map_or((0, 0), |task| (task.cpu.cpu_shares, task.memory.memory_mb));
        gauges.extend(
            [
                ("nomad.client.allocs.cpu.allocated", float(allocated.0)),
                ("nomad.client.allocs.memory.allocated", float(allocated.1 * MIB)),
            ]
            .map(|(name, value)| Gauge::new(name, &labels, value)),
        );
    }
    gauges
}

fn usage_gauges(labels: &Labels, usage: &Usage) -> [Gauge; 13] {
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

fn with_label(labels: &Labels, name: &'static str, value: &str) -> Labels {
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
    fn only_live_allocations_count_as_allocated() {
        let mut node = Node { id: "n".into(), ..Node::default() };
        node.node_resources.memory.memory_mb = 1000;
        let sample = |state: TaskPhase| {
            let mut alloc = Allocation { job_id: "web".into(), ..Allocation::default() };
            let mut allocated = AllocatedTaskResources::default();
            allocated.memory.memory_mb = 300;
            alloc.allocated_resources.tasks.insert("main".into(), allocated);
            let task = TaskState { state, restarts: 2, ..TaskState::default() };
            let timestamp = stead_model::Timestamp(i64::MAX);
            let mut usage = AllocUsage { timestamp, ..AllocUsage::default() };
            if state == TaskPhase::Running {
                usage.tasks.insert("main".into(), TaskUsage::default());
            }
            let tasks = [("main".to_owned(), task)].into();
            AllocSample { alloc: alloc.into(), tasks, usage, ..AllocSample::default() }
        };
        let allocs = [sample(TaskPhase::Running), sample(TaskPhase::Dead)];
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
