//! `PUT /v1/search/fuzzy`: finds objects by a part of their name, or by a prefix of their ID if they
//! have no name.
//!
//! Objects that the caller may not see are skipped before any limit applies, so a truncation
//! reveals nothing about them.

use std::cmp::Reverse;

use axum::body::Bytes;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use stead_model::acl::Permission;
use stead_model::acl::rules::VariableCapability;
use stead_state::{RowTable, State};
use stead_sys::error::ErrorKind;
use stead_sys::sort::Order as _;
use stead_sys::tasks::cpu_bound;

use super::crud::read_permission;
use super::fuzzy_matches::Matches;
use super::search;
use crate::body;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::HandlerResult;

/// Body of `PUT /v1/search/fuzzy`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct SearchRequest {
    text: String,
    /// Resource type to search, or `all`.
    context: String,
}

/// Contexts that are searched by ID prefix.
const PREFIX_CONTEXTS: [&str; 5] =
    ["evals", "deployment", "scaling_policy", "volumes", "host_volumes"];

/// `PUT /v1/search/fuzzy`.
pub(crate) fn search(cx: &Context, query: &Query, body: &Bytes) -> HandlerResult {
    let SearchRequest { text, context } = body::decode_small(body)?;
    let contexts = search::contexts(query, &context)?;
    let limits = cx.facts.search_limits();
    if !limits.is_enabled {
        return Err(HttpError::nomad(ErrorKind::Internal, "fuzzy search is not enabled"));
    }
    if text.len() < limits.min_text_bytes {
        let (min, length) = (limits.min_text_bytes, text.len());
        let text = format!("fuzzy search query must be at least {min} characters, got {length}");
        return Err(HttpError::nomad(ErrorKind::Internal, text));
    }
    let state = cx.state()?;
    let (mut found, mut truncations) = (Map::new(), Map::new());
    let mut matches = Matches::new(&text, limits.max_matches);
    for &context in &contexts {
        let is_truncated = if PREFIX_CONTEXTS.contains(&context) {
            let (ids, is_truncated) = search::by_prefix(&state, query, context, &text);
            let ids = ids.into_iter().map(|id| json!({ "ID": id }));
            found.insert(context.to_owned(), ids.collect());
            is_truncated
        } else {
            cpu_bound(|| scan(&state, query, context, limits.max_objects, &mut matches))
        };
        truncations.insert(context.to_owned(), is_truncated.into());
    }
    for (context, list, is_truncated) in matches.into_contexts() {
        found.insert(context.to_owned(), list);
        if is_truncated {
            truncations.insert(context.to_owned(), Value::Bool(true));
        }
    }
    search::respond(query, search::index(&state, &contexts), &found, &truncations)
}

/// Visits the first `limit` objects. Returns whether there are more.
fn first<T>(mut objects: impl Iterator<Item = T>, limit: usize, visit: impl FnMut(T)) -> bool {
    objects.by_ref().take(limit).for_each(visit);
    objects.next().is_some()
}

/// Searches the first `limit` visible objects of a context. Returns whether there are more.
fn scan(
    state: &State,
    query: &Query,
    context: &'static str,
    limit: usize,
    matches: &mut Matches,
) -> bool {
    let names = |table: RowTable| {
        let keys = state.rows(table).map(|(key, _)| key.to_string());
        keys.filter(move |key| query.allows(read_permission(table, key)))
    };
    match context {
        "jobs" => {
            let jobs = state.jobs().filter(|job| query.includes_namespace(&job.namespace));
            first(jobs, limit, |job| matches.add_job(job))
        }
        "allocs" => {
            let allocs = state.allocs().filter(|alloc| query.includes_namespace(&alloc.namespace));
            // IDs are random, so their order would let finished allocations use up the limit.
            let mut allocs: Vec<_> = allocs.collect();
            allocs.order_by_key(|alloc| (alloc.is_terminal(), Reverse(alloc.create_index)));
            first(allocs.into_iter(), limit, |alloc| {
                matches.add(context, &alloc.name, &[alloc.namespace.as_str(), alloc.id.as_str()]);
            })
        }
        "nodes" => first(state.nodes(), limit, |node| {
            matches.add(context, &node.name, &[node.id.as_str()]);
        }),
        "node_pools" => first(names(RowTable::NodePools), limit, |name| {
            matches.add(context, &name, &[name.as_str()]);
        }),
        "namespaces" => {
            first(names(RowTable::Namespaces), limit, |name| matches.add(context, &name, &[]))
        }
        "plugins" => {
            first(state.csi_plugins().into_keys(), limit, |id| matches.add(context, &id, &[]))
        }
        "vars" => {
            let keys = state.variables().map(|variable| &variable.metadata.key).filter(|key| {
                query.selects_namespace(&key.namespace)
                    && query.allows(Permission::Variable(key, VariableCapability::List))
            });
            first(keys, limit, |key| {
                matches.add(context, &key.path, &[&*key.namespace, &*key.path]);
            })
        }
        _ => false,
    }
}
