//! The sessions that only this agent has: those of stead 0.2.0, and logins with a token while the
//! servers cannot store a session. They are in memory, with a copy in a file.
//!
//! Each token is encrypted with its session ID, so the file alone grants no access. The file is read
//! on first use. If it cannot be written, as on a full disk, logins still work until a restart.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use stead_model::acl::Secret;
use stead_sys::fs::{remove_with_temporaries, write_atomic};
use stead_sys::tasks::blocking;
use tokio::sync::{Mutex, OnceCell};

use super::id::SessionId;
use crate::error::Result;
use crate::html::layout::digest;

/// Maximum number of sessions. Another login ends the oldest of the token that has the most.
const MAX_SESSIONS: usize = 512;

#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    /// Unix seconds.
    expires: i64,
    token: String,
    /// Short hash of the token.
    owner: String,
}

type Entries = BTreeMap<String, Entry>;

#[derive(Debug)]
pub(super) struct Store {
    file: PathBuf,
    /// Held while the file is written, so that the writes are ordered.
    entries: OnceCell<Mutex<Entries>>,
}

fn key(id: &SessionId) -> String {
    id.derive_text("lookup")
}

/// Removes one session, such that one token's logins cannot end the sessions of the others.
fn evict(entries: &mut Entries) {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for entry in entries.values() {
        *counts.entry(&entry.owner).or_default() += 1;
    }
    let order = |entry: &Entry| (Reverse(counts.get(entry.owner.as_str())), entry.expires);
    let first = entries.iter().min_by_key(|(_, entry)| order(entry)).map(|(key, _)| key.clone());
    if let Some(key) = first {
        entries.remove(&key);
    }
}

impl Store {
    pub(super) fn new(file: PathBuf) -> Self {
        Self { file, entries: OnceCell::new() }
    }

    async fn entries(&self) -> &Mutex<Entries> {
        let load = || async {
            let file = self.file.clone();
            let bytes = blocking(move || std::fs::read(file)).await.unwrap_or_default();
            // A missing or damaged file only means logging in again.
            Mutex::new(stead_sys::json::from_slice(&bytes).unwrap_or_default())
        };
        self.entries.get_or_init(load).await
    }

    pub(super) async fn token(&self, id: &SessionId, now: i64) -> Option<Secret> {
        let entries = self.entries().await.lock().await;
        id.decrypt(&entries.get(&key(id)).filter(|entry| entry.expires > now)?.token)
    }

    pub(super) async fn insert(
        &self,
        id: &SessionId,
        token: &Secret,
        expires: i64,
        now: i64,
    ) -> Result<()> {
        let entry = Entry { expires, token: id.encrypt(token)?, owner: digest(token.reveal()) };
        let mut entries = self.entries().await.lock().await;
        entries.retain(|_, entry| entry.expires > now);
        if entries.len() >= MAX_SESSIONS {
            evict(&mut entries);
        }
        entries.insert(key(id), entry);
        self.save(&entries).await;
        Ok(())
    }

    pub(super) async fn remove(&self, id: &SessionId) {
        let mut entries = self.entries().await.lock().await;
        if entries.remove(&key(id)).is_some() {
            self.save(&entries).await;
        }
    }

    async fn save(&self, entries: &Entries) {
        let (file, bytes) = (self.file.clone(), serde_json::to_vec(entries).unwrap_or_default());
        let saved = blocking(move || {
            // An outdated file would revive a session after a logout.
            write_atomic(&file, &bytes, 0o600).inspect_err(|_| drop(remove_with_temporaries(&file)))
        });
        if let Err(error) = saved.await {
            tracing::warn!(%error, "failed to store the UI sessions; they end when the agent restarts");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> Secret {
        "the-token".to_owned().into()
    }

    #[tokio::test]
    async fn sessions_survive_a_restart_until_they_expire_or_end() {
        let dir = tempfile::tempdir().unwrap();
        let (file, id) = (dir.path().join("sessions"), SessionId::random().unwrap());
        Store::new(file.clone()).insert(&id, &token(), 100, 0).await.unwrap();
        let stored = std::fs::read_to_string(&file).unwrap();
        assert!(!stored.contains("the-token") && !stored.contains(&id.encode()), "{stored}");

        let store = Store::new(file.clone());
        assert_eq!(store.token(&id, 99).await, Some(token()));
        assert_eq!(store.token(&id, 100).await, None);
        store.remove(&id).await;
        assert_eq!(Store::new(file).token(&id, 0).await, None);
    }

    #[tokio::test]
    async fn logins_work_without_a_writable_file_and_evict_only_their_own_token() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::new(dir.path().join("missing/sessions"));
        let ids: Vec<_> = (0..MAX_SESSIONS).map(|_| SessionId::random().unwrap()).collect();
        let (other_id, other) = (SessionId::random().unwrap(), Secret::from("other".to_owned()));
        store.insert(&other_id, &other, 1, 0).await.unwrap();
        for (id, expires) in ids.iter().zip(2..) {
            store.insert(id, &token(), expires, 0).await.unwrap();
        }
        assert_eq!(store.token(&other_id, 0).await, Some(other));
        assert_eq!(store.token(&ids[0], 0).await, None);
        assert_eq!(store.token(&ids[1], 0).await, Some(token()));
    }
}
