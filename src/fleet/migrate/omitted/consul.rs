//! The objects that stay in Consul.

use stead_api_client::v1;
use stead_model::consul::CatalogNode;

use super::{NO_EQUIVALENT, Omitted, name};
use crate::api::{ApiError, Reader, Result};
use crate::consul::{is_listed, is_replaced, vault_storage};
use crate::source::consul::{self as source, Entry};

const NO_ACL: &str = "every task can read every key, so move secrets with `stead var put`";
const ONE_SCOPE: &str = "copy their keys with `consul kv export` and `stead consul kv import`";

/// The kind, the route of its list, the name of an entry, and the hint.
type List = (&'static str, &'static str, fn(Entry) -> String, &'static str);

const LISTS: [List; 9] = [
    ("ACL tokens", "acl/tokens", |it| it.description, NO_ACL),
    ("ACL policies", "acl/policies", |it| it.name, NO_ACL),
    ("ACL roles", "acl/roles", |it| it.name, NO_ACL),
    ("auth methods", "acl/auth-methods", |it| it.name, NO_ACL),
    ("binding rules", "acl/binding-rules", |it| name(&[&it.auth_method, &it.bind_name]), NO_ACL),
    (
        "intentions",
        "connect/intentions",
        |it| name(&[&it.action, &it.source_name, &it.destination_name]),
        "stead allows every connection until you run `stead connect intention create`",
    ),
    ("prepared queries", "query", |it| it.name, "use `<service>.service.consul`"),
    ("sessions", "session/list", |it| name(&[&it.node, &it.name]), "use `stead var lock`"),
    ("peerings", "peerings", |it| it.name, NO_EQUIVALENT),
];
/// Consul has no list of all configuration entries.
const ENTRY_KINDS: &str = "api-gateway control-plane-request-limit exported-services \
    file-system-certificate http-route ingress-gateway inline-certificate jwt-provider mesh \
    proxy-defaults sameness-group service-defaults service-resolver service-router \
    service-splitter tcp-route terminating-gateway";

/// Lists the objects that the import from Consul does not copy.
pub async fn of_consul(consul: Reader<'_>, stead: Reader<'_>) -> Result<Omitted> {
    let mut omitted = Omitted::default();
    for (kind, route, name, hint) in LISTS {
        let all = omitted.read(kind, optional(consul, route).await)?;
        omitted.add(kind, all.into_iter().map(name), hint);
    }
    let (kind, mut entries) = ("configuration entries", Vec::new());
    for entry_kind in ENTRY_KINDS.split(' ') {
        let all = omitted.read(kind, optional(consul, &format!("config/{entry_kind}")).await)?;
        entries.extend(all.iter().map(|it| name(&[&it.kind, &it.name])));
    }
    omitted.add(kind, entries, "stead's proxy takes its settings from jobs");
    for (kind, route) in [("other namespaces", "namespaces"), ("other partitions", "partitions")] {
        let all = omitted.read(kind, optional(consul, route).await)?;
        omitted.add(
            kind,
            all.into_iter().map(|it| it.name).filter(|it| it != "default"),
            ONE_SCOPE,
        );
    }
    let kind = "key prefixes";
    let keys = omitted.read(kind, consul.get(source::keys()).await)?;
    let hint = "they hold Vault's encrypted storage; run `stead import vault` for its secrets";
    omitted.add(kind, vault_storage(&keys), hint);
    catalog(consul, stead, &mut omitted).await?;

    let token = consul.find(source::own_token()).await?;
    if token.policies.len() + token.roles.len() > 1 {
        let hint = "any policy of the token can deny a read; use one with only `global-management`";
        omitted.unknown("hidden objects", hint.to_owned());
    }
    Ok(omitted)
}

/// Reads a list of a feature that Consul may lack, which it reports only in the error's text.
async fn optional(consul: Reader<'_>, route: &str) -> Result<Vec<Entry>> {
    const ABSENT: [&str; 2] = ["invalid config entry kind", "must be enabled"];
    match consul.get(source::list(route)).await {
        Err(ApiError::Status { text, .. }) if ABSENT.iter().any(|it| text.contains(it)) => {
            Ok(Vec::new())
        }
        other => other,
    }
}

async fn catalog(consul: Reader<'_>, stead: Reader<'_>, omitted: &mut Omitted) -> Result<()> {
    let kind = "checks";
    let checks = omitted.read(kind, consul.get(source::checks()).await)?;
    let is_own = |it: &&Entry| it.check_id != "serfHealth" && !is_replaced(&it.service_id);
    let names = checks.iter().filter(is_own).map(|it| name(&[&it.node, &it.check_id]));
    omitted.add(kind, names, "stead does not run them, so their services count as healthy");

    let kind = "proxies and gateways";
    let nodes = omitted.read(kind, consul.get(source::nodes()).await)?;
    let (own, mut proxies, mut metadata) = (stead.stubs(v1::nodes()).await?, vec![], vec![]);
    for CatalogNode { node: host, meta, .. } in &nodes {
        for (id, service) in &omitted.read(kind, consul.get(source::node(host)).await)?.services {
            let is_in_mesh = !service.kind.is_empty() || service.connect.native;
            proxies.extend((is_in_mesh && !is_replaced(id)).then(|| format!("{host}/{id}")));
        }
        let keys = meta.keys().filter(|key| !key.starts_with("consul-") && is_listed(&own, host));
        metadata.extend(keys.map(|key| format!("{host}/{key}")));
    }
    omitted.add(kind, proxies, "only jobs can join stead's service mesh");
    omitted.add("metadata of nodes", metadata, "set it in `client.meta`");

    let kind = "other datacenters";
    let mut all = omitted.read(kind, consul.get(source::datacenters()).await)?;
    all.retain(|datacenter| nodes.first().is_some_and(|it| it.datacenter != *datacenter));
    omitted.add(kind, all, "import each from one of its own agents");
    Ok(())
}
