//! Plans the import from Consul: keys, nodes, and the services that Nomad did not register.

use std::collections::BTreeSet;

use serde_json::Value;
use stead_api_client::v1;
use stead_model::consul::{
    AgentService, CatalogNode, ExternalNode, ExternalRegistration, KvPair, NodeServices, check_key,
};

use crate::api::{self, ApiError, Reader, Result};
use crate::plan::{Conflicts, Current, Object, Plan, Write};
use crate::source::consul::{self as source, Entry, Service};
use crate::source::nomad::Stub;

const KEY: &str = "key";
const NODE: &str = "external node";
const SERVICE: &str = "external service";

/// Compares Consul with stead.
pub async fn plan(consul: Reader<'_>, stead: Reader<'_>, conflicts: Conflicts) -> Result<Plan> {
    let mut plan = Plan::new(stead, "consul", conflicts).await?;
    check_token(consul, &mut plan).await?;
    keys(consul, stead, &mut plan).await?;
    services(consul, stead, &mut plan).await?;
    Ok(plan)
}

async fn check_token(consul: Reader<'_>, plan: &mut Plan) -> Result<()> {
    let token = match api::reached(consul.get(source::own_token()).await)? {
        Err(error) if error.is_acl_disabled() => return Ok(()),
        other => other.unwrap_or_default(),
    };
    let reads_all =
        |it: &Entry| matches!(&*it.name, "global-management" | "builtin/global-read-only");
    if !token.policies.iter().any(reads_all) {
        let reason = "Consul hides the objects that the token cannot read; hint: repeat the import \
                      with a management token in CONSUL_HTTP_TOKEN or -from-token-file";
        plan.fail("hidden object", "*".to_owned(), reason.to_owned());
    }
    Ok(())
}

async fn keys(consul: Reader<'_>, stead: Reader<'_>, plan: &mut Plan) -> Result<()> {
    let listed = consul.get(source::keys()).await.and_then(|names| {
        if names.len() > api::MAX_OBJECTS { Err(ApiError::too_many()) } else { Ok(names) }
    });
    let mut names = plan.listed(KEY, listed)?;
    for prefix in vault_storage(&names) {
        names.retain(|name| !name.starts_with(&prefix));
    }
    let objects = api::concurrently(names.iter().map(|name| key(consul, stead, name))).await?;
    for (name, object) in names.into_iter().zip(objects) {
        plan.add(KEY, name, object);
    }
    Ok(())
}

/// Returns the prefixes below which a Vault stores its data.
pub(crate) fn vault_storage(keys: &[String]) -> Vec<String> {
    let all: BTreeSet<&str> = keys.iter().map(String::as_str).collect();
    let roots = keys.iter().filter_map(|key| key.strip_suffix("core/keyring"));
    let roots = roots.filter(|root| all.contains(format!("{root}core/mounts").as_str()));
    let folders = |root: &str| match root {
        "" => ["auth/", "core/", "logical/", "sys/"].map(str::to_owned).to_vec(),
        root => vec![root.to_owned()],
    };
    roots.flat_map(folders).collect()
}

async fn key(consul: Reader<'_>, stead: Reader<'_>, name: &str) -> Result<Option<Object>> {
    check_key(name).map_err(ApiError::Invalid)?;
    let found = consul.get(api::below(source::kv(), name)).await?;
    let Some(source) = found.get(0) else { return Ok(None) };
    // The error of the decoder could quote the value.
    let pair = stead_sys::json::from_ref::<KvPair>(source)
        .map_err(|_| ApiError::Invalid("the response is not a key of Consul".to_owned()))?;
    let (current, index) = stead.get_indexed(&v1::consul_key(name).target()).await?;
    let is_equal = stead_sys::json::from_ref::<KvPair>(&current)
        .is_ok_and(|current| current.value == pair.value && current.flags == pair.flags);
    let put = v1::put_consul_key(name).with("flags", &pair.flags.to_string());
    Ok(Some(Object {
        current: Current::of(&current, is_equal),
        writes: vec![Write {
            target: put.with("cas", &index.to_string()).target(),
            body: pair.value,
        }],
        ..Object::default()
    }))
}

async fn services(consul: Reader<'_>, stead: Reader<'_>, plan: &mut Plan) -> Result<()> {
    let existing = stead.get(v1::external_nodes()).await?;
    let nodes = plan.listed(SERVICE, consul.get(source::nodes()).await)?;
    let (own, mut has_vault) = (stead.stubs(v1::nodes()).await?, false);
    for name in nodes.iter().map(|node| node.node.as_str()) {
        let mut found = plan.listed(SERVICE, consul.get(source::node(name).json()).await)?;
        if let Some(services) = found.get_mut("Services").and_then(Value::as_object_mut) {
            services.retain(|_, service| {
                is_external(&api::decode(service.clone()).unwrap_or_default())
            });
        }
        let decoded = stead_sys::json::from_ref::<Option<NodeServices>>(&found)
            .map_err(|error| ApiError::Invalid(format!("invalid node {name:?}: {error}")));
        let Some(NodeServices { node, services }) = plan.listed(SERVICE, decoded)? else {
            continue;
        };
        let current = existing.iter().find(|current| current.node.node == node.node);
        if services.is_empty() && !is_listed(&own, name) {
            plan.add(NODE, name.to_owned(), Ok(Some(bare_node(&node, current))));
        }
        for (id, service) in services {
            has_vault |= service.service == "vault";
            let object = registration(&node, service, current);
            plan.add(SERVICE, format!("{name}/{id}"), Ok(Some(object)));
        }
    }
    if has_vault {
        plan.notes.push(
            "the service `vault` keeps Vault's present address and tags; when you stop Vault, remove \
             it with `stead consul services deregister`"
                .to_owned(),
        );
    }
    Ok(())
}

/// Returns whether one of stead's `nodes` takes the place of Consul's node `name`.
pub(crate) fn is_listed(nodes: &[Stub], name: &str) -> bool {
    nodes.iter().any(|node| node.name.eq_ignore_ascii_case(name))
}

/// Returns whether stead registers the service with this ID itself, for an agent or a task.
pub(crate) fn is_replaced(id: &str) -> bool {
    id == "consul" || id.starts_with("_nomad-")
}

fn is_external(service: &Service) -> bool {
    service.kind.is_empty() && !is_replaced(&service.id)
}

fn plain_node(node: &CatalogNode) -> CatalogNode {
    CatalogNode { datacenter: String::new(), create_index: 0, modify_index: 0, ..node.clone() }
}

fn register(body: &ExternalRegistration, current: Option<Current>) -> Object {
    Object::new(current, &v1::register_external().body(body))
}

fn bare_node(node: &CatalogNode, found: Option<&ExternalNode>) -> Object {
    let node = plain_node(node);
    let current = found
        .map(|it| Current { index: it.node.modify_index, is_equal: plain_node(&it.node) == node });
    register(&ExternalRegistration { node, ..ExternalRegistration::default() }, current)
}

fn registration(node: &CatalogNode, service: AgentService, found: Option<&ExternalNode>) -> Object {
    let plain =
        |service: AgentService| AgentService { create_index: 0, modify_index: 0, ..service };
    let (node, service) = (plain_node(node), plain(service));
    let current = found.and_then(|found| {
        let stored = found.services.get(&service.id)?;
        let is_equal = plain_node(&found.node) == node && plain(stored.clone()) == service;
        Some(Current { index: stored.modify_index.max(found.node.modify_index), is_equal })
    });
    let body = ExternalRegistration {
        node,
        // A new service does not undo a change to its node.
        skip_node_update: current.is_none(),
        service: Some(service),
        ..ExternalRegistration::default()
    };
    register(&body, current)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vault_storage_is_found_at_any_prefix() {
        let found = |keys: &[&str]| {
            vault_storage(&keys.iter().map(|key| (*key).to_owned()).collect::<Vec<_>>())
        };
        assert_eq!(found(&["a/b/core/keyring", "a/b/core/mounts", "vault/url"]), ["a/b/"]);
        assert_eq!(found(&["core/keyring", "core/mounts"]), ["auth/", "core/", "logical/", "sys/"]);
        assert_eq!(found(&["gnome/core/keyring"]), [""; 0]);
    }
}
