//! Responses for Nomad features that stead does not implement.
//!
//! CSI lists are empty and single objects are not found. UIs and `status` fetch these lists along
//! with others, so an empty list works better than an error.

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use serde_json::json;

use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// Responds 501 with the name of the feature.
pub(crate) fn feature(name: &str) -> HandlerResult {
    Err(HttpError::unsupported_feature(name))
}

pub(crate) fn empty_list(query: &Query) -> HandlerResult {
    response::indexed(query, 1, &json!([]))
}

pub(crate) fn not_found(kind: &str) -> Response {
    response::not_found(1, &format!("{kind} not found"))
}

pub(crate) fn enterprise_only() -> HandlerResult {
    Err(HttpError::not_implemented("Nomad Enterprise only endpoint"))
}

/// Responds like Nomad's community edition, which has no license.
pub(crate) fn license() -> Response {
    StatusCode::NO_CONTENT.into_response()
}
