//! The host volume rules that depend on the allocation being placed, or on other allocations.
//!
//! - A `volume` block with `per_alloc` selects its volume by the allocation's index.
//! - A dynamic volume must be in the job's namespace, ready, and allow the requested modes.
//! - With `sticky`, a group returns to the volumes that it has claimed before it takes another.
//! - A Docker named volume ties its users to the node that has it, or is about to create it. Only a
//!   group whose instances cannot share a node creates further copies.
//! - The volume of an image ties its one instance to a node, once it exists.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::host_volume::{HostVolume, VolumeState};
use stead_model::named_volume::Backing;
use stead_model::volume_claim::VolumeClaims;
use stead_model::volume_use::{NamedVolumeUser, VolumeUse, needs_own_copies};
use stead_model::{Allocation, Job, JobType, Node, NodeId, TaskGroup, image_volume};

use super::Placer;
use super::group::count_of;
use crate::volume_claims::{MISSING_VOLUME, NAMED_VOLUME, STICKY_VOLUME, instance};

/// The host volumes of one evaluation. Nothing is read for a job that cannot have any.
#[derive(Debug, Default)]
pub(super) struct HostVolumes {
    /// The dynamic volumes of the job's namespace.
    records: Option<Vec<HostVolume>>,
    /// Read only if the job mounts a named volume that does not exist.
    named_users: Option<Vec<NamedVolumeUser>>,
    /// The uses of the allocations that the plan places.
    planned: Vec<(NodeId, VolumeUse)>,
    /// The allocation being placed. `None` if it has no volumes, and during an in-place update.
    pub(super) selected: Option<Selected>,
}

#[derive(Debug)]
pub(super) struct Selected {
    group: String,
    needs_own_copies: bool,
    /// Each use, with the nodes of the sticky volumes that the allocation must choose from.
    uses: Vec<(VolumeUse, Vec<NodeId>)>,
}

impl HostVolumes {
    fn records(&self) -> &[HostVolume] {
        self.records.as_deref().unwrap_or_default()
    }
}

impl Placer<'_> {
    /// Selects the volumes of the allocation `name` for the following placement.
    pub(crate) fn select_volumes(
        &mut self,
        job: &Job,
        group: &TaskGroup,
        name: &str,
        previous: Option<&Allocation>,
    ) {
        self.host_volumes.selected = None;
        let mut uses = VolumeUse::of_instance(job, group, instance(name));
        uses.extend(self.image_volumes(job, group, instance(name)));
        if uses.is_empty() {
            return;
        }
        let (lookup, volumes) = (self.lookup, &mut self.host_volumes);
        let records = volumes.records.get_or_insert_with(|| lookup.host_volumes(&job.namespace));
        let is_new = |used: &VolumeUse| {
            used.is_pinned_by_name() && !records.iter().any(|volume| used.selects(volume))
        };
        if volumes.named_users.is_none() && uses.iter().any(is_new) {
            volumes.named_users = Some(lookup.named_volume_users(&job.namespace));
        }
        let with_claims = |used: VolumeUse| {
            let nodes = self.claimed_nodes(job, group, &used, name, previous);
            (used, nodes)
        };
        self.host_volumes.selected = Some(Selected {
            group: group.name.clone(),
            needs_own_copies: needs_own_copies(job, group),
            uses: uses.into_iter().map(with_claims).collect(),
        });
    }

    /// Returns the existing volumes of images that tie an instance to their node.
    fn image_volumes(&mut self, job: &Job, group: &TaskGroup, index: u64) -> Vec<VolumeUse> {
        let (lookup, mut uses) = (self.lookup, Vec::new());
        for task in group.tasks.iter().filter(|it| image_volume::is_kept(job, group, it, true)) {
            if !image_volume::choice(job, group, task)
                .unwrap_or_else(|| lookup.pins_image_volumes())
            {
                continue;
            }
            let records = &mut self.host_volumes.records;
            let records = records.get_or_insert_with(|| lookup.host_volumes(&job.namespace));
            let name = image_volume::name(job, &group.name, &task.name, index);
            let is_data = |volume: &HostVolume| {
                lookup
                    .node(&volume.node_id)
                    .is_none_or(|it| !image_volume::is_unchanged(volume, &it))
            };
            let has_data = records.iter().any(|volume| volume.name == name && is_data(volume));
            if has_data || image_volume::choice(job, group, task).is_none() {
                records.retain(|volume| volume.name != name || is_data(volume));
            }
            if records.iter().any(|volume| volume.name == name) {
                uses.push(VolumeUse { name, writes: true, request: None, backing: Backing::Local });
            }
        }
        uses
    }

    /// Records that the selected allocation is placed on `node`.
    pub(crate) fn take_volumes(&mut self, node: &NodeId) {
        let uses = self.host_volumes.selected.take().into_iter().flat_map(|one| one.uses);
        self.host_volumes.planned.extend(uses.map(|(used, _)| (node.clone(), used)));
    }

    /// Returns the node of the allocation's own sticky volume, or else those of the claimed volumes
    /// that no instance of the group uses.
    fn claimed_nodes(
        &self,
        job: &Job,
        group: &TaskGroup,
        used: &VolumeUse,
        name: &str,
        previous: Option<&Allocation>,
    ) -> Vec<NodeId> {
        if !used.is_sticky() {
            return Vec::new();
        }
        let owner = VolumeClaims::owner(job);
        let mut unused = Vec::new();
        for claim in self.lookup.task_group_claims(&job.namespace) {
            // The claims of a group that is no longer in the job pass to the others.
            let is_own = claim.job_id == *owner.id
                && claim.volume_name == used.name
                && (claim.task_group_name == group.name
                    || job.group(&claim.task_group_name).is_none());
            let mut records = self.host_volumes.records().iter();
            let Some(volume) = records.find(|one| is_own && one.id == claim.volume_id) else {
                continue;
            };
            let node = volume.node_id.clone();
            if previous.is_some_and(|old| old.node_id == node)
                || self.lookup.alloc(&claim.alloc_id).is_some_and(|last| last.name == name)
            {
                return vec![node];
            }
            if !self.runs_group(&node, &group.name) {
                unused.push(node);
            }
        }
        unused
    }

    /// Whether the node has an allocation of `group` with the plan applied.
    fn runs_group(&self, node: &NodeId, group: &str) -> bool {
        let present = self.present.get(node).map_or(0, |counts| count_of(counts, group));
        let moved = self.moved.get(node).map_or(0, |(_, counts)| count_of(counts, group));
        present + moved > 0
    }

    /// Checks a node for the selected allocation. The error is the reason shown in placement metrics.
    pub(super) fn check_volumes(&self, node: &Node) -> Result<(), String> {
        if let Some(selected) = &self.host_volumes.selected {
            for (used, claimed) in &selected.uses {
                if let Some(first) = claimed.first().filter(|_| !claimed.contains(&node.id)) {
                    return Err(self.elsewhere(STICKY_VOLUME, used, first));
                }
                let checked = if used.request.is_some() {
                    self.check_block(used, node)
                } else {
                    self.check_location(selected, used, node)?;
                    self.check_named(used, node)
                };
                checked.map_err(|detail| format!("{MISSING_VOLUME}: {}{detail}", used.name))?;
            }
        }
        let required = self.required_nodes.iter().find(|one| one.node != node.id);
        required.map_or(Ok(()), |required| Err(required.reason.clone()))
    }

    /// Checks the volume of a `volume` block. The error follows the volume's name.
    fn check_block(&self, used: &VolumeUse, node: &Node) -> Result<(), String> {
        let Some(request) = &used.request else { return Ok(()) };
        let located = used.locate(node, &self.preemptor.0.namespace);
        let Some((_, info)) = located.filter(|(_, info)| request.read_only || !info.read_only)
        else {
            // `Requirements` reports other missing volumes, after the job's constraints.
            return if request.per_alloc { Err(String::new()) } else { Ok(()) };
        };
        if info.id.is_empty() {
            let reason = " (`sticky` needs a dynamic host volume)";
            return if request.sticky { Err(reason.to_owned()) } else { Ok(()) };
        }
        let volume = self.host_volumes.records().iter().find(|volume| volume.id == info.id);
        let volume = volume.ok_or(" (not in the job's namespace)")?;
        if volume.state != VolumeState::Ready {
            return Err(format!(" ({})", volume.state.as_str()));
        }
        used.check_capability(volume).map_err(|reason| format!(" ({reason})"))?;
        self.check_writers(used, node)
    }

    /// Checks a named volume. The error follows the volume's name.
    fn check_named(&self, used: &VolumeUse, node: &Node) -> Result<(), String> {
        let namesakes = || self.host_volumes.records().iter().filter(|one| one.name == used.name);
        if namesakes().next().is_some() && !namesakes().any(HostVolume::is_named) {
            return Err(" (not a Docker named volume; mount it with a `volume` block)".to_owned());
        }
        self.check_writers(used, node)
    }

    /// Enforces `single-node-single-writer`. A stopping allocation does not count, because the node
    /// delays the new one until it has exited.
    fn check_writers(&self, used: &VolumeUse, node: &Node) -> Result<(), String> {
        let mut planned = self.host_volumes.planned.iter().filter(|(at, _)| *at == node.id);
        if planned.any(|(_, other)| used.conflicts_with(other)) {
            return Err(" (it allows one writer)".to_owned());
        }
        let writer = self.lookup.allocs_on(&node.id).into_iter().find(|other| {
            other.namespace == *self.preemptor.0.namespace
                && !other.is_terminal()
                && !self.removed.contains(&other.id)
                && VolumeUse::of_alloc(other).iter().any(|theirs| used.conflicts_with(theirs))
        });
        writer.map_or(Ok(()), |other| {
            Err(format!(" (it allows one writer, which is job `{}`)", other.job_id))
        })
    }

    /// Keeps the user of a named volume on a node that has it.
    fn check_location(
        &self,
        selected: &Selected,
        used: &VolumeUse,
        node: &Node,
    ) -> Result<(), String> {
        if !used.is_pinned_by_name() || matches!(self.kind, JobType::System | JobType::Sysbatch) {
            return Ok(());
        }
        let holders = self.holders(used);
        let may_copy = selected.needs_own_copies && !image_volume::is_name(&used.name);
        let is_free = |id: &NodeId| !may_copy || !self.runs_group(id, &selected.group);
        match holders.iter().find(|id| is_free(id)) {
            Some(holder) if !holders.contains(&&node.id) => {
                Err(self.elsewhere(NAMED_VOLUME, used, holder))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the nodes that have a named volume, or else those that are about to create it.
    fn holders(&self, used: &VolumeUse) -> Vec<&NodeId> {
        let volumes = &self.host_volumes;
        let records = volumes.records().iter().filter(|volume| used.selects(volume));
        let mut nodes: Vec<&NodeId> = records.map(|volume| &volume.node_id).collect();
        if nodes.is_empty() {
            let users = volumes.named_users.iter().flatten().filter(|user| user.name == used.name);
            let users = users.filter(|user| !self.removed.contains(&user.alloc_id));
            nodes.extend(users.map(|user| &user.node_id));
        }
        if nodes.is_empty() {
            let planned = volumes.planned.iter().filter(|(_, other)| other.is_pinned_by_name());
            nodes.extend(planned.filter(|(_, other)| other.name == used.name).map(|(at, _)| at));
        }
        nodes
    }

    fn elsewhere(&self, reason: &str, used: &VolumeUse, id: &NodeId) -> String {
        let node = self.lookup.node(id);
        let name = node.as_ref().map_or("a removed node", |node| node.name.as_str());
        format!("{reason}: `{}` on {name} ({})", used.name, id.short())
    }
}
