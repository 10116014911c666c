//! RPCs that nodes send to the servers: register, heartbeat, get and update allocations, and watch.
//! Followers forward them to the leader.

use std::net::IpAddr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stead_client::bridge_subnet::Assignment;
use stead_client::discovery::placed::{PlacedQuery, PlacedServices};
use stead_client::upstream::WatchQuery;
use stead_model::isolation::RemoteMembers;
use stead_model::reason::UnknownRpc;
use stead_model::volume_call::ServerCall;
use stead_model::{AllocId, Allocation, Index, Node, NodeId, Registration};
use stead_server::{AllocCursor, LeaderEpoch, NodeAllocs, NodeLease, Server};
use stead_sys::error::{Error, ErrorKind};

use super::consul_endpoint::{self, ConsulRequest};
use super::shared_jobs::{self, SharedJob};
use super::vault_endpoint::{self, VaultRequest};
use super::watch_endpoint::{dependent_services, network_members, peers, placed_services, watch};
use crate::{RpcError, bridge_subnets};

/// Size limit of a registration. A typical node needs a few tens of kilobytes.
const MAX_REGISTRATION_BYTES: usize = 256 * 1024;

/// Registers or updates a node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RegisterRequest {
    pub node: Node,
}

/// A node's ID and secret.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NodeCredentials {
    pub node: NodeId,
    pub secret: String,
}

/// Identifies the node that opened a reverse connection.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReverseHello {
    #[serde(flatten)]
    pub proof: NodeCredentials,
    /// Random per-process ID. Empty on older nodes.
    #[serde(default)]
    pub process: String,
    /// The machine's [claim](crate::takeover). Empty on older nodes.
    #[serde(default)]
    pub claim: String,
}

/// Response to a registration or heartbeat.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HeartbeatResponse {
    pub ttl_ms: u64,
    /// Absent on older servers.
    #[serde(default)]
    pub has_neighbours: bool,
    /// The leader's term and first index. All zero if unknown.
    #[serde(default)]
    pub reign: LeaderEpoch,
    /// RPC addresses of the cluster's servers.
    #[serde(default)]
    pub servers: Vec<String>,
    /// Whether the servers enforce ACLs.
    #[serde(default)]
    pub has_acl: bool,
    /// The cluster's time in Unix nanoseconds. Absent on older servers.
    #[serde(default)]
    pub time: Option<i64>,
    /// The node's bridge subnet. Only in the response to a registration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subnet: Option<Assignment>,
}

/// Blocking query for the node's allocations.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct GetAllocsRequest {
    pub proof: NodeCredentials,
    pub after: Index,
    pub seen: AllocCursor,
    /// Whether the node reads [`GetAllocsResponse::shared`].
    #[serde(default)]
    pub shares_jobs: bool,
}

/// All allocations assigned to the node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct GetAllocsResponse {
    pub index: Index,
    #[serde(default)]
    pub cluster: String,
    pub allocs: Vec<Allocation>,
    #[serde(default)]
    pub shared: Vec<SharedJob>,
    pub seen: AllocCursor,
    #[serde(default)]
    pub term: u64,
}

/// Blocking query for a service, variable or identity that a task reads.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WatchRequest {
    pub proof: NodeCredentials,
    pub question: WatchQuery,
    pub after: Index,
}

/// Blocking query for the public addresses of the nodes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PeersRequest {
    pub proof: NodeCredentials,
    pub known: Vec<IpAddr>,
}

/// Blocking query for the network members on other nodes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct MembersRequest {
    pub proof: NodeCredentials,
    pub known: Option<RemoteMembers>,
}

/// Blocking query for the services that a restart in an allocation can interrupt.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DependentRequest {
    pub proof: NodeCredentials,
    pub alloc: AllocId,
    pub known: Option<Vec<Registration>>,
}

/// Blocking query for the services of the allocations that are meant to run.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PlacedRequest {
    pub proof: NodeCredentials,
    pub query: PlacedQuery,
    pub known: Option<PlacedServices>,
}

/// A call about storage.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VolumeRequest {
    pub proof: NodeCredentials,
    pub call: ServerCall,
}

/// A step of the node's drain on shutdown.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DrainRequest {
    pub proof: NodeCredentials,
    pub step: stead_client::upstream::SelfDrain,
}

/// Allocation status updates.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct UpdateAllocsRequest {
    pub proof: NodeCredentials,
    pub allocs: Vec<Allocation>,
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, RpcError> {
    stead_sys::json::from_slice(body)
        .map_err(|error| RpcError::new(ErrorKind::Invalid, error.to_string()))
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Bytes, RpcError> {
    let json = serde_json::to_vec(value);
    json.map(Bytes::from).map_err(|error| RpcError::new(ErrorKind::Internal, error.to_string()))
}

async fn members(server: &Server, request: MembersRequest) -> Result<Bytes, RpcError> {
    authenticate(server, &request.proof)?;
    encode(&network_members(server, &request.proof.node, request.known.as_ref()).await)
}

async fn dependent(server: &Server, request: DependentRequest) -> Result<Bytes, RpcError> {
    authenticate(server, &request.proof)?;
    encode(&dependent_services(server, &request.proof.node, &request.alloc, request.known).await)
}

async fn placed(server: &Server, request: PlacedRequest) -> Result<Bytes, RpcError> {
    authenticate(server, &request.proof)?;
    encode(&placed_services(server, &request.proof.node, &request.query, request.known).await)
}

/// Handles the RPC at `/node/{method}`.
pub(crate) async fn handle(server: &Server, method: &str, body: &Bytes) -> Result<Bytes, RpcError> {
    match method {
        "register" => {
            if body.len() > MAX_REGISTRATION_BYTES {
                let reason = format!(
                    "node registration exceeds the limit of {MAX_REGISTRATION_BYTES} bytes: got {}",
                    body.len()
                );
                return Err(RpcError::new(ErrorKind::Invalid, reason));
            }
            let RegisterRequest { node } = decode(body)?;
            if uuid::Uuid::try_parse(node.id.as_str()).is_err() {
                return Err(RpcError::new(ErrorKind::Invalid, "invalid node ID: expected a UUID"));
            }
            authenticate_if_registered(
                server,
                &NodeCredentials { node: node.id.clone(), secret: node.secret_id.clone() },
            )?;
            let (lease, subnet) = bridge_subnets::register(server, node).await?;
            encode(&HeartbeatResponse { subnet, ..heartbeat_response(&lease, server) })
        }
        "heartbeat" => {
            let credentials: NodeCredentials = decode(body)?;
            authenticate(server, &credentials)?;
            let lease = server.heartbeat(&credentials.node).await?;
            encode(&heartbeat_response(&lease, server))
        }
        "desired" => {
            let GetAllocsRequest { proof: credentials, after, seen, shares_jobs } = decode(body)?;
            authenticate(server, &credentials)?;
            let NodeAllocs { index, cluster, allocs, seen, term } =
                server.node_allocs(&credentials.node, after, seen).await;
            let mut allocs: Vec<_> = allocs.iter().map(|alloc| Allocation::clone(alloc)).collect();
            let shared = if shares_jobs { shared_jobs::remove(&mut allocs) } else { Vec::new() };
            encode(&GetAllocsResponse { index, cluster, allocs, shared, seen, term })
        }
        "learn" => {
            let WatchRequest { proof: credentials, question, after } = decode(body)?;
            authenticate(server, &credentials)?;
            encode(&watch(server, &credentials.node, &question, after).await?)
        }
        "peers" => {
            let PeersRequest { proof: credentials, known } = decode(body)?;
            authenticate(server, &credentials)?;
            encode(&peers(server, &known).await)
        }
        "dependent-services" => dependent(server, decode(body)?).await,
        "placed-services" => placed(server, decode(body)?).await,
        "network-members" => members(server, decode(body)?).await,
        "volume" => {
            let VolumeRequest { proof: credentials, call } = decode(body)?;
            authenticate(server, &credentials)?;
            encode(&server.serve_node_call(&credentials.node, call).await?)
        }
        "drain" => drain(server, decode(body)?).await,
        "consul" => read_consul(server, decode(body)?).await,
        "vault" => serve_vault(server, decode(body)?).await,
        "update" => update_allocs(server, decode(body)?).await,
        _ => Err(RpcError::new(ErrorKind::NotFound, UnknownRpc(method).to_string())),
    }
}

async fn drain(server: &Server, request: DrainRequest) -> Result<Bytes, RpcError> {
    authenticate(server, &request.proof)?;
    encode(&crate::self_drain::apply(server, &request.proof.node, request.step).await?)
}

async fn read_consul(server: &Server, query: ConsulRequest) -> Result<Bytes, RpcError> {
    authenticate(server, &query.proof)?;
    let result = if query.keys_only {
        server.consul_keys(&query.proof.node, &query.request, query.after).await
    } else {
        consul_endpoint::read(server, &query.proof.node, &query.request, query.after).await
    };
    encode(&result?)
}

async fn serve_vault(server: &Server, call: VaultRequest) -> Result<Bytes, RpcError> {
    authenticate(server, &call.proof)?;
    encode(&vault_endpoint::serve(server, &call.proof.node, &call.by, &call.request).await?)
}

async fn update_allocs(server: &Server, request: UpdateAllocsRequest) -> Result<Bytes, RpcError> {
    let UpdateAllocsRequest { proof: credentials, allocs } = request;
    authenticate(server, &credentials)?;
    let state = server.state();
    let is_own = |update: &Allocation| {
        state.alloc(&update.id).is_none_or(|alloc| alloc.node_id == credentials.node)
    };
    if !allocs.iter().all(is_own) {
        let reason = format!("node {}: cannot update allocations of other nodes", credentials.node);
        return Err(RpcError::new(ErrorKind::Denied, reason));
    }
    server.update_allocs(allocs).await?;
    encode(&())
}

fn heartbeat_response(lease: &NodeLease, server: &Server) -> HeartbeatResponse {
    let ttl_ms = u64::try_from(lease.ttl.as_millis()).unwrap_or(u64::MAX);
    let members = server.raft().members().into_iter();
    let servers = members.map(|status| status.member.address).collect();
    let (has_neighbours, has_acl) = (lease.has_neighbours, server.has_acl());
    HeartbeatResponse {
        ttl_ms,
        has_neighbours,
        reign: lease.reign,
        servers,
        has_acl,
        time: Some(stead_sys::cluster_clock::now()),
        subnet: None,
    }
}

/// Checks the node's secret against the one it first registered with. An unregistered node passes
/// with any non-empty secret.
pub(crate) fn authenticate_if_registered(
    server: &Server,
    credentials: &NodeCredentials,
) -> Result<(), RpcError> {
    match authenticate(server, credentials) {
        Err(error) if error.kind == ErrorKind::NotFound && !credentials.secret.is_empty() => Ok(()),
        checked => checked,
    }
}

/// Checks the secret of a registered node. `NotFound` makes the node register again.
pub(super) fn authenticate(
    server: &Server,
    NodeCredentials { node, secret }: &NodeCredentials,
) -> Result<(), RpcError> {
    let state = server.state();
    let Some(authenticate) = state.node(node) else {
        return Err(RpcError::new(ErrorKind::NotFound, "node not found"));
    };
    if secret.is_empty() || authenticate.secret_id != *secret {
        let text = format!("node {node}: secret does not match its registration");
        let hint = "copy `secret-id` from a backup into `client.state_dir`, or move `client-id` \
                    out of it to register as a new node; volumes are kept";
        return Err(Error::new(ErrorKind::Denied, text).hint(hint).into());
    }
    Ok(())
}
