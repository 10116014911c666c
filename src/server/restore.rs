//! ◇ A snapshot takes the place of the state, on all servers.
//!
//! ```text
//! look through: every row can be read, every key opened ──▶ the leader's loops end ──▶ parts, one entry of the log each
//!          └ nothing was touched yet                              they begin again ◀── the last one: it takes effect
//! ```

use std::time::Duration;

use serde::Serialize;
use stead_model::{Index, Manifest, StoredRow, Timestamp};
use stead_state::restore::Part;
use stead_state::{Intent, Restoration, State, Table};
use tokio::sync::{mpsc, oneshot};

use super::{Server, ServerError};
use crate::secrets;

/// How long the loops may take to begin again.
const BEGIN_AGAIN: Duration = Duration::from_secs(10);

/// A snapshot that can be restored.
#[derive(Debug)]
pub struct Restorable {
    index: Index,
    /// Its root keys, sealed so that this cluster can open them, and its tokens and nodes with their secrets. Sorted by [`place`].
    opened: Vec<StoredRow>,
}

/// The leader's loops rest from when `begun` is told until the other end of `over` is dropped.
#[derive(Debug)]
pub(crate) struct Pause {
    pub(crate) begun: oneshot::Sender<()>,
    pub(crate) over: oneshot::Receiver<()>,
}

impl Server {
    /// The nodes and tokens of `state` as a snapshot has them: with their secrets sealed.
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

    /// Looks through a snapshot and opens its keys, with what was `told` when they are not this cluster's own. Changes
    /// nothing, and may take a while.
    pub fn look_through(
        &self,
        manifest: &Manifest,
        told: Option<&str>,
        rows: impl Iterator<Item = Result<StoredRow, ServerError>>,
    ) -> Result<Restorable, ServerError> {
        let mut state = State::new();
        for row in rows {
            let StoredRow(table, key, value) = row?;
            let Some(table) = Table::named(&table) else { continue };
            let read = state.restore_row(table, &key, value.get());
            read.map_err(|error| ServerError::Invalid(stead_sys::error::chain(&error)))?;
        }
        let keyring = self.keyring();
        let mut opened = Vec::new();
        let has_secrets = state.acl_tokens().next().is_some() || state.nodes().next().is_some();
        if has_secrets || state.root_keys().next().is_some() {
            let with = keyring.unlock(&manifest.keyring, told).map_err(ServerError::Keyring)?;
            for root_key in state.root_keys() {
                let own = keyring.take_over(root_key, &with).map_err(ServerError::Keyring)?;
                opened.push(stored(Table::RootKeys, own.id.as_str(), &own)?);
            }
            for token in state.acl_tokens() {
                let token = secrets::reveal(&**token, &with).map_err(ServerError::Keyring)?;
                opened.push(stored(Table::AclTokens, &token.accessor_id, &token)?);
            }
            for node in state.nodes() {
                let node = secrets::reveal(&**node, &with).map_err(ServerError::Keyring)?;
                opened.push(stored(Table::Nodes, node.id.as_str(), &node)?);
            }
        }
        opened.sort_unstable_by(|a, b| place(a).cmp(&place(b)));
        let is_own = self.state().cluster_id() == Some(manifest.cluster_id.as_str());
        let unseen = if is_own { 0 } else { written_since(manifest.created, super::now()) };
        Ok(Restorable { index: manifest.index + unseen, opened })
    }

    /// Puts a snapshot in the place of the state. Its rows are taken as they come.
    pub async fn restore(
        &self,
        snapshot: Restorable,
        mut rows: mpsc::Receiver<Result<Vec<StoredRow>, ServerError>>,
    ) -> Result<Index, ServerError> {
        // What the loops know is of the state that goes.
        let (begun, has_begun) = oneshot::channel();
        let (rest, over) = oneshot::channel::<()>();
        let asked = self.inner.pauses.send(Pause { begun, over }).await;
        asked.map_err(|_| ServerError::NoLeader)?;
        has_begun.await.map_err(|_| ServerError::NoLeader)?;
        let id = stead_sys::ids::uuid();
        let restored = self.replace(&id, &snapshot, &mut rows).await;
        if restored.is_err() {
            // Whoever leads next does it otherwise.
            let _left = self.propose(Intent::Restore(Restoration::Forget)).await.is_err();
        }
        drop(rest);
        let index = restored?;
        self.wait_until_leading(BEGIN_AGAIN).await;
        Ok(index)
    }

    async fn replace(
        &self,
        id: &str,
        snapshot: &Restorable,
        rows: &mut mpsc::Receiver<Result<Vec<StoredRow>, ServerError>>,
    ) -> Result<Index, ServerError> {
        let begin = Restoration::Begin { id: id.to_owned(), index: snapshot.index };
        self.propose(Intent::Restore(begin)).await?;
        let mut number = 0;
        while let Some(some) = rows.recv().await {
            number += 1;
            let own = |row: StoredRow| {
                let found = snapshot.opened.binary_search_by_key(&place(&row), place);
                found.map_or(row, |at| snapshot.opened[at].clone())
            };
            let rows = some?.into_iter().map(own).collect();
            let part = Part { id: id.to_owned(), number, rows };
            self.propose(Intent::Restore(Restoration::Rows(part))).await?;
        }
        let end = Restoration::End { id: id.to_owned(), parts: number as usize + 1 };
        self.propose(Intent::Restore(end)).await.map(|proposed| proposed.index)
    }
}

/// More changes than a cluster can have made between these times. Servers that lost everything get an old state back, and their nodes
/// remember what they were told until the end: what they are told now has to be newer.
fn written_since(created: Timestamp, now: Timestamp) -> Index {
    const A_SECOND: u64 = 1000;
    let seconds = u64::try_from(now.since(created).0 / 1_000_000_000).unwrap_or_default();
    (seconds + 1).saturating_mul(A_SECOND)
}

/// The table and the key of a row.
fn place(row: &StoredRow) -> (&str, &str) {
    (&row.0, &row.1)
}

fn stored(table: Table, key: &str, value: &impl Serialize) -> Result<StoredRow, ServerError> {
    let value = serde_json::value::to_raw_value(value);
    let value = value.map_err(|error| ServerError::Invalid(error.to_string()))?;
    Ok(StoredRow(table.name().to_owned(), key.to_owned(), value))
}
