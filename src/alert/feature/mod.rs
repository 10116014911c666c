//! Runs `stead_alert` in the agent.
//!
//! - `api`: the routes.
//! - `scan` and `disks`: the leader's detection.
//! - `deliver`: the leader's messages and heartbeats.
//! - `journal`: the leader's ledger, in memory and in the store.
//! - `quorum`: the one alert that no leader can send.
//!
//! Backups and updates report through the functions below. These run on the leader, do nothing
//! without a channel, and return when the ledger is stored or the write has failed.

mod api;
mod deliver;
mod disks;
mod journal;
mod quorum;
mod scan;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use stead_alert::config::Config;
use stead_alert::ledger::Ledger;
use stead_alert::{Alert, Event, job_subject};
use stead_http::node_api::NodeApiResult;
use stead_model::VariableKey;
use stead_model::acl::MAINTENANCE_NAMESPACE;
use stead_state::watch::WatchGuard;
use stead_state::{RowKey, Topic};
use stead_sys::tasks::CancellationToken;

pub(super) use self::api::serve;
use self::journal::Journal;
pub(super) use self::quorum::watch_quorum;
use super::{Maintenance, Store};
use crate::agent::features::now;

const CONFIG_PATH: &str = "alerts/config";
/// Delay before a failed read or write of the store is retried.
const STORE_RETRY: Duration = Duration::from_secs(5);

/// The state in memory.
#[derive(Debug, Default)]
pub(super) struct Alerts {
    journal: Journal,
    heartbeat: Mutex<deliver::LastPing>,
    /// Held while a request changes the settings.
    changing: tokio::sync::Mutex<()>,
}

/// Does the work of the leader during one term.
pub(super) async fn lead(cx: &Arc<Maintenance>, store: &Store) {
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
async fn run(cx: &Maintenance, store: &Store, config: &Config, changes: &WatchGuard) {
    let outdated = CancellationToken::new();
    let detect = async {
        if !config.channels.is_empty() {
            tokio::join!(
                scan::state(cx, store),
                scan::certificates(cx, store),
                disks::watch(cx, store),
                cx.alerts.journal.keep_saved(store),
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

/// Reports a problem. Until it is resolved, further calls with its event and subject send nothing.
pub(super) async fn raise(cx: &Maintenance, alert: Alert) {
    report(cx, |ledger| ledger.raise(alert, now())).await;
}

/// Ends a problem and sends a recovery notice. Does nothing if the problem is not active.
pub(super) async fn resolve(cx: &Maintenance, event: Event, subject: &str) {
    report(cx, |ledger| ledger.resolve(event, &Alert::subject(subject), now())).await;
}

/// Reports a single event. A call with the event, subject and `id` of a recent one sends nothing.
pub(super) async fn notify(cx: &Maintenance, alert: Alert, id: &str) {
    report(cx, |ledger| ledger.notify(alert, id, now())).await;
}

/// Ignores the failures of a job from now on, until [`unmute_job`] or for at most a day.
pub(super) async fn mute_job(cx: &Maintenance, namespace: &str, id: &str) {
    report(cx, |ledger| ledger.mute(&job_subject(namespace, id), now())).await;
}

/// Reports the new failures of a job again. Those before this call stay ignored.
pub(super) async fn unmute_job(cx: &Maintenance, namespace: &str, id: &str) {
    report(cx, |ledger| ledger.unmute(&job_subject(namespace, id), now())).await;
}

async fn report(cx: &Maintenance, change: impl FnOnce(&mut Ledger)) {
    if let Ok(store) = cx.store()
        && cx.alerts.journal.edit(&store, change).is_some()
    {
        cx.alerts.journal.save(&store).await;
    }
}

fn read_config(store: &Store) -> NodeApiResult<Config> {
    store.get(CONFIG_PATH).map(Option::unwrap_or_default)
}

/// Returns a guard that only a change of the settings wakes.
fn config_changes(store: &Store) -> WatchGuard {
    let key = VariableKey::new(MAINTENANCE_NAMESPACE, CONFIG_PATH);
    store.0.watch().wait_for(&[Topic::Row(RowKey::Variable(key))])
}
