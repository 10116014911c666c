//! Maps the method and path of a request to its handler.

use axum::body::Body;
use axum::http::{Method, StatusCode};
use percent_encoding::percent_decode_str;

use super::call::Call;
use super::reply::{Failure, Reply};
use super::{agent, catalog, connect, kv, register};

const CONNECT: &str = "the service mesh has only the routes for native tasks; hint: use `agent/connect/authorize` or \
     `stead connect`";
const NO_MAINTENANCE: &str = "there is no maintenance mode; hint: use `stead node drain`";

/// Path prefixes of Consul's other features, each with the reason why it is missing.
const UNSUPPORTED: [(&str, &str); 15] = [
    ("session/", "there are no sessions or locks; hint: use `stead var lock`"),
    ("txn", "there are no transactions; hint: write each key with `cas`"),
    ("acl/", "tokens and policies are stead's own; hint: use `stead acl`"),
    ("connect/", CONNECT),
    ("agent/connect/", CONNECT),
    ("config", CONNECT),
    ("discovery-chain/", CONNECT),
    ("peering", CONNECT),
    ("query", "there are no prepared queries; hint: query `health/service/<name>`"),
    ("event/", "there is no gossip, and so no user events"),
    ("coordinate/", "there is no gossip, and so no network coordinates"),
    ("snapshot", "keys are part of stead's snapshots; hint: use `stead operator snapshot`"),
    ("operator/", "the servers are stead's; hint: use `stead operator`"),
    ("agent/maintenance", NO_MAINTENANCE),
    ("agent/service/maintenance/", NO_MAINTENANCE),
];

pub(super) async fn dispatch(call: &Call<'_>, body: Body) -> Reply {
    let path = percent_decode_str(call.head.uri.path()).decode_utf8();
    let path = path.map_err(|_| Failure::bad_request("invalid path: expected UTF-8"))?;
    let Some(path) = path.strip_prefix("/v1/") else {
        let text =
            "this is stead's Consul-compatible API, which has no UI; its routes are below /v1/";
        return Err(Failure::new(StatusCode::NOT_FOUND, text));
    };
    if let Some(route) = connect::Route::parse(&call.head.method, path) {
        return Box::pin(route.serve(call, body)).await;
    }
    if let Some((_, reason)) = UNSUPPORTED.iter().find(|(prefix, _)| path.starts_with(prefix)) {
        return Err(Failure::unsupported(reason));
    }
    match call.head.method {
        Method::GET => read(call, path).await,
        Method::PUT | Method::DELETE => {
            call.check_writer()?;
            write(call, path, body).await
        }
        ref method => Err(Failure::new(
            StatusCode::METHOD_NOT_ALLOWED,
            format!("method {method} not allowed"),
        )),
    }
}

/// Splits a path into its first two segments and the rest, which may contain slashes.
fn split(path: &str) -> (&str, &str, &str) {
    let mut parts = path.splitn(3, '/');
    let mut next = || parts.next().unwrap_or_default();
    (next(), next(), next())
}

fn key(path: &str) -> Option<&str> {
    if path == "kv" { Some("") } else { Some(path.strip_prefix("kv/")?.trim_start_matches('/')) }
}

async fn read(call: &Call<'_>, path: &str) -> Reply {
    if let Some(key) = key(path) {
        if !call.api.serves_keys {
            return Err(Failure::denied(
                "keys are not served on this node; hint: use a template, or set `consul.builtin_api`",
            ));
        }
        return kv::read(call, key).await;
    }
    match split(path) {
        ("catalog" | "health", "service" | "checks", "") => {
            Err(Failure::bad_request("Missing service name"))
        }
        ("catalog" | "health", "node" | "node-services", "") => {
            Err(Failure::bad_request("Missing node name"))
        }
        ("catalog", "datacenters", "") => catalog::datacenters(call).await,
        ("catalog", "nodes", "") => catalog::nodes(call).await,
        ("catalog", "node", name) => catalog::node(call, name).await,
        ("catalog", "node-services", name) => catalog::node_services(call, name).await,
        ("catalog", "services", "") => catalog::services(call).await,
        ("catalog", "service", name) => catalog::service(call, name).await,
        ("catalog", "connect", name) => connect::catalog(call, name).await,
        ("health", "connect", name) => connect::health(call, name).await,
        ("catalog" | "health", "ingress" | "gateway-services", _) => {
            catalog::mesh_instances(call).await
        }
        ("health", "service", name) => catalog::health(call, name).await,
        ("health", "checks", name) => {
            catalog::checks(call, &|check| check.service_name.eq_ignore_ascii_case(name)).await
        }
        ("health", "node", name) => {
            catalog::checks(call, &|check| check.node.eq_ignore_ascii_case(name)).await
        }
        ("health", "state", state) => {
            catalog::checks(call, &|check| state == "any" || check.status.as_str() == state).await
        }
        ("agent", "self", "") => agent::describe(call).await,
        ("agent", "members", "") => agent::members(call).await,
        ("agent", "services", "") => agent::services(call).await,
        ("agent", "service", id) => agent::service(call, id).await,
        ("agent", "checks", "") => agent::checks(call).await,
        ("status", name @ ("leader" | "peers"), "") => {
            let json = call.send(Method::GET, &format!("/v1/status/{name}"), Body::empty()).await?;
            call.bytes("application/json", json.into_bytes())
        }
        _ => Err(unknown()),
    }
}

async fn write(call: &Call<'_>, path: &str, body: Body) -> Reply {
    let is_put = call.head.method == Method::PUT;
    match key(path) {
        Some(key) if is_put => return kv::put(call, key, body).await,
        Some(key) => return kv::delete(call, key).await,
        None if is_put => {}
        None => return Err(unknown()),
    }
    let (area, kind, rest) = split(path);
    let (action, id) = rest.split_once('/').unwrap_or((rest, ""));
    match (area, kind, action) {
        ("catalog", "register", "") => register::in_catalog(call, body).await,
        ("catalog", "deregister", "") => register::leave_catalog(call, body).await,
        ("agent", "service", "register") => register::service(call, body).await,
        ("agent", "check", "register") => register::check(call, body).await,
        ("agent", "service" | "check", "deregister" | "update" | "pass" | "warn" | "fail")
            if id.is_empty() =>
        {
            Err(Failure::bad_request(format!("Missing {kind} ID")))
        }
        ("agent", "service", "deregister") => register::remove(call, id, "").await,
        ("agent", "check", "deregister") => register::remove(call, "", id).await,
        ("agent", "check", "update") => register::update_check(call, id, body).await,
        ("agent", "check", "pass" | "warn" | "fail") => {
            register::mark_check(call, id, action).await
        }
        _ => Err(unknown()),
    }
}

fn unknown() -> Failure {
    Failure::unsupported(
        "it has the catalog, health, KV and status routes, and those of the agent for its \
         services and checks",
    )
}
