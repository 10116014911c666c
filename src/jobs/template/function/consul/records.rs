//! Converts catalog entries to consul-template's structs. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_model::consul::{AgentService, CatalogNode, HealthCheck, NodeServices, ServiceEntry};
use stead_sys::sort::Order as _;

use crate::function::Outcome;
use crate::go::{Fuel, Key, List, Map, Record, Type, Value};

pub(super) const INSTANCE: Type = Type::Object("*dependency.HealthService");
pub(super) const NODE: Type = Type::Object("*dependency.Node");
pub(super) const SUMMARY: Type = Type::Object("*dependency.CatalogSnippet");
const NODE_SERVICE: Type = Type::Object("*dependency.CatalogNodeService");
const CHECK: Type = Type::Object("*api.HealthCheck");
const ADDRESS: Type = Type::Object("api.ServiceAddress");

/// Charges for copies of `texts`.
fn charge<'a>(texts: impl IntoIterator<Item = &'a String>, fuel: &mut Fuel) -> Result<(), String> {
    fuel.spend(texts.into_iter().map(|text| 1 + text.len() / 16).sum())
}

fn string_map(entries: &BTreeMap<String, String>, fuel: &mut Fuel) -> Outcome {
    charge(entries.keys().chain(entries.values()), fuel)?;
    let map = Map::new(&Type::Text, &Type::Text);
    for (key, value) in entries {
        map.set(Key::text(key), Value::text(value))?;
    }
    Ok(Value::Map(map))
}

pub(super) fn sorted_texts(texts: &[String], fuel: &mut Fuel) -> Outcome {
    charge(texts, fuel)?;
    let mut texts: Vec<&String> = texts.iter().collect();
    texts.sort_unstable();
    Ok(Value::texts(texts))
}

pub(super) fn instance(entry: &ServiceEntry, fuel: &mut Fuel) -> Outcome {
    let ServiceEntry { node, service, checks } = entry;
    fuel.spend(32 + 8 * service.tagged_addresses.len())?;
    let addresses = Map::new(&Type::Text, &ADDRESS);
    for (tag, tagged) in &service.tagged_addresses {
        let fields = vec![
            ("Address", Value::text(&tagged.address)),
            ("Port", Value::Int(i64::from(tagged.port))),
        ];
        addresses.set(Key::text(tag), Record::new("api.ServiceAddress", fields).into())?;
    }
    let checks: Result<Vec<Value>, String> = checks.iter().map(|one| check(one, fuel)).collect();
    let weights = vec![
        ("Passing", Value::Int(service.weights.passing)),
        ("Warning", Value::Int(service.weights.warning)),
    ];
    let fields = vec![
        ("Node", Value::text(&node.node)),
        ("NodeID", Value::text(&node.id)),
        ("NodeAddress", Value::text(&node.address)),
        ("NodeTaggedAddresses", string_map(&node.tagged_addresses, fuel)?),
        ("NodeMeta", string_map(&node.meta, fuel)?),
        ("ServiceMeta", string_map(&service.meta, fuel)?),
        ("Address", Value::text(entry.address())),
        ("ServiceTaggedAddresses", Value::Map(addresses)),
        ("ID", Value::text(&service.id)),
        ("Name", Value::text(&service.service)),
        ("Tags", sorted_texts(&service.tags, fuel)?),
        ("Checks", Value::List(List::new(&CHECK, checks?)?)),
        ("Status", Value::text(entry.status().as_str())),
        ("Port", Value::Int(i64::from(service.port))),
        ("Weights", Record::new("api.AgentWeights", weights).into()),
    ];
    let record = Record::new("*dependency.HealthService", fields);
    Ok(record
        .with_nullable(&[
            "NodeTaggedAddresses",
            "NodeMeta",
            "ServiceMeta",
            "ServiceTaggedAddresses",
        ])
        .into())
}

fn check(check: &HealthCheck, fuel: &mut Fuel) -> Outcome {
    fuel.spend(16)?;
    charge(check.service_tags.iter().chain([&check.notes, &check.output]), fuel)?;
    let fields = vec![
        ("Node", Value::text(&check.node)),
        ("CheckID", Value::text(&check.check_id)),
        ("Name", Value::text(&check.name)),
        ("Status", Value::text(check.status.as_str())),
        ("Notes", Value::text(&check.notes)),
        ("Output", Value::text(&check.output)),
        ("ServiceID", Value::text(&check.service_id)),
        ("ServiceName", Value::text(&check.service_name)),
        ("ServiceTags", Value::texts(&check.service_tags)),
        ("Type", Value::text(&check.kind)),
        ("CreateIndex", Value::Uint64(check.create_index)),
        ("ModifyIndex", Value::Uint64(check.modify_index)),
    ];
    Ok(Record::new("*api.HealthCheck", fields).into())
}

pub(super) fn summary(name: &str, tags: &[String], fuel: &mut Fuel) -> Outcome {
    fuel.spend(4)?;
    let fields = vec![("Name", Value::text(name)), ("Tags", sorted_texts(tags, fuel)?)];
    Ok(Record::new("*dependency.CatalogSnippet", fields).into())
}

pub(super) fn node(node: &CatalogNode, fuel: &mut Fuel) -> Outcome {
    fuel.spend(16)?;
    let fields = vec![
        ("ID", Value::text(&node.id)),
        ("Node", Value::text(&node.node)),
        ("Address", Value::text(&node.address)),
        ("Datacenter", Value::text(&node.datacenter)),
        ("TaggedAddresses", string_map(&node.tagged_addresses, fuel)?),
        ("Meta", string_map(&node.meta, fuel)?),
    ];
    Ok(Record::new("*dependency.Node", fields).with_nullable(&["TaggedAddresses", "Meta"]).into())
}

/// Returns the result of `node`. For an unknown node, both its fields are nil.
pub(super) fn node_with_services(found: Option<&NodeServices>, fuel: &mut Fuel) -> Outcome {
    let mut services: Vec<&AgentService> =
        found.into_iter().flat_map(|found| found.services.values()).collect();
    services.order_by(|a, b| (&a.service, &a.id).cmp(&(&b.service, &b.id)));
    let services: Result<Vec<Value>, String> =
        services.into_iter().map(|service| node_service(service, fuel)).collect();
    let fields = vec![
        ("Node", found.map(|found| node(&found.node, fuel)).transpose()?.unwrap_or(Value::Nil)),
        ("Services", Value::List(List::new(&NODE_SERVICE, services?)?)),
    ];
    let nullable: &[&str] = if found.is_some() { &[] } else { &["Services"] };
    Ok(Record::new("*dependency.CatalogNode", fields).with_nullable(nullable).into())
}

fn node_service(service: &AgentService, fuel: &mut Fuel) -> Outcome {
    fuel.spend(16)?;
    let fields = vec![
        ("ID", Value::text(&service.id)),
        ("Service", Value::text(&service.service)),
        ("Tags", sorted_texts(&service.tags, fuel)?),
        ("Meta", string_map(&service.meta, fuel)?),
        ("Port", Value::Int(i64::from(service.port))),
        ("Address", Value::text(&service.address)),
        ("EnableTagOverride", Value::Bool(service.enable_tag_override)),
    ];
    Ok(Record::new("*dependency.CatalogNodeService", fields).with_nullable(&["Meta"]).into())
}
