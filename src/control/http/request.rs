//! Parts of requests that both middleware and handlers decode.
//!
//! They share this code so that the object that is authorized or forwarded for is the object that
//! the handler acts on.
//!
//! Pure: no I/O, clock or randomness.

use axum::body::Bytes;
use serde::Deserialize;
use stead_api::variable::Variable;
use stead_model::node::MetaChange;
use stead_model::variable::trim_path;
use stead_model::{JobKey, VariableKey, job_alias};
use stead_state::State;

use crate::body;
use crate::query::{self, Query};

/// Body of `PUT /v1/client/metadata`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct MetadataRequest {
    /// Empty for the agent's own node.
    #[serde(rename = "NodeID")]
    pub(crate) node_id: String,
    /// Keys to set or delete.
    #[serde(deserialize_with = "stead_model::go_json::deserialize")]
    pub(crate) meta: MetaChange,
}

/// Decodes an ID in a path, in which `+` is not a space.
pub(crate) fn path_id(text: &str) -> String {
    query::unescape(&text.replace('+', "%2B"))
}

/// Returns the job that a path names by ID or, if the ID is overlong, by alias.
pub(crate) fn job_key(state: &State, query: &Query, id: &str) -> JobKey {
    let key = JobKey::new(query.namespace(), query::unescape(id).as_str());
    if !key.id.starts_with(job_alias::PREFIX) || state.job(&key).is_some() {
        return key;
    }
    let aliased = state.jobs().find(|job| {
        job.namespace == *key.namespace
            && job_alias::alias(job.id.as_bytes()).is_some_and(|alias| alias == *key.id)
    });
    aliased.map_or(key, |job| job.key())
}

/// Returns the key for the path after `/v1/var/`.
pub(crate) fn variable_key(query: &Query, path: &str) -> VariableKey {
    VariableKey::new(query.namespace(), trim_path(&query::unescape(path)))
}

/// Returns the key that a write targets. As in Nomad, a namespace in the body takes precedence.
pub(crate) fn written_variable_key(query: &Query, path: &str, body: &Bytes) -> VariableKey {
    let named = variable_key(query, path);
    let variable: Variable = body::decode(body).unwrap_or_default();
    if variable.namespace.is_empty() {
        return named;
    }
    VariableKey { namespace: variable.namespace.into(), ..named }
}

/// Returns the part of `path` after `/v1/`, or an empty string for a path outside the API.
pub(crate) fn api_path(path: &str) -> &str {
    path.strip_prefix("/v1/").unwrap_or_default()
}
