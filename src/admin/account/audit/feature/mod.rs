//! The audit log in the agent: records events, and sends them to the leader.

mod leader;
mod routes;
mod spool;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::Method;
use serde_json::Value;
use stead_feature::calls::{json_body, within};
use stead_feature::{Caller, Context, Feature, Route};
use stead_http::audit::{Attempt, AuditLog, Event, Outcome};
use stead_http::node_api::NodeApiResult;
use stead_model::audit::Entry;
use stead_sys::backoff::Backoff;
use stead_sys::{clock, ids};
use tokio::sync::Notify;

use self::spool::Spool;
use super::describe;

const SPOOL_FILE: &str = "audit-spool.jsonl";
/// The first delay keeps the log's write apart from the work that the request started.
const SEND_DELAYS: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(30));
const SEND_TIMEOUT: Duration = Duration::from_secs(15);

/// The audit log of one agent.
#[derive(Debug)]
pub struct Audit {
    cx: Arc<Context>,
    /// Never held across an await.
    spool: Mutex<Spool>,
    recorded: Notify,
    /// Held while this agent sends its spool.
    sending: tokio::sync::Mutex<()>,
    /// Held while the leader changes the pages.
    appending: tokio::sync::Mutex<()>,
}

impl Feature for Audit {
    fn routes() -> &'static [Route<Self>] {
        routes::ALL
    }

    fn audit_log(&self) -> Option<&dyn AuditLog> {
        Some(self)
    }

    fn start(self: Arc<Self>) {
        let audit = Arc::clone(&self);
        self.cx.spawn("audit log", async move { audit.keep_sending().await });
    }
}

impl AuditLog for Audit {
    fn describe(&self, request: &Attempt<'_>) -> Option<Event> {
        describe::event(&self.cx, request)
    }

    fn record(&self, event: Event) {
        // Such a read has disclosed nothing. Commands use it to test whether an object exists.
        if event.is_read && event.result == Outcome::Failed {
            return;
        }
        let (id, time) = (format!("{:016x}", ids::random_u64()), clock::unix_nanos());
        let entry = Entry { id, time, agent: self.cx.config.name.clone(), count: 1, event };
        self.spool().push(leader::bounded(entry));
        self.recorded.notify_one();
    }
}

impl Audit {
    pub fn new(cx: &Arc<Context>) -> Self {
        Self {
            cx: Arc::clone(cx),
            spool: Mutex::new(Spool::open(cx.config.data_dir.join(SPOOL_FILE))),
            recorded: Notify::new(),
            sending: tokio::sync::Mutex::default(),
            appending: tokio::sync::Mutex::default(),
        }
    }

    fn spool(&self) -> MutexGuard<'_, Spool> {
        self.spool.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn keep_sending(&self) {
        let (mut delays, stop) = (SEND_DELAYS.start(), self.cx.tasks.stop_token());
        while !stop.is_cancelled() {
            if self.spool().is_empty() {
                self.recorded.notified().await;
                continue;
            }
            tokio::time::sleep(delays.advance()).await;
            match Box::pin(self.send()).await {
                Ok(()) => delays.reset(),
                Err(error) => tracing::debug!(error = error.text, "failed to store audit entries"),
            }
        }
    }

    /// Moves the spool to the leader. Cancel-safe: an entry that is stored twice is listed once.
    async fn send(&self) -> NodeApiResult<()> {
        let _sending = self.sending.lock().await;
        let batch = self.spool().batch();
        if batch.is_empty() {
            return Ok(());
        }
        let call = async {
            if self.cx.server.is_none() {
                return self.cx.call_leader::<Value>("audit", &batch, SEND_TIMEOUT).await.map(drop);
            }
            let (root, body) = (Caller::root(), json_body(&batch));
            self.cx.call_api_as(&root, Method::PUT, "audit/entries", body).await.map(drop)
        };
        within(SEND_TIMEOUT, "the request to the leader timed out", call).await??;
        self.spool().acknowledge();
        Ok(())
    }
}
