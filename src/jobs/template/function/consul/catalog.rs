//! `service`, `services`, `node`, `nodes` and `datacenters`. Pure: no I/O, clock or randomness.

use stead_model::consul::{self, CatalogNode, Response, ServiceEntry};
use stead_sys::sort::Order as _;

use super::query::Query;
use super::records::{self, INSTANCE, NODE, SUMMARY};
use crate::external::ExternalData;
use crate::function::consul_vault::WRONG_TYPE;
use crate::function::{Call, Function, Outcome, variadic};
use crate::go::Type::{self, Bool, Text};
use crate::go::{List, Value};

pub(in crate::function) const FUNCTIONS: &[Function] = &[
    variadic(&["service"], &[], Text, service),
    variadic(&["services"], &[], Text, services),
    variadic(&["node"], &[], Text, node),
    variadic(&["nodes"], &[], Text, nodes),
    variadic(&["datacenters"], &[], Bool, datacenters),
];

fn list(item: &'static Type, values: impl Iterator<Item = Outcome>) -> Outcome {
    Ok(Value::List(List::new(item, values.collect::<Result<_, String>>()?)?))
}

/// Returns the name of the node to list first. No round-trip times are measured, so `~near` leaves
/// the other nodes in order.
fn nearest(call: &Call<'_, '_>, query: &Query<'_>) -> Option<String> {
    match query.near {
        "" => None,
        "_agent" => call.functions.source.environment("node.unique.name"),
        name => Some(name.to_owned()),
    }
}

fn service(call: &mut Call<'_, '_>) -> Outcome {
    if call.bytes(0).is_empty() {
        return Ok(Type::List(&INSTANCE).zero());
    }
    let text = call.texts()?.join("|");
    let query = Query::service(&text)?;
    let request = consul::Query::Service(query.subject.to_owned());
    let dependency = query.dependency("health.service", request);
    let data = call.read_external(&dependency)?;
    let all: &[ServiceEntry] = match data.as_deref() {
        Some(ExternalData::Consul(Response::Service(all))) => all,
        Some(_) => return Err(WRONG_TYPE.to_owned()),
        None => &[],
    };
    call.fuel.spend(all.iter().map(|entry| 1 + entry.service.tags.len() / 4).sum())?;
    let mut found: Vec<&ServiceEntry> = all.iter().filter(|entry| query.accepts(entry)).collect();
    found.order_by(|a, b| (&a.node.node, &a.service.id).cmp(&(&b.node.node, &b.service.id)));
    if let Some(nearest) = nearest(call, &query) {
        found.order_by_key(|entry| entry.node.node != nearest);
    }
    if found.is_empty() {
        call.functions.empty_services.insert(dependency);
    }
    list(&INSTANCE, found.into_iter().map(|entry| records::instance(entry, call.fuel)))
}

fn services(call: &mut Call<'_, '_>) -> Outcome {
    let text = call.texts()?.concat();
    let query = Query::services(&text)?;
    let data =
        call.read_external(&query.dependency("catalog.services", consul::Query::Services))?;
    match data.as_deref() {
        Some(ExternalData::Consul(Response::Services(all))) => {
            list(&SUMMARY, all.iter().map(|(name, tags)| records::summary(name, tags, call.fuel)))
        }
        Some(_) => Err(WRONG_TYPE.to_owned()),
        None => Ok(Type::List(&SUMMARY).zero()),
    }
}

fn node(call: &mut Call<'_, '_>) -> Outcome {
    let text = call.texts()?.concat();
    let query = Query::node(&text)?;
    let request = consul::Query::Node(query.subject.to_owned());
    let data = call.read_external(&query.dependency("catalog.node", request))?;
    match data.as_deref() {
        Some(ExternalData::Consul(Response::Node(found))) => {
            records::node_with_services(found.as_deref(), call.fuel)
        }
        Some(_) => Err(WRONG_TYPE.to_owned()),
        None => Ok(Value::Nil),
    }
}

fn nodes(call: &mut Call<'_, '_>) -> Outcome {
    let text = call.texts()?.concat();
    let query = Query::nodes(&text)?;
    let data = call.read_external(&query.dependency("catalog.nodes", consul::Query::Nodes))?;
    let mut found: Vec<&CatalogNode> = match data.as_deref() {
        Some(ExternalData::Consul(Response::Nodes(all))) => all.iter().collect(),
        Some(_) => return Err(WRONG_TYPE.to_owned()),
        None => Vec::new(),
    };
    found.order_by(|a, b| (&a.node, &a.address).cmp(&(&b.node, &b.address)));
    if let Some(nearest) = nearest(call, &query) {
        found.order_by_key(|node| node.node != nearest);
    }
    list(&NODE, found.into_iter().map(|node| records::node(node, call.fuel)))
}

/// The argument, which leaves out unreachable datacenters in consul-template, has no effect.
fn datacenters(call: &mut Call<'_, '_>) -> Outcome {
    if call.values.len() > 1 {
        return Err("expected at most one argument".to_owned());
    }
    let dependency = Query::default().dependency("catalog.datacenters", consul::Query::Datacenters);
    let data = call.read_external(&dependency)?;
    match data.as_deref() {
        Some(ExternalData::Consul(Response::Datacenters(all))) => {
            records::sorted_texts(all, call.fuel)
        }
        Some(_) => Err(WRONG_TYPE.to_owned()),
        None => Ok(Type::TEXTS.zero()),
    }
}
