//! Functions that the routes of the ingress, backups, image updates and alerts share.

use serde::de::DeserializeOwned;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_server::ServerError;
use stead_sys::clock;
use stead_sys::error::{self, ErrorKind};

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
