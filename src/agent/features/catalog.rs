//! A node's requests to the leader's features, and blocking queries on top of them.
//!
//! The leader authenticates the node, and then serves `PUT /v1/node-call/<path>?caller=<node ID>`.

use std::time::Duration;

use http::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::NodeId;
use stead_model::reason::UnknownRpc;
use stead_state::{Table, Topic};
use stead_sys::backoff::Backoff;
use stead_sys::clock;
use stead_sys::error::ErrorKind;

use super::calls::{json_body, read_json};
use super::{Context, Store, decode, fail, respond};
use crate::cluster::rpc::feature_endpoint::{self, FeatureCall};

/// Maximum time that a query blocks.
const MAX_WAIT: Duration = Duration::from_mins(5);
/// Time that a response may take beyond the leader's wait.
const RPC_MARGIN: Duration = Duration::from_secs(20);
/// Delay after a failure. It doubles with each further one.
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
    /// The digest of the catalog that the node has.
    known: Option<String>,
}

/// A value that the leader computes for a node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::agent) struct Catalog<T> {
    pub digest: String,
    pub value: T,
}

/// Returns the node that sent a `node-call/…` request.
pub(in crate::agent) fn caller(request: &FeatureRequest<'_>) -> NodeId {
    request.param("caller").into()
}

/// Serves a blocking query: calls `read` after each change of `tables`, until its result differs
/// from the one that the node has. The result must serialize deterministically.
pub(in crate::agent) async fn serve<T: Serialize + Send>(
    store: &Store,
    request: FeatureRequest<'_>,
    tables: &[Table],
    read: impl Fn() -> NodeApiResult<T> + Send + Sync,
) -> NodeApiResult<FeatureResponse> {
    let Query { known } = decode(request.body)?;
    let mut leadership = store.0.raft().leadership();
    let topics: Vec<Topic> = tables.iter().copied().map(Topic::Table).collect();
    let guard = store.0.watch().wait_for(&topics);
    let changed = async {
        loop {
            let started = clock::monotonic();
            let value = json!(read()?);
            let digest = data_encoding::HEXLOWER.encode(&Sha256::digest(value.to_string()));
            if known.as_ref() != Some(&digest) {
                return respond(&Catalog { digest, value });
            }
            tokio::time::sleep((started.elapsed() * PAUSE_PER_SCAN).min(MAX_PAUSE)).await;
            guard.changed().await;
        }
    };
    tokio::select! {
        biased;
        // The state of a former leader may fall behind, so the node must query the next one.
        () = async { drop(leadership.wait_for(|it| !it.is_leader()).await) } => {
            Err(fail(ErrorKind::Unavailable, "the server is no longer the leader"))
        }
        response = changed => response,
        () = tokio::time::sleep(MAX_WAIT) => respond(&Value::Null),
    }
}

impl Context {
    /// Sends a request of this agent's node to the leader, once the node is registered.
    pub(in crate::agent) async fn call_leader<T: DeserializeOwned>(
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
            let late = |_| fail(ErrorKind::Unavailable, "the request to the leader timed out");
            return read_json(tokio::time::timeout(timeout, call).await.map_err(late)??).await;
        }
        let call = json!(FeatureCall { path: path.to_owned(), body: json!(request) });
        let sent = node.upstream().ingress_call(&id, feature_endpoint::METHOD, call, timeout);
        let response = sent.await.map_err(|error| fail(error.kind, error.reason))?;
        // The decoder's message could quote a key.
        serde_json::from_value(response)
            .map_err(|_| fail(ErrorKind::Internal, format!("invalid response to `{path}`")))
    }

    /// Waits for a catalog whose digest is not `known`, and retries after failures. Cancel-safe.
    pub(in crate::agent) async fn next_catalog<T: DeserializeOwned>(
        &self,
        path: &str,
        known: Option<&str>,
    ) -> Catalog<T> {
        let query = Query { known: known.map(str::to_owned) };
        let mut delays = RETRY_BACKOFF.start();
        loop {
            let error = match self.call_leader(path, &query, MAX_WAIT + RPC_MARGIN).await {
                Ok(Some(catalog)) => return catalog,
                Ok(None) => {
                    delays.reset();
                    continue;
                }
                Err(error) => error,
            };
            tracing::debug!(path, error = error.text, "failed to query the leader");
            let interval = delays.advance();
            let delay = if is_unsupported(&error) { UNSUPPORTED_INTERVAL } else { interval };
            tokio::time::sleep(delay).await;
        }
    }
}

/// Returns whether the leader runs a release without these requests.
pub(in crate::agent) fn is_unsupported(error: &NodeApiError) -> bool {
    UnknownRpc::of(&error.text).is_some()
}
