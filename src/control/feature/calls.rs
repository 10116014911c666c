//! Requests of the leader to its own API and to nodes, with all permissions. The caller sets the
//! timeout; dropping the future or the body cancels a request.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryFutureExt as _;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_http::middleware::forward::Destination;
use stead_http::node_api::NodeApiResult;
use stead_http::{Body, Hop};
use stead_model::Node;
use stead_sys::error::ErrorKind;

use super::{Context, fail};

const MAX_RESPONSE_BYTES: usize = 64 << 20;

impl Context {
    /// Sends a request to this agent's API, and returns the body of a successful response. `path`
    /// follows `/v1/` and is percent-encoded.
    pub async fn call_api(&self, method: Method, path: &str, body: Body) -> NodeApiResult<Body> {
        self.answer(request(method, path, body)?).await
    }

    /// Returns a snapshot of the state, whose keys `passphrase` unwraps.
    pub async fn save_snapshot(&self, passphrase: &str) -> NodeApiResult<Body> {
        let mut request = request(Method::GET, "operator/snapshot", Body::empty())?;
        let value =
            passphrase.parse().map_err(|_| fail(ErrorKind::Invalid, "invalid passphrase"))?;
        request.headers_mut().insert("x-stead-passphrase", value);
        self.answer(request).await
    }

    async fn answer(&self, request: Request<Body>) -> NodeApiResult<Body> {
        success(stead_http::answer(&self.api()?, request, Hop::Node).await).await
    }

    /// Sends `request` to a `PUT` route of a node, and decodes the response.
    pub async fn put_node<T: DeserializeOwned>(
        &self,
        node: &Arc<Node>,
        path: &str,
        request: &(impl Serialize + Sync),
    ) -> NodeApiResult<T> {
        read_json(self.call_node(node, Method::PUT, path, json_body(request)).await?).await
    }

    /// Decodes the response of a `GET` route of a node.
    pub async fn get_node<T: DeserializeOwned>(
        &self,
        node: &Arc<Node>,
        path: &str,
    ) -> NodeApiResult<T> {
        read_json(self.call_node(node, Method::GET, path, Body::empty()).await?).await
    }

    /// Like [`Self::call_api`], for the API of a node, which may be this agent's.
    pub async fn call_node(
        &self,
        node: &Arc<Node>,
        method: Method,
        path: &str,
        body: Body,
    ) -> NodeApiResult<Body> {
        if self.node.as_ref().is_some_and(|own| own.node().id == node.id) {
            return self.call_api(method, path, body).await;
        }
        let unreachable = |cause: &str| {
            fail(ErrorKind::Unavailable, format!("failed to reach node {}: {cause}", node.name))
        };
        let others = self.others.as_ref().ok_or_else(|| unreachable("RPC is not enabled"))?;
        let sent = others.ask(Destination::Node(Arc::clone(node)), request(method, path, body)?);
        success(sent.await.map_err(|error| unreachable(&error.text))?).await
    }
}

/// Runs `work`, and fails as unavailable with the text `late` after `timeout`.
pub fn within<T>(
    timeout: Duration,
    late: impl Into<String>,
    work: impl Future<Output = T>,
) -> impl Future<Output = NodeApiResult<T>> {
    let late = fail(ErrorKind::Unavailable, late);
    tokio::time::timeout(timeout, work).map_err(|_| late)
}

/// Encodes the body of a request.
pub fn json_body(value: &impl Serialize) -> Body {
    Body::from(serde_json::json!(value).to_string())
}

/// Reads and decodes the body of a response.
pub async fn read_json<T: DeserializeOwned>(body: Body) -> NodeApiResult<T> {
    stead_sys::json::from_slice(&read(body).await?)
        .map_err(|error| fail(ErrorKind::Internal, format!("invalid response: {error}")))
}

/// Reads the body of a response.
pub async fn read(body: Body) -> NodeApiResult<Bytes> {
    match Limited::new(body, MAX_RESPONSE_BYTES).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) => {
            Err(fail(ErrorKind::Unavailable, format!("failed to read a response: {error}")))
        }
    }
}

pub(crate) fn request(method: Method, path: &str, body: Body) -> NodeApiResult<Request<Body>> {
    let request = Request::builder().method(method).uri(format!("/v1/{path}")).body(body);
    request.map_err(|error| fail(ErrorKind::Invalid, format!("invalid path {path:?}: {error}")))
}

/// Turns a response that is not successful into an error with its text.
pub(crate) async fn success(response: Response<Body>) -> NodeApiResult<Body> {
    let kind = match response.status() {
        status if status.is_success() => return Ok(response.into_body()),
        StatusCode::BAD_REQUEST => ErrorKind::Invalid,
        StatusCode::FORBIDDEN => ErrorKind::Denied,
        StatusCode::NOT_FOUND => ErrorKind::NotFound,
        StatusCode::CONFLICT => ErrorKind::Conflict,
        StatusCode::TOO_MANY_REQUESTS => ErrorKind::Busy,
        StatusCode::SERVICE_UNAVAILABLE => ErrorKind::Unavailable,
        _ => ErrorKind::Internal,
    };
    Err(fail(kind, String::from_utf8_lossy(&read(response.into_body()).await?).trim()))
}
