//! Calls the HTTP API in process, with the token of the browser's session.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::{Extensions, HeaderValue, Method, Request, Response, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use stead_api_client::{BoxFuture, Call, DecodeError, Transport, v1};
use stead_model::acl::{Acl, Secret};
use stead_model::audit::Origin;
use tower::ServiceExt as _;

use crate::error::{Result, UiError};

/// Maximum size of a buffered API response.
const MAX_RESPONSE_BYTES: usize = 64 * 1024 * 1024;
/// Marks an authorization query: the API checks the request for this method and does not run it.
const AUTHZ_QUERY: &str = "x-stead-whether";

/// A response that a page has read, and that a blocking query can watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Read {
    pub(crate) path: String,
    pub(crate) index: u64,
}

/// An API client for one caller.  Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    router: Router,
    token: Option<Secret>,
    /// Extensions of the browser's connection, so that the API's limits apply to it.
    connection: Extensions,
    /// Leaf lock.
    reads: Arc<Mutex<Vec<Read>>>,
}

impl Api {
    pub(crate) fn new(router: Router, token: Option<Secret>, connection: Extensions) -> Self {
        Self { router, token, connection, reads: Arc::default() }
    }

    /// Returns a client for the same connection with another token.
    pub(crate) fn with_token(&self, token: Option<Secret>) -> Self {
        Self::new(self.router.clone(), token, self.connection.clone())
    }

    /// Returns a client whose reads do not update the page. For data that changes constantly.
    pub(crate) fn unwatched(&self) -> Self {
        self.with_token(self.token.clone())
    }

    /// Returns the browser's address: the peer, or the client that the ingress has determined.
    pub(crate) fn client_address(&self) -> Option<IpAddr> {
        let peer = self.connection.get::<IpAddr>().map(IpAddr::to_canonical);
        peer.or_else(|| self.connection.get::<Origin>()?.address)
    }

    pub(crate) fn router(&self) -> &Router {
        &self.router
    }

    /// Builds a request that carries the caller's token.
    pub(crate) fn request(&self, method: Method, path: &str, body: Body) -> Result<Request<Body>> {
        let request = Request::builder().method(method).uri(path).body(body);
        let mut request =
            request.map_err(|error| UiError::invalid(format!("Invalid name: {error}.")))?;
        if let Some(token) = &self.token {
            let value = HeaderValue::from_str(token.reveal())
                .map_err(|_| UiError::invalid("The token contains invalid characters."))?;
            request.headers_mut().insert("x-nomad-token", value);
        }
        *request.extensions_mut() = self.connection.clone();
        Ok(request)
    }

    /// Sends a request. Any status but 2xx is an error. The body is streamed.
    pub(crate) async fn send(&self, request: Request<Body>) -> Result<Response<Body>> {
        let Ok(response) = self.router.clone().oneshot(request).await;
        if response.status().is_success() { Ok(response) } else { Err(failure(response).await) }
    }

    /// Sends a request and returns the unread response.
    pub(crate) async fn open<T>(&self, call: Call<T>) -> Result<Response<Body>> {
        self.send(self.request(call.method.clone(), &call.target(), call.payload().into())?).await
    }

    /// Sends a request. If it is a read that supports blocking queries, the page updates when the
    /// result changes.
    pub(crate) async fn call<T: DeserializeOwned>(&self, call: Call<T>) -> Result<T> {
        call.send(self).await
    }

    /// Like [`Self::call`], but returns `None` if the resource does not exist or is denied.
    pub(crate) async fn optional<T: DeserializeOwned>(&self, call: Call<T>) -> Result<Option<T>> {
        match self.carry(call.json()).await {
            Ok(Value::Null) => Ok(None),
            Ok(json) => decode(json).map(Some),
            Err(error) if error.is_denied() || error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn get_json(&self, path: &str) -> Result<Value> {
        let request = self.request(Method::GET, path, Body::empty())?;
        let Ok(response) = self.router.clone().oneshot(request).await;
        // A 404 has an index too, so the page updates when the object is created.
        if let Some(index) = index_of(&response) {
            let mut reads = self.reads.lock().unwrap_or_else(PoisonError::into_inner);
            if reads.iter().all(|read| read.path != path) {
                reads.push(Read { path: path.to_owned(), index });
            }
        }
        if !response.status().is_success() {
            return Err(failure(response).await);
        }
        json(response).await
    }

    /// Returns whether the API's permission table allows a request, without running it.
    pub(crate) async fn may<T>(&self, call: Call<T>) -> bool {
        self.authorize(call.json()).await.is_ok()
    }

    /// Returns the caller's permissions. Fails if the token is invalid.
    pub(crate) async fn acl(&self) -> Result<Acl> {
        let body = bytes(self.authorize(v1::regions().json()).await?).await?;
        stead_sys::json::from_slice(&body).map_err(|error| unexpected(&error))
    }

    async fn authorize(&self, call: Call) -> Result<Response<Body>> {
        let mut request = self.request(Method::GET, &call.target(), Body::empty())?;
        let method =
            HeaderValue::from_str(call.method.as_str()).map_err(|error| unexpected(&error))?;
        request.headers_mut().insert(AUTHZ_QUERY, method);
        self.send(request).await
    }

    /// Returns the watchable reads since the last call.
    pub(crate) fn take_reads(&self) -> Vec<Read> {
        std::mem::take(&mut self.reads.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Transport for Api {
    type Error = UiError;

    fn carry(&self, call: Call) -> BoxFuture<'_, Result<Value>> {
        Box::pin(async move {
            match call.method {
                Method::GET => self.get_json(&call.target()).await,
                _ => json(self.open(call).await?).await,
            }
        })
    }

    fn undecodable(&self, cause: DecodeError) -> UiError {
        unexpected(&cause)
    }
}

/// Returns the index for the next blocking query, if the route has one.
pub(crate) fn index_of(response: &Response<Body>) -> Option<u64> {
    response.headers().get("x-nomad-index")?.to_str().ok()?.parse().ok()
}

/// Decodes JSON like the CLI: `null` and missing fields are zero values.
pub(crate) fn decode<T: DeserializeOwned>(json: Value) -> Result<T> {
    stead_api::decode::from_value(json).map_err(|error| unexpected(&error))
}

/// Buffers a response.
pub(crate) async fn bytes(response: Response<Body>) -> Result<Bytes> {
    let body = axum::body::to_bytes(response.into_body(), MAX_RESPONSE_BYTES).await;
    body.map_err(|error| unexpected(&error))
}

pub(crate) async fn json(response: Response<Body>) -> Result<Value> {
    let body = bytes(response).await?;
    if body.trim_ascii().is_empty() {
        return Ok(Value::Null);
    }
    stead_sys::json::from_slice(&body).map_err(|error| unexpected(&error))
}

fn unexpected(error: &dyn std::fmt::Display) -> UiError {
    UiError::new(StatusCode::BAD_GATEWAY, format!("Failed to read the API's response: {error}."))
}

/// Converts an error response. The reason for a denial becomes the hint.
async fn failure(response: Response<Body>) -> UiError {
    let status = response.status();
    let reason = response.headers().get("x-stead-reason");
    let reason = reason.map(|reason| String::from_utf8_lossy(reason.as_bytes()).into_owned());
    let body = bytes(response).await.unwrap_or_default();
    let message = match String::from_utf8_lossy(&body).trim() {
        "" => status.canonical_reason().unwrap_or("The request failed").to_owned(),
        text => text.to_owned(),
    };
    // The rest of the reason is advice for the CLI.
    let hint = reason
        .filter(|_| status == StatusCode::FORBIDDEN)
        .map(|reason| reason.split("; pass a token").next().unwrap_or_default().to_owned());
    UiError { status, message, hint }
}
