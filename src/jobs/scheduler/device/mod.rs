//! Matches a group's device requests against a node, and picks the instances.
//!
//! A node without enough matching instances is infeasible. One whose instances are unhealthy or in
//! use is exhausted, so the evaluation blocks until that changes. `stead_model::device` has the
//! rule for concurrent use.
//!
//! Pure: no I/O, clock or randomness.

mod compare;

pub use compare::Located;
use stead_model::device::{DeviceUse, GpuSelection, NVIDIA_GPU};
use stead_model::resources::{AllocatedDevice, RequestedDevice};
use stead_model::{AllocId, AllocatedResources, Node, TaskGroup};

use super::constraint::ConstraintCache;
use super::input::NodeSet;

/// One task's request for devices.
#[derive(Debug, Clone)]
pub struct DeviceRequest {
    /// Task name.
    pub task: String,
    /// The `device` block, or its equivalent for borrowed GPUs.
    pub block: RequestedDevice,
    /// Set if the task borrows GPUs.
    pub borrowed: Option<GpuSelection>,
}

impl DeviceRequest {
    /// Returns the requests of `group`. A block with `count = 0` requests nothing.
    pub fn all(group: &TaskGroup) -> Vec<Self> {
        let mut all = Vec::new();
        for task in &group.tasks {
            let request = |block, borrowed| Self { task: task.name.clone(), block, borrowed };
            let blocks = task.resources.devices.iter().filter(|block| block.count > 0);
            all.extend(blocks.map(|block| request(block.clone(), None)));
            if let Some(selection) = GpuSelection::of(task) {
                let name = NVIDIA_GPU.to_owned();
                let block = RequestedDevice { name, count: 1, ..RequestedDevice::default() };
                all.push(request(block, Some(selection)));
            }
        }
        all
    }

    /// Returns the instances on `node` that have the requested name.
    pub fn named<'a>(&self, node: &'a Node) -> Vec<Located<'a>> {
        let groups = node.node_resources.devices.iter();
        let groups = groups.filter(|group| group.is_named(&self.block.name));
        let locate = |group: &'a stead_model::node::NodeDevice| {
            group.parsed_instances().map(move |instance| Located { node, group, instance })
        };
        groups.flat_map(locate).collect()
    }

    /// Returns the instances on `node` that meet the request, whatever their health and use.
    pub fn matching<'a>(&self, node: &'a Node, cache: &mut ConstraintCache) -> Vec<Located<'a>> {
        let mut found = self.named(node);
        for one in &self.block.constraints {
            found.retain(|device| device.holds([&one.left, &one.operator, &one.right], cache));
        }
        if let Some(GpuSelection::Named(names)) = &self.borrowed {
            found.retain(|device| names.iter().any(|name| device.instance.is_named(name)));
            if !names.iter().all(|name| found.iter().any(|device| device.instance.is_named(name))) {
                found.clear();
            }
        }
        found
    }

    /// Whether `node` has enough matching instances.
    pub fn is_feasible(&self, node: &Node, cache: &mut ConstraintCache) -> bool {
        self.matching(node, cache).len() >= self.count()
    }

    fn count(&self) -> usize {
        usize::try_from(self.block.count).unwrap_or(usize::MAX)
    }

    /// Sums the weights of the affinities that `device` matches.
    fn weight(&self, device: &Located<'_>, cache: &mut ConstraintCache) -> i64 {
        let affinities = self.block.affinities.iter();
        let met =
            affinities.filter(|one| device.holds([&one.left, &one.operator, &one.right], cache));
        met.map(|one| i64::from(one.weight)).sum()
    }
}

/// Whether `group` requests devices that none of `nodes` has.
pub(crate) fn are_missing_everywhere(group: &TaskGroup, nodes: &NodeSet) -> bool {
    let mut cache = ConstraintCache::default();
    DeviceRequest::all(group).iter().any(|request| {
        let mut positions = (0..).take(nodes.len());
        !positions.any(|at| request.is_feasible(nodes.node(at), &mut cache))
    })
}

/// An allocation's use of a device.
#[derive(Debug, Clone)]
pub(crate) struct Holder {
    pub alloc: AllocId,
    pub used: DeviceUse,
}

/// The instances chosen for one allocation.
#[derive(Debug, Default)]
pub(crate) struct Assignment {
    /// Task names, each with one instance.
    picks: Vec<(String, AllocatedDevice)>,
    /// Weights of the matched affinities, and the magnitudes of all.
    weights: (f64, f64),
}

impl Assignment {
    /// Returns the score of the device affinities from -1 to 1, or `None` if there are none.
    pub(crate) fn score(&self) -> Option<f64> {
        let (met, all) = self.weights;
        (all > 0.0).then(|| met / all)
    }

    /// Adds the instances to the resources of their tasks.
    pub(crate) fn write_to(self, resources: &mut AllocatedResources) {
        for (task, pick) in self.picks {
            let Some(task) = resources.tasks.get_mut(&task) else { continue };
            let is_same = |other: &&mut AllocatedDevice| {
                (&other.vendor, &other.kind, &other.name) == (&pick.vendor, &pick.kind, &pick.name)
            };
            match task.devices.iter_mut().find(is_same) {
                Some(known) => known.device_ids.extend(pick.device_ids),
                None => task.devices.push(pick),
            }
        }
    }

    /// Returns the tasks of this allocation that have the instance.
    fn users<'a>(&'a self, id: &'a String) -> impl Iterator<Item = &'a String> {
        self.picks
            .iter()
            .filter(move |(_, pick)| pick.device_ids.contains(id))
            .map(|(task, _)| task)
    }
}

/// A request that cannot be met now.
#[derive(Debug)]
pub(crate) struct Shortage {
    /// The dimension for placement metrics.
    pub dimension: String,
    /// Allocations that use the matching instances.
    pub holders: Vec<AllocId>,
}

/// Picks instances for all `requests` on `node`, where `holders` use some.
pub(crate) fn assign(
    requests: &[DeviceRequest],
    node: &Node,
    holders: &[Holder],
    cache: &mut ConstraintCache,
) -> Result<Assignment, Shortage> {
    let mut open: Vec<_> = requests.iter().map(|one| (one, one.matching(node, cache))).collect();
    // The request with the fewest choices picks first. Borrowers may use the GPUs that other tasks
    // of their allocation reserve, so they pick last.
    open.sort_by_key(|(request, found)| {
        (request.borrowed.is_some(), found.len().saturating_sub(request.count()))
    });
    let mut assignment = Assignment::default();
    for (request, found) in open {
        let chosen = choose(request, &found, holders, &assignment, cache)?;
        let all = request.block.affinities.iter().map(|one| f64::from(one.weight).abs());
        let met: i64 = chosen.iter().map(|(weight, _)| weight).sum();
        let count = i64::try_from(chosen.len()).unwrap_or(i64::MAX).max(1);
        assignment.weights.0 += super::rank::as_f64(met) / super::rank::as_f64(count);
        assignment.weights.1 += all.sum::<f64>();
        for (_, Located { group, instance, .. }) in chosen {
            let pick = AllocatedDevice {
                vendor: group.vendor.clone(),
                kind: group.kind.clone(),
                name: group.name.clone(),
                device_ids: vec![instance.id.clone()],
            };
            assignment.picks.push((request.task.clone(), pick));
        }
    }
    Ok(assignment)
}

/// Returns the best available instances among `found`, each with its affinity weight. Among equals,
/// the least used come first, which spreads tasks over shared GPUs.
fn choose<'a, 'n>(
    request: &DeviceRequest,
    found: &'a [Located<'n>],
    holders: &[Holder],
    own: &Assignment,
    cache: &mut ConstraintCache,
) -> Result<Vec<(i64, &'a Located<'n>)>, Shortage> {
    let is_borrowed = request.borrowed.is_some();
    let (mut free, mut blockers) = (Vec::new(), Vec::new());
    for device in found.iter().filter(|device| device.instance.healthy) {
        let wanted = DeviceUse { id: device.instance.id.clone(), is_borrowed };
        let is_exclusive = !device.instance.shared;
        let before = blockers.len();
        let excluding = holders.iter().filter(|one| is_exclusive && one.used.excludes(&wanted));
        blockers.extend(excluding.map(|one| one.alloc.clone()));
        let is_taken_here = own
            .users(&wanted.id)
            .any(|task| *task == request.task || (is_exclusive && !is_borrowed));
        if blockers.len() == before && !is_taken_here {
            let users = holders.iter().filter(|one| one.used.id == wanted.id).count();
            free.push((
                request.weight(device, cache),
                users + own.users(&wanted.id).count(),
                device,
            ));
        }
    }
    let needed = match &request.borrowed {
        None => request.count(),
        Some(GpuSelection::All) => free.len().max(1),
        Some(GpuSelection::Named(_)) => found.len().max(1),
    };
    if free.len() < needed {
        let name = &request.block.name;
        let unhealthy = found.iter().find(|device| !device.instance.healthy);
        let dimension = match unhealthy.filter(|_| blockers.is_empty()) {
            Some(one) => {
                format!("devices: {name} (unhealthy: {})", one.instance.health_description)
            }
            None => format!("devices: {name}"),
        };
        return Err(Shortage { dimension, holders: blockers });
    }
    free.sort_by_key(|(weight, users, _)| (std::cmp::Reverse(*weight), *users));
    Ok(free.into_iter().take(needed).map(|(weight, _, device)| (weight, device)).collect())
}
