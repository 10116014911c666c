//! The leader's work: `scan` and `disks` detect, `journal` keeps the ledger in memory and in the
//! store, and `deliver` sends messages and heartbeats.

pub(super) mod clocks;
pub(super) mod deliver;
mod disks;
pub(super) mod journal;
mod key;
mod recovery;
mod scan;

use std::sync::Arc;

use futures::future::join_all;
use stead_feature::Store;
use stead_state::watch::WatchGuard;
use stead_sys::tasks::CancellationToken;

use super::{Alerts, STORE_RETRY, config_changes, read_config};
use crate::config::Config;

/// Does the work of the leader during one term.
pub(super) async fn lead(cx: &Arc<Alerts>, store: &Store) {
    let stop = cx.tasks.stop_token();
    tokio::join!(stop.run_until_cancelled(key::log(store)), follow_config(cx, store));
}

async fn follow_config(cx: &Arc<Alerts>, store: &Store) {
    let stop = cx.tasks.stop_token();
    while !stop.is_cancelled() {
        let changes = config_changes(store);
        match read_config(store) {
            Ok(config) if config == Config::default() => changes.changed().await,
            Ok(config) => Box::pin(run(cx, store, &config, &changes)).await,
            Err(error) => {
                tracing::warn!(error = %error.text, "failed to read the alert settings");
                tokio::time::sleep(STORE_RETRY).await;
            }
        }
    }
}

/// Detects and delivers until the settings change. A delivery in progress is completed, because
/// its repetition would be a duplicate.
async fn run(cx: &Alerts, store: &Store, config: &Config, changes: &WatchGuard) {
    let outdated = CancellationToken::new();
    let detect = async {
        if !config.channels.is_empty() {
            tokio::join!(
                scan::state(cx, store),
                scan::certificates(cx, store),
                disks::watch(cx, store),
                clocks::watch(cx, store),
                recovery::watch(cx, store),
                key::watch(cx, store),
                cx.journal.keep_saved(store),
            );
        }
    };
    let heartbeat = deliver::heartbeat(cx, store, config.heartbeat.as_ref());
    let channels = config.channels.values().map(|it| deliver::channel(cx, store, it, &outdated));
    tokio::join!(
        async {
            changes.changed().await;
            outdated.cancel();
        },
        outdated.run_until_cancelled(async { tokio::join!(detect, heartbeat) }),
        join_all(channels),
    );
}
