//! Restores a snapshot on all servers.
//!
//! ```text
//! validate rows, decrypt keys ──▶ pause the leader's loops ──▶ propose chunks, one log entry each
//!   (state still unchanged)            resume the loops ◀── the last entry swaps the state in
//! ```

use std::time::Duration;

use serde::Serialize;
use stead_model::acl::user::SESSIONS_PREFIX;
use stead_model::acl::{MAINTENANCE_NAMESPACE, is_reserved_namespace};
use stead_model::{EvalTrigger, Index, Manifest, NodeStatus, StoredRow, Timestamp};
use stead_state::records::{RECORD_TABLE, REMOVALS, REMOVED_NODES};
use stead_state::restore::RestoreChunk;
use stead_state::{Operation, RestoreStep, State, Table};
use stead_sys::sort::Order as _;
use tokio::sync::{mpsc, oneshot};

use super::{Server, ServerError};
use crate::secrets::Credential as _;
use crate::{moved_data, secrets};

/// Timeout for the loops to resume after a restore.
const RESUME_TIMEOUT: Duration = Duration::from_secs(10);

/// The tables of which nothing can be read without the snapshot's key.
const ENCRYPTED_TABLES: [Table; 3] = [Table::RootKeys, Table::Variables, Table::AclTokens];

/// A snapshot that has been validated.
#[derive(Debug)]
pub struct Restorable {
    index: Index,
    /// The root keys, re-encrypted for this cluster, and the tokens and nodes with decrypted
    /// secrets. Sorted by [`row_key`].
    decrypted: Vec<StoredRow>,
    /// Set if the snapshot's key is not available. Describes each thing that is lost with it.
    missing: Option<Vec<String>>,
}

impl Restorable {
    /// Returns the encrypted parts that are left out for lack of the key.
    #[doc(hidden)]
    pub fn missing(&self) -> &[String] {
        self.missing.as_deref().unwrap_or_default()
    }
}

/// A pause of the leader's loops. It starts when `begun` is signalled and lasts until the sender of
/// `over` is dropped.
#[derive(Debug)]
pub(crate) struct Pause {
    pub(crate) begun: oneshot::Sender<()>,
    pub(crate) over: oneshot::Receiver<()>,
}

impl Server {
    /// Returns the node and token rows of `state` with their secrets encrypted, for a snapshot.
    pub fn hidden_rows(&self, state: &State) -> Result<Vec<StoredRow>, ServerError> {
        let keyring = self.keyring();
        let nodes = state
            .nodes()
            .map(|node| stored(Table::Nodes, node.id.as_str(), &keyring.hide(&**node)));
        let tokens = state
            .acl_tokens()
            .map(|token| stored(Table::AclTokens, &token.accessor_id, &keyring.hide(&**token)));
        nodes.chain(tokens).collect()
    }

    /// Validates a snapshot and decrypts its keys, using `secret` if they belong to another
    /// cluster. Changes nothing. Blocks, possibly for a long time.
    pub fn look_through(
        &self,
        manifest: &Manifest,
        secret: Option<&str>,
        rows: impl Iterator<Item = Result<StoredRow, ServerError>>,
    ) -> Result<Restorable, ServerError> {
        let mut state = State::new();
        for row in rows {
            let StoredRow(table, key, value) = row?;
            let Some(table) = Table::named(&table) else { continue };
            let read = state.restore_row(table, &key, value.get());
            read.map_err(|error| ServerError::Invalid(stead_sys::error::chain(&error)))?;
        }
        self.check_snapshot_gates(&state)?;
        let keyring = self.keyring();
        let mut decrypted = Vec::new();
        let has_secrets = state.acl_tokens().next().is_some() || state.nodes().next().is_some();
        let is_locked = secret.is_none()
            && manifest.keyring.under_passphrase.is_none()
            && !manifest.keyring.key_id.is_empty()
            && keyring.unlock(&manifest.keyring, None).is_err();
        // Another server would lose its own secrets, and get none in their place.
        let missing = (is_locked && self.is_empty()).then(|| encrypted_parts(&state));
        if missing.is_some() {
            for node in state.nodes() {
                let own = self.state().node(&node.id).map(|it| it.secret_id.clone());
                let node = node.with_secret(own.unwrap_or_else(stead_sys::ids::uuid));
                decrypted.push(stored(Table::Nodes, node.id.as_str(), &node)?);
            }
        } else if has_secrets || state.root_keys().next().is_some() {
            let with = keyring.unlock(&manifest.keyring, secret).map_err(ServerError::Keyring)?;
            for root_key in state.root_keys() {
                let own = keyring.take_over(root_key, &with).map_err(ServerError::Keyring)?;
                decrypted.push(stored(Table::RootKeys, own.id.as_str(), &own)?);
            }
            for token in state.acl_tokens() {
                let token = secrets::reveal(&**token, &with).map_err(ServerError::Keyring)?;
                decrypted.push(stored(Table::AclTokens, &token.accessor_id, &token)?);
            }
            for node in state.nodes() {
                let node = secrets::reveal(&**node, &with).map_err(ServerError::Keyring)?;
                decrypted.push(stored(Table::Nodes, node.id.as_str(), &node)?);
            }
        }
        decrypted.order_by(|a, b| row_key(a).cmp(&row_key(b)));
        let is_own = self.state().cluster_id() == Some(manifest.cluster_id.as_str());
        if is_own {
            moved_data::check(self, &state)?;
        }
        let unseen = if is_own { 0 } else { written_since(manifest.created, super::now()) };
        Ok(Restorable { index: manifest.index + unseen, decrypted, missing })
    }

    /// Whether the cluster has no job and no variable of its owner.
    fn is_empty(&self) -> bool {
        let state = self.state();
        state.jobs().next().is_none()
            && state.variables().all(|it| is_reserved_namespace(&it.metadata.key.namespace))
    }

    /// Replaces the state with a snapshot, streaming its rows from `rows`.
    pub async fn restore(
        &self,
        snapshot: Restorable,
        mut rows: mpsc::Receiver<Result<Vec<StoredRow>, ServerError>>,
    ) -> Result<Index, ServerError> {
        // Pause the loops, because their memory describes the old state.
        let (begun, has_begun) = oneshot::channel();
        let (pause_guard, over) = oneshot::channel::<()>();
        let sent = self.inner.pauses.send(Pause { begun, over }).await;
        sent.map_err(|_| ServerError::NoLeader)?;
        has_begun.await.map_err(|_| ServerError::NoLeader)?;
        let id = stead_sys::ids::uuid();
        let restored = self.replace(&id, &snapshot, &mut rows).await;
        if restored.is_err() {
            // If this fails, the next leader discards the partial restore.
            let _left = self.propose(Operation::Restore(RestoreStep::Forget)).await.is_err();
        }
        drop(pause_guard);
        let index = restored?;
        self.drop_leases().await?;
        self.wait_until_leading(RESUME_TIMEOUT).await;
        // A removal outlives the restore, so the snapshot's node could never register.
        let state = self.state();
        let mut removed: Vec<_> = state.nodes().map(|node| node.id.clone()).collect();
        removed.retain(|id| state.row(RECORD_TABLE, &format!("{REMOVED_NODES}{id}")).is_some());
        for id in removed {
            self.purge_node(&id).await?;
        }
        // A node that was down already misses no further heartbeat.
        let state = self.state();
        let down = state.nodes().filter(|it| it.status == NodeStatus::Down);
        let evals: Vec<_> =
            down.flat_map(|it| Self::node_evals(&state, &it.id, EvalTrigger::NodeUpdate)).collect();
        if !evals.is_empty() {
            self.propose(Operation::UpsertEvals(evals)).await?;
        }
        Ok(index)
    }

    async fn replace(
        &self,
        id: &str,
        snapshot: &Restorable,
        rows: &mut mpsc::Receiver<Result<Vec<StoredRow>, ServerError>>,
    ) -> Result<Index, ServerError> {
        let begin = RestoreStep::Begin { id: id.to_owned(), index: snapshot.index };
        self.propose(Operation::Restore(begin)).await?;
        let (state, mut number) = (self.state(), 0);
        while let Some(chunk) = rows.recv().await {
            number += 1;
            let own = |row: StoredRow| {
                let found = snapshot.decrypted.binary_search_by_key(&row_key(&row), row_key);
                found.map_or(row, |at| snapshot.decrypted[at].clone())
            };
            let is_kept = |row: &StoredRow| {
                let is_lost = snapshot.missing.is_some()
                    && ENCRYPTED_TABLES.iter().any(|it| it.name() == row.0);
                !is_lost && !is_session(row) && !removes_member(row, &state)
            };
            let rows = chunk?.into_iter().filter(is_kept).map(own).collect();
            let part = RestoreChunk { id: id.to_owned(), number, rows };
            self.propose(Operation::Restore(RestoreStep::Rows(part))).await?;
        }
        let end = RestoreStep::End { id: id.to_owned(), parts: number as usize + 1 };
        self.propose(Operation::Restore(end)).await.map(|proposed| proposed.index)
    }
}

/// Describes the rows of the [`ENCRYPTED_TABLES`].
fn encrypted_parts(state: &State) -> Vec<String> {
    let (own, internal): (Vec<_>, Vec<_>) = state
        .variables()
        .map(|it| &it.metadata.key)
        .partition(|it| !is_reserved_namespace(&it.namespace));
    let tokens = state.acl_tokens().map(|it| format!("the token {:?}", it.name));
    let mut all: Vec<_> = own.iter().map(|it| format!("the variable {it}")).chain(tokens).collect();
    all.extend(internal.first().map(|_| {
        "any users, certificates, stored files of projects, Consul keys, and settings of backups, \
         alerts and the ingress"
            .to_owned()
    }));
    all
}

/// Returns whether a row is a session of the web UI. None is restored, because a snapshot cannot
/// show a later logout, removal or change of role.
fn is_session(StoredRow(table, key, _): &StoredRow) -> bool {
    table == Table::Variables.name()
        && key.split_once('/').is_some_and(|(namespace, path)| {
            namespace == MAINTENANCE_NAMESPACE && path.starts_with(SESSIONS_PREFIX)
        })
}

/// Returns whether a row records the removal of a node that has been readmitted since.
fn removes_member(StoredRow(table, key, value): &StoredRow, current: &State) -> bool {
    let is_named = |id: &str| key.ends_with(id) || value.get().contains(id);
    table == Table::Salts.name()
        && key.starts_with(REMOVALS)
        && current.nodes().any(|node| is_named(node.id.as_str()))
}

/// Returns an upper bound on the number of changes between two times.
///
/// Servers that lost all data restore an old state, but their nodes remember later indexes. New
/// indexes must exceed those.
fn written_since(created: Timestamp, now: Timestamp) -> Index {
    const MAX_WRITES_PER_SECOND: u64 = 1000;
    let seconds = u64::try_from(now.since(created).0 / 1_000_000_000).unwrap_or_default();
    (seconds + 1).saturating_mul(MAX_WRITES_PER_SECOND)
}

/// Returns the table and key of a row.
fn row_key(row: &StoredRow) -> (&str, &str) {
    (&row.0, &row.1)
}

fn stored(table: Table, key: &str, value: &impl Serialize) -> Result<StoredRow, ServerError> {
    let value = serde_json::value::to_raw_value(value);
    let value = value.map_err(|error| ServerError::Invalid(error.to_string()))?;
    Ok(StoredRow(table.name().to_owned(), key.to_owned(), value))
}
