//! Reports once that the snapshots of a server need a key of which no copy is known.

use stead_feature::Store;

use crate::feature::Alerts;
use crate::{Alert, Event};

/// Exists once backups are set up, each of which has the key.
const BACKUP_SETTINGS: &str = "backup/settings";
const DETAIL: &str = "A snapshot restores secrets only with `server/key-encryption.key` from the data \
                      directory. Keep a copy of that file elsewhere, or set up backups.";

/// Logs the notice, for an owner who has no alert channel.
pub(super) async fn log(store: &Store) {
    store.0.lacks_key_copy().await;
    if !store.contains(BACKUP_SETTINGS) {
        tracing::warn!(hint = DETAIL, "snapshots are saved without their key");
    }
}

pub(super) async fn watch(cx: &Alerts, store: &Store) {
    store.0.lacks_key_copy().await;
    if store.contains(BACKUP_SETTINGS) {
        return;
    }
    let title = "Snapshots are saved without their key";
    cx.notify(Alert::new(Event::BackupMissing, "snapshots", title, DETAIL), "key").await;
    store.0.settle_key_copy().await;
}
