//! Wires up the agent's RPC, PKI and membership. The listeners start last, once requests can be
//! served.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use stead_client::Upstream;
use stead_http::Router;
use stead_raft::{Member, Transport};
use stead_server::Server;
use stead_sys::tasks::{Stop, Tasks};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

use super::config::Config;
use super::upstream::OwnServer;
use crate::cluster::membership::bootstrap::{Founding, Secrets, Ways};
use crate::cluster::membership::bootstrap_expect::Standing;
use crate::cluster::membership::{recovery_check, server_health};
use crate::cluster::pki::ca::Authority;
use crate::cluster::pki::renew::{Renewing, Signer};
use crate::cluster::pki::tls::Tls;
use crate::cluster::rpc::forward::Others;
use crate::cluster::rpc::node_conns::Nodes;
use crate::cluster::rpc::node_endpoint::Proof;
use crate::cluster::rpc::peers::Peers;
use crate::cluster::rpc::registration_status::Welcome;
use crate::cluster::rpc::remote_upstream::Servers;
use crate::cluster::rpc::reverse::Asked;
use crate::cluster::rpc::server::{self, Port};
use crate::cluster::rpc::server_addresses::ServerAddresses;
use crate::cluster::rpc::server_picker::{AnyServer, Leader, Way};

/// Resources for communicating with other agents. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Wire {
    tls: Tls,
    nodes: Nodes,
    peers: Peers,
    /// Known server addresses. On a server, the addresses of its peers.
    servers: ServerAddresses,
    /// Whether the servers accepted this node.
    welcome: Welcome,
    tasks: Tasks,
}

/// Extends a server's join addresses with those in `peers.json`, and with its former peers if it
/// lost its Raft data.
pub(crate) fn rejoin(config: &mut Config) {
    join_lost(config);
    if let Some(role) = config.server.as_mut().filter(|_| !config.ephemeral) {
        role.join.extend(stead_raft::named(&config.data_dir.join("server")));
    }
}

/// Makes a server that lost its Raft data rejoin its former peers as a new member. Bootstrapping
/// alone would run their jobs a second time.
fn join_lost(config: &mut Config) {
    let file = Wire::servers_file(config);
    let named = config.client.as_ref().map(|client| client.servers.clone());
    let is_lost = config.tls.is_some()
        && !config.ephemeral
        && !stead_raft::belongs(&config.data_dir.join("server"));
    let may_begin =
        config.server.as_mut().filter(|role| role.join.is_empty() && role.bootstrap_expect == 1);
    let Some(role) = may_begin.filter(|_| is_lost) else { return };
    let kept = ServerAddresses::new(named.unwrap_or_default(), Some(file.clone()));
    let others = kept.told();
    if others.is_empty() {
        // The server bootstraps a new cluster, so the ACL mode of an earlier cluster no longer
        // applies.
        kept.note_acl(false);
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
pub(crate) const SERVERS: &str = "servers.json";

impl Wire {
    pub(crate) fn new(config: &Config, tls: Tls, tasks: Tasks) -> Self {
        let named = config.client.as_ref().map(|client| client.servers.clone());
        let file = (!config.ephemeral).then(|| Self::servers_file(config));
        let servers = ServerAddresses::new(named.unwrap_or_default(), file);
        let peers = Peers::new(tls.clone(), tasks.clone());
        Self { tls, nodes: Nodes::default(), peers, servers, welcome: Welcome::new(), tasks }
    }

    fn servers_file(config: &Config) -> PathBuf {
        config.data_dir.join(SERVERS)
    }

    /// Returns whether the servers enforced ACLs at the last contact.
    pub(crate) fn remembers_acl(&self) -> bool {
        self.servers.have_acl()
    }

    /// Cancels a pending forced recovery if the lost peers are reachable again.
    pub(crate) async fn reconsider(&self, directory: &Path) {
        recovery_check::reconsider(directory, &self.peers).await;
    }

    /// Returns the Raft transport.
    pub(crate) fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(self.peers.apart())
    }

    fn to_leader(&self, server: &Server) -> Way {
        Way::Leader(Leader::new(server.raft().clone(), self.peers.apart()))
    }

    fn to_any(&self) -> Way {
        Way::Any(AnyServer::new(self.servers.clone(), self.tls.clone(), self.tasks.clone()))
    }

    /// Returns the forwarder for HTTP API requests.
    pub(crate) fn others(
        &self,
        server: Option<&Server>,
        founding: Option<Founding>,
    ) -> Arc<dyn stead_http::Others> {
        let way = match server {
            Some(server) => self.to_leader(server),
            None => self.to_any(),
        };
        let (nodes, servers) = (self.nodes.clone(), self.servers.clone());
        Arc::new(Others { way, nodes, founding, servers, tasks: self.tasks.clone() })
    }

    /// Starts renewing the certificate, if the built-in CA issued it.
    fn renew(&self, config: &Config, founding: Option<&Founding>) {
        let Some(files) = config.tls.clone().filter(|files| files.is_own) else { return };
        let is_node = config.client.is_some() && founding.is_none();
        let signer = match founding.and_then(Founding::signer) {
            Some(authority) => Some(Signer::Own(authority)),
            None => is_node.then(|| Signer::Server(Box::new(self.to_any()))),
        };
        if let Some(signer) = signer {
            let renewing = Renewing { files, region: config.region.clone(), signer };
            self.tasks.spawn("certificate", renewing.run(self.tasks.stop_token()));
        }
    }

    /// Starts serving RPC: the listeners on a server, and the reverse connections on a client.
    pub(crate) fn open(
        &self,
        config: &Config,
        (server, founding, listeners): (Option<&Server>, Option<Founding>, Vec<TcpListener>),
        node: Option<&stead_client::Local>,
        routes: &Router,
    ) {
        self.renew(config, founding.as_ref());
        if let (Some(server), Some(role), Some(founding)) = (server, &config.server, founding) {
            if !config.ephemeral {
                let (looking, stop) = (founding.clone(), self.tasks.stop_token());
                self.tasks.spawn("founding", looking.run(role.join.clone(), stop));
                let (leading, stop) = (founding.clone(), self.tasks.stop_token());
                self.tasks.spawn(
                    "server health",
                    server_health::watch(leading, server.clone(), stop),
                );
            }
            let leader = Leader::new(server.raft().clone(), self.peers.apart());
            let port = Port {
                server: server.clone(),
                tls: self.tls.clone(),
                nodes: self.nodes.clone(),
                leader,
                founding,
                routes: routes.clone(),
                tasks: self.tasks.clone(),
            };
            for listener in listeners {
                let serving = server::serve(port.clone(), listener, self.tasks.stop_token());
                self.tasks.spawn("rpc", serving);
            }
        }
        let Some(node) = node.map(stead_client::Local::node) else { return };
        let proof = Proof { node: node.id.clone(), secret: node.secret_id.clone() };
        let asked = Asked::new(self.tls.clone(), proof, routes.clone(), self.tasks.clone());
        let stop = self.tasks.stop_token();
        if let Some(server) = server {
            let raft = server.raft().clone();
            let news = raft.follow_members();
            let others = move || {
                let members = raft.members().into_iter().filter(|status| status.id != raft.id());
                members.map(|status| status.member.address).collect()
            };
            self.tasks.spawn("reverse connections to peers", by_each(asked, news, others, stop));
        } else {
            let servers = self.servers.clone();
            let news = servers.follow();
            let all = move || servers.all();
            let asked = asked.noting(self.welcome.clone());
            self.tasks.spawn("reverse connections to servers", by_each(asked, news, all, stop));
        }
    }

    /// Builds the component that bootstraps or joins a cluster.
    pub(crate) fn founding(&self, config: &Config, server: &Server) -> anyhow::Result<Founding> {
        let expect = config.server.as_ref().map_or(1, |role| role.bootstrap_expect);
        let standing = match expect {
            _ if config.ephemeral => Standing::KeepsNothing,
            0 => Standing::Joins,
            1 => Standing::Belongs,
            expect => Standing::Waits { expect },
        };
        let (keyring, directory) = (server.keyring().clone(), config.data_dir.join("server"));
        let authority = config.tls.as_ref().map(Authority::open).transpose()?.flatten();
        let secrets = Secrets { keyring, authority: authority.map(Arc::new), directory };
        let ways = Ways { lines: self.peers.apart(), companions: self.servers.clone() };
        let member = member(config);
        Ok(Founding::new(server.raft().clone(), member, standing, (secrets, ways)))
    }
}

/// Maintains one reverse connection to each server address, and follows changes to the list.
async fn by_each<T: Send + Sync>(
    asked: Asked,
    mut news: watch::Receiver<T>,
    addresses: impl Fn() -> Vec<String> + Send,
    stop: Stop,
) {
    let mut dialled: BTreeMap<String, DropGuard> = BTreeMap::new();
    loop {
        news.mark_unchanged();
        let now = addresses();
        dialled.retain(|address, _| now.contains(address));
        for address in now {
            dialled.entry(address).or_insert_with_key(|address| asked.by(address.clone()));
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancel-safe: the next iteration reads the latest list.
            changed = news.changed() => if changed.is_err() { return },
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
    wire: Option<&Wire>,
) -> anyhow::Result<Arc<dyn Upstream>> {
    if let Some(server) = server {
        let others = wire.map(|wire| Servers::new(wire.to_leader(server)));
        return Ok(Arc::new(OwnServer::new(server.clone(), others)));
    }
    let wire =
        wire.context("failed to connect to the servers: RPC requires TLS certificates")?;
    Ok(Arc::new(Servers::new(wire.to_any()).heeding(wire.welcome.clone())))
}
