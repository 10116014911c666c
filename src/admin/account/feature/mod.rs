//! Users and sessions in the agent. There is no background work.
//!
//! ```text
//! web UI of any agent ──SessionCall──▶ leader: `login` ──▶ `record`, `sessions`
//! API ──▶ leader: `people` (for Admins), `profile` (for the user)
//! ```
//!
//! A change revokes access before it writes anything else, so an interrupted one is safe to repeat.

mod leader;
mod routes;
mod sessions;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::Method;
use stead_feature::calls::{json_body, read_json, within};
use stead_feature::{Caller, Context, Feature, Route, Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_sys::clock;
use stead_sys::error::ErrorKind;
use stead_view::account::{SessionCall, SessionReply};
use tokio::sync::{Semaphore, oneshot};

use self::leader::unsaved::Unsaved;
use crate::password::Hasher;
use crate::throttle::{Bucket, Throttle};

const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// Time that a follower waits for the leader to find a session that its own copy lacks.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of logins from unknown browsers that wait for their password's hash.
const MAX_WAITING_LOGINS: usize = 16;

/// The users and sessions of the cluster.
#[derive(Debug)]
pub struct Accounts {
    cx: Arc<Context>,
    hasher: Hasher,
    waiting: Semaphore,
    /// The leader checks every attempt, so its counts cover all agents. Leaf lock.
    throttle: Mutex<Throttle>,
    /// Never held across an await.
    unsaved: Mutex<Unsaved>,
    /// Held from reading a record until it is written, but never while a password is hashed.
    writing: tokio::sync::Mutex<()>,
}

impl Feature for Accounts {
    fn routes() -> &'static [Route<Self>] {
        routes::ROUTES
    }
}

impl Accounts {
    pub fn new(cx: &Arc<Context>) -> Self {
        Self {
            cx: Arc::clone(cx),
            hasher: Hasher::default(),
            waiting: Semaphore::new(MAX_WAITING_LOGINS),
            throttle: Mutex::default(),
            unsaved: Mutex::default(),
            writing: tokio::sync::Mutex::default(),
        }
    }

    /// Serves a request of this agent's web UI. A server needs no leader for a read.
    pub async fn call(&self, call: SessionCall) -> NodeApiResult<SessionReply> {
        let Ok(store) = self.cx.store() else { return self.ask_leader(&call, CALL_TIMEOUT).await };
        match &call {
            SessionCall::HasUsers => Ok(has_users(&store)),
            SessionCall::Find(key) => Ok(match sessions::find(&store, key)? {
                Some(token) => SessionReply::Token(token),
                None if store.0.is_followed() => self
                    .unsaved()
                    .find(&store, key)?
                    .map_or(SessionReply::NoSession, SessionReply::Token),
                None => {
                    self.ask_leader(&call, CONFIRM_TIMEOUT).await.unwrap_or(SessionReply::NoSession)
                }
            }),
            SessionCall::End(_) | SessionCall::Start(..) => {
                self.ask_leader(&call, CALL_TIMEOUT).await
            }
        }
    }

    async fn ask_leader(
        &self,
        call: &SessionCall,
        timeout: Duration,
    ) -> NodeApiResult<SessionReply> {
        // The leader's refusal would look like a failure of the request.
        if serde_json::to_vec(call).is_ok_and(|body| body.len() > routes::MAX_BODY_BYTES) {
            return Err(fail(ErrorKind::Invalid, "the name, password, code or token is too long"));
        }
        let sent = async {
            if self.cx.server.is_none() {
                return self
                    .cx
                    .call_leader::<Result<SessionReply, String>>("account/session", call, timeout)
                    .await;
            }
            let (root, path) = (Caller::root(), "node-call/account/session");
            read_json(self.cx.call_api_as(&root, Method::PUT, path, json_body(call)).await?).await
        };
        match within(timeout, "the request to the leader timed out", sent).await? {
            Ok(reply) => reply.map_err(|refusal| fail(ErrorKind::Invalid, refusal)),
            Err(error) if error.kind == ErrorKind::NotFound => {
                Err(fail(error.kind, "the leader runs an earlier release, which has no users"))
            }
            Err(error) => Err(fail(ErrorKind::Unavailable, error.text)),
        }
    }

    /// Runs a change to its end even if the caller disconnects. Cancelling it would release the
    /// lock while its write can still be committed.
    async fn complete<T: Send + 'static>(
        &self,
        change: impl Future<Output = NodeApiResult<T>> + Send + 'static,
    ) -> NodeApiResult<T> {
        let (sender, result) = oneshot::channel();
        self.cx.spawn("account change", async move { drop(sender.send(change.await)) });
        result.await.map_err(|_| fail(ErrorKind::Unavailable, "the agent is stopping"))?
    }

    fn unsaved(&self) -> MutexGuard<'_, Unsaved> {
        self.unsaved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn charge(&self, buckets: &[Bucket]) -> NodeApiResult<()> {
        let mut throttle = self.throttle.lock().unwrap_or_else(PoisonError::into_inner);
        throttle.charge(buckets, clock::steady_nanos() / 1_000_000_000).map_err(|secs| {
            let minutes = secs.unsigned_abs().div_ceil(60);
            let unit = if minutes == 1 { "minute" } else { "minutes" };
            fail(
                ErrorKind::Busy,
                format!("too many failed attempts; try again in {minutes} {unit}"),
            )
        })
    }

    fn refund(&self, buckets: &[Bucket]) {
        self.throttle.lock().unwrap_or_else(PoisonError::into_inner).refund(buckets);
    }
}

fn has_users(store: &Store) -> SessionReply {
    let state = store.0.state();
    SessionReply::HasUsers(state.acl_tokens().any(|token| token.is_of_user()))
}
