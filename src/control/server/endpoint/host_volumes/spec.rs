//! Validates the specification of a host volume, merges it with the stored volume and selects its
//! node. The messages are Nomad's where it has the same check.
//!
//! Pure: no I/O, clock or randomness.

use std::sync::Arc;

use stead_model::host_volume::{
    ACCESS_MODES, BLOCK_DEVICE, Capability, FILE_SYSTEM, HostVolume, MAX_NAME_BYTES,
    MAX_VOLUMES_PER_NODE, MKDIR_PLUGIN, READER_ONLY, VolumeState, WRITER, plugin_attribute,
};
use stead_model::reason::Refusal;
use stead_model::{Node, Timestamp, named_volume};
use stead_scheduler::constraint::{self, ConstraintCache, DISTINCT_HOSTS, DISTINCT_PROPERTY};
use stead_state::{RowTable, State};

/// Maximum size of a volume as JSON, in bytes.
const MAX_SPEC_BYTES: usize = 16 << 10;

/// The operation that a specification is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostVolumeAction {
    /// A plugin creates or resizes the volume.
    Create,
    /// An existing path becomes a volume.
    Register,
}

/// Returns the volume to send to its node. `fresh_id` is used unless the volume exists.
pub(super) fn prepare(
    state: &State,
    action: HostVolumeAction,
    mut volume: HostVolume,
    fresh_id: String,
    now: Timestamp,
) -> Result<HostVolume, String> {
    if action == HostVolumeAction::Register {
        if volume.node_id.is_empty() {
            return Err("cannot register volume: node ID is required".to_owned());
        }
        if volume.host_path.is_empty() {
            return Err("cannot register volume: host path is required".to_owned());
        }
    }
    validate(&volume).map_err(|reason| format!("volume validation failed: {reason}"))?;
    if state.row(RowTable::Namespaces, &volume.namespace).is_none() {
        return Err(format!("volume validation failed: no such namespace {:?}", volume.namespace));
    }
    (volume.create_index, volume.modify_index, volume.modify_time) = (0, 0, now);
    if !volume.id.is_empty() {
        let id = volume.id.clone();
        let Some(stored) = state.host_volume(&volume.namespace, &id) else {
            return Err(format!("cannot update volume {id:?}: volume does not exist"));
        };
        return check_update(state, action, &volume, &stored)
            .map(|()| merge(action, volume, stored))
            .map_err(|reason| format!("validating volume {id:?} update failed: {reason}"));
    }
    (volume.id, volume.create_time, volume.state) = (fresh_id, now, VolumeState::Pending);
    match action {
        HostVolumeAction::Create => {
            (volume.capacity_bytes, volume.host_path) = (0, String::new());
            if volume.plugin_id.is_empty() {
                MKDIR_PLUGIN.clone_into(&mut volume.plugin_id);
            }
        }
        // No plugin may delete a path that it did not create.
        HostVolumeAction::Register => volume.plugin_id.clear(),
    }
    if volume.requested_capabilities.is_empty() {
        volume.requested_capabilities = default_capabilities(&volume);
    }
    let name = volume.name.clone();
    let node = select_node(state, &volume)
        .map_err(|reason| format!("could not place volume {name:?}: {reason}"))?;
    (volume.node_id, volume.node_pool) = (node.id.clone(), node.node_pool.clone());
    Ok(volume)
}

/// Returns the capabilities of a volume that specifies none. A named volume can also be read, for
/// example by a backup job.
pub(super) fn default_capabilities(volume: &HostVolume) -> Vec<Capability> {
    let reader = volume.is_named().then_some(READER_ONLY);
    [WRITER].into_iter().chain(reader).map(Capability::file_system).collect()
}

/// Checks the fields of a volume, without the state.
pub(super) fn validate(volume: &HostVolume) -> Result<(), String> {
    let size = serde_json::to_vec(volume).map_or(0, |json| json.len());
    if size > MAX_SPEC_BYTES {
        return Err(format!("the volume has {size} bytes; the limit is {MAX_SPEC_BYTES}"));
    }
    if !volume.id.is_empty()
        && (volume.id.len() != 36 || uuid::Uuid::try_parse(&volume.id).is_err())
    {
        return Err(format!("invalid ID {:?}", volume.id));
    }
    if volume.name.is_empty() {
        return Err("missing name".to_owned());
    }
    let names = [
        ("name", &volume.name),
        ("plugin ID", &volume.plugin_id),
        ("namespace", &volume.namespace),
    ];
    for (field, name) in names {
        if name.len() > MAX_NAME_BYTES || name.contains(|c: char| c == '/' || c.is_control()) {
            return Err(format!(
                "invalid {field} {name:?}: expected at most {MAX_NAME_BYTES} bytes without `/` or \
                 control characters"
            ));
        }
    }
    if volume.is_named() {
        named_volume::check_name(&volume.name)?;
    }
    let (min, max) = (volume.requested_capacity_min_bytes, volume.requested_capacity_max_bytes);
    if min < 0 || max < 0 || volume.capacity_bytes < 0 {
        return Err("invalid capacity: expected 0 or more bytes".to_owned());
    }
    if max > 0 && max < min {
        return Err(format!("capacity_max ({max}) must be larger than capacity_min ({min})"));
    }
    for Capability { attachment_mode, access_mode } in &volume.requested_capabilities {
        if ![FILE_SYSTEM, BLOCK_DEVICE].contains(&attachment_mode.as_str()) {
            return Err(format!("invalid attachment mode: {attachment_mode:?}"));
        }
        if !ACCESS_MODES.contains(&access_mode.as_str()) {
            return Err(format!("invalid access mode: {access_mode:?}"));
        }
    }
    volume.constraints.iter().try_for_each(|one| match one.operator.as_str() {
        "" => Err("invalid constraint: Missing constraint operand".to_owned()),
        operator @ (DISTINCT_HOSTS | DISTINCT_PROPERTY) => Err(format!(
            "invalid constraint {operator}: host volumes of the same name are always on distinct \
             hosts"
        )),
        _ => Ok(()),
    })
}

fn check_update(
    state: &State,
    action: HostVolumeAction,
    wanted: &HostVolume,
    stored: &HostVolume,
) -> Result<(), String> {
    let users = state.host_volume_users(stored);
    if !users.is_empty() {
        let ids: Vec<&str> = users.iter().map(|alloc| alloc.id.as_str()).collect();
        return Err(format!(
            "cannot update a volume in use: claimed by allocs ({})",
            ids.join(", ")
        ));
    }
    let is_created = !stored.plugin_id.is_empty();
    if action == HostVolumeAction::Create && !is_created {
        return Err("the volume has no plugin; hint: update it with `volume register`".to_owned());
    }
    let mut fixed = vec![
        ("name", wanted.name.as_str(), stored.name.as_str()),
        ("node ID", wanted.node_id.as_str(), stored.node_id.as_str()),
        ("node pool", wanted.node_pool.as_str(), stored.node_pool.as_str()),
    ];
    match action {
        HostVolumeAction::Create => {
            fixed.push(("plugin ID", wanted.plugin_id.as_str(), stored.plugin_id.as_str()));
        }
        HostVolumeAction::Register if is_created => {
            fixed.push(("host path", wanted.host_path.as_str(), stored.host_path.as_str()));
        }
        HostVolumeAction::Register => {}
    }
    if let Some((field, ..)) = fixed.iter().find(|(_, new, old)| !new.is_empty() && new != old) {
        return Err(format!("{field} cannot be updated"));
    }
    let (max, capacity) = (wanted.requested_capacity_max_bytes, stored.capacity_bytes);
    if max > 0 && max < capacity {
        return Err(format!(
            "capacity_max ({max}) cannot be less than existing provisioned capacity ({capacity})"
        ));
    }
    Ok(())
}

/// Applies the fields that an update may change. The state stays, because `pending` would allow the
/// node to create an empty named volume in place of a lost one.
fn merge(action: HostVolumeAction, wanted: HostVolume, mut stored: HostVolume) -> HostVolume {
    stored.requested_capacity_min_bytes = wanted.requested_capacity_min_bytes;
    stored.requested_capacity_max_bytes = wanted.requested_capacity_max_bytes;
    stored.parameters = wanted.parameters;
    stored.modify_time = wanted.modify_time;
    if !wanted.requested_capabilities.is_empty() {
        stored.requested_capabilities = wanted.requested_capabilities;
    }
    if action == HostVolumeAction::Register {
        (stored.host_path, stored.capacity_bytes) = (wanted.host_path, wanted.capacity_bytes);
    }
    stored
}

/// Returns the requested node, or else the ready and feasible one with the fewest volumes.
fn select_node<'a>(state: &'a State, volume: &HostVolume) -> Result<&'a Arc<Node>, String> {
    let pool = volume.node_pool.as_str();
    if !pool.is_empty() && state.row(RowTable::NodePools, pool).is_none() {
        return Err(format!("node pool {pool:?} does not exist"));
    }
    let is_in_pool = |node: &Node| matches!(pool, "" | "all") || node.node_pool == pool;
    let mut cache = ConstraintCache::default();
    if !volume.node_id.is_empty() {
        let id = volume.node_id.as_str();
        let node =
            state.node(&volume.node_id).ok_or_else(|| format!("node {id:?} does not exist"))?;
        if !is_in_pool(node) {
            return Err(format!("node ID {id:?} is not in pool {pool:?}"));
        }
        let others = state.host_volumes_on(&node.id);
        if is_name_taken(node, &others, volume) {
            return Err(format!("node {} already has a volume with that name", node.name));
        }
        check_node(node, others.len(), volume, &mut cache)?;
        return Ok(node);
    }
    let (mut taken, mut infeasible, mut feasible) = (0, 0, Vec::new());
    for node in state.nodes().filter(|node| is_in_pool(node)) {
        let others = state.host_volumes_on(&node.id);
        if is_name_taken(node, &others, volume) {
            taken += 1;
        } else if node.is_ready() && check_node(node, others.len(), volume, &mut cache).is_ok() {
            feasible.push((others.len(), node));
        } else {
            infeasible += 1;
        }
    }
    let best = feasible.into_iter().min_by_key(|(volumes, _)| *volumes);
    best.map(|(_, node)| node).ok_or_else(|| {
        format!(
            "no node meets constraints: {taken} {}, 0 nodes filtered by \
             node pool governance, {infeasible} nodes were infeasible",
            Refusal::VolumeNameTaken
        )
    })
}

/// Whether the node has a volume that the new one would replace or hide. A `volume` block prefers an
/// ordinary volume, so that one must not appear beside a named volume of any namespace.
fn is_name_taken(node: &Node, others: &[HostVolume], volume: &HostVolume) -> bool {
    let clashes = |other: &HostVolume| {
        other.name == volume.name && (!volume.is_named() || other.namespace == volume.namespace)
    };
    node.host_volumes.contains_key(&volume.node_key()) || others.iter().any(clashes)
}

fn check_node(
    node: &Node,
    volumes: usize,
    volume: &HostVolume,
    cache: &mut ConstraintCache,
) -> Result<(), String> {
    let (name, plugin) = (&node.name, &volume.plugin_id);
    if volumes >= MAX_VOLUMES_PER_NODE {
        return Err(format!("node {name} has reached its limit of {MAX_VOLUMES_PER_NODE} volumes"));
    }
    if !plugin.is_empty() && !node.attributes.contains_key(&plugin_attribute(plugin)) {
        return Err(format!("node {name} has no host volume plugin {plugin:?}"));
    }
    let unmet = volume.constraints.iter().find(|one| !cache.meets(node, one));
    unmet.map_or(Ok(()), |one| {
        Err(format!("node {name} does not meet the constraint {}", constraint::text(one)))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use stead_model::NodeStatus;
    use stead_state::records::{RECORD_TABLE, Record as _};
    use stead_state::{Command, Operation, apply};

    use super::HostVolumeAction::{Create, Register};
    use super::*;

    const ID: &str = "79bd6284-b4cb-0ca1-660a-cad23db528f4";

    fn run(state: &mut State, intent: Operation) {
        let index = state.index() + 1;
        apply(state, &Command { time: Timestamp(1), intent }, index);
    }

    /// Returns a cluster with the node `a` in the default pool, and `b` in the pool `fast`.
    fn cluster() -> State {
        let mut state = State::new();
        for (id, pool) in [("a", "default"), ("b", "fast")] {
            let node = Node {
                id: id.into(),
                name: id.into(),
                node_pool: pool.into(),
                status: NodeStatus::Ready,
                attributes: [(plugin_attribute(MKDIR_PLUGIN), "1".into())].into(),
                ..Node::default()
            };
            run(&mut state, Operation::RegisterNode(Box::new(node)));
        }
        state
    }

    fn attempt(state: &State, action: HostVolumeAction, spec: Value) -> Result<HostVolume, String> {
        let mut volume: HostVolume = serde_json::from_value(spec).unwrap();
        volume.namespace = "default".into();
        prepare(state, action, volume, ID.to_owned(), Timestamp(2))
    }

    fn store(state: &mut State, volume: &HostVolume) {
        let key = HostVolume::row_key(&format!("default/{ID}"));
        let row = serde_json::to_value(volume).unwrap();
        run(state, Operation::PutRow { table: RECORD_TABLE, key, row, check_index: None });
    }

    #[test]
    fn the_node_is_selected_by_pool_constraints_and_free_names() {
        let mut state = cluster();
        let node = |state: &State, spec| attempt(state, Create, spec).map(|volume| volume.node_id);
        assert_eq!(node(&state, json!({"Name": "v", "NodePool": "fast"})), Ok("b".into()));
        let on_b = json!([{"LTarget": "${node.unique.name}", "Operand": "=", "RTarget": "b"}]);
        assert_eq!(node(&state, json!({"Name": "v", "Constraints": on_b})), Ok("b".into()));
        let first = attempt(&state, Create, json!({"Name": "v"})).unwrap();
        assert_eq!((first.node_id.as_str(), first.plugin_id.as_str()), ("a", MKDIR_PLUGIN));
        store(&mut state, &first);
        assert_eq!(node(&state, json!({"Name": "v"})), Ok("b".into()));
        for (spec, expected) in [
            (json!({"Name": "v", "NodePool": "default"}), "1 nodes had existing volume"),
            (json!({"Name": "v", "NodeID": "a", "PluginID": "local"}), "already has a volume"),
            (json!({"Name": "w", "NodeID": "a", "Constraints": on_b}), "does not meet"),
            (json!({"Name": "w", "NodeID": "a", "NodePool": "fast"}), "is not in pool"),
            (json!({"Name": "w", "NodeID": "a", "PluginID": "x"}), "no host volume plugin"),
            (json!({"Name": "w", "NodeID": "c"}), "does not exist"),
        ] {
            let error = node(&state, spec).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_bad_specification_is_refused_with_its_cause() {
        let sizes =
            json!({"Name": "v", "RequestedCapacityMinBytes": 2, "RequestedCapacityMaxBytes": 1});
        let modes = json!([{"AttachmentMode": FILE_SYSTEM, "AccessMode": "multi-node"}]);
        for (spec, expected) in [
            (json!({"Name": "prod/db"}), "invalid name"),
            (json!({"Name": "v", "PluginID": "../sh"}), "invalid plugin ID"),
            (json!({"Name": "a b", "PluginID": "local"}), "invalid volume name"),
            (json!({"Name": "v", "ID": "../x"}), "invalid ID"),
            (json!({"Name": "v", "ID": ID}), "volume does not exist"),
            (json!({"Name": "v", "CapacityBytes": -1}), "invalid capacity"),
            (json!({"Name": "v", "RequestedCapabilities": modes}), "invalid access mode"),
            (json!({"Name": "v", "Parameters": {"a": "x".repeat(MAX_SPEC_BYTES)}}), "the limit is"),
            (sizes, "must be larger than capacity_min"),
        ] {
            let error = attempt(&cluster(), Create, spec).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn an_update_grows_a_volume_but_does_not_move_rename_or_shrink_it() {
        let mut state = cluster();
        let created = attempt(&state, Create, json!({"Name": "v"})).unwrap();
        store(&mut state, &HostVolume { capacity_bytes: 10, host_path: "/v".into(), ..created });
        let grow = json!({"ID": ID, "Name": "v", "RequestedCapacityMaxBytes": 20});
        let grown = attempt(&state, Create, grow).unwrap();
        assert_eq!((grown.requested_capacity_max_bytes, grown.host_path.as_str()), (20, "/v"));
        for (action, spec, expected) in [
            (Create, json!({"ID": ID, "Name": "w"}), "name cannot"),
            (Create, json!({"ID": ID, "Name": "v", "NodeID": "b"}), "node ID cannot"),
            (Create, json!({"ID": ID, "Name": "v", "RequestedCapacityMaxBytes": 5}), "less than"),
            (Register, json!({"ID": ID, "Name": "v", "NodeID": "a", "HostPath": "/"}), "host path"),
        ] {
            let error = attempt(&state, action, spec).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_registered_path_has_no_plugin_that_could_delete_it() {
        let spec = json!({"Name": "v", "NodeID": "a", "HostPath": "/srv", "PluginID": "mkdir"});
        assert_eq!(attempt(&cluster(), Register, spec).unwrap().plugin_id, "");
    }
}
