//! Serves the Consul-compatible HTTP API to this host, its tasks and its private networks.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Extensions, Request, Response};
use stead_client::ClientEndpoint;
use stead_cluster::rpc::consul_endpoint;
use stead_config::Config;
use stead_connect::feature::Connect;
use stead_consul::api::connect::Session;
use stead_consul::api::{self, AgentIdentity, Backend, Peer, ReadResult};
use stead_http::{Body, Forwarder, Hop, Listener, Router};
use stead_model::{Index, NodeId, consul};
use stead_network::port_owner;
use stead_network::types::Protocol;
use stead_server::Server;
use stead_sys::error::{self, ErrorKind};
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::net::{TcpListener, TcpStream};

use super::private_socket::{PrivateSocket, addresses};

/// Maximum time that a follower waits to apply a write before it responds.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The parts of the agent that the API uses.
#[derive(Clone)]
pub(super) struct AgentBackend {
    server: Option<Server>,
    client: Option<ClientEndpoint>,
    others: Option<Arc<dyn Forwarder>>,
    routes: Router,
    connect: Arc<Connect>,
    /// Ends the blocking queries, which would otherwise delay the shutdown. Set while serving.
    stop: Option<CancellationToken>,
}

impl AgentBackend {
    pub(super) fn new(
        server: Option<Server>,
        client: Option<ClientEndpoint>,
        others: Option<Arc<dyn Forwarder>>,
        routes: Router,
        connect: Arc<Connect>,
    ) -> Self {
        Self { server, client, others, routes, connect, stop: None }
    }

    /// Serves the API until `stop` is cancelled: to Connect-native tasks, and on a port if the
    /// configuration enables that.
    pub(super) fn serve(mut self, config: &Config, tasks: &TaskSet, stop: &CancellationToken) {
        self.stop = Some(stop.clone());
        if let Some(client) = self.client.clone() {
            let serves_keys = config.consul.builtin_api.is_some();
            let router = api::task_router(Box::new(self.clone()), identity(config), serves_keys);
            let (sockets, stop) = (tasks.clone(), stop.clone());
            tasks.spawn("consul sockets", async move {
                while let Some(opened) = stop.run_until_cancelled(client.native_sockets()).await {
                    for socket in opened {
                        let served =
                            stead_http::serve(socket.listener, router.clone(), socket.stop);
                        sockets.spawn("consul socket", served);
                    }
                }
            });
        }
        if let Some(port) = config.consul.builtin_api {
            start(port, config, self, tasks, stop);
        }
    }
}

fn identity(config: &Config) -> AgentIdentity {
    AgentIdentity {
        name: config.name.clone(),
        datacenter: config.datacenter.clone(),
        is_server: config.server.is_some(),
    }
}

/// Starts the listener on `port`. A port that is in use is only logged: Consul may still have it
/// during a migration, and the agent must keep running its tasks.
fn start(
    port: u16,
    config: &Config,
    backend: AgentBackend,
    tasks: &TaskSet,
    stop: &CancellationToken,
) {
    let network = config.client.as_ref().and_then(|role| role.node.network.as_ref());
    let bridge = network.map(|network| (network.bridge.as_str(), network.settings.subnet_v4));
    let socket = match PrivateSocket::bind(port, bridge) {
        Ok(socket) => socket,
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            let owner = port_owner::find(Protocol::Tcp, Ipv4Addr::LOCALHOST.into(), port);
            tracing::error!(
                "failed to start the Consul-compatible API: port {port} is in use by {owner}; \
                 hint: stop it and restart the agent, or change `consul.builtin_api.port`"
            );
            return;
        }
        Err(error) => {
            tracing::error!(%error, port, "failed to start the Consul-compatible API");
            return;
        }
    };
    let router = api::router(Box::new(backend), identity(config));
    tasks.spawn("consul api", stead_http::serve(socket, router, stop.clone()));
    tracing::info!(port, "the Consul-compatible API is listening for private peers");
}

impl Listener for PrivateSocket {
    type Stream = TcpStream;

    async fn next(&self) -> io::Result<TcpStream> {
        self.accept().await
    }

    fn adopt(stream: TcpStream) -> io::Result<TcpStream> {
        TcpListener::adopt(stream)
    }

    fn mark(stream: &TcpStream) -> Extensions {
        let mut extensions = TcpListener::mark(stream);
        if let Some((address, own)) = addresses(stream) {
            extensions.insert(Peer { address, is_host: address.is_loopback() || address == own });
        }
        extensions
    }
}

impl AgentBackend {
    fn query(
        &self,
        request: consul::Request,
        after: Index,
        keys_only: bool,
    ) -> BoxFuture<'_, ReadResult> {
        let read = async move {
            let node = self.client.as_ref().map_or_else(NodeId::default, |it| it.node().id.clone());
            match (&self.server, &self.client) {
                (Some(server), _) if keys_only => server
                    .consul_keys(&node, &request, after)
                    .await
                    .map_err(|error| (error.kind(), error::chain(&error))),
                (Some(server), _) => consul_endpoint::read(server, &node, &request, after)
                    .await
                    .map_err(|error| (error.kind(), error::chain(&error))),
                (None, Some(client)) => {
                    let result = if keys_only {
                        client.upstream().consul_keys(&node, request, after).await
                    } else {
                        client.upstream().consul_read(&node, request, after).await
                    };
                    result.map_err(|error| (error.kind, error.reason))
                }
                (None, None) => Err((ErrorKind::Unavailable, "this agent has no role".to_owned())),
            }
        };
        let Some(stop) = &self.stop else { return read.boxed() };
        let stopping = || Err((ErrorKind::Unavailable, "the agent is shutting down".to_owned()));
        stop.run_until_cancelled(read).map(move |result| result.unwrap_or_else(stopping)).boxed()
    }
}

impl Backend for AgentBackend {
    fn read(&self, request: consul::Request, after: Index) -> BoxFuture<'_, ReadResult> {
        self.query(request, after, false)
    }

    fn read_keys(&self, request: consul::Request, after: Index) -> BoxFuture<'_, ReadResult> {
        self.query(request, after, true)
    }

    fn send(&self, request: Request<Body>) -> BoxFuture<'_, Response<Body>> {
        async move {
            let response = stead_http::answer(&self.routes, request, Hop::First).await;
            let index = response.headers().get("x-nomad-index");
            let index = index.and_then(|index| index.to_str().ok()?.parse::<Index>().ok());
            // A follower answers reads from its own state.
            if let Some((server, index)) = self.server.as_ref().zip(index) {
                let mut states = server.watch().follow();
                let applied = states.wait_for(|state| state.index() >= index).map(drop);
                tokio::time::timeout(CATCH_UP_TIMEOUT, applied).await.unwrap_or_default();
            }
            response
        }
        .boxed()
    }

    fn session(&self, token: &str) -> Option<Box<dyn Session>> {
        self.connect.session(token)
    }

    fn has_acl(&self) -> bool {
        self.server.as_ref().is_some_and(Server::has_acl)
            || self.others.as_ref().is_some_and(|others| others.have_acl())
    }
}
