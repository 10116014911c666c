//! `/v1/services` and `/v1/service/<name>`: the service registry.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use stead_model::{AllocId, Allocation, JobKey, ServiceKey, ServiceRegistration};
use stead_state::{RowKey, State, Table, Topic};
use stead_sys::sort::Order as _;

use super::{redaction, view};
use crate::context::Context;
use crate::error::HttpError;
use crate::query::{Query, unescape};
use crate::response::{self, HandlerResult};
use crate::{blocking_query, list};

/// `GET /v1/services`: service names and tags, grouped by namespace.
pub(crate) async fn list_names(cx: &Context, query: &Query) -> HandlerResult {
    query.validate()?;
    let (after, wait) = query.wait()?;
    let find = |state: &State| {
        let mut tags: BTreeMap<&ServiceKey, BTreeSet<String>> = BTreeMap::new();
        for (key, alloc) in
            state.services().filter(|(key, _)| query.includes_namespace(&key.namespace))
        {
            let own = registrations(query, alloc).filter(|s| *s.service_name == *key.name);
            tags.entry(key).or_default().extend(own.flat_map(|service| service.tags));
        }
        let row = |(key, tags): (&ServiceKey, BTreeSet<String>)| {
            let stub = json!({ "ServiceName": key.name, "Tags": tags });
            (format!("{}.{}", key.namespace, key.name), (key.namespace.to_string(), stub))
        };
        (state.table_index(Table::Services), tags.into_iter().map(row).collect::<Vec<_>>())
    };
    let topics = [Topic::Table(Table::Services)];
    let (_, index, rows) = cx.watch()?.block(&topics, after, wait, find).await;
    let page = list::page(query, rows, |(_, stub)| stub.clone())?;
    let mut by_namespace: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for (namespace, stub) in page.rows {
        by_namespace.entry(namespace).or_default().push(stub);
    }
    let rendered: Vec<Value> = by_namespace
        .into_iter()
        .map(|(namespace, services)| json!({ "Namespace": namespace, "Services": services }))
        .collect();
    response::with_next_token(response::indexed(query, index, &rendered), page.next.as_deref())
}

/// `GET /v1/services/instances` (not in Nomad): the instances of all services, or of `?name=`, with
/// the `Status` of their checks and their `NodeName`.
pub(crate) async fn list_instances(cx: &Context, query: &Query) -> HandlerResult {
    let name = query.non_empty("name");
    let is_selected = |key: &ServiceKey| {
        query.includes_namespace(&key.namespace) && name.is_none_or(|name| *key.name == *name)
    };
    blocking_query::rows(cx, query, &[Topic::Table(Table::Services)], |state| {
        let mut rows = BTreeMap::new();
        for (key, alloc) in state.services().filter(|(key, _)| is_selected(key)) {
            for service in registrations(query, alloc).filter(|s| *s.service_name == *key.name) {
                let mut fields = view::value(&service);
                fields["Status"] = view::value(&service.status);
                fields["NodeName"] = view::value(&alloc.node_name);
                rows.insert(format!("{}.{}", service.namespace, service.id), fields);
            }
        }
        (state.table_index(Table::Services), rows.into_iter().collect())
    })
    .await
}

/// `DELETE /v1/service/<name>/<id>`. Both values are percent-encoded.
pub(crate) async fn delete(cx: &Context, query: &Query, name: &str, id: &str) -> HandlerResult {
    let key = ServiceKey::new(query.namespace(), unescape(name));
    Ok(response::empty(cx.server()?.delete_service(&key, &unescape(id)).await?))
}

/// Lists the instances of the service with the percent-encoded `name`.
pub(crate) async fn instances(cx: &Context, query: &Query, name: &str) -> HandlerResult {
    let name = &*unescape(name);
    query.validate()?;
    let choice = query.non_empty("choose").map(Choice::parse).transpose()?;
    let (after, wait) = query.wait()?;
    let key = ServiceKey::new(query.namespace(), name);
    let find = |state: &State| {
        let found: Vec<_> = if query.namespace() == "*" {
            let named = state.services().filter(|(key, _)| *key.name == *name);
            named.filter(|(key, _)| query.can_see(&key.namespace)).map(|(_, alloc)| alloc).collect()
        } else {
            state.allocs_by_service(&key).collect()
        };
        let found = found.into_iter().flat_map(|alloc| registrations(query, alloc));
        (state.table_index(Table::Services), rows(found.filter(|s| s.service_name == name)))
    };
    let topic = match query.namespace() {
        "*" => Topic::Table(Table::Services),
        _ => Topic::Service(key.clone()),
    };
    let (_, index, rows) = cx.watch()?.block(&[topic], after, wait, find).await;
    let page = list::page(query, rows, view::value)?;
    let rendered = match choice {
        Some(choice) => choice.select(page.rows),
        None => page.rows,
    };
    response::with_next_token(response::indexed(query, index, &rendered), page.next.as_deref())
}

/// Returns the allocation's registrations as the caller may see them.
fn registrations(query: &Query, alloc: &Allocation) -> impl Iterator<Item = ServiceRegistration> {
    alloc.service_registrations().map(move |service| redaction::service(query, service))
}

/// Keys the registrations for pagination and sorts them by key.
fn rows(found: impl Iterator<Item = ServiceRegistration>) -> Vec<(String, ServiceRegistration)> {
    let mut rows: Vec<_> =
        found.map(|service| (format!("{}.{}", service.namespace, service.id), service)).collect();
    rows.order_by(|(a, _), (b, _)| a.cmp(b));
    rows
}

/// `GET /v1/job/<id>/services`.
pub(crate) async fn list_for_job(cx: &Context, query: &Query, key: &JobKey) -> HandlerResult {
    let topic = Topic::OfJob(Table::Services, key.clone());
    let allocs = |state: &State| state.allocs_by_job_non_terminal(key).cloned().collect();
    list_for_allocs(cx, query, topic, allocs).await
}

/// `GET /v1/allocation/<id>/services`.
pub(crate) async fn list_for_alloc(cx: &Context, query: &Query, id: &AllocId) -> HandlerResult {
    let topic = Topic::Row(RowKey::Alloc(id.clone()));
    let allocs = |state: &State| state.alloc(id).cloned().into_iter().collect();
    list_for_allocs(cx, query, topic, allocs).await
}

/// Lists the services registered by a set of allocations.
async fn list_for_allocs(
    cx: &Context,
    query: &Query,
    topic: Topic,
    allocs: impl Fn(&State) -> Vec<std::sync::Arc<Allocation>>,
) -> HandlerResult {
    let find = |state: &State| {
        let allocs = allocs(state);
        let found = allocs.iter().flat_map(|alloc| registrations(query, alloc));
        (state.table_index(Table::Services), rows(found))
    };
    let render = |_: &State, service| service;
    blocking_query::typed_rows(cx, query, &[topic], find, view::value, render).await
}

/// The `choose=<number>|<key>` parameter. Rendezvous hashing keeps the selection for a key stable
/// while its instances exist.
struct Choice {
    count: usize,
    key: String,
}

impl Choice {
    fn parse(text: &str) -> Result<Self, HttpError> {
        let parts = text.split_once('|').filter(|(_, key)| !key.is_empty());
        let choice = parts.and_then(|(count, key)| {
            Some(Self { count: count.parse().ok()?, key: key.to_owned() })
        });
        choice.ok_or_else(|| {
            HttpError::bad_request(
                "failed to choose services: Parameter for choose must be in form '<number>|<key>'",
            )
        })
    }

    fn select(&self, mut services: Vec<ServiceRegistration>) -> Vec<ServiceRegistration> {
        services.order_by_cached_key(|service| service.priority(self.key.as_bytes()));
        services.truncate(self.count);
        services
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selection_is_stable_when_other_instances_leave() {
        let service = |n: u16| ServiceRegistration {
            id: n.to_string(),
            port: n,
            ..ServiceRegistration::default()
        };
        let all: Vec<_> = (0..9).map(service).collect();
        for key in ["a", "b", "c", "d"] {
            let choice = Choice::parse(&format!("2|{key}")).unwrap_or_else(|_| panic!("{key}"));
            let chosen = choice.select(all.clone());
            assert_eq!(chosen.len(), 2);
            let fewer = all.iter().filter(|s| s.port % 2 == 0 || chosen.contains(s));
            assert_eq!(choice.select(fewer.cloned().collect()), chosen);
        }
        assert!(Choice::parse("x").is_err() && Choice::parse("2|").is_err());
    }
}
