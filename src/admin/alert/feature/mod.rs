//! Alerts as a feature of the agent.
//!
//! - `leader` detects problems, keeps the ledger, and sends messages and heartbeats.
//! - `node` measures the disks.
//! - `quorum` sends the one alert that no leader can send.

mod leader;
mod node;
mod quorum;
mod routes;

use std::ops::Deref;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use stead_feature::{Context, Feature, Route, Store, now};
use stead_http::node_api::NodeApiResult;
use stead_model::acl::MAINTENANCE_NAMESPACE;
use stead_model::{JobKey, VariableKey};
use stead_state::watch::WatchGuard;
use stead_state::{RowKey, Topic};

use self::leader::deliver::LastPing;
use self::leader::journal::Journal;
use crate::config::Config;
use crate::ledger::Ledger;
use crate::{Alert, Event, Terms, job_subject};

const CONFIG_PATH: &str = "alerts/config";
/// Delay before a failed read or write of the store is retried.
const STORE_RETRY: Duration = Duration::from_secs(5);

/// The alerts of one agent. Other features report through its methods. These run on the leader, do
/// nothing without a channel, and return when the ledger is stored or the write has failed.
#[derive(Debug)]
pub struct Alerts {
    cx: Arc<Context>,
    journal: Journal,
    own_ui_url: Option<String>,
    heartbeat: Mutex<LastPing>,
    /// Held while a request changes the settings.
    changing: tokio::sync::Mutex<()>,
}

impl Deref for Alerts {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.cx
    }
}

impl Feature for Alerts {
    fn routes() -> &'static [Route<Self>] {
        routes::ALL
    }

    fn start(self: Arc<Self>) {
        let alerts = Arc::clone(&self);
        self.spawn("quorum alert", async move { quorum::watch_quorum(&alerts).await });
        self.while_leading("alerts", &self, |it, store| leader::lead(it, store).boxed());
    }
}

impl Alerts {
    pub fn new(cx: &Arc<Context>) -> Self {
        Self {
            cx: Arc::clone(cx),
            journal: Journal::default(),
            own_ui_url: None,
            heartbeat: Mutex::default(),
            changing: tokio::sync::Mutex::default(),
        }
    }

    /// Sets the web UI on the agent's own address. Messages link to it if it has no host name.
    #[doc(hidden)]
    #[must_use]
    pub fn with_ui(self, own_ui_url: Option<String>) -> Self {
        Self { own_ui_url, ..self }
    }

    /// Returns the nouns for an alert about a job.
    #[doc(hidden)]
    pub fn terms(&self, namespace: &str, id: &str) -> Terms {
        let key = JobKey::new(namespace, id);
        let job = self.store().ok().and_then(|store| store.0.state().job(&key).cloned());
        Terms::of(job.as_deref())
    }

    /// Reports a problem. Until it is resolved, calls with its event and subject send only a new
    /// title.
    pub async fn raise(&self, alert: Alert) {
        self.report(|ledger| ledger.raise(alert, now())).await;
    }

    /// Ends a problem and sends a recovery notice. Does nothing if the problem is not active.
    pub async fn resolve(&self, event: Event, subject: &str) {
        self.report(|ledger| ledger.resolve(event, &Alert::subject(subject), now())).await;
    }

    /// Ends the active problems that `has_ended` selects.
    pub async fn resolve_all(&self, has_ended: impl Fn(&Alert) -> bool) {
        self.report(|ledger| ledger.clear(has_ended, now())).await;
    }

    /// Reports a single event. A call with the event, subject and `id` of a recent one sends nothing.
    pub async fn notify(&self, alert: Alert, id: &str) {
        self.report(|ledger| ledger.notify(alert, id, now())).await;
    }

    /// Ignores the failures of a job from now on, until [`Self::unmute_job`] or for at most a day.
    pub async fn mute_job(&self, namespace: &str, id: &str) {
        self.report(|ledger| ledger.mute(&job_subject(namespace, id), now())).await;
    }

    /// Reports the new failures of a job again. Those before this call stay ignored.
    pub async fn unmute_job(&self, namespace: &str, id: &str) {
        self.report(|ledger| ledger.unmute(&job_subject(namespace, id), now())).await;
    }

    async fn report(&self, change: impl FnOnce(&mut Ledger)) {
        if let Ok(store) = self.store()
            && self.journal.edit(&store, change).is_some()
        {
            self.journal.save(&store).await;
        }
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
