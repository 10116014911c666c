//! Wires up the agent's RPC, PKI and membership. The listeners start last, once requests can be
//! served.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use anyhow::Context as _;
use stead_client::Upstream;
use stead_cluster::federation::{Federation, Home};
use stead_cluster::membership::{
    BootstrapState, ClusterKeys, LocalServer, Membership, recovery_check,
};
use stead_cluster::pki::ca::CertificateAuthority;
use stead_cluster::pki::renew::{CertRenewer, Signer};
use stead_cluster::pki::tls::Tls;
use stead_cluster::rpc::forward::RpcForwarder;
use stead_cluster::rpc::node_conns::NodeConnections;
use stead_cluster::rpc::node_endpoint::NodeCredentials;
use stead_cluster::rpc::peers::PeerPool;
use stead_cluster::rpc::registration_status::RegistrationStatus;
use stead_cluster::rpc::remote_upstream::RemoteUpstream;
use stead_cluster::rpc::reverse::ReverseDialer;
use stead_cluster::rpc::server::{self, RpcServer};
use stead_cluster::rpc::server_addresses::ServerAddresses;
use stead_cluster::rpc::server_picker::{FailoverPicker, LeaderPicker, ServerPicker};
use stead_config::Config;
use stead_feature::Features;
use stead_gossip::directory::RegionServer;
use stead_http::Router;
use stead_raft::{Member, Transport};
use stead_server::Server;
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

use super::peer_fallback::PeerFallback;
use super::upstream::LocalUpstream;

/// Resources for communicating with other agents. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Cluster {
    tls: Tls,
    nodes: NodeConnections,
    peers: PeerPool,
    /// Known server addresses. On a server, the addresses of its peers.
    servers: ServerAddresses,
    /// Whether the servers accepted this node.
    registration: RegistrationStatus,
    /// Set on a server, together with its membership.
    federation: Arc<OnceLock<Arc<Federation>>>,
    tasks: TaskSet,
}

/// Extends a server's join addresses with those in `peers.json`, and with its former peers if it
/// lost its Raft data.
pub(crate) fn extend_join_addresses(config: &mut Config) {
    rejoin_after_data_loss(config);
    if let Some(role) = config.server.as_mut().filter(|_| !config.ephemeral) {
        role.join.extend(stead_raft::named(&config.data_dir.join("server")));
    }
}

/// Makes a server that lost its Raft data rejoin its former peers as a new member. Bootstrapping
/// alone would run their jobs a second time.
fn rejoin_after_data_loss(config: &mut Config) {
    let file = Cluster::servers_file(config);
    let configured = config.client.as_ref().map(|client| client.servers.clone());
    let has_lost_data = config.tls.is_some()
        && !config.ephemeral
        && !stead_raft::has_cluster(&config.data_dir.join("server"));
    let standalone =
        config.server.as_mut().filter(|role| role.join.is_empty() && role.bootstrap_expect == 1);
    let Some(role) = standalone.filter(|_| has_lost_data) else { return };
    let stored = ServerAddresses::new(configured.unwrap_or_default(), Some(file.clone()));
    let others = stored.advertised();
    if others.is_empty() {
        // The server bootstraps a new cluster, so the ACL mode of an earlier cluster no longer
        // applies.
        stored.set_acl(false);
    } else {
        tracing::warn!(
            "this server lost its Raft data but had peers, so it joins {} as a new member; \
             hint: to bootstrap a new cluster instead, stop the agent, delete `{}` and start \
             it again",
            others.join(", "),
            file.display()
        );
        (role.bootstrap_expect, role.join) = (0, others);
    }
}

/// File in the data directory that stores the known server addresses.
pub(crate) const SERVERS_FILE: &str = "servers.json";

impl Cluster {
    pub(crate) fn new(config: &Config, tls: Tls, tasks: TaskSet) -> Self {
        let configured = config.client.as_ref().map(|client| client.servers.clone());
        let file = (!config.ephemeral).then(|| Self::servers_file(config));
        let servers = ServerAddresses::new(configured.unwrap_or_default(), file);
        let peers = PeerPool::new(tls.clone(), tasks.clone());
        Self {
            tls,
            nodes: NodeConnections::default(),
            peers,
            servers,
            registration: RegistrationStatus::default(),
            federation: Arc::default(),
            tasks,
        }
    }

    pub(crate) fn tls(&self) -> Tls {
        self.tls.clone()
    }

    pub(crate) fn registration(&self) -> RegistrationStatus {
        self.registration.clone()
    }

    fn servers_file(config: &Config) -> PathBuf {
        config.data_dir.join(SERVERS_FILE)
    }

    /// Returns whether the servers enforced ACLs at the last contact.
    pub(crate) fn servers_have_acl(&self) -> bool {
        self.servers.have_acl()
    }

    /// Cancels a pending forced recovery if the lost peers are reachable again.
    pub(crate) async fn recheck_recovery(&self, directory: &Path) {
        recovery_check::cancel_if_peers_returned(directory, &self.peers).await;
    }

    /// Returns the Raft transport.
    pub(crate) fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(self.peers.with_separate_connections())
    }

    fn to_leader(&self, server: &Server) -> ServerPicker {
        ServerPicker::Leader(LeaderPicker::new(
            server.raft().clone(),
            self.peers.with_separate_connections(),
        ))
    }

    fn to_any(&self) -> ServerPicker {
        ServerPicker::Any(FailoverPicker::new(
            self.servers.clone(),
            self.tls.clone(),
            self.tasks.clone(),
        ))
    }

    /// Returns the forwarder for HTTP API requests.
    pub(crate) fn forwarder(
        &self,
        server: Option<&Server>,
        membership: Option<Membership>,
    ) -> Arc<dyn stead_http::Forwarder> {
        let picker = match server {
            Some(server) => self.to_leader(server),
            None => self.to_any(),
        };
        let (nodes, servers) = (self.nodes.clone(), self.servers.clone());
        let (federation, tasks) = (self.federation.get().cloned(), self.tasks.clone());
        Arc::new(RpcForwarder { picker, nodes, membership, federation, servers, tasks })
    }

    /// Starts renewing the certificate, if the built-in CA issued it.
    pub(crate) fn spawn_cert_renewer(&self, config: &Config, membership: Option<&Membership>) {
        let Some(files) = config.tls.clone().filter(|files| files.is_own) else { return };
        let is_node = config.client.is_some() && membership.is_none();
        let signer = match membership.and_then(Membership::authority) {
            Some(authority) => Some(Signer::Local(Arc::clone(authority))),
            None => is_node.then(|| Signer::Server(Box::new(self.to_any()))),
        };
        if let Some(signer) = signer {
            let renewer = CertRenewer { files, region: config.region.clone(), signer };
            self.tasks.spawn("certificate", renewer.run(self.tasks.stop_token()));
        }
    }

    /// Starts the loops that join and keep the cluster.
    pub(crate) fn spawn_membership(
        &self,
        config: &Config,
        server: &Server,
        membership: &Membership,
    ) {
        if let Some(role) = config.server.as_ref().filter(|_| !config.ephemeral) {
            membership.spawn_loops(server, role.join.clone(), &self.tasks);
        }
    }

    /// Starts a server's membership loops and serves RPC on `listeners`.
    pub(crate) fn serve_rpc(
        &self,
        server: &Server,
        membership: Membership,
        listeners: Vec<TcpListener>,
        routes: &Router,
        features: &Features,
    ) {
        let peers = self.peers.with_separate_connections();
        let rpc_server = RpcServer {
            server: server.clone(),
            tls: self.tls.clone(),
            nodes: self.nodes.clone(),
            leader: LeaderPicker::new(server.raft().clone(), peers),
            membership,
            federation: self.federation.get().cloned(),
            routes: routes.clone(),
            feature_methods: features.node_methods().into(),
            tasks: self.tasks.clone(),
        };
        for listener in listeners {
            let serving = server::serve(rpc_server.clone(), listener, self.tasks.stop_token());
            self.tasks.spawn("rpc", serving);
        }
        self.connect_to_peers(server, move |address| rpc_server.offer_callback(address));
    }

    /// Keeps one connection from `connect` to each other member.
    fn connect_to_peers(
        &self,
        server: &Server,
        connect: impl Fn(String) -> DropGuard + Send + 'static,
    ) {
        let raft = server.raft().clone();
        let changes = raft.follow_members();
        let others = move || {
            let members = raft.members().into_iter().filter(|status| status.id != raft.id());
            members.map(|status| status.member.address).collect()
        };
        self.tasks.spawn(
            "reverse connections to peers",
            maintain_reverse_connections(connect, changes, others, self.tasks.stop_token()),
        );
    }

    /// Opens a client's reverse connections to all servers except `server`, the one in this process.
    pub(crate) fn dial_servers(
        &self,
        client: &stead_client::ClientEndpoint,
        server: Option<&Server>,
        routes: &Router,
    ) {
        let node = client.node();
        let credentials = NodeCredentials { node: node.id.clone(), secret: node.secret_id.clone() };
        let dialer =
            ReverseDialer::new(self.tls.clone(), credentials, routes.clone(), self.tasks.clone())
                .with_claim(stead_cluster::takeover::claim(&node))
                .with_registration(self.registration());
        let stop = self.tasks.stop_token();
        if let Some(server) = server {
            self.connect_to_peers(server, move |address| dialer.connect_to(address));
        } else {
            let servers = self.servers.clone();
            let dialer = dialer.relaying_recoveries(servers.clone());
            let changes = servers.subscribe();
            let all = move || servers.all();
            self.tasks.spawn(
                "reverse connections to servers",
                maintain_reverse_connections(
                    move |address| dialer.connect_to(address),
                    changes,
                    all,
                    stop,
                ),
            );
        }
    }

    /// Builds the server's membership component, and starts its federation.
    pub(crate) fn membership(
        &self,
        config: &Config,
        server: &Server,
    ) -> anyhow::Result<Membership> {
        let expect = config.server.as_ref().map_or(1, |role| role.bootstrap_expect);
        let state = match expect {
            _ if config.ephemeral => BootstrapState::Ephemeral,
            0 => BootstrapState::Joining,
            1 => BootstrapState::Member,
            expect => BootstrapState::Expecting { expect },
        };
        let (keyring, directory) = (server.keyring().clone(), config.data_dir.join("server"));
        let authority = config.tls.as_ref().map(CertificateAuthority::open).transpose()?.flatten();
        let authority = authority.map(Arc::new);
        self.federation.get_or_init(|| self.federate(config, server, authority.clone()));
        let keys = ClusterKeys { keyring, authority, directory };
        let peers = self.peers.with_separate_connections();
        let local = LocalServer::new(server.raft().clone(), member(config), state, peers);
        Ok(Membership::new(local, keys, self.servers.clone()))
    }

    fn federate(
        &self,
        config: &Config,
        server: &Server,
        authority: Option<Arc<CertificateAuthority>>,
    ) -> Arc<Federation> {
        let Member { name, address, version, .. } = member(config);
        let (id, datacenter) = (server.raft().id(), config.datacenter.clone());
        Federation::start(Home {
            region: config.region.clone(),
            identity: RegionServer { id, name, address, datacenter, version },
            replication: config.replication.clone(),
            server: server.clone(),
            tls: self.tls.clone(),
            authority,
            leader: LeaderPicker::new(
                server.raft().clone(),
                self.peers.with_separate_connections(),
            ),
            tasks: self.tasks.clone(),
        })
    }
}

/// Maintains one reverse connection to each server address, and follows changes to the list.
async fn maintain_reverse_connections<T: Send + Sync>(
    connect: impl Fn(String) -> DropGuard + Send,
    mut changes: watch::Receiver<T>,
    addresses: impl Fn() -> Vec<String> + Send,
    stop: CancellationToken,
) {
    let mut connections: BTreeMap<String, DropGuard> = BTreeMap::new();
    loop {
        changes.mark_unchanged();
        let now = addresses();
        connections.retain(|address, _| now.contains(address));
        for address in now {
            connections.entry(address).or_insert_with_key(|address| connect(address.clone()));
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancel-safe: the next iteration reads the latest list.
            changed = changes.changed() => if changed.is_err() { return },
        }
    }
}

/// Returns this server's Raft member record.
pub(crate) fn member(config: &Config) -> Member {
    Member {
        name: config.name.clone(),
        address: config.rpc_advertise.clone(),
        http_address: config.http_advertise.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        has_acl: config.acl.is_some(),
    }
}

/// Returns the client's connection to the servers.
pub(crate) fn upstream(
    server: Option<&Server>,
    cluster: Option<&Cluster>,
) -> anyhow::Result<Arc<dyn Upstream>> {
    if let Some(server) = server {
        let others = cluster.map(|cluster| RemoteUpstream::new(cluster.to_leader(server)));
        let local = LocalUpstream::new(server.clone(), others);
        let Some(cluster) = cluster else { return Ok(Arc::new(local)) };
        let addresses = ServerAddresses::new(Vec::new(), None);
        let any = FailoverPicker::new(addresses.clone(), cluster.tls(), cluster.tasks.clone());
        let remote =
            RemoteUpstream::new(ServerPicker::Any(any)).with_registration(cluster.registration());
        let (raft, uses_peers) = (server.raft().clone(), watch::Sender::new(false));
        let stored = cluster.servers.clone();
        return Ok(Arc::new(PeerFallback { raft, local, remote, addresses, stored, uses_peers }));
    }
    let cluster =
        cluster.context("failed to connect to the servers: RPC requires TLS certificates")?;
    Ok(Arc::new(
        RemoteUpstream::new(cluster.to_any()).with_registration(cluster.registration.clone()),
    ))
}
