//! The parts that the agent's features share, and the dispatch of their routes.
//!
//! ```text
//! node ──`catalog`──▶ leader ──`calls`──▶ any node's API
//!                       └── `store`: settings and records, as encrypted variables
//! ```

pub(super) mod calls;
pub(super) mod catalog;
mod context;
mod dispatch;
mod store;

use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_server::ServerError;
use stead_sys::clock;
use stead_sys::error::{self, ErrorKind};

pub(super) use self::context::Context;
pub(super) use self::dispatch::Features;
pub(super) use self::store::Store;

/// Builds the error of a response.
pub(super) fn fail(kind: ErrorKind, text: impl Into<String>) -> NodeApiError {
    NodeApiError { kind, text: text.into() }
}

/// Builds the error for a path that a feature does not serve.
pub(super) fn unknown_route(request: &FeatureRequest<'_>) -> NodeApiError {
    fail(ErrorKind::NotFound, format!("unknown route `{}`", request.path))
}

/// Encodes a JSON response.
pub(super) fn respond(value: &impl Serialize) -> NodeApiResult<FeatureResponse> {
    let value = serde_json::to_value(value);
    value
        .map(FeatureResponse::Json)
        .map_err(|cause| fail(ErrorKind::Internal, error::chain(&cause)))
}

/// Decodes the JSON body of a request. Omits the parser's message, which can quote a secret.
pub(super) fn decode<T: DeserializeOwned>(body: &[u8]) -> NodeApiResult<T> {
    serde_json::from_slice(body).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        let text = format!("invalid request body at line {line}, column {column}");
        NodeApiError { kind: ErrorKind::Invalid, text }
    })
}

/// Converts an error of the server for a response.
pub(super) fn api_error(error: &ServerError) -> NodeApiError {
    NodeApiError { kind: error.kind(), text: error::chain(error) }
}

/// Returns the time in Unix seconds.
pub(super) fn now() -> i64 {
    clock::unix_nanos() / 1_000_000_000
}
