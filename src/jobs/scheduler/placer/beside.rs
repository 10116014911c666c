//! Places an allocation on the node of the one that it will take over from.
//! Pure: no I/O, clock or randomness.

use stead_model::{AllocMetric, Allocation, Job, Port, TaskGroup};

use super::{Placement, Placer, PreemptionMode, SelectOptions};

impl Placer<'_> {
    /// Tries to place `group` beside `old`, with `extra_ports` as additional dynamic ports. The node
    /// needs capacity for both, but `old` does not block its static ports or count towards
    /// `distinct_hosts`.
    pub(crate) fn place_beside(
        &mut self,
        job: &Job,
        group: &TaskGroup,
        old: &Allocation,
        extra_ports: &[Port],
    ) -> Result<Placement, Box<AllocMetric>> {
        let mut metrics = self.metrics();
        let Some(at) = self.nodes.place(&old.node_id) else { return Err(Box::new(metrics)) };
        let group = self.group(job, group);
        let extended = self.groups[group].ask.with_dynamic_ports(extra_ports);
        let ask = std::mem::replace(&mut self.groups[group].ask, extended);
        let mut held = old.allocated_resources.clone();
        held.shared.ports.retain(|port| old.static_ports().all(|shared| shared != port));
        self.leave(old);
        self.proposed(at).usage.to_mut().claim(&old.id, &held);

        let options = SelectOptions::default();
        let found = self.candidate(group, at, &options, PreemptionMode::Disabled, &mut metrics);
        let placed = found.and_then(|found| self.select_best(group, vec![found], &mut metrics));

        self.proposed(at).usage.to_mut().remove(old);
        self.stay(old);
        self.groups[group].ask = ask;
        placed.ok_or_else(|| Box::new(self.groups[group].explain(metrics)))
    }
}
