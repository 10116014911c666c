//! Per-group placement state, built once per evaluation. Pure: no I/O, clock or randomness.

use std::sync::Arc;

use stead_model::hash::HashMap;
use stead_model::job::JobType;
use stead_model::volume::VolumeRequest;
use stead_model::{Affinity, AllocMetric, Allocation, Job, Node, NodeId, Resources, TaskGroup};

use super::SelectOptions;
use crate::assign::ResourceAsk;
use crate::constraint::{ConstraintCache, DISTINCT_HOSTS};
use crate::device::DeviceRequest;
use crate::distinct::{DistinctProperty, has_distinct_hosts};
use crate::feasible::Requirements;
use crate::input::{Config, Lookup, NodeSet};
use crate::rank::{self, Score};
use crate::spread::Spreads;

/// Minimum number of candidates to score when the group has a spread or an affinity.
const MIN_CANDIDATES_WITH_SPREAD: usize = 100;

/// Allocation counts per group of the job.
pub(super) type Counts = Vec<(String, i64)>;

/// Requirements, scoring inputs and counts of one task group.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) name: String,
    pub(super) version: u64,
    count: i64,
    pub(super) requirements: Requirements,
    pub(super) ask: ResourceAsk,
    pub(super) devices: Vec<DeviceRequest>,
    pub(super) csi: Vec<VolumeRequest>,
    affinities: Vec<Affinity>,
    spreads: Spreads,
    distinct: Vec<DistinctProperty>,
    hosts: DistinctHosts,
    pub(super) limit: usize,
    task_resources: Vec<(String, Resources)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DistinctHosts {
    No,
    PerGroup,
    PerJob,
}

/// Inputs for building a [`Group`].
#[derive(Debug, Clone, Copy)]
pub(super) struct GroupInputs<'a> {
    pub(super) lookup: &'a dyn Lookup,
    pub(super) config: &'a Config,
    pub(super) nodes: &'a NodeSet,
    pub(super) allocs: &'a [Arc<Allocation>],
    pub(super) kind: JobType,
}

impl Group {
    /// Builds the state of `group`. `moved` holds the plan's changes per node so far, which the
    /// snapshot lacks.
    pub(super) fn new(
        source: GroupInputs<'_>,
        job: &Job,
        group: &TaskGroup,
        moved: &HashMap<NodeId, (Arc<Node>, Counts)>,
    ) -> Self {
        let GroupInputs { lookup, config, nodes, allocs, kind } = source;
        let affinities = rank::affinities(job, group);
        let mut spreads = Spreads::of(job, group, allocs, lookup);
        let per_job = DistinctProperty::among(&job.constraints, None, allocs, lookup);
        let name = Some(group.name.as_str());
        let per_group = DistinctProperty::among(&group.constraints, name, allocs, lookup);
        let mut distinct: Vec<_> = per_job.chain(per_group).collect();
        for (node, counts) in moved.values() {
            for (name, by) in counts {
                spreads.change(name, node, *by);
                for property in &mut distinct {
                    property.change(name, node, *by);
                }
            }
        }
        let hosts = if has_distinct_hosts(&job.constraints) {
            DistinctHosts::PerJob
        } else if has_distinct_hosts(&group.constraints) {
            DistinctHosts::PerGroup
        } else {
            DistinctHosts::No
        };
        let devices = DeviceRequest::all(group);
        let has_preferences = devices.iter().any(|one| !one.block.affinities.is_empty())
            || !affinities.is_empty()
            || !spreads.is_empty();
        Self {
            name: group.name.clone(),
            version: job.version,
            count: group.count,
            requirements: Requirements::of(job, group, nodes),
            ask: ResourceAsk::of(
                group,
                config.memory_oversubscription_enabled
                    || stead_model::project::allows_memory_max(job, group),
            ),
            limit: limit(kind, nodes.len(), has_preferences, group.count),
            devices,
            csi: stead_model::csi::requests(group).cloned().collect(),
            affinities,
            spreads,
            distinct,
            hosts,
            task_resources: group
                .tasks
                .iter()
                .map(|t| (t.name.clone(), t.resources.clone()))
                .collect(),
        }
    }

    /// Records that an allocation of `group` is added to (`by` = 1) or removed from (`by` = -1)
    /// `node`.
    pub(super) fn count(&mut self, group: &str, node: &Node, by: i64) {
        self.spreads.change(group, node, by);
        self.distinct.iter_mut().for_each(|property| property.change(group, node, by));
    }

    /// Checks `distinct_hosts` and `distinct_property`. The error is the reason shown in placement
    /// metrics.
    pub(super) fn allows(&self, node: &Node, job_counts: &[(String, i64)]) -> Result<(), String> {
        let conflicts = match self.hosts {
            DistinctHosts::No => false,
            DistinctHosts::PerGroup => count_of(job_counts, &self.name) > 0,
            DistinctHosts::PerJob => job_counts.iter().any(|(_, count)| *count > 0),
        };
        if conflicts {
            return Err(DISTINCT_HOSTS.to_owned());
        }
        self.distinct.iter().try_for_each(|property| property.allows(node))
    }

    /// Adds the anti-affinity, reschedule penalty, affinity and spread scores.
    pub(super) fn rank(
        &self,
        node: &Node,
        job_counts: &[(String, i64)],
        options: &SelectOptions<'_>,
        cache: &mut ConstraintCache,
        score: &mut Score,
    ) {
        let already = count_of(job_counts, &self.name);
        score.count_or_show("job-anti-affinity", rank::anti_affinity(already, self.count));
        let failed_here = options.penalised.contains(&node.id);
        score.count_or_show("node-reschedule-penalty", if failed_here { -1.0 } else { 0.0 });
        if self.affinities.is_empty() {
            score.show("node-affinity", 0.0);
        } else {
            score.count("node-affinity", rank::affinity(&self.affinities, node, cache));
        }
        if !self.spreads.is_empty() {
            let spread = self.spreads.score(node);
            score.count_or_show("allocation-spread", spread);
        }
    }

    /// Adds each task's request for the exhausted dimensions to `metrics`.
    pub(super) fn explain(&self, mut metrics: AllocMetric) -> AllocMetric {
        let lacks = |dimension: &str| metrics.dimension_exhausted.contains_key(dimension);
        let (cpu, memory, cores) = (lacks("cpu"), lacks("memory"), lacks("cores"));
        if cpu || memory || cores {
            for (name, requested) in &self.task_resources {
                let of = |lacks: bool, wanted: i64| if lacks { wanted } else { 0 };
                let lacking = Resources {
                    cpu: of(cpu, requested.cpu),
                    memory_mb: of(memory, requested.memory_mb),
                    cores: of(cores, requested.cores),
                    ..Resources::default()
                };
                metrics.resources_exhausted.insert(name.clone(), lacking);
            }
        }
        metrics
    }
}

/// Returns the number of candidate nodes to score.
fn limit(kind: JobType, nodes: usize, has_preferences: bool, count: i64) -> usize {
    let count = usize::try_from(count).unwrap_or(0);
    match kind {
        JobType::System | JobType::Sysbatch => 1,
        JobType::Service | JobType::Batch if has_preferences => {
            count.max(MIN_CANDIDATES_WITH_SPREAD)
        }
        JobType::Batch => 2,
        JobType::Service => {
            let bits = usize::BITS - nodes.saturating_sub(1).leading_zeros();
            (bits as usize).max(2)
        }
    }
}

pub(super) fn count_of(counts: &[(String, i64)], group: &str) -> i64 {
    counts.iter().find(|(name, _)| name == group).map_or(0, |(_, count)| *count)
}

pub(super) fn change(counts: &mut Counts, group: &str, by: i64) {
    match counts.iter_mut().find(|(name, _)| name == group) {
        Some((_, count)) => *count += by,
        None => counts.push((group.to_owned(), by)),
    }
}
