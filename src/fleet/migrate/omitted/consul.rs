//! The objects that stay in Consul.

use serde_json::Value;

use super::{Omitted, name};
use crate::api::{self, ApiError, Reader, items, segment, text};
use crate::consul::{is_listed, is_replaced, vault_storage};

const NO_ACL: &str = "every task can read every key, so move secrets with `stead var put`";
const NO_EQUIVALENT: &str = "stead has no equivalent";
const ONE_SCOPE: &str = "copy their keys with `consul kv export` and `stead consul kv import`";

/// The kind, the route of its list, the fields of a name, and the hint.
const LISTS: [(&str, &str, &[&str], &str); 9] = [
    ("ACL tokens", "acl/tokens", &["Description"], NO_ACL),
    ("ACL policies", "acl/policies", &["Name"], NO_ACL),
    ("ACL roles", "acl/roles", &["Name"], NO_ACL),
    ("auth methods", "acl/auth-methods", &["Name"], NO_ACL),
    ("binding rules", "acl/binding-rules", &["AuthMethod", "BindName"], NO_ACL),
    (
        "intentions",
        "connect/intentions",
        &["Action", "SourceName", "DestinationName"],
        "stead allows every connection until you run `stead connect intention create`",
    ),
    ("prepared queries", "query", &["Name"], "use `<service>.service.consul`"),
    ("sessions", "session/list", &["Node", "Name"], "use `stead var lock`"),
    ("peerings", "peerings", &["Name"], NO_EQUIVALENT),
];

/// Consul has no list of all configuration entries.
const ENTRY_KINDS: &str = "api-gateway control-plane-request-limit exported-services \
    file-system-certificate http-route ingress-gateway inline-certificate jwt-provider mesh \
    proxy-defaults sameness-group service-defaults service-resolver service-router \
    service-splitter tcp-route terminating-gateway";

/// Lists the objects that the import from Consul does not copy.
pub async fn of_consul(consul: Reader<'_>, stead: Reader<'_>) -> Result<Omitted, ApiError> {
    let mut omitted = Omitted::default();
    for (kind, route, fields, hint) in LISTS {
        let all = omitted.read(kind, optional(consul, route).await)?;
        omitted.add(kind, items(&all).iter().map(|it| name(it, fields)), hint);
    }
    let (kind, mut entries) = ("configuration entries", Vec::new());
    for entry_kind in ENTRY_KINDS.split(' ') {
        let all = omitted.read(kind, optional(consul, &format!("config/{entry_kind}")).await)?;
        entries.extend(items(&all).iter().map(|it| name(it, &["Kind", "Name"])));
    }
    omitted.add(kind, entries, "stead's proxy takes its settings from jobs");
    for (kind, route) in [("other namespaces", "namespaces"), ("other partitions", "partitions")] {
        let all = omitted.read(kind, optional(consul, route).await)?;
        let names = items(&all).iter().map(|it| name(it, &["Name"]));
        omitted.add(kind, names.filter(|name| name != "default"), ONE_SCOPE);
    }
    let kind = "key prefixes";
    let keys = api::strings(&omitted.read(kind, consul.get("/v1/kv/?keys").await)?);
    let hint = "they hold Vault's encrypted storage; run `stead import vault` for its secrets";
    omitted.add(kind, vault_storage(&keys), hint);
    catalog(consul, stead, &mut omitted).await?;

    let token = api::reached(consul.get("/v1/acl/token/self").await)?.unwrap_or_default();
    if items(&token["Policies"]).len() + items(&token["Roles"]).len() > 1 {
        let hint = "any policy of the token can deny a read; use one with only `global-management`";
        omitted.unknown("hidden objects", hint.to_owned());
    }
    Ok(omitted)
}

/// Reads a list of a feature that Consul may lack, which it reports only in the error's text.
async fn optional(consul: Reader<'_>, route: &str) -> Result<Value, ApiError> {
    const ABSENT: [&str; 2] = ["invalid config entry kind", "must be enabled"];
    match consul.get(&format!("/v1/{route}")).await {
        Err(ApiError::Status { text, .. }) if ABSENT.iter().any(|it| text.contains(it)) => {
            Ok(Value::Null)
        }
        other => other,
    }
}

async fn catalog(
    consul: Reader<'_>,
    stead: Reader<'_>,
    omitted: &mut Omitted,
) -> Result<(), ApiError> {
    let kind = "checks";
    let checks = omitted.read(kind, consul.get("/v1/health/state/any").await)?;
    let is_own =
        |it: &&Value| it["CheckID"] != "serfHealth" && !is_replaced(text(&it["ServiceID"]));
    let names = items(&checks).iter().filter(is_own).map(|it| name(it, &["Node", "CheckID"]));
    omitted.add(kind, names, "stead does not run them, so their services count as healthy");

    let kind = "proxies and gateways";
    let nodes = omitted.read(kind, consul.get("/v1/catalog/nodes").await)?;
    let (own, mut proxies, mut metadata) = (stead.list("/v1/nodes").await?, Vec::new(), Vec::new());
    for node in items(&nodes) {
        let host = text(&node["Node"]);
        let found =
            omitted.read(kind, consul.get(&format!("/v1/catalog/node/{}", segment(host))).await)?;
        for (id, service) in found["Services"].as_object().into_iter().flatten() {
            let is_in_mesh =
                !text(&service["Kind"]).is_empty() || service["Connect"]["Native"] == true;
            proxies.extend((is_in_mesh && !is_replaced(id)).then(|| format!("{host}/{id}")));
        }
        let keys = node["Meta"].as_object().into_iter().flat_map(serde_json::Map::keys);
        let keys = keys.filter(|key| !key.starts_with("consul-") && is_listed(&own, host));
        metadata.extend(keys.map(|key| format!("{host}/{key}")));
    }
    omitted.add(kind, proxies, "only jobs can join stead's service mesh");
    omitted.add("metadata of nodes", metadata, "set it in `client.meta`");

    let kind = "other datacenters";
    let mut all = api::strings(&omitted.read(kind, consul.get("/v1/catalog/datacenters").await)?);
    all.retain(|datacenter| nodes.get(0).is_some_and(|it| text(&it["Datacenter"]) != datacenter));
    omitted.add(kind, all, "import each from one of its own agents");
    Ok(())
}
