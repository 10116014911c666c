//! The leader's ledger. The copy in memory is the authority during a term, so that alerts are sent,
//! once, even while a full disk rejects every write.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use stead_feature::Store;
use stead_sys::{clock, cluster_clock};
use tokio::sync::watch;

use crate::feature::{STORE_RETRY, read_config};
use crate::ledger::Ledger;

pub(crate) const LEDGER_PATH: &str = "alerts/ledger";
/// Time for which deliveries wait for a failing write if another server can become the leader. That
/// server would not know of the deliveries, and would repeat them.
const HANDOVER_WAIT: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(crate) struct Journal {
    cache: Mutex<Option<Cache>>,
    /// Held during a write, so that an older ledger cannot overwrite a newer one.
    writing: tokio::sync::Mutex<()>,
    /// Signals each change and each write.
    changes: watch::Sender<()>,
}

#[derive(Debug)]
struct Cache {
    term: u64,
    ledger: Ledger,
    /// The encoded ledger.
    encoded: Value,
    /// Time of the oldest change that is not stored.
    unsaved_since: Option<Instant>,
}

impl Journal {
    /// Reads or changes the ledger in memory. Returns `None` if this server does not lead, no
    /// channel exists, or the store is not readable.
    pub(crate) fn edit<T>(&self, store: &Store, work: impl FnOnce(&mut Ledger) -> T) -> Option<T> {
        let term = store.0.raft().leadership().borrow().term()?;
        let mut slot = self.lock();
        let config = read_config(store).ok()?;
        if config.channels.is_empty() {
            *slot = None;
            return None;
        }
        if slot.as_ref().is_none_or(|cache| cache.term != term) {
            let encoded: Value = store.get(LEDGER_PATH).ok()?.unwrap_or_default();
            // Repeating the active alerts is better than sending none.
            let ledger = stead_sys::json::from_value(encoded.clone()).unwrap_or_default();
            *slot = Some(Cache { term, ledger, encoded, unsaved_since: None });
        }
        let cache = slot.as_mut()?;
        cache.ledger.set_channels(&config);
        cache.ledger.follow_clock(cluster_clock::lead());
        let result = work(&mut cache.ledger);
        let encoded = json!(cache.ledger);
        if encoded != cache.encoded {
            cache.encoded = encoded;
            cache.unsaved_since.get_or_insert_with(clock::monotonic);
            self.changes.send_replace(());
        }
        Some(result)
    }

    /// Stores the changes, and returns whether that succeeded.
    pub(crate) async fn save(&self, store: &Store) -> bool {
        let _writing = self.writing.lock().await;
        let term = store.0.raft().leadership().borrow().term();
        let is_due = |cache: &&Cache| Some(cache.term) == term && cache.unsaved_since.is_some();
        let encoded = self.lock().as_ref().filter(is_due).map(|cache| cache.encoded.clone());
        let Some(encoded) = encoded else { return true };
        if let Err(error) = store.put(LEDGER_PATH, &encoded).await {
            tracing::debug!(error = %error.text, "failed to store the record of alerts");
            return false;
        }
        if let Some(cache) = self.lock().as_mut() {
            cache.unsaved_since = (cache.encoded != encoded).then(clock::monotonic);
        }
        self.changes.send_replace(());
        true
    }

    /// Stores every change, and retries failed writes.
    pub(super) async fn keep_saved(&self, store: &Store) {
        let mut changes = self.subscribe();
        loop {
            if !self.save(store).await {
                tokio::time::sleep(STORE_RETRY).await;
            } else if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns whether a delivery now would not be repeated by another leader.
    pub(super) fn may_deliver(&self, store: &Store) -> bool {
        let unsaved_since = self.lock().as_ref().and_then(|cache| cache.unsaved_since);
        let raft = store.0.raft();
        let voters = raft.members().iter().filter(|it| it.role == stead_raft::Role::Voter).count();
        raft.is_led() && (voters < 2 || unsaved_since.is_none_or(|it| it.elapsed() > HANDOVER_WAIT))
    }

    /// Discards the ledger in memory.
    pub(crate) fn clear(&self) {
        *self.lock() = None;
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    fn lock(&self) -> MutexGuard<'_, Option<Cache>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
