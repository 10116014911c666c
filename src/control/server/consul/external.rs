//! Stores external nodes, each with its services and checks, as records.

use serde::{Deserialize, Serialize};
use stead_model::consul::{ExternalChange, ExternalError, ExternalNode};
use stead_model::{Index, Timestamp};
use stead_state::State;
use stead_state::records::Record;
use stead_sys::cluster_clock;
use stead_sys::timeline::Timeline;

use crate::{Server, ServerError};

const MAX_NODES: usize = 256;
/// Maximum size of one node's record. Every report of a check rewrites the record.
const MAX_NODE_BYTES: usize = 128 << 10;
/// Maximum size of all records. Every query of the catalog decodes them.
const MAX_TOTAL_BYTES: usize = 1 << 20;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ExternalRecord {
    registered: ExternalNode,
}

impl Record for ExternalRecord {
    const PREFIX: &'static str = "consul/node/";
}

/// Returns the external nodes as they are at `now`, and the time of the next expiry of a TTL.
pub fn external_nodes(state: &State, now: Timestamp) -> (Vec<ExternalNode>, Option<Timestamp>) {
    let records = state.records::<ExternalRecord>("");
    let timeline = cluster_clock::timeline();
    let mut nodes: Vec<_> = records.map(|it| corrected(it.value.registered, &timeline)).collect();
    let next_expiry = nodes.iter_mut().filter_map(|node| node.expire(now)).min();
    (nodes, next_expiry)
}

/// Converts the times of the reports to the current clock, if that has jumped.
fn corrected(mut node: ExternalNode, timeline: &Timeline) -> ExternalNode {
    if timeline.last_jump().is_some() {
        for check in node.checks.values_mut() {
            check.reported_at = crate::delays::corrected(timeline, check.reported_at);
        }
    }
    node
}

/// Returns the node to store after `change`.
fn changed(
    before: &ExternalNode,
    change: &ExternalChange,
    index: Index,
    timeline: &Timeline,
) -> Result<ExternalNode, ExternalError> {
    let current = corrected(before.clone(), timeline);
    let mut node = current.clone();
    node.apply(change, index, Timestamp(timeline.now()))?;
    // A converted time must not be stored, because the next read would convert it again.
    for ((id, stored), converted) in before.checks.iter().zip(current.checks.values()) {
        if let Some(check) = node.checks.get_mut(id)
            && check.reported_at == converted.reported_at
        {
            check.reported_at = stored.reported_at;
        }
    }
    Ok(node)
}

impl Server {
    /// Changes an external node, and returns the index from which the change is visible.
    pub async fn change_external(&self, change: &ExternalChange) -> Result<Index, ServerError> {
        // As in Consul, node names are case-insensitive.
        let key = change.node().to_ascii_lowercase();
        let _guard = self.inner.consul_external_lock.lock().await;
        let state = self.state();
        let stored = state.record::<ExternalRecord>(&key);
        let (check_index, before) =
            stored.map(|old| (old.modify_index, old.value.registered)).unwrap_or_default();
        let result = changed(&before, change, state.index() + 1, &cluster_clock::timeline());
        let node = result.map_err(|error| match error {
            ExternalError::Invalid(text) => ServerError::Invalid(text),
            ExternalError::NotFound(text) => ServerError::NotFound(text),
        })?;
        if node == before {
            return Ok(check_index);
        }
        let is_empty = node.services.is_empty() && node.checks.is_empty();
        let is_in_cluster = || state.nodes().any(|one| one.name.eq_ignore_ascii_case(&key));
        if node.node.node.is_empty() || (is_empty && check_index > 0 && is_in_cluster()) {
            return self.delete_record::<ExternalRecord>(&key).await;
        }
        if size(&node) > size(&before) {
            check_limits(&state, &key, &node)?;
        }
        self.put_record(&key, &ExternalRecord { registered: node }, Some(check_index)).await
    }
}

fn size(node: &ExternalNode) -> usize {
    serde_json::to_vec(node).map_or(usize::MAX, |json| json.len())
}

fn check_limits(state: &State, key: &str, node: &ExternalNode) -> Result<(), ServerError> {
    let others = state.records::<ExternalRecord>("").filter(|other| other.key != key);
    let others: Vec<usize> = others.map(|other| size(&other.value.registered)).collect();
    let bytes = size(node);
    let limit = if others.len() >= MAX_NODES {
        format!("{MAX_NODES} nodes")
    } else if bytes > MAX_NODE_BYTES {
        format!("{MAX_NODE_BYTES} bytes per node")
    } else if bytes + others.iter().sum::<usize>() > MAX_TOTAL_BYTES {
        format!("{MAX_TOTAL_BYTES} bytes")
    } else {
        return Ok(());
    };
    Err(ServerError::Invalid(format!(
        "external services are limited to {limit}; hint: remove unused ones with `stead consul \
         services deregister`"
    )))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use stead_model::Nanos;
    use stead_model::consul::CheckUpdate;

    use super::*;

    #[test]
    fn a_jump_of_the_clock_changes_no_ttl() {
        let secs = |secs: i64| Nanos::from_secs(secs).0;
        let start = secs(1_800_000_000);
        let stored = json!({ "Services": { "smb": {} } });
        let mut before: ExternalNode = serde_json::from_value(stored).unwrap();
        for id in ["a", "b"] {
            let it = before.checks.entry(id.into()).or_default();
            (it.check.check_id, it.check.service_id) = (id.into(), "smb".into());
            (it.ttl, it.deregister_after) = (Nanos::from_secs(90), Nanos::from_secs(60));
            it.reported_at = Timestamp(start);
        }
        let report = CheckUpdate { check_id: "a".into(), ..CheckUpdate::default() };
        let report = ExternalChange::UpdateCheck(report);
        for jump in [-18_000, 18_000] {
            let now = start + secs(60 + jump);
            let mut timeline = Timeline::new(0, start);
            timeline.observe(secs(60), now);
            let node = changed(&before, &report, 2, &timeline).unwrap();
            assert_eq!(["a", "b"].map(|id| node.checks[id].reported_at.0), [now, start]);
            let next = corrected(node, &timeline).expire(Timestamp(now));
            assert_eq!(next, Some(Timestamp(now + secs(30))));
        }
    }
}
