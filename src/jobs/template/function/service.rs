//! `nomadService` and `nomadServices`. Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_model::ServiceRegistration;
use stead_sys::sort::Order as _;

use super::{Call, Function, Outcome, variadic};
use crate::dependency::Dependency;
use crate::go::Type::{self, Any};
use crate::go::{List, Object, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    variadic(&["nomadService"], &[], Any, |call| match call.values {
        [Value::Text(_)] => instances(call, 0, None),
        [_] => Err("expected string for <service> argument".to_owned()),
        [count, Value::Text(key), Value::Text(_)] => match count.whole() {
            Some(_) if key.is_empty() => Err("<key> argument is empty".to_owned()),
            Some(count) => instances(call, 2, Some((usize::try_from(count).unwrap_or(0), key))),
            None => Err("expected integer for <count> argument".to_owned()),
        },
        [_, Value::Text(_), _] => Err("expected string for <service> argument".to_owned()),
        [_, _, _] => Err("expected string for <key> argument".to_owned()),
        _ => Err("expected arguments <service> or <count> <key> <service>".to_owned()),
    }),
    variadic(&["nomadServices"], &[], Any, names),
];

pub(super) fn is_word(text: &str, others: &str) -> bool {
    let is_allowed =
        |c: char| c == '_' || c == '-' || c.is_ascii_alphanumeric() || others.contains(c);
    !text.is_empty() && text.chars().all(is_allowed)
}

/// A parsed `tag.name@region` query.
struct Query<'a> {
    tag: Option<&'a str>,
    name: &'a str,
    region: Option<&'a str>,
}

fn parse(query: &str) -> Option<Query<'_>> {
    let (service, region) = match query.split_once('@') {
        Some((service, region)) => (service, Some(region)),
        None => (query, None),
    };
    let (tag, name) = match service.rsplit_once('.') {
        Some((tag, name)) => (Some(tag), name),
        None => (None, service),
    };
    let is_valid = is_word(name, "")
        && tag.is_none_or(|tag| is_word(tag, "=:."))
        && region.is_none_or(|region| is_word(region, "."));
    is_valid.then_some(Query { tag, name, region })
}

/// Returns the instances of a service, optionally limited to a rendezvous-hashed selection.
fn instances(call: &mut Call<'_, '_>, at: usize, choice: Option<(usize, &[u8])>) -> Outcome {
    let query = call.text(at)?;
    let Query { tag, name, region } =
        parse(query).ok_or_else(|| format!("nomad.service: invalid format: {query:?}"))?;
    let result = call.functions.source.service(name, region);
    let dependency = Dependency::Service(name.to_owned(), region.map(str::to_owned));
    let mut found = call.functions.read(dependency, result)?.unwrap_or_default();
    // Each call copies the instances.
    let tags = found.iter().flat_map(|service| &service.tags);
    call.fuel.spend(16 * found.len() + tags.map(|tag| 1 + tag.len() / 16).sum::<usize>())?;
    if let Some((count, key)) = choice {
        call.fuel.spend(found.len().saturating_mul(key.len() / 16))?;
        found.order_by_cached_key(|service| service.priority(key));
        found.truncate(count);
    }
    found.retain(|service| tag.is_none_or(|tag| service.tags.iter().any(|own| own == tag)));
    let objects = found.into_iter().map(|mut service| {
        service.tags.sort();
        Value::object(service)
    });
    Ok(Value::List(List::new(&Type::Object("*dependency.NomadService"), objects.collect())?))
}

/// Implements `nomadServices` and `nomadServices "@region"`.
fn names(call: &mut Call<'_, '_>) -> Outcome {
    let region = match call.values {
        [] => None,
        [_] => match call.text(0)?.strip_prefix('@').filter(|region| is_word(region, ".")) {
            Some(region) => Some(region),
            None if call.bytes(0).is_empty() => None,
            None => return Err(format!("nomad.services: invalid format: {:?}", call.text(0)?)),
        },
        _ => return Err("expected at most one argument".to_owned()),
    };
    let result = call.functions.source.services(region);
    let dependency = Dependency::Services(region.map(str::to_owned));
    let found = call.functions.read(dependency, result)?.unwrap_or_default();
    let objects =
        found.into_iter().map(|(name, tags)| Value::object(ServiceSummary { name, tags }));
    Ok(Value::List(List::new(
        &Type::Object("*dependency.NomadServicesSnippet"),
        objects.collect(),
    )?))
}

/// Looks up a field of an object that has no methods.
pub(super) fn field(object: &dyn Object, name: &str, arguments: &[Value]) -> Option<Outcome> {
    let (_, value) = object.fields().into_iter().find(|(known, _)| *known == name)?;
    Some(if arguments.is_empty() {
        Ok(value)
    } else {
        Err(format!("{name} has arguments but cannot be invoked as function"))
    })
}

impl Object for ServiceRegistration {
    fn type_name(&self) -> &'static str {
        "*dependency.NomadService"
    }

    fn member(&self, name: &str, arguments: &[Value]) -> Option<Outcome> {
        field(self, name, arguments)
    }

    fn fields(&self) -> Vec<(&'static str, Value)> {
        vec![
            ("ID", Value::text(&self.id)),
            ("Name", Value::text(&self.service_name)),
            ("Node", Value::text(self.node_id.as_str())),
            ("Address", Value::text(&self.address)),
            ("Port", Value::Int(i64::from(self.port))),
            ("Datacenter", Value::text(&self.datacenter)),
            ("Tags", Value::texts(&self.tags)),
            ("JobID", Value::text(&self.job_id)),
            ("AllocID", Value::text(self.alloc_id.as_str())),
        ]
    }
}

/// A service name with the tags of all its instances.
#[derive(Debug)]
struct ServiceSummary {
    name: String,
    tags: BTreeSet<String>,
}

impl Object for ServiceSummary {
    fn type_name(&self) -> &'static str {
        "*dependency.NomadServicesSnippet"
    }

    fn member(&self, name: &str, arguments: &[Value]) -> Option<Outcome> {
        field(self, name, arguments)
    }

    fn fields(&self) -> Vec<(&'static str, Value)> {
        vec![("Name", Value::text(&self.name)), ("Tags", Value::texts(&self.tags))]
    }
}
