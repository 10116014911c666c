//! Selects nodes for allocations one at a time, accounting for the plan's earlier changes.
//! Pure: no I/O, clock or randomness.

mod beside;
mod devices;
mod explain;
mod group;
mod host_volumes;
mod node_order;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use explain::{record_exhausted, record_filtered};
use group::{Counts, Group, GroupInputs, change};
use node_order::NodeOrder;
use stead_model::hash::{HashMap, HashSet};
use stead_model::job::JobType;
use stead_model::usage::{Capacity, NodeUsage, PeakResources};
use stead_model::{
    AllocId, AllocMetric, AllocatedResources, Allocation, Job, JobKey, Node, NodeId, NodeStatus,
    TaskGroup,
};

use super::constraint::ConstraintCache;
use super::csi::CsiVolumes;
use super::device::Holder;
use super::input::{Config, Input, Lookup, NodeSet, may_host};
use super::preempt;
use super::rank::{self, Score};
use super::rng::Rng;
use super::volume_claims::RequiredNode;

/// Maximum number of nodes with a non-positive score that are skipped in search of better ones.
const MAX_SKIPPED_NODES: usize = 3;
/// Number of top scores reported in placement metrics.
const MAX_REPORTED_SCORES: usize = 5;

/// Selects nodes for the allocations of one evaluation.
#[derive(Debug)]
pub struct Placer<'a> {
    lookup: &'a dyn Lookup,
    config: &'a Config,
    nodes: &'a NodeSet,
    allocs: &'a [Arc<Allocation>],
    kind: JobType,
    pool: String,
    preemptor: (JobKey, i64),
    /// Allocations that the plan stops or evicts.
    removed: HashSet<AllocId>,
    /// Source of IDs and random choices.
    pub seed: Rng,
    cache: ConstraintCache,
    proposed: HashMap<u32, ProposedNode<'a>>,
    /// The job's allocation counts by node and group, before the plan.
    present: HashMap<NodeId, Counts>,
    /// The plan's changes to those counts so far.
    moved: HashMap<NodeId, (Arc<Node>, Counts)>,
    node_order: NodeOrder,
    groups: Vec<Group>,
    pub(crate) csi: CsiVolumes<'a>,
    /// Devices of the allocations that the plan places.
    taken_devices: HashMap<NodeId, Vec<Holder>>,
    host_volumes: host_volumes::HostVolumes,
    /// Restrictions on the placement in progress.
    pub(crate) required_nodes: Vec<RequiredNode>,
}

/// A node's usage with the plan applied.
#[derive(Debug, Default)]
struct ProposedNode<'a> {
    usage: Cow<'a, NodeUsage>,
    job_counts: Counts,
}

/// Node preferences for one placement.
#[derive(Debug, Default)]
pub struct SelectOptions<'w> {
    /// Nodes on which earlier attempts failed.
    pub penalised: &'w [NodeId],
    /// The node to try first, because it has the sticky ephemeral disk.
    pub preferred: Option<&'w NodeId>,
}

/// The node and resources selected for one allocation.
#[derive(Debug)]
pub struct Placement {
    /// The selected node.
    pub node: Arc<Node>,
    /// The assigned resources.
    pub resources: AllocatedResources,
    /// Metrics that explain the selection.
    pub metrics: AllocMetric,
    /// Allocations that must be evicted first.
    pub preempted: Vec<Arc<Allocation>>,
}

struct Candidate {
    at: u32,
    score: Score,
    preempted: Vec<Arc<Allocation>>,
}

/// Whether a placement attempt may evict other allocations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PreemptionMode {
    Disabled,
    Enabled,
}

impl<'a> Placer<'a> {
    /// Creates a placer. `seed` determines IDs, node order and dynamic ports.
    pub fn new(input: &'a Input<'a>, seed: u64) -> Self {
        let mut present: HashMap<NodeId, Counts> = HashMap::default();
        for alloc in input.allocs.iter().filter(|alloc| !alloc.is_terminal()) {
            change(present.entry(alloc.node_id.clone()).or_default(), &alloc.task_group, 1);
        }
        let mut seed = Rng::new(seed);
        let count = u32::try_from(input.nodes.len()).unwrap_or(u32::MAX);
        let node_order = NodeOrder::new(count, &mut seed);
        Self {
            lookup: input.lookup,
            config: input.config,
            nodes: &input.nodes,
            allocs: &input.allocs,
            kind: input.kind(),
            pool: input.job.as_ref().map(|job| job.node_pool.clone()).unwrap_or_default(),
            preemptor: (
                input.eval.job_key(),
                input.job.as_ref().map_or(input.eval.priority, |job| job.priority),
            ),
            removed: HashSet::default(),
            seed,
            cache: ConstraintCache::default(),
            proposed: HashMap::default(),
            present,
            moved: HashMap::default(),
            node_order,
            groups: Vec::new(),
            csi: CsiVolumes::new(input.lookup, &input.eval.namespace),
            taken_devices: HashMap::default(),
            host_volumes: host_volumes::HostVolumes::default(),
            required_nodes: Vec::new(),
        }
    }

    /// Generates a new ID.
    pub fn fresh_id(&mut self) -> String {
        self.seed.uuid()
    }

    /// Releases the resources of an allocation that the plan stops.
    pub fn leave(&mut self, alloc: &Allocation) {
        self.shift(alloc, -1);
    }

    /// Undoes [`Self::leave`].
    pub fn stay(&mut self, alloc: &Allocation) {
        self.shift(alloc, 1);
    }

    /// Whether the plan has released the resources of an allocation.
    pub(crate) fn has_left(&self, id: &AllocId) -> bool {
        self.removed.contains(id)
    }

    fn shift(&mut self, alloc: &Allocation, by: i64) {
        let counted = !alloc.is_terminal();
        if by < 0 {
            self.removed.insert(alloc.id.clone());
        } else {
            self.removed.remove(&alloc.id);
        }
        if let Some(at) = self.nodes.place(&alloc.node_id) {
            let proposed = self.proposed(at);
            let usage = proposed.usage.to_mut();
            if by < 0 {
                usage.remove(alloc);
            } else {
                usage.add(alloc);
            }
            if counted {
                change(&mut proposed.job_counts, &alloc.task_group, by);
            }
        }
        if counted && let Some(node) = self.lookup.node(&alloc.node_id) {
            self.count(&alloc.task_group, &node, by);
        }
    }

    /// Records that an allocation of `group` is added or removed, for existing groups and for those
    /// created later.
    fn count(&mut self, group: &str, node: &Arc<Node>, by: i64) {
        self.groups.iter_mut().for_each(|known| known.count(group, node, by));
        let moved = self.moved.entry(node.id.clone());
        change(&mut moved.or_insert_with(|| (Arc::clone(node), Counts::new())).1, group, by);
    }

    /// Releases the resources of a preempted allocation of another job.
    fn evict(&mut self, alloc: &Allocation) {
        self.removed.insert(alloc.id.clone());
        if let Some(at) = self.nodes.place(&alloc.node_id) {
            self.proposed(at).usage.to_mut().remove(alloc);
        }
    }

    /// Reserves `resources` on `node` for an allocation that this plan places.
    pub fn take(
        &mut self,
        node: &Arc<Node>,
        group: &str,
        alloc: &AllocId,
        resources: &AllocatedResources,
    ) {
        if let Some(at) = self.nodes.place(&node.id) {
            let proposed = self.proposed(at);
            proposed.usage.to_mut().claim(alloc, resources);
            change(&mut proposed.job_counts, group, 1);
        }
        self.take_devices(&node.id, group, alloc, resources);
        self.count(group, node, 1);
    }

    fn proposed(&mut self, at: u32) -> &mut ProposedNode<'a> {
        let (nodes, lookup, present) = (self.nodes, self.lookup, &self.present);
        self.proposed.entry(at).or_insert_with(|| {
            let id = nodes.id(at);
            ProposedNode {
                usage: lookup.usage(id),
                job_counts: present.get(id).cloned().unwrap_or_default(),
            }
        })
    }

    /// Selects a node for one allocation of `group`. The resources are not reserved until
    /// [`Placer::take`] is called.
    pub fn place(
        &mut self,
        job: &Job,
        group: &TaskGroup,
        options: &SelectOptions<'_>,
    ) -> Result<Placement, Box<AllocMetric>> {
        let group = self.group(job, group);
        if let Some(at) = options.preferred.and_then(|id| self.nodes.place(id)) {
            let mut metrics = self.metrics();
            if let Some(found) =
                self.candidate(group, at, options, PreemptionMode::Disabled, &mut metrics)
                && let Some(placed) = self.select_best(group, vec![found], &mut metrics)
            {
                return Ok(placed);
            }
        }
        let mut metrics = self.metrics();
        let candidates = self.candidates(group, options, PreemptionMode::Disabled, &mut metrics);
        if let Some(placed) = self.select_best(group, candidates, &mut metrics) {
            return Ok(placed);
        }
        if self.may_preempt() && metrics.nodes_exhausted > 0 {
            let mut second = self.metrics();
            let candidates = self.candidates(group, options, PreemptionMode::Enabled, &mut second);
            if let Some(placed) = self.select_best(group, candidates, &mut second) {
                return Ok(placed);
            }
        }
        Err(Box::new(self.groups[group].explain(metrics)))
    }

    fn may_preempt(&self) -> bool {
        self.config.preemption_config.allows(self.kind)
    }

    /// Tries to place `group` on the node at index `at`. Used for system jobs.
    pub fn place_on(
        &mut self,
        job: &Job,
        group: &TaskGroup,
        at: u32,
    ) -> Result<Placement, Box<AllocMetric>> {
        let group = self.group(job, group);
        let mut metrics = self.metrics();
        let options = SelectOptions::default();
        let mut found = self.candidate(group, at, &options, PreemptionMode::Disabled, &mut metrics);
        if found.is_none() && self.may_preempt() && metrics.nodes_exhausted > 0 {
            let mut second = self.metrics();
            found = self.candidate(group, at, &options, PreemptionMode::Enabled, &mut second);
        }
        match found.and_then(|found| self.select_best(group, vec![found], &mut metrics)) {
            Some(placed) => Ok(placed),
            None => Err(Box::new(self.groups[group].explain(metrics))),
        }
    }

    /// Computes the resources for an in-place update of `alloc`, which keeps its ports, cores
    /// and devices.
    /// Returns `None` if the new version does not fit on its node.
    pub fn keep(&mut self, job: &Job, group: &TaskGroup, alloc: &Allocation) -> Option<Placement> {
        let group = self.group(job, group);
        self.host_volumes.selected = None;
        let mut placed = match self.nodes.place(&alloc.node_id) {
            Some(at) => {
                self.leave(alloc);
                let instance = self.csi.instance.take();
                let mut metrics = self.metrics();
                let options = SelectOptions::default();
                let found =
                    self.candidate(group, at, &options, PreemptionMode::Disabled, &mut metrics);
                let placed =
                    found.and_then(|found| self.select_best(group, vec![found], &mut metrics));
                self.csi.instance = instance;
                self.stay(alloc);
                placed?
            }
            None => self.keep_on_ineligible_node(job, group, alloc)?,
        };
        let current = &alloc.allocated_resources;
        placed.resources.shared.networks.clone_from(&current.shared.networks);
        placed.resources.shared.ports.clone_from(&current.shared.ports);
        for (name, task) in &mut placed.resources.tasks {
            if let Some(before) = current.tasks.get(name) {
                task.networks.clone_from(&before.networks);
                task.devices.clone_from(&before.devices);
                task.cpu.clone_from(&before.cpu);
            }
        }
        Some(placed)
    }

    /// Like [`Placer::keep`], for a node that is ineligible for new placements.
    fn keep_on_ineligible_node(
        &mut self,
        job: &Job,
        group: usize,
        alloc: &Allocation,
    ) -> Option<Placement> {
        let node = self.lookup.node(&alloc.node_id)?;
        if node.status != NodeStatus::Ready || !may_host(&node, job) {
            return None;
        }
        let metrics = self.metrics();
        let Self { groups, cache, lookup, seed, .. } = self;
        let group = groups.get(group)?;
        if !group.requirements.allow_one(&node, cache) {
            return None;
        }
        let mut usage = lookup.usage(&node.id);
        usage.to_mut().remove(alloc);
        let capacity = Capacity::of(&node);
        group.ask.fits(&capacity, &usage).ok()?;
        let resources = group.ask.assign(&capacity, &usage, seed).ok()?;
        Some(Placement { node, resources, metrics, preempted: Vec::new() })
    }

    /// Returns the index of the group's cached state, creating it on first use.
    fn group(&mut self, job: &Job, group: &TaskGroup) -> usize {
        let known = |g: &Group| g.name == group.name && g.version == job.version;
        if let Some(at) = self.groups.iter().position(known) {
            return at;
        }
        let created = Group::new(self.source(), job, group, &self.moved);
        self.groups.push(created);
        self.groups.len() - 1
    }

    fn source(&self) -> GroupInputs<'a> {
        GroupInputs {
            lookup: self.lookup,
            config: self.config,
            nodes: self.nodes,
            allocs: self.allocs,
            kind: self.kind,
        }
    }

    fn metrics(&self) -> AllocMetric {
        AllocMetric {
            node_pool: self.pool.clone(),
            nodes_in_pool: self.nodes.in_pool(),
            nodes_available: self.nodes.by_datacenter().clone(),
            ..AllocMetric::default()
        }
    }

    /// Collects scored nodes that have capacity, in no particular order. [`Placer::select_best`]
    /// picks among them.
    fn candidates(
        &mut self,
        group: usize,
        options: &SelectOptions<'_>,
        preemption: PreemptionMode,
        metrics: &mut AllocMetric,
    ) -> Vec<Candidate> {
        let limit = self.groups[group].limit;
        let max_found = limit.min(self.nodes.len());
        self.proposed.reserve(max_found.saturating_sub(self.proposed.len()));
        let (mut found, mut skipped) = (Vec::with_capacity(max_found), Vec::new());
        for _ in 0..self.node_order.len() {
            if found.len() >= limit {
                break;
            }
            let at = self.node_order.next();
            let Some(candidate) = self.candidate(group, at, options, preemption, metrics) else {
                continue;
            };
            if candidate.score.mean() <= 0.0 && skipped.len() < MAX_SKIPPED_NODES {
                skipped.push(candidate);
            } else {
                found.push(candidate);
            }
        }
        let missing = limit.saturating_sub(found.len());
        found.extend(skipped.into_iter().take(missing));
        found
    }

    /// The part of [`Placer::candidate`] that does not concern the use of devices.
    fn score_node(
        &mut self,
        group: usize,
        at: u32,
        options: &SelectOptions<'_>,
        preemption: PreemptionMode,
        metrics: &mut AllocMetric,
    ) -> Option<Candidate> {
        metrics.nodes_evaluated += 1;
        let (nodes, lookup) = (self.nodes, self.lookup);
        let node = nodes.node(at);
        if let Err(reason) = self.check_volumes(node) {
            record_filtered(metrics, node, &reason);
            return None;
        }
        self.proposed(at);
        let Self { groups, cache, proposed, kind, config, removed, preemptor, csi, .. } = self;
        let (group, proposed) = (groups.get_mut(group)?, proposed.get(&at)?);
        if let Err(reason) = group.requirements.allow(nodes, at, cache) {
            record_filtered(metrics, node, reason);
            return None;
        }
        let allowed = group.allows(node, &proposed.job_counts);
        if let Err(reason) = allowed.and_then(|()| csi.allow(&group.csi, node, removed)) {
            record_filtered(metrics, node, &reason);
            return None;
        }
        let capacity = nodes.capacity(at);
        let (taken, preempted) = match group.ask.fits(capacity, &proposed.usage) {
            Ok(taken) => (taken, Vec::new()),
            Err(shortage) => {
                let found = (preemption == PreemptionMode::Enabled).then(|| {
                    let mut others = lookup.allocs_on(&node.id);
                    others.retain(|alloc| !removed.contains(&alloc.id));
                    let preemptor = (&preemptor.0, preemptor.1);
                    preempt::victims(&group.ask, capacity, &proposed.usage, &others, preemptor)
                });
                let Some(victims) = found.flatten() else {
                    record_exhausted(metrics, node, &shortage, lookup);
                    return None;
                };
                // As in Nomad, preempted allocations still count towards the bin-packing score.
                let (usage, sum) = (&proposed.usage, group.ask.sum());
                (
                    PeakResources { cpu: usage.cpu + sum.cpu, memory: usage.memory + sum.memory },
                    victims,
                )
            }
        };
        let mut score = Score::default();
        let algorithm = config.scheduler_algorithm;
        score.count("binpack", rank::packing(algorithm, capacity, taken));
        match kind {
            JobType::System | JobType::Sysbatch => {}
            JobType::Service | JobType::Batch => {
                group.rank(node, &proposed.job_counts, options, cache, &mut score);
            }
        }
        if !preempted.is_empty() {
            score.count("preemption", preempt::score(&preempted));
        }
        Some(Candidate { at, score, preempted })
    }

    /// Picks the highest-scoring candidate on which ports and cores can be assigned.
    fn select_best(
        &mut self,
        group: usize,
        mut candidates: Vec<Candidate>,
        metrics: &mut AllocMetric,
    ) -> Option<Placement> {
        let mut order: Vec<usize> = (0..candidates.len()).collect();
        // The sort is stable, so the first candidate found wins a tie.
        order.sort_by(|a, b| candidates[*b].score.mean().total_cmp(&candidates[*a].score.mean()));
        let explain = |i: &usize| {
            let candidate = &candidates[*i];
            candidate.score.explain(self.nodes.id(candidate.at))
        };
        metrics.score_meta_data = order.iter().take(MAX_REPORTED_SCORES).map(explain).collect();
        for best in order {
            let at = candidates[best].at;
            let preempted = std::mem::take(&mut candidates[best].preempted);
            let mut usage = Cow::Borrowed(&*self.proposed.get(&at)?.usage);
            for alloc in &preempted {
                usage.to_mut().remove(alloc);
            }
            let ask = &self.groups[group].ask;
            match ask.assign(self.nodes.capacity(at), &usage, &mut self.seed) {
                Ok(mut resources) => {
                    let Ok(devices) = self.pick_devices(group, at, &preempted) else { continue };
                    devices.write_to(&mut resources);
                    for alloc in &preempted {
                        self.evict(alloc);
                    }
                    let node = Arc::clone(self.nodes.node(at));
                    let metrics = std::mem::take(metrics);
                    return Some(Placement { node, resources, metrics, preempted });
                }
                Err(shortage) => {
                    record_exhausted(metrics, self.nodes.node(at), &shortage, self.lookup);
                }
            }
        }
        None
    }

    /// Returns, for each checked class, whether any group found it feasible, and whether any
    /// constraint escapes classes.
    pub fn eligibility(&self) -> (BTreeMap<String, bool>, bool) {
        let mut classes = BTreeMap::new();
        for (class, feasible) in self.groups.iter().flat_map(|g| g.requirements.classes()) {
            let name = self.nodes.class_name(class).to_owned();
            *classes.entry(name).or_insert(false) |= feasible;
        }
        (classes, self.groups.iter().any(|g| !g.csi.is_empty() || g.requirements.escapes()))
    }
}
