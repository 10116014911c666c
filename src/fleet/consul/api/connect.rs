//! The routes that Connect-native tasks use: certificates, authorization and discovery.
//!
//! Each needs the token of such a task, and acts only for that task's services.

use std::net::SocketAddr;

use axum::body::Body;
use axum::http::Method;
use futures::TryFutureExt as _;
use futures::future::BoxFuture;
use serde_json::{Value, json};
use stead_model::consul::{HealthStatus, ServiceEntry};
use stead_model::{AllocId, Index};

use super::call::Call;
use super::catalog::{flat, mesh_instances, watch_service};
use super::register::decode;
use super::reply::{Failure, Reply};

/// A result, or the reason why the mesh cannot provide it now.
pub type Pending<'a, T> = BoxFuture<'a, Result<T, String>>;

/// The service mesh as one native task sees it. All futures are cancel-safe.
pub trait Session: Send + Sync {
    /// Returns the task's allocation.
    fn alloc(&self) -> &AllocId;
    /// Returns whether the task provides `service`.
    fn provides(&self, service: &str) -> bool;
    /// Returns the CA's roots in Consul's JSON, once their index is not `known`.
    fn roots(&self, known: Index) -> Pending<'_, (Index, Value)>;
    /// Returns the certificate and key of one of the task's services, like [`Self::roots`].
    fn leaf<'a>(&'a self, service: &'a str, known: Index) -> Pending<'a, (Index, Value)>;
    /// Decides on a connection. Each end is a SPIFFE URI or the name of a service.
    fn decide<'a>(&'a self, source: &'a str, destination: &'a str) -> Pending<'a, Verdict>;
    /// Returns the healthy instances of the service that the task means by `name`. Unless they
    /// include all `expected` allocations, they are read from the leader.
    fn endpoints<'a>(
        &'a self,
        name: &'a str,
        expected: &'a [&'a str],
    ) -> Pending<'a, Vec<Endpoint>>;
}

/// The decision on a connection.
#[derive(Debug, Clone)]
pub struct Verdict {
    /// Whether the connection is allowed.
    pub is_allowed: bool,
    /// The human-readable cause.
    pub reason: String,
}

/// A listener that accepts mutual TLS for a service.
#[derive(Debug, Clone)]
pub struct Endpoint {
    /// The allocation of the instance.
    pub alloc: AllocId,
    /// The address of the task or of its sidecar.
    pub address: SocketAddr,
    /// Whether the task listens itself.
    pub is_native: bool,
    /// The datacenter in its certificate, which clients compare with that of its node.
    pub datacenter: String,
}

stead_api_client::views! { "PascalCase"
    struct AuthorizeBody { target: String, uri as "ClientCertURI": String }
}

#[derive(Clone, Copy)]
pub(super) enum Route<'a> {
    Roots,
    Leaf(&'a str),
    Authorize,
    Check,
}

pub(super) fn session(call: &Call<'_>) -> Result<Box<dyn Session>, Failure> {
    call.token().and_then(|token| call.api.backend.session(token)).ok_or_else(|| {
        Failure::denied(
            "the token is not that of a Connect-native task on this node; hint: set `connect { \
             native = true }`, and use the CONSUL_HTTP_TOKEN that the task gets",
        )
    })
}

impl<'a> Route<'a> {
    pub(super) fn parse(method: &Method, path: &'a str) -> Option<Self> {
        match (method.as_str(), path) {
            ("GET", "agent/connect/ca/roots" | "connect/ca/roots") => Some(Self::Roots),
            ("GET", "connect/intentions/check") => Some(Self::Check),
            ("GET", _) => path.strip_prefix("agent/connect/ca/leaf/").map(Self::Leaf),
            ("POST", "agent/connect/authorize") => Some(Self::Authorize),
            _ => None,
        }
    }

    pub(super) async fn serve(self, call: &Call<'_>, body: Body) -> Reply {
        let session = session(call)?;
        let require = |service: &str| {
            session.provides(service).then_some(()).ok_or_else(|| {
                Failure::denied(
                    "the task does not provide this service; hint: use the `name` of its `service` \
                     block",
                )
            })
        };
        match self {
            Self::Roots => {
                let read = |known: Index| session.roots(known).map_err(Failure::internal);
                let (index, roots) = call.block(read).await?;
                call.indexed(index, &roots)
            }
            Self::Leaf(service) => {
                require(service)?;
                let read = |known: Index| session.leaf(service, known).map_err(Failure::internal);
                let (index, leaf) = call.block(read).await?;
                call.indexed(index, &leaf)
            }
            Self::Authorize => {
                let AuthorizeBody { target, uri } = decode(call, body).await?;
                require(&target)?;
                if !uri.starts_with("spiffe://") {
                    return Err(Failure::bad_request(
                        "invalid ClientCertURI: expected a SPIFFE URI",
                    ));
                }
                let verdict = session.decide(&uri, &target).await.map_err(Failure::internal)?;
                call.json(&json!({ "Authorized": verdict.is_allowed, "Reason": verdict.reason }))
            }
            Self::Check => {
                let missing = || Failure::bad_request("Missing source or destination");
                let (from, to) =
                    call.text("source").zip(call.text("destination")).ok_or_else(missing)?;
                require(to).or_else(|_| require(from))?;
                let verdict = session.decide(from, to).await.map_err(Failure::internal)?;
                call.indexed(1, &json!({ "Allowed": verdict.is_allowed }))
            }
        }
    }
}

/// `GET /v1/health/connect/<name>`.
pub(super) async fn health(call: &Call<'_>, name: &str) -> Reply {
    instances(call, name, |entry| json!(entry), |row, key| &mut row["Service"][key]).await
}

/// `GET /v1/catalog/connect/<name>`.
pub(super) async fn catalog(call: &Call<'_>, name: &str) -> Reply {
    instances(call, name, flat, |row, key| &mut row[format!("Service{key}")]).await
}

/// Locates one of the fields that only a service in the mesh has.
type Field = for<'a> fn(&'a mut Value, &str) -> &'a mut Value;

/// Returns the allocation in the ID of a task's service.
fn alloc_of(entry: &ServiceEntry) -> Option<&str> {
    const UUID_BYTES: usize = 36;
    entry.service.id.strip_prefix("_nomad-task-")?.get(..UUID_BYTES)
}

/// Lists the healthy instances. As with Consul's ACLs, a caller without access gets none.
async fn instances(
    call: &Call<'_>,
    name: &str,
    render: fn(&ServiceEntry) -> Value,
    field: Field,
) -> Reply {
    let Ok(session) = session(call) else { return mesh_instances(call).await };
    let (index, mut entries) = watch_service(call, name).await?;
    entries.retain(|entry| entry.status() == HealthStatus::Passing);
    let expected: Vec<&str> = entries.iter().filter_map(alloc_of).collect();
    let endpoints = session.endpoints(name, &expected).await.map_err(Failure::internal)?;
    let row = |mut entry: ServiceEntry| {
        let endpoint = endpoints.iter().find(|it| Some(it.alloc.as_str()) == alloc_of(&entry))?;
        entry.node.datacenter.clone_from(&endpoint.datacenter);
        let (service, mut kind, mut proxy) = (&mut entry.service, "", json!({}));
        if !endpoint.is_native {
            kind = "connect-proxy";
            proxy["DestinationServiceName"] = json!(service.service);
            proxy["DestinationServiceID"] = json!(service.id);
            service.id += "-sidecar-proxy";
            service.service += "-sidecar-proxy";
            service.address = endpoint.address.ip().to_string();
            service.port = endpoint.address.port();
            service.tagged_addresses.clear();
        }
        let connect = json!({ "Native": endpoint.is_native });
        let mut row = render(&entry);
        for (key, value) in [("Kind", json!(kind)), ("Proxy", proxy), ("Connect", connect)] {
            *field(&mut row, key) = value;
        }
        Some(row)
    };
    call.indexed(index, &call.filter(entries.into_iter().filter_map(row).collect(), Value::clone)?)
}
