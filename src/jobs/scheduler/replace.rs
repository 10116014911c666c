//! Places the successor of a running allocation with as little downtime as possible.
//!
//! In order of preference, the successor:
//!
//! 1. runs beside the old allocation, and takes over its static ports once it is healthy;
//! 2. pulls its images, and starts once the old allocation has stopped;
//! 3. replaces the old allocation at once, as in Nomad.
//!
//! `reconcile::handover` completes or aborts the first two.
//!
//! Pure: no I/O, clock or randomness.

use std::sync::Arc;

use serde_json::Value;
use stead_model::exposure::PortPolicy;
use stead_model::handover::{self, CANARY_PORT_SUFFIX, Handover, HandoverPhase, OVERLAP_META};
use stead_model::named_volume::Backing;
use stead_model::task_network::{Bridging, TaskNetwork, separates_tasks};
use stead_model::volume_claim::VolumeLocality;
use stead_model::volume_use::VolumeUse;
use stead_model::{
    AllocMetric, Allocation, ClientStatus, Job, NetworkResource, Node, NodeStatus, Port, Task,
    TaskGroup, host_data, host_image, job_meta, project,
};

use super::generic::PlanBuilder;
use super::placer::{Placement, SelectOptions};
use super::reconcile::PlaceRequest;
use super::volume_claims::instance;

const HOST_NETWORKING: &str = "the group uses host networking";

/// A placement, and its relation to the allocation that it replaces.
#[derive(Debug)]
pub(crate) struct Successor {
    pub(crate) placed: Placement,
    /// Set if the old allocation keeps running for now.
    pub(crate) handover: Option<Handover>,
}

impl Successor {
    /// Returns a placement without a handover.
    pub(crate) fn at_once(placed: Placement) -> Self {
        Self { placed, handover: None }
    }
}

type Selection = Result<Successor, Box<AllocMetric>>;

impl PlanBuilder<'_> {
    /// Selects a node for the successor of `old`. Without a handover, the resources of `old` are
    /// released and the caller must stop it. `is_deployed` is whether a deployment tracks the
    /// successor, which a handover needs to end.
    pub(crate) fn select_successor(
        &mut self,
        job: &Job,
        group: &TaskGroup,
        old: &Allocation,
        options: &SelectOptions<'_>,
        is_deployed: bool,
    ) -> Selection {
        let may_wait = is_deployed
            && group.update.as_ref().is_some_and(|update| update.max_parallel > 0)
            && is_serving(old);
        let mut shortage = None;
        if may_wait && needs_overlap(job, group, old) && self.obstacle(job, group, old).is_none() {
            match self.placer.place_beside(job, group, old, &[]) {
                Ok(placed) => return Ok(successor(placed, old, HandoverPhase::Standby)),
                Err(metrics) => shortage = metrics.dimension_exhausted.into_keys().next(),
            }
        }
        self.placer.leave(old);
        let mut placed =
            self.placer.place(job, group, options).inspect_err(|_| self.placer.stay(old))?;
        if let Some(shortage) = shortage {
            let note = format!("{shortage}, to run beside the previous allocation");
            placed.metrics.dimension_exhausted.insert(note, 1);
        }
        if may_wait && self.supports_handover(&placed.node) && needs_pull(group, old, &placed.node)
        {
            // On the same node, the successor takes over the resources.
            if placed.node.id != old.node_id {
                self.placer.stay(old);
            }
            return Ok(successor(placed, old, HandoverPhase::Pulling));
        }
        Ok(Successor::at_once(placed))
    }

    /// Places the successor of a system allocation on the same node, if a handover is possible and
    /// useful. `old` keeps running.
    pub(crate) fn select_system_successor(
        &mut self,
        job: &Job,
        group: &TaskGroup,
        old: &Allocation,
    ) -> Option<Successor> {
        let at = self.input.nodes.place(&old.node_id).filter(|_| is_serving(old))?;
        if needs_overlap(job, group, old)
            && self.obstacle(job, group, old).is_none()
            && let Ok(placed) = self.placer.place_beside(job, group, old, &[])
        {
            return Some(successor(placed, old, HandoverPhase::Standby));
        }
        let node = self.input.nodes.node(at);
        if !self.supports_handover(node) || !needs_pull(group, old, node) {
            return None;
        }
        self.placer.leave(old);
        let placed = self.placer.place_on(job, group, at).inspect_err(|_| self.placer.stay(old));
        Some(successor(placed.ok()?, old, HandoverPhase::Pulling))
    }

    /// Selects a node for a canary: one on which its ports are free, or else the node of the
    /// allocation that it will replace.
    pub(crate) fn select_canary(
        &mut self,
        place: &PlaceRequest,
        group: &TaskGroup,
        options: &SelectOptions<'_>,
    ) -> Selection {
        self.check_canary_address(place, group)?;
        self.check_canary_data(place, group)?;
        let mut metrics = match self.placer.place(&place.job, group, options) {
            Ok(placed) => return Ok(Successor::at_once(placed)),
            Err(metrics) => metrics,
        };
        let is_replaced = |old: &&Arc<Allocation>| {
            old.name == place.name
                && old.version() != place.job.version
                && !old.is_terminal()
                && !self.placer.has_left(&old.id)
                && shares_static_port(group, old)
        };
        let Some(old) = self.input.allocs.iter().find(is_replaced) else { return Err(metrics) };
        let obstacle = match self.obstacle(&place.job, group, old) {
            Some(obstacle) => obstacle,
            None => match self.placer.place_beside(&place.job, group, old, &canary_ports(group)) {
                Ok(placed) => return Ok(successor(placed, old, HandoverPhase::Standby)),
                Err(beside) if beside.nodes_exhausted > 0 => return Err(beside),
                Err(_) => "its node is not eligible for the new version".to_owned(),
            },
        };
        let reason = format!(
            "network: a canary cannot share a static port with the running allocation, because \
             {obstacle}; set `canary = 0`, use a dynamic port or add a node"
        );
        metrics.dimension_exhausted.insert(reason, 1);
        Err(metrics)
    }

    /// Lists the old allocation among the plan's stops without changing it. The state machine then
    /// checks the node's ports and capacity without it, in every release.
    pub(crate) fn keep_until_handover(&mut self, handover: &Handover) {
        let Some(old) = self.input.lookup.alloc(&handover.from) else { return };
        let updates = self.outcome.plan.node_update.entry(old.node_id.clone()).or_default();
        updates.push(Allocation { modify_time: self.now, ..old.detached() });
    }

    fn supports_handover(&self, node: &Node) -> bool {
        self.input.lookup.allows_handovers()
            && node.attributes.contains_key(handover::NODE_ATTRIBUTE)
    }

    /// Returns the reason why the group cannot run beside `old`, if any.
    fn obstacle(&self, job: &Job, group: &TaskGroup, old: &Allocation) -> Option<String> {
        let Some(node) =
            self.input.lookup.node(&old.node_id).filter(|it| self.supports_handover(it))
        else {
            return Some("a server or its node runs an older release".to_owned());
        };
        // Some nodes run all tasks of a mixed group in the host's network, as 0.1.0 did.
        let is_mixed = |group: &TaskGroup| group.bridging() == Bridging::Mixed;
        if (is_mixed(group) && !separates_tasks(&PortPolicy::from_attributes(&node.attributes)))
            || (old.group().is_some_and(is_mixed) && old.network_status.is_none())
        {
            return Some(HOST_NETWORKING.to_owned());
        }
        if let Some(volume) = stead_model::image_volume::of_alloc(old, &node).first() {
            return Some(format!("the group writes to volume `{volume}`"));
        }
        let running = old.job.as_deref().zip(old.group());
        overlap_obstacle(job, group).or_else(|| {
            let (job, group) = running?;
            Some(format!("in the running version {}", overlap_obstacle(job, group)?))
        })
    }

    /// Returns the predecessors of `place` that still run and write one of its shared volumes.
    /// `replaced` is the allocation that the placement would stop.
    ///
    /// A node orders its own allocations, but has no knowledge of those on other nodes.
    pub(crate) fn shared_volume_writer(
        &self,
        place: &PlaceRequest,
        group: &TaskGroup,
        replaced: Option<&Arc<Allocation>>,
    ) -> Option<Arc<Allocation>> {
        let mut volumes = VolumeUse::of_instance(&place.job, group, instance(&place.name));
        volumes.retain(|used| used.writes);
        if volumes.is_empty() {
            return None;
        }
        let writes = |old: &Allocation| {
            let node = self.input.lookup.node(&old.node_id);
            let Some(node) = node.filter(|node| node.status == NodeStatus::Ready) else {
                return false;
            };
            let is_shared = |used: &VolumeUse| {
                let located = used.locate(&node, &old.namespace);
                let locality = located.and_then(|(key, _)| VolumeLocality::of(&node, key));
                used.backing == Backing::Network
                    || (used.backing == Backing::Local && locality == Some(VolumeLocality::Shared))
            };
            let is_common = |used: &VolumeUse| volumes.iter().any(|new| new.name == used.name);
            let uses = VolumeUse::of_alloc(old);
            uses.iter().any(|used| used.writes && is_common(used) && is_shared(used))
        };
        let is_stopping = |old: &&Arc<Allocation>| {
            old.name == place.name && (old.is_server_terminal() || self.placer.has_left(&old.id))
        };
        let mut candidates = self.input.allocs.iter().filter(is_stopping).chain(replaced);
        candidates.find(|old| !old.is_client_terminal() && writes(old)).cloned()
    }
}

/// Whether stopping `old` would interrupt a service.
fn is_serving(old: &Allocation) -> bool {
    old.client_status == ClientStatus::Running
        && !old.is_server_terminal()
        && !stead_model::container::is_idle(old)
        && stead_model::container::summary(&old.task_states) != Some("paused")
}

fn successor(placed: Placement, old: &Allocation, phase: HandoverPhase) -> Successor {
    Successor { placed, handover: Some(Handover { from: old.id.clone(), phase }) }
}

/// Returns the reason why two instances of the group must not run on one node at once, if any.
fn overlap_obstacle(job: &Job, group: &TaskGroup) -> Option<String> {
    if !handover::allows_overlap(job, group) {
        return Some(format!("the job sets `{OVERLAP_META}`"));
    }
    if stead_model::cni::network_name(group.network_mode()).is_some() {
        return Some("the ports of a CNI network cannot be handed over".to_owned());
    }
    if may_bind_host_ports(group) {
        return Some(HOST_NETWORKING.to_owned());
    }
    if let Some((option, _)) = stead_model::fixed_address::written(group).next() {
        return Some(format!("the group sets `{option}`"));
    }
    if let Some(used) = VolumeUse::of_instance(job, group, 0).iter().find(|used| used.writes) {
        let volume = used.request.as_ref().map_or(&used.name, |request| &request.source);
        return Some(format!("the group writes to volume `{volume}`"));
    }
    if let Some(volume) = super::csi::exclusive_volume(group) {
        return Some(format!("the group needs CSI volume `{volume}` for itself"));
    }
    if stead_model::ephemeral_disk::is_sticky(group) {
        return Some("the group has a sticky `ephemeral_disk`".to_owned());
    }
    if let Some(path) = host_data::writable_paths(group).next() {
        return Some(format!("the group writes to host path `{path}`"));
    }
    if let Some(task) = group.tasks.iter().find(|task| task.is_unconfined()) {
        return Some(format!("a `{}` task can write to any host path", task.driver));
    }
    host_data::uses_devices(group).then(|| "the group uses a host device".to_owned())
}

/// Whether a task may listen in the host's network. A task that runs once before or after the main
/// ones, in a group without host ports, is assumed not to.
fn may_bind_host_ports(group: &TaskGroup) -> bool {
    let is_lasting = |task: &Task| task.lifecycle.as_ref().is_none_or(|hook| hook.sidecar);
    let is_on_host = |task: &&Task| group.task_network(task) == TaskNetwork::Host;
    match group.bridging() {
        Bridging::All => false,
        Bridging::None | Bridging::Partial => true,
        Bridging::Mixed => {
            !group.host_port_labels().is_empty()
                || group.tasks.iter().filter(is_on_host).any(is_lasting)
        }
    }
}

fn config_text<'a>(task: &'a Task, key: &str) -> Option<&'a str> {
    task.config.as_ref()?.get(key)?.as_str()
}

fn static_ports(group: &TaskGroup) -> impl Iterator<Item = Port> {
    super::assign::networks(group)
        .into_iter()
        .flat_map(|network: NetworkResource| network.reserved_ports)
}

fn shares_static_port(group: &TaskGroup, old: &Allocation) -> bool {
    static_ports(group)
        .any(|port| old.static_ports().any(|held| i64::from(held.value) == port.value))
}

/// Whether stopping `old` first would interrupt a static port, all instances of a route, or the
/// address of a project's replica.
fn needs_overlap(job: &Job, group: &TaskGroup, old: &Allocation) -> bool {
    // Other values, as in `ingress=true`, are meant for other programs.
    let is_route = |tag: &String| {
        let host = tag.strip_prefix("ingress=");
        host.is_some_and(|host| host.contains(['.', '$']) || host.starts_with("localhost"))
    };
    let is_wanted = group.all_services().any(|service| service.tags.iter().any(is_route))
        || job_meta::overlap(job, group).is_set();
    let replaces_all =
        group.update.as_ref().is_some_and(|update| group.count <= update.max_parallel);
    shares_static_port(group, old) || (is_wanted && (replaces_all || project::is_project(job)))
}

/// Returns a dynamic port for each static one, on which a canary is reachable until its promotion.
fn canary_ports(group: &TaskGroup) -> Vec<Port> {
    let stand_in = |port: Port| Port {
        label: format!("{}{CANARY_PORT_SUFFIX}", port.label),
        value: 0,
        to: if port.to > 0 { port.to } else { port.value },
        // Only the static port is public; the canary's temporary port stays private.
        host_network: if port.host_network == "public" {
            "default".to_owned()
        } else {
            port.host_network
        },
        ignore_collision: false,
    };
    static_ports(group).map(stand_in).collect()
}

/// Whether a task needs an image that `node` may lack.
fn needs_pull(group: &TaskGroup, old: &Allocation, node: &Node) -> bool {
    let running = old.group().filter(|_| old.node_id == node.id);
    group.tasks.iter().any(|task| {
        let image = config_text(task, "image").filter(|_| !host_image::is_in_task_dir(task));
        let Some(image) = image else { return false };
        let option = |task: &'_ Task, key| task.config.as_ref().and_then(|c| c.get(key).cloned());
        let is_same = |before: &Task| {
            config_text(before, "image") == Some(image)
                && option(before, "platform") == option(task, "platform")
        };
        // A `latest` image may have a newer version to download.
        let name = image.rsplit('/').next().unwrap_or(image);
        image.contains("${")
            || !name.contains(':')
            || name.ends_with(":latest")
            || option(task, "force_pull").is_some_and(|force| force != Value::Bool(false))
            || !running.is_some_and(|group| group.tasks.iter().any(is_same))
    })
}
