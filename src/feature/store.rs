//! The settings and records of features, as JSON in encrypted variables. Only servers read them,
//! and only the leader can write them. Each feature has its own path prefix.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::acl::MAINTENANCE_NAMESPACE;
use stead_model::{Items, SealedVariable, VariableKey};
use stead_server::Server;
use stead_state::watch::WatchGuard;
use stead_state::{State, Table, Topic};
use stead_sys::error::ErrorKind;

use super::{api_error, fail};

/// The only item of each variable.
const ITEM: &str = "json";

/// Access to the variables. Cheap to clone.
#[derive(Debug, Clone)]
pub(in crate::agent) struct Store(pub Server);

impl Store {
    /// Returns whether a variable exists, without decrypting it.
    pub(in crate::agent) fn contains(&self, path: &str) -> bool {
        self.0.state().variable(&key(path)).is_some()
    }

    /// Returns the value at `path`.
    pub(in crate::agent) fn get<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> NodeApiResult<Option<T>> {
        let state = self.0.state();
        state.variable(&key(path)).map(|sealed| self.decrypt(&state, sealed)).transpose()
    }

    /// Returns the values whose path starts with `prefix`, by path.
    pub(in crate::agent) fn list<T: DeserializeOwned>(
        &self,
        prefix: &str,
    ) -> NodeApiResult<BTreeMap<String, T>> {
        let state = self.0.state();
        let mut values = BTreeMap::new();
        for sealed in state.variables_by_prefix(MAINTENANCE_NAMESPACE, prefix) {
            let path: &str = &sealed.metadata.key.path;
            values.insert(path.to_owned(), self.decrypt(&state, sealed)?);
        }
        Ok(values)
    }

    /// Writes a value, whose JSON may have 64 KiB.
    pub(in crate::agent) async fn put(
        &self,
        path: &str,
        value: &(impl Serialize + Sync),
    ) -> NodeApiResult<()> {
        self.write(path, value, None).await
    }

    /// Like [`Self::put`], but leaves an existing value unchanged. Read the path to learn the result.
    pub(in crate::agent) async fn create(
        &self,
        path: &str,
        value: &(impl Serialize + Sync),
    ) -> NodeApiResult<()> {
        self.write(path, value, Some(0)).await
    }

    async fn write(
        &self,
        path: &str,
        value: &(impl Serialize + Sync),
        check_index: Option<u64>,
    ) -> NodeApiResult<()> {
        let json = serde_json::to_string(value).map_err(|cause| invalid_record(path, &cause))?;
        let items = Items(BTreeMap::from([(ITEM.to_owned(), json)]));
        let written = self.0.put_reserved_variable(key(path), &items, check_index).await;
        written.map_err(|it| api_error(&it))
    }

    /// Deletes a value. Succeeds if it does not exist.
    pub(in crate::agent) async fn delete(&self, path: &str) -> NodeApiResult<()> {
        self.0.delete_variable(&key(path), None).await.map(drop).map_err(|it| api_error(&it))
    }

    /// Returns a guard that reports changes of any variable. Create it before reading.
    pub(in crate::agent) fn changes(&self) -> WatchGuard {
        self.0.watch().wait_for(&[Topic::Table(Table::Variables)])
    }

    /// Calls `find` after each change of `topics` until it has a result. Returns `None` after
    /// `timeout`.
    pub(in crate::agent) async fn wait_for<T>(
        &self,
        topics: &[Topic],
        timeout: Duration,
        find: impl Fn(&State) -> Option<T>,
    ) -> Option<T> {
        let changes = self.0.watch().wait_for(topics);
        let found = async {
            loop {
                if let Some(found) = find(&self.0.state()) {
                    return found;
                }
                changes.changed().await;
            }
        };
        tokio::time::timeout(timeout, found).await.ok()
    }

    fn decrypt<T: DeserializeOwned>(
        &self,
        state: &State,
        sealed: &SealedVariable,
    ) -> NodeApiResult<T> {
        let variable = self.0.open_variable(state, sealed).map_err(|it| api_error(&it))?;
        let json = variable.items.0.get(ITEM).map_or("", String::as_str);
        serde_json::from_str(json)
            .map_err(|cause| invalid_record(&sealed.metadata.key.path, &cause))
    }
}

fn key(path: &str) -> VariableKey {
    VariableKey::new(MAINTENANCE_NAMESPACE, path)
}

/// Omits the parser's message, which can quote a secret.
fn invalid_record(path: &str, cause: &serde_json::Error) -> NodeApiError {
    fail(ErrorKind::Internal, format!("invalid record `{path}` at column {}", cause.column()))
}
