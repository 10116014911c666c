//! The trait through which a feature joins the agent, and the parts that features share.
//!
//! ```text
//! node ────`feed`───▶ leader ──`calls`──▶ any node's API
//!                       └── `store`: settings and records, as encrypted variables
//! ```
//!
//! A feature implements [`Feature`] in the `feature` module of its crate:
//!
//! | file | contents |
//! |---|---|
//! | `mod.rs` | The state in memory, and the implementation of the trait |
//! | `routes.rs` | Each HTTP route with its permission, target and handler |
//! | `leader` | The work and the responses of the leader |
//! | `node` | The work and the responses of each node |
//!
//! The other modules of its crate hold its settings, decisions and worker processes. A feature that
//! is not configured waits for a change of the state, and has no timer, thread or process.

mod caller;
pub mod calls;
mod context;
mod feature;
pub mod feed;
mod registry;
mod route;
mod sleep;
mod store;

use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_http::feature_api::FeatureResponse;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_server::ServerError;
use stead_sys::clock;
use stead_sys::error::{self, ErrorKind};

pub use self::caller::{Caller, Grant};
pub use self::context::{AgentConfig, Context};
pub use self::feature::{Feature, StopPhase};
pub use self::route::{Access, Handler, Route, Target, Verb};
pub use self::store::{Items, Store, Variables};
pub use crate::registry::Features;
pub use stead_cluster::RpcError;
pub use stead_cluster::rpc::feature_endpoint::{NodeMethod, ServedBy};

/// The released names of [`feed`].
pub mod catalog {
    pub use crate::feed::{
        Blocked, Feed as Catalog, QUERY_TIMEOUT, block, caller, follow, is_unsupported,
        pause_after, serve, watch,
    };
}

/// Builds the error of a response.
pub fn fail(kind: ErrorKind, text: impl Into<String>) -> NodeApiError {
    NodeApiError { kind, text: text.into() }
}

/// Encodes a JSON response.
pub fn respond(value: &impl Serialize) -> NodeApiResult<FeatureResponse> {
    let value = serde_json::to_value(value);
    value
        .map(FeatureResponse::Json)
        .map_err(|cause| fail(ErrorKind::Internal, error::chain(&cause)))
}

/// Decodes the JSON body of a request. Omits the parser's message, which can quote a secret.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> NodeApiResult<T> {
    stead_sys::json::from_slice(body).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        fail(ErrorKind::Invalid, format!("invalid request body at line {line}, column {column}"))
    })
}

/// Like [`decode`], but an empty body gives the default.
pub fn decode_or_default<T: DeserializeOwned + Default>(body: &[u8]) -> NodeApiResult<T> {
    if body.is_empty() { Ok(T::default()) } else { decode(body) }
}

/// Converts an error of the server for a response.
pub fn api_error(error: &ServerError) -> NodeApiError {
    error.clone().into()
}

/// Returns the time in Unix seconds.
pub fn now() -> i64 {
    clock::unix_nanos() / 1_000_000_000
}
