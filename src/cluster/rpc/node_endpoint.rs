//! RPCs that nodes send to the servers: register, heartbeat, get and update allocations, and watch.
//! Followers forward them to the leader.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stead_client::upstream::Question;
use stead_model::{Allocation, Index, Node, NodeId};
use stead_server::{NodeAllocs, NodeLease, Reign, SeenAllocs, Server, ServerError};
use stead_sys::error::{self, Kind};

use crate::cluster::RpcError;
use crate::cluster::rpc::watch_endpoint::learn;

/// Size limit of a registration. A typical node needs a few tens of kilobytes.
const LONGEST_NODE: usize = 256 * 1024;

/// Registers or updates a node.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::cluster) struct Register {
    pub node: Node,
}

/// A node's ID and secret.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Proof {
    pub node: NodeId,
    pub secret: String,
}

/// Identifies the node that opened a reverse connection.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::cluster) struct Who {
    #[serde(flatten)]
    pub proof: Proof,
    /// Random per-process ID. Empty on older nodes.
    #[serde(default)]
    pub process: String,
}

/// Response to a registration or heartbeat.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::cluster) struct Leased {
    pub ttl_ms: u64,
    /// Absent on older servers.
    #[serde(default)]
    pub has_neighbours: bool,
    /// The leader's term and first index. All zero if unknown.
    #[serde(default)]
    pub reign: Reign,
    /// RPC addresses of the cluster's servers.
    #[serde(default)]
    pub servers: Vec<String>,
    /// Whether the servers enforce ACLs.
    #[serde(default)]
    pub has_acl: bool,
}

/// Blocking query for the node's allocations.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::cluster) struct AskDesired {
    pub proof: Proof,
    pub after: Index,
    pub seen: SeenAllocs,
}

/// All allocations assigned to the node.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::cluster) struct IsDesired {
    pub index: Index,
    #[serde(default)]
    pub cluster: String,
    pub allocs: Vec<Allocation>,
    pub seen: SeenAllocs,
    #[serde(default)]
    pub term: u64,
}

/// Blocking query for a service, variable or identity that a task reads.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::cluster) struct AskLearn {
    pub proof: Proof,
    pub question: Question,
    pub after: Index,
}

/// Allocation status updates.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::cluster) struct Update {
    pub proof: Proof,
    pub allocs: Vec<Allocation>,
}

fn refused(error: &ServerError) -> RpcError {
    RpcError::new(error.kind(), error::chain(error))
}

fn parsed<'a, T: Deserialize<'a>>(body: &'a Bytes) -> Result<T, RpcError> {
    serde_json::from_slice(body).map_err(|error| RpcError::new(Kind::Invalid, error.to_string()))
}

fn text<T: Serialize>(value: &T) -> Result<Bytes, RpcError> {
    let text = serde_json::to_vec(value);
    text.map(Bytes::from).map_err(|error| RpcError::new(Kind::Internal, error.to_string()))
}

/// Handles the RPC at `/node/{method}`.
pub(in crate::cluster) async fn answer(
    server: &Server,
    what: &str,
    body: &Bytes,
) -> Result<Bytes, RpcError> {
    match what {
        "register" => {
            if body.len() > LONGEST_NODE {
                let reason =
                    format!("node registration exceeds the limit of {LONGEST_NODE} bytes: got {}", body.len());
                return Err(RpcError::new(Kind::Invalid, reason));
            }
            let Register { node } = parsed(body)?;
            if uuid::Uuid::try_parse(node.id.as_str()).is_err() {
                return Err(RpcError::new(Kind::Invalid, "invalid node ID: expected a UUID"));
            }
            check(server, &Proof { node: node.id.clone(), secret: node.secret_id.clone() })?;
            let lease = server.register_node(node).await.map_err(|error| refused(&error))?;
            text(&leased(&lease, server))
        }
        "heartbeat" => {
            let proof: Proof = parsed(body)?;
            known(server, &proof)?;
            let lease = server.heartbeat(&proof.node).await.map_err(|error| refused(&error))?;
            text(&leased(&lease, server))
        }
        "desired" => {
            let AskDesired { proof, after, seen } = parsed(body)?;
            known(server, &proof)?;
            let NodeAllocs { index, cluster, allocs, seen, term } =
                server.node_allocs(&proof.node, after, seen).await;
            let allocs = allocs.iter().map(|alloc| Allocation::clone(alloc)).collect();
            text(&IsDesired { index, cluster, allocs, seen, term })
        }
        "learn" => {
            let AskLearn { proof, question, after } = parsed(body)?;
            known(server, &proof)?;
            let learned = learn(server, &proof.node, &question, after).await;
            text(&learned.map_err(|error| refused(&error))?)
        }
        "update" => {
            let Update { proof, allocs } = parsed(body)?;
            known(server, &proof)?;
            let state = server.state();
            let is_own = |told: &Allocation| {
                state.alloc(&told.id).is_none_or(|alloc| alloc.node_id == proof.node)
            };
            if !allocs.iter().all(is_own) {
                let reason = format!("node {}: cannot update allocations of other nodes", proof.node);
                return Err(RpcError::new(Kind::Denied, reason));
            }
            server.update_allocs(allocs).await.map_err(|error| refused(&error))?;
            text(&())
        }
        _ => Err(RpcError::new(Kind::NotFound, format!("unknown RPC `{what}`"))),
    }
}

fn leased(lease: &NodeLease, server: &Server) -> Leased {
    let ttl_ms = u64::try_from(lease.ttl.as_millis()).unwrap_or(u64::MAX);
    let members = server.raft().members().into_iter();
    let servers = members.map(|status| status.member.address).collect();
    let (has_neighbours, has_acl) = (lease.has_neighbours, server.has_acl());
    Leased { ttl_ms, has_neighbours, reign: lease.reign, servers, has_acl }
}

/// Checks the node's secret against the one it first registered with. An unregistered node passes
/// with any non-empty secret.
pub(in crate::cluster) fn check(server: &Server, proof: &Proof) -> Result<(), RpcError> {
    match known(server, proof) {
        Err(error) if error.kind == Kind::NotFound && !proof.secret.is_empty() => Ok(()),
        checked => checked,
    }
}

/// Checks the secret of a registered node. `NotFound` makes the node register again.
fn known(server: &Server, Proof { node, secret }: &Proof) -> Result<(), RpcError> {
    let state = server.state();
    let Some(known) = state.node(node) else {
        return Err(RpcError::new(Kind::NotFound, "node not found"));
    };
    if secret.is_empty() || known.secret_id != *secret {
        let reason = format!(
            "node {node}: secret does not match its registration; hint: if its data was \
             restored or copied, start it with an empty `client.state_dir`"
        );
        return Err(RpcError::new(Kind::Denied, reason));
    }
    Ok(())
}
