//! A node's requests to the leader's features, and blocking queries on top of them.
//!
//! The leader authenticates the node, and then serves `PUT /v1/node-call/<path>?caller=<node ID>`.

use std::time::Duration;

use http::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use stead_cluster::rpc::feature_endpoint::{self, FeatureCall};
use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::NodeId;
use stead_model::reason::UnknownRpc;
use stead_server::Server;
use stead_state::{Table, Topic};
use stead_sys::backoff::Backoff;
use stead_sys::clock;
use stead_sys::error::ErrorKind;

use super::calls::{json_body, read_json, within};
use super::{Context, Store, decode, fail, respond};

/// Maximum time that a query blocks.
const MAX_WAIT: Duration = Duration::from_mins(5);
/// Time that a node waits for the response to a blocking query.
pub const QUERY_TIMEOUT: Duration = MAX_WAIT.saturating_add(Duration::from_secs(30));
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// Delay until a leader of an earlier release is queried again.
const UNSUPPORTED_INTERVAL: Duration = Duration::from_secs(15);
/// A scan that finds no change is followed by a pause this many times as long, so that a burst of
/// unrelated writes costs each query a fixed share of a CPU.
const PAUSE_PER_SCAN: u32 = 30;
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// The body of a blocking query.
#[derive(Debug, Serialize, Deserialize)]
struct Query {
    /// The digest of the value that the node has.
    known: Option<String>,
}

/// A value that the leader computes for a node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Feed<T> {
    pub digest: String,
    pub value: T,
}

/// Returns the node that sent a `node-call/…` request.
pub fn caller(request: &FeatureRequest<'_>) -> NodeId {
    request.param("caller").into()
}

/// Serves a blocking query: calls `read` after each change of `tables`, until its result differs
/// from the one that the node has. The result must serialize deterministically.
pub async fn serve<T: Serialize + Send>(
    store: &Store,
    request: FeatureRequest<'_>,
    tables: &[Table],
    read: impl Fn() -> NodeApiResult<T> + Send + Sync,
) -> NodeApiResult<FeatureResponse> {
    let Query { known } = decode(request.body)?;
    let changed = watch(&store.0, tables, None, || {
        let value = json!(read()?);
        let digest = data_encoding::HEXLOWER.encode(&Sha256::digest(value.to_string()));
        NodeApiResult::Ok((known.as_ref() != Some(&digest)).then_some(Feed { digest, value }))
    });
    match block(&store.0, changed).await {
        Blocked::Changed(feed) => respond(&feed?),
        Blocked::Unchanged => respond(&Value::Null),
        Blocked::NotLeader => {
            Err(fail(ErrorKind::Unavailable, "the server is no longer the leader"))
        }
    }
}

/// Calls `read` at once and after each change of `tables`, until it returns a value. `pause`
/// replaces the usual pause between two calls. Cancel-safe.
pub async fn watch<T, E>(
    server: &Server,
    tables: &[Table],
    pause: Option<Duration>,
    read: impl Fn() -> Result<Option<T>, E>,
) -> Result<T, E> {
    let topics: Vec<Topic> = tables.iter().copied().map(Topic::Table).collect();
    let guard = server.watch().wait_for(&topics);
    let mut is_first = true;
    loop {
        let started = clock::monotonic();
        if let Some(value) = read()? {
            return Ok(value);
        }
        if !std::mem::take(&mut is_first) {
            let usual = pause_after(started.elapsed());
            tokio::time::sleep(pause.unwrap_or(usual)).await;
        }
        guard.changed().await;
    }
}

/// Returns the pause that a loop makes after a scan of the state that took `scan`.
pub fn pause_after(scan: Duration) -> Duration {
    (scan * PAUSE_PER_SCAN).min(MAX_PAUSE)
}

/// The end of a node's blocking query.
#[derive(Debug)]
pub enum Blocked<T> {
    Changed(T),
    /// The longest wait has passed.
    Unchanged,
    /// The state of a former leader may fall behind, so the node must query the next one.
    NotLeader,
}

/// Waits for `changed` on behalf of a node, while this server leads.
pub async fn block<T>(server: &Server, changed: impl Future<Output = T>) -> Blocked<T> {
    let mut leadership = server.raft().leadership();
    tokio::select! {
        biased;
        () = async { drop(leadership.wait_for(|it| !it.is_leader()).await) } => Blocked::NotLeader,
        value = changed => Blocked::Changed(value),
        () = tokio::time::sleep(MAX_WAIT) => Blocked::Unchanged,
    }
}

/// Repeats a node's blocking `query` until it returns a value, and retries after failures. Calls
/// `on_unsupported` whenever the leader runs a release without the query. Cancel-safe.
pub async fn follow<T, F: Future<Output = NodeApiResult<Option<T>>>>(
    name: &str,
    query: impl Fn() -> F,
    on_unsupported: impl Fn(),
) -> T {
    let mut delays = RETRY_BACKOFF.start();
    loop {
        let error = match query().await {
            Ok(Some(value)) => return value,
            Ok(None) => {
                delays.reset();
                continue;
            }
            Err(error) => error,
        };
        tracing::debug!(query = name, error = error.text, "failed to query the leader");
        if is_unsupported(&error) {
            on_unsupported();
            tokio::time::sleep(UNSUPPORTED_INTERVAL).await;
        } else {
            tokio::time::sleep(delays.advance()).await;
        }
    }
}

impl Context {
    /// Sends a request of this agent's node to the leader, once the node is registered.
    pub async fn call_leader<T: DeserializeOwned>(
        &self,
        path: &str,
        request: &(impl Serialize + Sync),
        timeout: Duration,
    ) -> NodeApiResult<T> {
        let node = self.node()?;
        node.registered().await;
        let id = node.node().id.clone();
        if self.server.as_ref().is_some_and(|it| it.raft().leadership().borrow().is_leader()) {
            let path = feature_endpoint::route(path, &id);
            let call = self.call_api(Method::PUT, &path, json_body(request));
            let body = within(timeout, "the request to the leader timed out", call).await??;
            return read_json(body).await;
        }
        let call = FeatureCall { path: path.to_owned(), body: json!(request) };
        self.call_rpc(feature_endpoint::METHOD, &call, timeout).await
    }

    /// Sends an RPC of this agent's node to the servers, once the node is registered.
    pub async fn call_rpc<T: DeserializeOwned>(
        &self,
        method: &str,
        request: &(impl Serialize + Sync),
        timeout: Duration,
    ) -> NodeApiResult<T> {
        let node = self.node()?;
        // Only a registered node can authenticate.
        node.registered().await;
        let id = node.node().id.clone();
        let sent = node.upstream().ingress_call(&id, method, json!(request), timeout);
        let response = sent.await.map_err(|error| fail(error.kind, error.reason))?;
        // The decoder's message could quote a key.
        stead_sys::json::from_value(response)
            .map_err(|_| fail(ErrorKind::Internal, format!("invalid response to `{method}`")))
    }

    /// Waits for a value whose digest is not `known`, and retries after failures. Cancel-safe.
    pub async fn next_catalog<T: DeserializeOwned>(
        &self,
        path: &str,
        known: Option<&str>,
    ) -> Feed<T> {
        let query = Query { known: known.map(str::to_owned) };
        let call = || async {
            self.node()?.following().await;
            self.call_leader(path, &query, QUERY_TIMEOUT).await
        };
        follow(path, call, || {}).await
    }
}

/// Returns whether the leader runs a release without these requests.
pub fn is_unsupported(error: &NodeApiError) -> bool {
    UnknownRpc::of(&error.text).is_some()
}
