//! Records the host volumes that an allocation has used.

use stead_model::Allocation;
use stead_model::volume_claim::VolumeClaims;

use super::row;
use super::transaction::Transaction;
use crate::volume_claims::{VOLUME_CLAIMS_TABLE, volume_claims_key};

/// Updates the claims of the allocation's job, if the allocation has run with a local volume.
pub(super) fn record(tx: &mut Transaction<'_>, alloc: &Allocation) {
    let Some(job) = alloc.job.as_ref().filter(|_| VolumeClaims::concerns(alloc)) else { return };
    let Some(node) = tx.state.node(&alloc.node_id) else { return };
    let owner = VolumeClaims::owner(job);
    let (mut claims, _) = tx.state.volume_claims(&owner);
    if claims.record(alloc, node)
        && let Ok(value) = serde_json::to_value(&claims)
    {
        // Cannot fail: the value is an object, and no index is checked.
        drop(row::put(tx, VOLUME_CLAIMS_TABLE, &volume_claims_key(&owner), &value, None));
    }
}
