//! The settings and records of features, in encrypted variables of reserved namespaces. Only servers
//! read them, and only the leader can write them.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::VariableKey;
use stead_model::acl::MAINTENANCE_NAMESPACE;
use stead_server::gate::Gate;
use stead_server::{Server, ServerError};
use stead_state::watch::WatchGuard;
use stead_state::{State, Table, Topic};
use stead_sys::error::ErrorKind;

use super::fail;

/// The only item of each variable of a [`Store`].
const ITEM: &str = "json";

/// The items of a variable.
pub type Items = BTreeMap<String, String>;

/// The variables of one reserved namespace.
#[derive(Debug, Clone, Copy)]
pub struct Variables<'a> {
    server: &'a Server,
    namespace: &'static str,
}

impl<'a> Variables<'a> {
    pub fn new(server: &'a Server, namespace: &'static str) -> Self {
        Self { server, namespace }
    }

    /// Decrypts the variables in `state` whose path starts with `prefix` and is selected.
    pub fn select(
        self,
        state: &State,
        prefix: &str,
        is_selected: impl Fn(&str) -> bool,
    ) -> Result<BTreeMap<String, Items>, ServerError> {
        let mut variables = BTreeMap::new();
        for sealed in state.variables_by_prefix(self.namespace, prefix) {
            let path: &str = &sealed.metadata.key.path;
            if is_selected(path) {
                let items = self.server.open_variable(state, sealed)?.items.0;
                variables.insert(path.to_owned(), items);
            }
        }
        Ok(variables)
    }

    /// Returns the variables whose path starts with `prefix`, by path.
    pub fn list(self, prefix: &str) -> Result<BTreeMap<String, Items>, ServerError> {
        self.select(&self.server.state(), prefix, |_| true)
    }

    /// Writes a variable. Its items may have 64 KiB in total.
    pub async fn put(self, path: &str, items: Items) -> Result<(), ServerError> {
        self.server.put_reserved_variable(self.key(path), &stead_model::Items(items), None).await
    }

    /// Like [`Self::put`], but leaves an existing variable unchanged. Read the path to learn the
    /// result.
    pub async fn create(self, path: &str, items: Items) -> Result<(), ServerError> {
        let items = stead_model::Items(items);
        match self.server.put_reserved_variable(self.key(path), &items, Some(0)).await {
            Err(ServerError::Conflict(_)) => Ok(()),
            result => result,
        }
    }

    /// Deletes a variable. Succeeds if it does not exist.
    pub async fn delete(self, path: &str) -> Result<(), ServerError> {
        self.server.delete_variable(&self.key(path), None).await.map(drop)
    }

    fn key(self, path: &str) -> VariableKey {
        VariableKey::new(self.namespace, path)
    }
}

/// JSON values in the variables of `_maintenance`. Each feature has its own path prefix. Cheap to
/// clone.
#[derive(Debug, Clone)]
pub struct Store(pub Server);

impl Store {
    /// Fails unless every server implements `gate`.
    pub fn require(&self, gate: Gate) -> NodeApiResult<()> {
        Ok(self.0.require(gate)?)
    }

    /// Returns whether a variable exists, without decrypting it.
    pub fn contains(&self, path: &str) -> bool {
        self.0.state().variable(&self.variables().key(path)).is_some()
    }

    /// Returns the value at `path`.
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> NodeApiResult<Option<T>> {
        let found = self.variables().select(&self.0.state(), path, |other| other == path)?;
        found.get(path).map(|items| decode(path, items)).transpose()
    }

    /// Returns the values whose path starts with `prefix`, by path.
    pub fn list<T: DeserializeOwned>(&self, prefix: &str) -> NodeApiResult<BTreeMap<String, T>> {
        let found = self.variables().list(prefix)?.into_iter();
        found.map(|(path, items)| decode(&path, &items).map(|value| (path, value))).collect()
    }

    /// Writes a value, whose JSON may have 64 KiB.
    pub async fn put(&self, path: &str, value: &(impl Serialize + Sync)) -> NodeApiResult<()> {
        Ok(self.variables().put(path, encode(path, value)?).await?)
    }

    /// Like [`Self::put`], but leaves an existing value unchanged. Read the path to learn the result.
    pub async fn create(&self, path: &str, value: &(impl Serialize + Sync)) -> NodeApiResult<()> {
        Ok(self.variables().create(path, encode(path, value)?).await?)
    }

    /// Deletes a value. Succeeds if it does not exist.
    pub async fn delete(&self, path: &str) -> NodeApiResult<()> {
        Ok(self.variables().delete(path).await?)
    }

    /// Returns a guard that reports changes of any variable. Create it before reading.
    pub fn changes(&self) -> WatchGuard {
        self.0.watch().wait_for(&[Topic::Table(Table::Variables)])
    }

    /// Calls `find` after each change of `topics` until it has a result. Returns `None` after
    /// `timeout`.
    pub async fn wait_for<T>(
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

    fn variables(&self) -> Variables<'_> {
        Variables::new(&self.0, MAINTENANCE_NAMESPACE)
    }
}

fn encode(path: &str, value: &impl Serialize) -> NodeApiResult<Items> {
    let json = serde_json::to_string(value).map_err(|cause| invalid_record(path, &cause))?;
    Ok(Items::from([(ITEM.to_owned(), json)]))
}

fn decode<T: DeserializeOwned>(path: &str, items: &Items) -> NodeApiResult<T> {
    let json = items.get(ITEM).map_or("", String::as_str);
    stead_sys::json::from_str(json).map_err(|cause| invalid_record(path, &cause))
}

/// Omits the parser's message, which can quote a secret.
fn invalid_record(path: &str, cause: &serde_json::Error) -> NodeApiError {
    fail(ErrorKind::Internal, format!("invalid record `{path}` at column {}", cause.column()))
}
