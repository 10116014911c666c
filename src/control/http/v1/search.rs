//! `PUT /v1/search`: prefix search.

use axum::body::Bytes;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use stead_model::acl::rules::VariableCapability;
use stead_model::acl::{Capability, Level, Permission};
use stead_state::command::RowTable;
use stead_state::{State, Table};
use stead_sys::error::ErrorKind;

use super::crud::read_permission;
use super::{csi_volumes, host_volumes};
use crate::body;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// Body of `PUT /v1/search`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct SearchRequest {
    prefix: String,
    /// Resource type to search, or `all`.
    context: String,
}

/// Maximum matches per context.
const MAX_MATCHES: usize = 20;

/// Search contexts, in the order of Nomad's error message.
const CONTEXTS: [&str; 12] = [
    "allocs",
    "jobs",
    "nodes",
    "node_pools",
    "evals",
    "deployment",
    "plugins",
    "volumes",
    "scaling_policy",
    "vars",
    "namespaces",
    "host_volumes",
];

/// Contexts that are searched by UUID prefix.
const UUID_CONTEXTS: [&str; 4] = ["allocs", "nodes", "evals", "deployment"];

/// `PUT /v1/search`.
pub(crate) fn prefix(cx: &Context, query: &Query, body: &Bytes) -> HandlerResult {
    let request: SearchRequest = body::decode(body)?;
    let prefix = request.prefix.as_str();
    let mut contexts = contexts(query, &request.context)?;
    // As in Nomad, `all` skips the UUID contexts if the prefix is not hexadecimal.
    let is_id = prefix.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
    contexts.retain(|name| request.context != "all" || is_id || !UUID_CONTEXTS.contains(name));
    let state = cx.state()?;
    let (mut matches, mut truncations) = (Map::new(), Map::new());
    for &context in &contexts {
        let (found, is_truncated) = by_prefix(&state, query, context, prefix);
        let list = if found.is_empty() { Value::Null } else { found.into() };
        matches.insert(context.to_owned(), list);
        truncations.insert(context.to_owned(), is_truncated.into());
    }
    respond(query, index(&state, &contexts), &matches, &truncations)
}

/// Returns the context `name`, or for `all` every context that the caller may search.
pub(super) fn contexts(query: &Query, name: &str) -> Result<Vec<&'static str>, HttpError> {
    if name == "all" {
        let allowed = CONTEXTS.into_iter().filter(|name| authorize_context(query, name).is_ok());
        return Ok(allowed.collect());
    }
    let Some(context) = CONTEXTS.into_iter().find(|known| *known == name) else {
        let known = CONTEXTS.join(" ");
        let text =
            format!("context must be one of [{known}] or 'all' for all contexts; got \"{name}\"");
        return Err(HttpError::nomad(ErrorKind::Internal, text));
    };
    authorize_context(query, context)?;
    Ok(vec![context])
}

/// Returns the first IDs that start with `prefix`, and whether there are more.
pub(super) fn by_prefix(
    state: &State,
    query: &Query,
    context: &str,
    prefix: &str,
) -> (Vec<String>, bool) {
    let mut found = find(state, query, context, prefix);
    let is_truncated = found.len() > MAX_MATCHES;
    found.truncate(MAX_MATCHES);
    (found, is_truncated)
}

/// Returns the index of the last change in any of the contexts.
pub(super) fn index(state: &State, contexts: &[&str]) -> u64 {
    let tables = contexts.iter().filter_map(|context| table(context));
    tables.map(|table| state.table_index(table)).max().unwrap_or(0)
}

/// Builds the response of either kind of search.
pub(super) fn respond(
    query: &Query,
    index: u64,
    matches: &Map<String, Value>,
    truncations: &Map<String, Value>,
) -> HandlerResult {
    response::indexed(
        query,
        index,
        &json!({
            "Matches": matches,
            "Truncations": truncations,
            "Index": index,
            "KnownLeader": true,
            "LastContact": 0,
            "NextToken": "",
        }),
    )
}

/// Fails unless the caller may search the context. Matches are filtered separately.
fn authorize_context(query: &Query, context: &str) -> Result<(), HttpError> {
    const READ: &[Capability] = &[Capability::ReadJob];
    query.require(match context {
        "nodes" => Permission::Node(Level::Read),
        "plugins" => Permission::Plugin(Level::List),
        "host_volumes" if query.allows(host_volumes::read_permission(query)) => return Ok(()),
        "volumes" if query.allows(csi_volumes::list_permission(query)) => return Ok(()),
        // These are authorized per match.
        "node_pools" | "namespaces" | "vars" => return Ok(()),
        _ if query.namespace() == "*" => Permission::Somewhere(READ),
        _ => Permission::In(query.namespace(), READ),
    })
}

fn table(context: &str) -> Option<Table> {
    Some(match context {
        "allocs" => Table::Allocs,
        "deployment" => Table::Deployments,
        "evals" => Table::Evals,
        "namespaces" => Table::Namespaces,
        "node_pools" => Table::NodePools,
        "nodes" => Table::Nodes,
        "jobs" => Table::Jobs,
        "scaling_policy" => Table::ScalingPolicies,
        "vars" => Table::Variables,
        _ => return None,
    })
}

fn find(state: &State, query: &Query, context: &str, prefix: &str) -> Vec<String> {
    let is_included = |namespace: &str| query.includes_namespace(namespace);
    let rows = |table| {
        let keys = state.rows(table).map(|(key, _)| key.to_string());
        let found = keys.filter(|key| key.starts_with(prefix));
        found
            .filter(|key| query.allows(read_permission(table, key)))
            .take(MAX_MATCHES + 1)
            .collect::<Vec<_>>()
    };
    match context {
        "allocs" => state
            .allocs_by_prefix(prefix)
            .filter(|a| is_included(&a.namespace))
            .map(|a| a.id.to_string())
            .take(MAX_MATCHES + 1)
            .collect(),
        "deployment" => state
            .deployments_by_prefix(prefix)
            .filter(|d| is_included(&d.namespace))
            .map(|d| d.id.to_string())
            .take(MAX_MATCHES + 1)
            .collect(),
        "evals" => state
            .evals_by_prefix(prefix)
            .filter(|e| is_included(&e.namespace))
            .map(|e| e.id.to_string())
            .take(MAX_MATCHES + 1)
            .collect(),
        "nodes" => {
            let found = state.nodes_by_prefix(prefix);
            found.map(|node| node.id.to_string()).take(MAX_MATCHES + 1).collect()
        }
        "jobs" => state
            .jobs()
            .filter(|job| is_included(&job.namespace) && job.id.starts_with(prefix))
            .map(|job| job.id.clone())
            .take(MAX_MATCHES + 1)
            .collect(),
        "vars" => state
            .variables()
            .map(|variable| &variable.metadata.key)
            .filter(|key| query.selects_namespace(&key.namespace) && key.path.starts_with(prefix))
            .filter(|key| query.allows(Permission::Variable(key, VariableCapability::List)))
            .map(|key| key.path.to_string())
            .take(MAX_MATCHES + 1)
            .collect(),
        "plugins" => state.csi_plugins().into_keys().filter(|id| id.starts_with(prefix)).collect(),
        "volumes" => csi_volumes::visible(state, query, prefix).into_iter().map(|v| v.id).collect(),
        "host_volumes" => {
            let ids = host_volumes::visible(state, query).map(|volume| volume.id);
            ids.filter(|id| id.starts_with(prefix)).take(MAX_MATCHES + 1).collect()
        }
        "scaling_policy" => state
            .rows(RowTable::ScalingPolicies)
            .filter(|(id, _)| id.starts_with(prefix))
            .filter(|(id, _)| state.scaling_policy(id).is_some_and(|it| is_included(it.job().0)))
            .map(|(id, _)| id.to_string())
            .take(MAX_MATCHES + 1)
            .collect(),
        "namespaces" => rows(RowTable::Namespaces),
        "node_pools" => rows(RowTable::NodePools),
        _ => Vec::new(),
    }
}
