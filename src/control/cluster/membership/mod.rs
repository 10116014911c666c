//! Server membership: bootstrap, join, health probes, voter changes and forced recovery.
//!
//! [`Membership`] is the entry point for the agent, the RPC listener and the HTTP API.
//!
//! - `local_server`: this server's identity and its view of its peers.
//! - `bootstrap`: the discovery loop. `bootstrap_expect` decides when it may bootstrap.
//! - `admission`: the receiving side of a join. `keys` hands the cluster's keys to the new server.
//! - `reconnect`: `server join` after addresses have changed.
//! - `server_health`: health reports and the leader's probes.
//! - `connectivity`: probes of the links between servers. `links` decides which server should lead.
//! - `resize`: changes between one and three voters.
//! - `recovery_check`: safety checks around a forced recovery. `recovery_notice` announces it.
//! - `protocol`: paths and timeouts of the RPCs.

mod admission;
mod bootstrap;
mod bootstrap_expect;
mod connectivity;
mod keys;
mod links;
mod local_server;
mod protocol;
mod reconnect;
pub mod recovery_check;
pub(crate) mod recovery_notice;
mod resize;
mod server_health;

use std::sync::Arc;

use bootstrap::Bootstrapper;
pub use bootstrap_expect::BootstrapState;
use bootstrap_expect::PeerHello;
use bytes::Bytes;
use connectivity::Connectivity;
use futures::stream::BoxStream;
pub use keys::ClusterKeys;
pub use local_server::LocalServer;
use protocol::{HEALTH_PATH, IDENTIFY_PATH, LINKS_PATH, SHARE_KEY_PATH};
pub(crate) use protocol::{MEMBERSHIP_PREFIX, RECOVERED_PATH, advertised_address};
use server_health::{HealthProblem, PeerHealth};
use stead_http::middleware::forward::ResizeProgress;
use stead_http::node_api::NodeApiError;
use stead_model::Timestamp;
use stead_server::Server;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::TaskSet;

use crate::RpcError;
use crate::pki::ca::CertificateAuthority;
use crate::pki::tls::Role;
use crate::rpc::callback::Callbacks;
use crate::rpc::server_addresses::ServerAddresses;

/// The membership operations of one server. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub struct Membership {
    local: LocalServer,
    keys: ClusterKeys,
    bootstrapper: Bootstrapper,
    health: PeerHealth,
    connectivity: Connectivity,
}

impl Membership {
    /// `peer_addresses` receives the addresses of the other members.
    pub fn new(local: LocalServer, keys: ClusterKeys, peer_addresses: ServerAddresses) -> Self {
        let bootstrapper = Bootstrapper::new(local.clone(), keys.clone(), peer_addresses);
        Self {
            local,
            keys,
            bootstrapper,
            health: PeerHealth::default(),
            connectivity: Connectivity::default(),
        }
    }

    /// Starts peer discovery at the addresses in `seeds`, and the health probes.
    pub fn spawn_loops(&self, server: &Server, seeds: Vec<String>, tasks: &TaskSet) {
        let (local, servers) = (self.local.clone(), self.bootstrapper.peer_addresses.clone());
        self.record_recovery([servers.advertised(), servers.former()].concat());
        let stop = tasks.stop_token();
        tasks.spawn("recovery notices", async move {
            let relay = recovery_notice::relay(&local.any_route, &servers, Some(&local));
            stop.run_until_cancelled(Box::pin(relay)).await;
        });
        tasks.spawn("bootstrap", self.bootstrapper.clone().run(seeds, tasks.stop_token()));
        let (local, health) = (self.local.clone(), self.health.clone());
        let probes = server_health::watch(local, health, server.clone(), tasks.stop_token());
        tasks.spawn("server health", probes);
        let (local, health) = (self.local.clone(), self.health.clone());
        let links = Box::pin(self.connectivity.clone().run(local, health, server.clone()));
        let stop = tasks.stop_token();
        tasks.spawn("server links", async move {
            stop.run_until_cancelled(links).await;
        });
    }

    pub(crate) fn callbacks(&self) -> &Callbacks {
        &self.local.any_route.callbacks
    }

    /// Returns the built-in CA, or `None` if the operator supplies the certificates.
    pub fn authority(&self) -> Option<&Arc<CertificateAuthority>> {
        self.keys.authority.as_ref()
    }

    /// Handles an RPC below [`MEMBERSHIP_PREFIX`] from another server.
    pub(crate) async fn handle(&self, path: &str, body: &[u8]) -> Result<Bytes, RpcError> {
        let invalid =
            |error: serde_json::Error| RpcError::new(ErrorKind::Invalid, error.to_string());
        let response = match path {
            SHARE_KEY_PATH => {
                let key: String = serde_json::from_slice(body).map_err(invalid)?;
                self.keys.adopt(&self.local, &key)?;
                serde_json::to_vec(&())
            }
            HEALTH_PATH => {
                let others = stead_sys::json::from_slice(body).map_err(invalid)?;
                serde_json::to_vec(&server_health::health_report(&self.local, &others).await)
            }
            protocol::CLOCK_PATH => {
                server_health::follow_clock(stead_sys::json::from_slice(body).map_err(invalid)?);
                serde_json::to_vec(&())
            }
            LINKS_PATH => {
                let addresses = stead_sys::json::from_slice(body).map_err(invalid)?;
                let unreached = connectivity::unreached(&self.local, &addresses).await;
                serde_json::to_vec(&(self.local.raft.id(), unreached))
            }
            IDENTIFY_PATH => serde_json::to_vec(&self.local.hello()),
            _ => {
                let other: PeerHello = stead_sys::json::from_slice(body).map_err(invalid)?;
                if self.local.raft.removed_by_recovery().contains(&other.id) {
                    // The removed servers may have new addresses.
                    self.record_recovery(
                        other.known.values().map(|it| it.address.clone()).collect(),
                    );
                }
                serde_json::to_vec(&admission::handle_hello(&self.local, &self.keys, &other).await?)
            }
        };
        response.map(Bytes::from).map_err(invalid)
    }

    /// Creates a join token. Returns it with the address to join.
    pub(crate) fn join_token(
        &self,
        role: Role,
        until: Timestamp,
    ) -> Result<(String, String), RpcError> {
        Ok((self.keys.join_token(role, until)?, self.local.member.address.clone()))
    }

    /// Adds addresses to the discovery. Fails on a member of a working cluster.
    pub(crate) fn add_seeds(&self, addresses: Vec<String>) -> Result<(), RpcError> {
        self.bootstrapper.add_seeds(addresses)
    }

    /// Greets the servers at `addresses`. Returns how many responded, and the problems.
    pub(crate) async fn reconnect(&self, addresses: &[String]) -> (usize, Vec<String>) {
        reconnect::reconnect(&self.local, addresses).await
    }

    /// Returns whether this server is a member of a working cluster.
    pub(crate) fn is_settled(&self) -> bool {
        self.bootstrapper.is_settled()
    }

    /// Changes the number of voters to `to`, and streams the progress.
    pub(crate) fn resize(
        &self,
        to: usize,
    ) -> BoxStream<'static, Result<ResizeProgress, NodeApiError>> {
        resize::resize(self.local.clone(), to)
    }

    /// Returns the problem that this server, as leader, found on server `id`.
    pub(crate) fn peer_problem(&self, id: u64) -> Option<String> {
        let problem = self.health.get(id).map(|problem| problem.to_string());
        problem.or_else(|| self.connectivity.problem(&self.local, id))
    }

    /// Returns the skew that this server, as leader, found on server `id`, in nanoseconds.
    pub(crate) fn peer_clock_offset(&self, id: u64) -> i64 {
        if let Some(HealthProblem::ClockSkew(offset)) = self.health.get(id) { offset } else { 0 }
    }

    /// Prepares a forced recovery and stops the agent.
    pub(crate) fn recover(&self) -> Result<(), RpcError> {
        recovery_check::request_recovery(&self.local, &self.keys.directory)
    }
}
