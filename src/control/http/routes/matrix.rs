//! Prints the route table with the grants that open each route, so that tests can keep all
//! permissions in one golden file.

use std::sync::Arc;

use axum::body::Bytes;
use axum::http::Method;
use serde_json::{Value, json};
use stead_api::acl::rules;
use stead_model::acl::rules::{NodePoolCapability, OperatorCapability, VariableCapability};
use stead_model::acl::{Acl, AclPolicy, Capability};
use stead_state::State;

use super::route::Route;
use super::{Table, table};
use crate::feature_api::FeatureRoute;
use crate::middleware::permissions::{RequestParts, Requirement, check};
use crate::query::Query;

pub(super) const METHODS: [Method; 4] = [Method::GET, Method::PUT, Method::POST, Method::DELETE];

/// Returns one line per route, including those of `features`: its methods, its pattern, the agent
/// that serves it, and each single grant that opens it.
///
/// Fails if no request reaches a route: an earlier pattern shadows it, the rows of its pattern are
/// not adjacent, or another row accepts the same request.
pub fn route_matrix(features: &[FeatureRoute]) -> Result<String, String> {
    let (all, grants) = (Table::new(features), grants()?);
    table::ROUTES.iter().chain(&all.features).map(|route| line(&all, route, &grants)).collect()
}

fn line(all: &Table, route: &Route, grants: &[(String, Acl)]) -> Result<String, String> {
    let pattern = route.path;
    let path =
        &pattern.replace("namespace/*", "namespace/default").replace("**", "a/b").replace('*', "x");
    let methods: Vec<_> = METHODS.into_iter().filter(|it| route.methods.contains(it)).collect();
    let rows = all.routes_of(path).map(|(rows, _)| rows).unwrap_or_default();
    for method in &methods {
        let found = rows.iter().find(|other| other.methods.contains(method));
        if !found.is_some_and(|found| std::ptr::eq(found, route)) {
            return Err(format!("no request reaches the route {method} {pattern}"));
        }
    }
    let (state, query, body) = (State::new(), &Query::parse(""), &Bytes::new());
    let opens = |acl: &Acl| {
        methods.iter().all(|method| {
            let route = &all.resolve(method, path).auth;
            check(acl, &state, &RequestParts { route, method, path, query, body }).is_ok()
        })
    };
    if route.methods.contains(&Method::PATCH) || !opens(&Acl::Everything) {
        return Err(format!("the route {pattern} accepts every method, or no token"));
    }
    let names: Vec<&str> =
        grants.iter().filter(|(_, acl)| opens(acl)).map(|(name, _)| name.as_str()).collect();
    let by = match names.as_slice() {
        _ if route.requirement == Requirement::Token => "any token".to_owned(),
        _ if opens(&Acl::nothing()) => "public".to_owned(),
        [] => "management".to_owned(),
        names => names.join(" "),
    };
    let methods: Vec<&str> = methods.iter().map(Method::as_str).collect();
    let target = format!("{:?}", route.forwarding);
    // A variant's function would print as its address.
    let target = target.split('(').next().unwrap_or_default();
    Ok(format!("{} {pattern} -> {target}: {by}\n", methods.join("|")))
}

pub(super) fn access(policy_json: &Value) -> Result<Acl, String> {
    let rules = rules(policy_json)?;
    let policy = AclPolicy { rules, ..AclPolicy::default() };
    Ok(Acl::Limited { policies: vec![Arc::new(policy)], own: None })
}

/// Returns one ACL for each single grant.
fn grants() -> Result<Vec<(String, Acl)>, String> {
    let capabilities = Capability::ALL.iter().map(|one| one.word());
    let in_namespace = capabilities.map(|word| {
        (word.to_owned(), json!({ "namespace": { "default": { "capabilities": [word] } } }))
    });
    let variables = VariableCapability::ALL.iter().map(|one| {
        let path = json!({ "path": { "*": { "capabilities": [one.word()] } } });
        let namespace = json!({ "default": { "variables": path } });
        (format!("variables:{}", one.word()), json!({ "namespace": namespace }))
    });
    let pools = NodePoolCapability::ALL.iter().map(|one| {
        let rule = json!({ "*": { "capabilities": [one.word()] } });
        (format!("node_pool:{}", one.word()), json!({ "node_pool": rule }))
    });
    let servers = OperatorCapability::ALL.iter().map(|one| {
        let rule = json!({ "capabilities": [one.word()] });
        (format!("operator:{}", one.word()), json!({ "operator": rule }))
    });
    let levels = ["agent", "node", "operator", "quota"].into_iter().flat_map(|kind| {
        ["read", "write"]
            .map(|word| (format!("{kind}:{word}"), json!({ kind: { "policy": word } })))
    });
    let plugins = ["list", "read"]
        .map(|word| (format!("plugin:{word}"), json!({ "plugin": { "policy": word } })));
    let all = in_namespace.chain(variables).chain(pools).chain(servers).chain(levels);
    all.chain(plugins)
        .filter(|(name, _)| !name.ends_with("deny"))
        .map(|(name, policy_json)| Ok((name, access(&policy_json)?)))
        .collect()
}
