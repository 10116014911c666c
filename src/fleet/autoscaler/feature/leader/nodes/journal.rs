//! The unfinished operations, in the replicated state.

use serde::{Deserialize, Serialize};
use stead_feature::Store;
use stead_model::Timestamp;

use crate::feature::now;
use crate::hetzner::Group;
use crate::nodes::Operation;

const PREFIX: &str = "autoscaler/servers/";

/// An operation and its origin.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Record {
    /// Name of the policy.
    pub policy: String,
    /// Label of the agent's `target` block that gives access to the project.
    pub plugin: String,
    pub operation: Operation,
    /// IDs of Hetzner's actions that create the server, until they have ended.
    #[serde(default)]
    pub actions: Vec<u64>,
    /// Start of the phase, on the clock of its deadline.
    #[serde(default)]
    pub since: Option<Timestamp>,
}

impl Record {
    pub(super) fn new(policy: &str, plugin: &str, operation: Operation) -> Self {
        Self {
            policy: policy.to_owned(),
            plugin: plugin.to_owned(),
            operation,
            actions: Vec::new(),
            since: Some(now()),
        }
    }
}

pub(super) fn list(store: &Store) -> Result<Vec<Record>, String> {
    let records = store.list::<Record>(PREFIX).map_err(|error| error.text)?;
    Ok(records.into_values().collect())
}

pub(super) fn get(store: &Store, name: &str) -> Result<Option<Record>, String> {
    store.get(&format!("{PREFIX}{name}")).map_err(|error| error.text)
}

pub(super) async fn put(store: &Store, record: &Record) -> Result<(), String> {
    let path = format!("{PREFIX}{}", record.operation.name);
    store.put(&path, record).await.map_err(|error| format!("failed to journal a change: {error}"))
}

pub(super) async fn delete(store: &Store, name: &str) -> Result<(), String> {
    let path = format!("{PREFIX}{name}");
    store.delete(&path).await.map_err(|error| format!("failed to journal a change: {error}"))
}

/// Describes one unfinished operation of `group`.
pub(super) fn activity(store: &Store, group: &Group) -> Result<Option<String>, String> {
    let found = list(store)?.into_iter().find(|record| record.operation.group == *group);
    Ok(found.map(|record| record.operation.describe()))
}

/// Waits until `group` has no unfinished operation.
pub(super) async fn settled(store: &Store, group: &Group) -> Result<(), String> {
    let changes = store.changes();
    while activity(store, group)?.is_some() {
        changes.changed().await;
    }
    Ok(())
}
