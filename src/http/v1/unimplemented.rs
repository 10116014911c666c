//! ◇ Resources of later versions: lists are empty, single things are not there, writes say so.
//!
//! Clients ask for these lists beside others (the interface, `status`), so an empty
//! answer serves them better than an error. What would change something is refused.

use axum::http::Method;
use axum::response::Response;
use serde_json::json;

use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, Answer};

/// An answer for `path` below `/v1/`, or none when it is not of these.
pub(crate) fn route(method: &Method, path: &str, query: &Query) -> Option<Answer> {
    let get = *method == Method::GET;
    let (noun, rest) = path.split_once('/').unwrap_or((path, ""));
    let empty = || response::indexed(query, 1, &json!([]));
    Some(match (noun, rest) {
        ("volumes", "" | "claims") if get => empty(),
        ("plugins", "") if get => empty(),
        ("volume", name) if get && !name.is_empty() => Ok(missing("volume not found")),
        ("plugin", name) if get && !name.is_empty() => Ok(missing("plugin not found")),
        ("volumes" | "volume" | "plugins" | "plugin", rest) if !rest.is_empty() => {
            Err(HttpError::later(noun))
        }
        (
            "sentinel" | "quota" | "quotas" | "quota-usages" | "recommendation" | "recommendations",
            _,
        ) => Err(HttpError::not_here("Nomad Enterprise only endpoint")),
        _ => return None,
    })
}

fn missing(text: &str) -> Response {
    response::missing(1, text)
}
