//! Journal records of resources that do not belong to one allocation's row, such as volumes.
//!
//! A record has a kind and a key, and stays until it is removed. All records are also held in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use rusqlite::Connection;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_sys::sort::CollectMap as _;
use tokio::sync::oneshot;

use super::{Journal, JournalError, Key, Waiter};

/// Encoded records by kind and key.
pub(super) type Records = BTreeMap<(String, String), String>;

pub(super) fn read(connection: &Connection) -> rusqlite::Result<Records> {
    let mut statement = connection.prepare("SELECT kind, key, body FROM record")?;
    let rows = statement.query_map([], |row| Ok(((row.get(0)?, row.get(1)?), row.get(2)?)))?;
    rows.collect()
}

fn encode(key: &str, record: &impl Serialize) -> Result<String, JournalError> {
    serde_json::to_string(record)
        .map_err(|error| JournalError::Encode { of: key.to_owned(), source: Arc::new(error) })
}

fn decode<T: DeserializeOwned>(kind: &str, key: &str, body: &str) -> Option<T> {
    stead_sys::json::from_str(body)
        .inspect_err(
            |error| tracing::error!(kind, key, %error, "ignoring a corrupt journal record"),
        )
        .ok()
}

impl Journal {
    /// Writes a record and waits until it is durable.
    pub async fn put_record(
        &self,
        kind: &str,
        key: &str,
        record: &(impl Serialize + Sync),
    ) -> Result<(), JournalError> {
        self.commit_record(kind, key, Some(encode(key, record)?)).await
    }

    /// Queues a record without waiting. It is durable no later than the next commit.
    pub fn note_record(
        &self,
        kind: &str,
        key: &str,
        record: &impl Serialize,
    ) -> Result<(), JournalError> {
        self.enqueue_record(kind, key, Some(encode(key, record)?), None)
    }

    /// Removes a record, if it exists, and waits until the removal is durable.
    pub async fn remove_record(&self, kind: &str, key: &str) -> Result<(), JournalError> {
        self.commit_record(kind, key, None).await
    }

    /// Returns the latest version of a record, which may not be durable yet.
    pub fn record<T: DeserializeOwned>(&self, kind: &str, key: &str) -> Option<T> {
        let pending = self.shared.lock();
        decode(kind, key, pending.records.get(&(kind.to_owned(), key.to_owned()))?)
    }

    /// Returns all records of a kind, by key.
    pub fn records<T: DeserializeOwned>(&self, kind: &str) -> BTreeMap<String, T> {
        let pending = self.shared.lock();
        let found = pending.records.range((kind.to_owned(), String::new())..);
        found
            .take_while(|((of, _), _)| of == kind)
            .filter_map(|((_, key), body)| Some((key.clone(), decode(kind, key, body)?)))
            .collect_map()
    }

    async fn commit_record(
        &self,
        kind: &str,
        key: &str,
        body: Option<String>,
    ) -> Result<(), JournalError> {
        let (sender, receiver) = oneshot::channel();
        self.enqueue_record(kind, key, body, Some(sender))?;
        receiver.await.unwrap_or(Err(JournalError::Closed))
    }

    fn enqueue_record(
        &self,
        kind: &str,
        key: &str,
        body: Option<String>,
        waiter: Option<Waiter>,
    ) -> Result<(), JournalError> {
        self.enqueue_with(waiter, |pending| {
            let id = (kind.to_owned(), key.to_owned());
            match &body {
                Some(body) => pending.records.insert(id, body.clone()),
                None => pending.records.remove(&id),
            };
            pending.rows.insert(Key::Record(kind.to_owned(), key.to_owned()), body);
            Ok(())
        })
    }
}
