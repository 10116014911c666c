//! Checks the CSI volumes of a placement: the volume, its plugin on the node, and its other users.
//!
//! An allocation that is stopping does not count as a user. Its successor is placed at once, and the
//! leader holds back its claim until the volume is released.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_model::csi::{self, NodeInfo, Plugin, PluginInfo, Usage, Volume};
use stead_model::hash::HashSet;
use stead_model::reason::{Filter, FilterKind};
use stead_model::volume::VolumeRequest;
use stead_model::{AllocId, AllocMetric, Allocation, Node, NodeId, TaskGroup};

use super::input::Lookup;
use crate::volume_claims::instance;

/// Failure text for a node outside the volume's topologies. Nomad's.
const WRONG_TOPOLOGY: &str = "did not meet topology requirement";
/// Part of the failure text for a node without the plugin. Nomad's.
const MISSING_PLUGIN: &str = "is missing from client";

/// A volume with its plugin's health, and the allocations that request it.
#[derive(Debug)]
struct KnownVolume {
    volume: Volume,
    users: Vec<(AllocId, Usage)>,
}

/// The use of a volume by an allocation that this plan places.
#[derive(Debug)]
struct PlannedUse {
    node: NodeId,
    volume_id: String,
    usage: Usage,
}

/// The CSI volumes of one evaluation. Nothing is read for a job without them.
#[derive(Debug)]
pub(crate) struct CsiVolumes<'a> {
    lookup: &'a dyn Lookup,
    namespace: String,
    /// Index of the allocation being placed. `None` during an in-place update, which keeps its claims.
    pub(crate) instance: Option<u64>,
    volumes: BTreeMap<String, Option<Arc<KnownVolume>>>,
    plugins: BTreeMap<String, Option<Plugin>>,
    planned: Vec<PlannedUse>,
}

impl<'a> CsiVolumes<'a> {
    pub(crate) fn new(lookup: &'a dyn Lookup, namespace: &str) -> Self {
        Self {
            lookup,
            namespace: namespace.to_owned(),
            instance: Some(0),
            volumes: BTreeMap::new(),
            plugins: BTreeMap::new(),
            planned: Vec::new(),
        }
    }

    /// Selects the `per_alloc` volumes of the allocation `name`.
    pub(crate) fn select(&mut self, name: &str) {
        self.instance = Some(instance(name));
    }

    /// Records the volumes of the new allocation `name`.
    pub(crate) fn take(&mut self, group: Option<&TaskGroup>, name: &str, node: &NodeId) {
        for request in group.into_iter().flat_map(csi::requests) {
            let (volume_id, usage) = (csi::volume_id(request, instance(name)), Usage::of(request));
            self.planned.push(PlannedUse { node: node.clone(), volume_id, usage });
        }
    }

    /// Checks a node for the selected allocation. `removed` are the allocations that the plan stops.
    /// The error is the reason shown in placement metrics.
    pub(crate) fn allow(
        &mut self,
        requests: &[VolumeRequest],
        node: &Node,
        removed: &HashSet<AllocId>,
    ) -> Result<(), String> {
        let Some(instance) = self.instance else { return Ok(()) };
        let ids = || requests.iter().map(|request| csi::volume_id(request, instance));
        for (request, id) in requests.iter().zip(ids()) {
            let known = self.volume(&id).ok_or_else(|| format!("missing CSI Volume {id}"))?;
            let info = node_plugin(&known.volume, node)?;
            if self.exceeds_limit(&known.volume.plugin_id, &info, node, ids(), removed) {
                return Err(format!(
                    "CSI plugin {} has the maximum number of volumes on client {}",
                    known.volume.plugin_id, node.id
                ));
            }
            self.check_usage(&known, Usage::of(request), removed)?;
        }
        Ok(())
    }

    fn volume(&mut self, id: &str) -> Option<Arc<KnownVolume>> {
        if let Some(known) = self.volumes.get(id) {
            return known.clone();
        }
        let known = self.read_volume(id).map(Arc::new);
        self.volumes.insert(id.to_owned(), known.clone());
        known
    }

    fn read_volume(&mut self, id: &str) -> Option<KnownVolume> {
        let lookup = self.lookup;
        let volume = lookup.csi_volume(&self.namespace, id)?;
        let plugin = self.plugins.entry(volume.plugin_id.clone());
        let plugin = plugin.or_insert_with_key(|id| lookup.csi_plugin(id)).as_ref();
        // Allocations that have not claimed the volume yet are on the plugin's nodes.
        let nodes = plugin.into_iter().flat_map(|plugin| plugin.nodes.keys());
        let nodes: BTreeSet<&NodeId> = nodes.chain(volume.attachments.keys()).collect();
        let mut users = Vec::new();
        for alloc in nodes.into_iter().flat_map(|node| lookup.allocs_on(node)) {
            if !alloc.is_terminal() && alloc.namespace == self.namespace {
                let own = csi::requested_volumes(&alloc).filter(|(requested, _)| requested == id);
                users.extend(own.map(|(_, usage)| (alloc.id.clone(), usage)));
            }
        }
        Some(KnownVolume { volume: volume.with_status(plugin), users })
    }

    /// Whether the volumes `wanted` would exceed the plugin's limit on the node.
    fn exceeds_limit(
        &self,
        plugin: &str,
        info: &NodeInfo,
        node: &Node,
        wanted: impl Iterator<Item = String>,
        removed: &HashSet<AllocId>,
    ) -> bool {
        let Ok(limit @ 1..) = usize::try_from(info.max_volumes) else { return false };
        let planned = self.planned.iter().filter(|one| one.node == node.id);
        let own = wanted.chain(planned.map(|one| one.volume_id.clone()));
        let mut used: BTreeSet<(String, String)> =
            own.map(|id| (self.namespace.clone(), id)).collect();
        for alloc in self.lookup.allocs_on(&node.id) {
            if !alloc.is_terminal() && !removed.contains(&alloc.id) {
                used.extend(
                    csi::requested_volumes(&alloc).map(|(id, _)| (alloc.namespace.clone(), id)),
                );
            }
        }
        let is_counted = |(namespace, id): &&(String, String)| {
            self.lookup.csi_volume(namespace, id).is_some_and(|volume| volume.plugin_id == plugin)
        };
        used.len() > limit && used.iter().filter(is_counted).count() > limit
    }

    /// Checks the volume's health, capabilities and free claims. The texts are Nomad's.
    fn check_usage(
        &self,
        KnownVolume { volume, users }: &KnownVolume,
        usage: Usage,
        removed: &HashSet<AllocId>,
    ) -> Result<(), String> {
        let id = &volume.id;
        let running = users.iter().filter(|(alloc, _)| !removed.contains(alloc));
        let planned = self.planned.iter().filter(|one| one.volume_id == *id).map(|one| one.usage);
        let mut others = running.map(|(_, usage)| *usage).chain(planned);
        let is_taken = others.any(|other| other.conflicts_with(usage));
        let is_writable =
            volume.requested_capabilities.iter().any(|one| one.access_mode.is_writable());
        if !usage.writes() && (!volume.schedulable || is_taken) {
            return Err(format!(
                "CSI volume {id} is unschedulable or has exhausted its available reader claims"
            ));
        }
        if usage.writes() && !(volume.schedulable && is_writable) {
            return Err(format!("CSI volume {id} is unschedulable or is read-only"));
        }
        if let Some(reason) = volume.missing_capability(usage.capability) {
            return Err(reason);
        }
        if is_taken {
            return Err(format!("CSI volume {id} has exhausted its available writer claims"));
        }
        Ok(())
    }
}

/// Returns the node plugin that would publish `volume` on `node`.
fn node_plugin(volume: &Volume, node: &Node) -> Result<NodeInfo, String> {
    let (plugin, client) = (&volume.plugin_id, &node.id);
    let report = PluginInfo::node_plugin(node, plugin)
        .ok_or_else(|| format!("CSI plugin {plugin} {MISSING_PLUGIN} {client}"))?;
    let info = (report.node_info.filter(|_| report.healthy))
        .ok_or_else(|| format!("CSI plugin {plugin} is unhealthy on client {client}"))?;
    if volume.is_accessible_from(&info) { Ok(info) } else { Err(WRONG_TOPOLOGY.to_owned()) }
}

/// Whether a volume keeps a system job from a node that should run it. A node without the plugin, or
/// outside the volume's topologies, is skipped like one that fails a constraint.
pub(crate) fn is_placement_failure(metrics: &AllocMetric) -> bool {
    metrics.constraint_filtered.keys().any(|reason| {
        Filter::of(reason).kind == FilterKind::Csi && !reason.contains(MISSING_PLUGIN)
    })
}

/// Returns a volume that two versions of the group must not use at once, if any.
pub(crate) fn exclusive_volume(group: &TaskGroup) -> Option<&str> {
    let is_exclusive = |usage: Usage| usage.writes() || usage.conflicts_with(usage);
    let mut requests = csi::requests(group);
    requests.find(|request| is_exclusive(Usage::of(request))).map(|request| request.source.as_str())
}

/// Whether the successor of `old` should prefer its node, to which a volume is already attached.
pub(crate) fn keeps_attachment(old: &Allocation) -> bool {
    !old.is_terminal()
        && csi::requested_volumes(old)
            .any(|(_, usage)| !usage.capability.access_mode.is_multi_node())
}
