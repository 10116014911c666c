//! The placer's accounting of devices. Unlike other resources, their use is not summed per node: it
//! is read from the node's allocations, and only for a group that requests devices.
//!
//! Pure: no I/O, clock or randomness.

use std::sync::Arc;

use stead_model::device::DeviceUse;
use stead_model::{AllocId, AllocMetric, AllocatedResources, Allocation, NodeId};

use super::explain::record_device_shortage;
use super::{Candidate, Placer, PreemptionMode, SelectOptions};
use crate::device::{self, Assignment, Holder, Shortage};
use crate::preempt;

impl Placer<'_> {
    /// Scores a node, or records in `metrics` why it was rejected.
    pub(super) fn candidate(
        &mut self,
        group: usize,
        at: u32,
        options: &SelectOptions<'_>,
        preemption: PreemptionMode,
        metrics: &mut AllocMetric,
    ) -> Option<Candidate> {
        let mut found = self.score_node(group, at, options, preemption, metrics)?;
        if self.groups[group].devices.is_empty() {
            return Some(found);
        }
        let mut result = self.pick_devices(group, at, &found.preempted);
        if result.is_err()
            && preemption == PreemptionMode::Enabled
            && let Some(victims) = self.victims_for_devices(group, at, &found.preempted)
        {
            if found.preempted.is_empty() {
                found.score.count("preemption", preempt::score(&victims));
            }
            result = self.pick_devices(group, at, &victims);
            found.preempted = victims;
        }
        match result {
            Ok(assignment) => {
                if let Some(score) = assignment.score() {
                    found.score.count("devices", score);
                }
                Some(found)
            }
            Err(shortage) => {
                record_device_shortage(metrics, self.nodes.node(at), &shortage, self.lookup);
                None
            }
        }
    }

    /// Picks the group's devices on a node, as if `evicted` had left it.
    pub(super) fn pick_devices(
        &mut self,
        group: usize,
        at: u32,
        evicted: &[Arc<Allocation>],
    ) -> Result<Assignment, Shortage> {
        if self.groups[group].devices.is_empty() {
            return Ok(Assignment::default());
        }
        let node = self.nodes.node(at);
        let mut holders = Vec::new();
        for alloc in self.lookup.allocs_on(&node.id) {
            if !self.removed.contains(&alloc.id) && evicted.iter().all(|one| one.id != alloc.id) {
                let holder = |used| Holder { alloc: alloc.id.clone(), used };
                holders.extend(DeviceUse::of(&alloc).into_iter().map(holder));
            }
        }
        holders.extend(self.taken_devices.get(&node.id).into_iter().flatten().cloned());
        device::assign(&self.groups[group].devices, node, &holders, &mut self.cache)
    }

    /// Records the devices of an allocation that this plan places.
    pub(super) fn take_devices(
        &mut self,
        node: &NodeId,
        group: &str,
        alloc: &AllocId,
        resources: &AllocatedResources,
    ) {
        // The plan may place several versions of the group. If they differ, the use is a reservation.
        let borrows = |task: &str| {
            self.groups.iter().filter(|one| one.name == group).all(|version| {
                version.devices.iter().any(|one| one.task == task && one.borrowed.is_some())
            })
        };
        for used in DeviceUse::all(resources, borrows) {
            let holder = Holder { alloc: alloc.clone(), used };
            self.taken_devices.entry(node.clone()).or_default().push(holder);
        }
    }

    /// Extends `evicted` until the group's devices are free, and drops the victims that this makes
    /// unnecessary. Returns `None` if that is impossible, or if stopping allocations will free them.
    fn victims_for_devices(
        &mut self,
        group: usize,
        at: u32,
        evicted: &[Arc<Allocation>],
    ) -> Option<Vec<Arc<Allocation>>> {
        let mut others = self.lookup.allocs_on(self.nodes.id(at));
        others.retain(|alloc| !self.removed.contains(&alloc.id));
        let stopping = others.iter().filter(|alloc| alloc.is_server_terminal());
        let after_stops: Vec<_> = stopping.chain(evicted).cloned().collect();
        if self.pick_devices(group, at, &after_stops).is_ok() {
            return None;
        }
        others.retain(|alloc| preempt::may_evict(alloc, (&self.preemptor.0, self.preemptor.1)));
        others.sort_by_key(|alloc| preempt::priority_of(alloc));
        let mut victims = evicted.to_vec();
        while let Err(shortage) = self.pick_devices(group, at, &victims) {
            let next = others.iter().find(|alloc| shortage.holders.contains(&alloc.id))?;
            victims.push(Arc::clone(next));
        }
        victims.sort_by_key(|alloc| preempt::priority_of(alloc));
        for spared in (0..victims.len()).rev() {
            let mut rest = victims.clone();
            rest.remove(spared);
            let mut usage = self.proposed(at).usage.clone().into_owned();
            for alloc in &rest {
                usage.remove(alloc);
            }
            if self.groups[group].ask.fits(self.nodes.capacity(at), &usage).is_ok()
                && self.pick_devices(group, at, &rest).is_ok()
            {
                victims = rest;
            }
        }
        Some(victims)
    }
}
