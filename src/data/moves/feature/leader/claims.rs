//! The changes to claims and volume records that direct the scheduler during a move.
//!
//! Each moving instance has a [`VolumeClaim::MOVED`] claim. It first names no node, so that the
//! stopped instance is not placed again, and then the node that owns the data.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::json;
use stead_model::host_volume::{HostVolume, VolumeState};
use stead_model::volume_claim::{VolumeClaim, VolumeClaims};
use stead_model::{Node, NodeId};
use stead_state::host_volumes::record_key;
use stead_state::records::{RECORD_TABLE, Record};
use stead_state::volume_claims::{VOLUME_CLAIMS_TABLE, volume_claims_key};
use stead_state::{Operation, State};
use stead_sys::sort::CollectMap as _;

use super::users::allocs_of;
use crate::feature::journal::{Instance, Item, Journal};

/// The claims of any job, including a purged one.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
struct Row(VolumeClaims);

impl Record for Row {
    const PREFIX: &'static str = "volume_claims/";
}

/// Fails if any claims cannot be decoded, because [`changes`] would not direct them.
pub(super) fn check(state: &State) -> Result<(), stead_server::ServerError> {
    Ok(state.check_records::<Row>("")?)
}

/// Returns the jobs that a move has tied to `node`, as `namespace/id`.
pub(crate) fn tied_to(state: &State, node: &NodeId) -> Vec<String> {
    let is_tied =
        |it: &VolumeClaim| it.volume == VolumeClaim::MOVED && !it.released && it.node_id == *node;
    let rows = state.records::<Row>("").filter(|row| row.value.0.claims.iter().any(is_tied));
    rows.map(|row| row.key).collect()
}

/// The placement that the claims allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Placement {
    Nowhere,
    /// On the source, while the destination is only its standby.
    Source,
    /// On the destination, to which the claims of the moved volumes pass too.
    Target,
    /// Wherever the remaining claims allow, after the move.
    Moved,
    /// Likewise, after the move was undone.
    Restored,
}

/// Returns the writes that are missing for `placement`.
pub(crate) fn changes(state: &State, journal: &Journal, placement: Placement) -> Vec<Operation> {
    let stored: BTreeMap<String, _> =
        state.records::<Row>("").map(|row| (Row::row_key(&row.key), row)).collect_map();
    let mut rows: BTreeMap<String, VolumeClaims> =
        stored.iter().map(|(key, row)| (key.clone(), row.value.0.clone())).collect_map();
    for instance in &journal.instances {
        let claims = rows.entry(volume_claims_key(&instance.job)).or_default();
        direct(claims, journal, instance, placement);
    }
    // The scheduler also derives claims from allocations, which must not point at the source later.
    for key in journal
        .jobs()
        .iter()
        .filter(|_| !matches!(placement, Placement::Source | Placement::Restored))
    {
        let claims = rows.entry(volume_claims_key(key)).or_default();
        for alloc in allocs_of(state, key) {
            if let Some(node) = state.node(&alloc.node_id) {
                claims.record(alloc, node);
            }
        }
    }
    let all = rows.values_mut().flat_map(|row| &mut row.claims);
    for claim in all.filter(|claim| placement == Placement::Target && is_moved(journal, claim)) {
        (claim.node_id, claim.node_name) = (journal.target.clone(), journal.view.to.clone());
        claim.alloc_index = state.index();
    }
    let put = |(key, claims): (String, VolumeClaims)| {
        let before = stored.get(&key);
        let is_same = before.map_or(claims.claims.is_empty(), |row| row.value.0 == claims);
        let (table, check_index) =
            (VOLUME_CLAIMS_TABLE, Some(before.map_or(0, |it| it.modify_index)));
        (!is_same).then(|| Operation::PutRow { table, key, row: json!(claims), check_index })
    };
    rows.into_iter().filter_map(put).collect()
}

/// Returns the writes that keep these instances on `node` until a move takes them.
pub(super) fn ties(state: &State, instances: &[Instance], node: &Node) -> Vec<Operation> {
    let tie = |own: &[Instance]| {
        let key = volume_claims_key(&own[0].job);
        let stored = state.record::<Row>(&key[Row::PREFIX.len()..]);
        let (index, mut row) = stored.map(|it| (it.modify_index, it.value.0)).unwrap_or_default();
        for instance in own {
            row.claims.retain(|it| !is_claim_of(instance, it));
            row.claims.push(claim_of(instance, node.id.clone(), node.name.clone()));
        }
        Operation::PutRow {
            table: VOLUME_CLAIMS_TABLE,
            key,
            row: json!(row),
            check_index: Some(index),
        }
    };
    instances.chunk_by(|one, other| one.job == other.job).map(tie).collect()
}

fn is_claim_of(instance: &Instance, claim: &VolumeClaim) -> bool {
    claim.volume == VolumeClaim::MOVED
        && claim.group == instance.group
        && claim.instance == instance.index
}

fn claim_of(instance: &Instance, node_id: NodeId, node_name: String) -> VolumeClaim {
    VolumeClaim {
        volume: VolumeClaim::MOVED.to_owned(),
        group: instance.group.clone(),
        instance: instance.index,
        node_id,
        node_name,
        ..VolumeClaim::default()
    }
}

fn is_moved(journal: &Journal, claim: &VolumeClaim) -> bool {
    let mut volumes = journal.items.iter().filter_map(Item::volume);
    claim.node_id == journal.source
        && if claim.volume_id.is_empty() {
            journal.static_volumes.contains(&claim.volume)
        } else {
            volumes.any(|volume| volume.id == claim.volume_id)
        }
}

/// Sets or removes the move's claim for one instance.
fn direct(row: &mut VolumeClaims, journal: &Journal, instance: &Instance, placement: Placement) {
    let is_own = |claim: &VolumeClaim| is_claim_of(instance, claim);
    let at = row.claims.iter().position(is_own);
    let is_blocked = at.is_some_and(|at| row.claims[at].node_id.is_empty());
    let (node_id, node_name) = match placement {
        Placement::Nowhere => (NodeId::default(), String::new()),
        Placement::Target => (journal.target.clone(), journal.view.to.clone()),
        Placement::Moved if instance.is_tied => return,
        Placement::Restored if !is_blocked => return,
        Placement::Source if is_blocked || !instance.is_tied => return,
        Placement::Source | Placement::Restored if instance.is_tied => {
            (journal.source.clone(), journal.view.from.clone())
        }
        Placement::Source | Placement::Moved | Placement::Restored => {
            return row.claims.retain(|it| !is_own(it));
        }
    };
    let claim = claim_of(instance, node_id, node_name);
    match at {
        Some(at) => row.claims[at] = claim,
        None => row.claims.push(claim),
    }
}

/// Returns the write that puts the record of `item` on `node`, unless it is there.
pub(crate) fn relocation(
    state: &State,
    journal: &Journal,
    item: &Item,
    node: &NodeId,
) -> Option<Operation> {
    let planned = item.volume()?;
    let stored = state.host_volume(&planned.namespace, &planned.id);
    if stored.as_ref().is_some_and(|volume| volume.node_id == *node) {
        return None;
    }
    let path = if *node == journal.target { &item.target_path } else { &item.path };
    // The state machine makes it ready once the node lists it.
    let volume = HostVolume {
        node_id: node.clone(),
        host_path: path.display().to_string(),
        state: VolumeState::Unavailable,
        ..stored.unwrap_or_else(|| planned.clone())
    };
    let key = HostVolume::row_key(&record_key(&volume.namespace, &volume.id));
    Some(Operation::PutRow { table: RECORD_TABLE, key, row: json!(volume), check_index: None })
}
