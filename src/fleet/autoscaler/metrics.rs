//! Computes the cluster's own metrics, with the units of nomad-autoscaler's Nomad APM.
//! Pure: no I/O, clock or randomness.

use stead_model::usage::{Capacity, PeakResources};
use stead_model::{Allocation, Node};
use stead_view::AllocStats;

use crate::policy::{Aggregate, Resource, UsageQuery};
use crate::strategy::to_float;

const BYTES_PER_MIB: f64 = 1_048_576.0;

/// Returns the value of one allocation, or `None` if none of its tasks runs.
pub fn of_allocation(query: &UsageQuery, alloc: &Allocation, stats: &AllocStats) -> Option<f64> {
    if stats.tasks.is_empty() {
        return None;
    }
    let (used, reserved) = (&stats.resource_usage, PeakResources::of(&alloc.allocated_resources));
    let bytes = || Some(to_float(i64::try_from(used.memory_stats.used()?).ok()?));
    let value = match (query.resource, query.is_relative) {
        (Resource::Cpu, false) => used.cpu_stats.percent,
        (Resource::Cpu, true) => 100.0 * used.cpu_stats.total_ticks? / to_float(reserved.cpu),
        (Resource::Memory, false) => bytes()?,
        (Resource::Memory, true) => 100.0 * bytes()? / BYTES_PER_MIB / to_float(reserved.memory),
    };
    value.is_finite().then_some(value)
}

/// Returns `None` if there are no values.
pub fn aggregate(aggregate: Aggregate, values: &[f64]) -> Option<f64> {
    let all = values.iter().copied();
    match aggregate {
        Aggregate::Average => {
            Some(all.reduce(|a, b| a + b)? / to_float(i64::try_from(values.len()).ok()?))
        }
        Aggregate::Min => all.reduce(f64::min),
        Aggregate::Max => all.reduce(f64::max),
        Aggregate::Sum => all.reduce(|a, b| a + b),
    }
}

/// Returns the percentage of the capacity of `nodes` that `allocs` reserve, or `None` if there is
/// no capacity.
pub fn allocated<'a>(
    resource: Resource,
    nodes: impl Iterator<Item = &'a Node>,
    allocs: impl Iterator<Item = &'a Allocation>,
) -> Option<f64> {
    let pick = |cpu, memory| to_float(if resource == Resource::Cpu { cpu } else { memory });
    let capacity: f64 = nodes.map(Capacity::of).map(|it| pick(it.cpu, it.memory)).sum();
    let reserved = allocs.map(|alloc| PeakResources::of(&alloc.allocated_resources));
    let reserved = reserved.fold(0.0, |sum, it| sum + pick(it.cpu, it.memory));
    (capacity > 0.0).then(|| 100.0 * reserved / capacity)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use stead_model::resources::AllocatedTaskResources;

    use super::*;
    use crate::policy::tests::owner;

    fn alloc() -> Allocation {
        let mut task = AllocatedTaskResources::default();
        (task.cpu.cpu_shares, task.memory.memory_mb) = (500, 256);
        let mut alloc = Allocation::default();
        alloc.allocated_resources.tasks.insert("main".to_owned(), task);
        alloc
    }

    #[test]
    fn usage_is_absolute_or_relative_to_the_reservation() {
        let usage = json!({
            "CpuStats": { "Percent": 20.0, "TotalTicks": 600.0 },
            "MemoryStats": { "Usage": 64 << 20 },
        });
        let stats = json!({ "ResourceUsage": usage, "Tasks": { "main": {} } });
        let stats: AllocStats = serde_json::from_value(stats).unwrap();
        for (resource, is_relative, value) in [
            (Resource::Cpu, false, 20.0),
            (Resource::Cpu, true, 120.0),
            (Resource::Memory, false, 67_108_864.0),
            (Resource::Memory, true, 25.0),
        ] {
            let query =
                UsageQuery { of: owner(), aggregate: Aggregate::Sum, resource, is_relative };
            assert_eq!(of_allocation(&query, &alloc(), &stats), Some(value));
            assert_eq!(of_allocation(&query, &alloc(), &AllocStats::default()), None);
        }
        let all = [Aggregate::Average, Aggregate::Min, Aggregate::Max, Aggregate::Sum];
        assert_eq!(all.map(|it| aggregate(it, &[1.0, 5.0])), [3.0, 1.0, 5.0, 6.0].map(Some));
        assert_eq!(all.map(|it| aggregate(it, &[])), [None; 4]);
    }

    #[test]
    fn the_allocated_share_excludes_the_reserved_capacity() {
        let mut node = Node::default();
        node.node_resources.memory.memory_mb = 1536;
        node.reserved_resources.memory.memory_mb = 512;
        let alloc = alloc();
        let share = |resource| allocated(resource, [&node].into_iter(), [&alloc].into_iter());
        assert_eq!([share(Resource::Memory), share(Resource::Cpu)], [Some(25.0), None]);
    }
}
