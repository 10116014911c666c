//! Stubs for CSI volumes, plugins and Nomad Enterprise routes.
//!
//! Lists are empty, single objects are not found and writes return 501. UIs and `status` fetch
//! these lists along with others, so an empty list works better than an error.

use axum::http::Method;
use axum::response::Response;
use serde_json::json;

use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// Handles `path`, which follows `/v1/`. Returns `None` if it is not a stubbed route.
pub(crate) fn route(method: &Method, path: &str, query: &Query) -> Option<HandlerResult> {
    let get = *method == Method::GET;
    let (resource, rest) = path.split_once('/').unwrap_or((path, ""));
    let empty = || response::indexed(query, 1, &json!([]));
    Some(match (resource, rest) {
        ("volumes", "" | "claims") if get => empty(),
        ("plugins", "") if get => empty(),
        ("volume", name) if get && !name.is_empty() => Ok(missing("volume not found")),
        ("plugin", name) if get && !name.is_empty() => Ok(missing("plugin not found")),
        ("volumes" | "volume" | "plugins" | "plugin", rest) if !rest.is_empty() => {
            Err(HttpError::unsupported_feature(resource))
        }
        (
            "sentinel" | "quota" | "quotas" | "quota-usages" | "recommendation" | "recommendations",
            _,
        ) => Err(HttpError::not_implemented("Nomad Enterprise only endpoint")),
        _ => return None,
    })
}

fn missing(text: &str) -> Response {
    response::not_found(1, text)
}
