//! Test fixture: a leader with an RPC listener, a CA and a fake node.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{self, StreamExt as _};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use serde_json::{Value, json};
use stead_http::image_api::ImageApi;
use stead_http::node_api::{
    AllocRequest, ExecRequest, ExecSession, FileChunk, FileStream, NodeApiError, NodeApiResult,
    NodeRequest, ReadRequest,
};
use stead_http::{AgentInfoSource, Context, LeaderContact, NodeApi};
use stead_model::gauge::Gauge;
use stead_model::{AllocId, Node, NodeId};
use stead_raft::{Member, RaftConfig};
use stead_server::{Server, ServerConfig};
use stead_sys::error::ErrorKind;
use stead_sys::tasks::{CancellationToken, TaskSet};
use tempfile::TempDir;
use tokio::net::TcpListener;

use super::super::RpcError;
use super::super::membership::{BootstrapState, ClusterKeys, LocalServer, Membership};
use super::super::pki::tls::{Tls, TlsFiles};
use super::super::rpc::connection::RpcConnection;
use super::super::rpc::forward::RpcForwarder;
use super::super::rpc::node_conns::NodeConnections;
use super::super::rpc::node_endpoint::{HeartbeatResponse, NodeCredentials, RegisterRequest};
use super::super::rpc::peers::PeerPool;
use super::super::rpc::server::{self, RpcServer};
use super::super::rpc::server_addresses::ServerAddresses;
use super::super::rpc::server_picker::{LeaderPicker, ServerPicker};

pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

/// A leader and its RPC listener.
pub(super) struct Harness {
    pub(super) server: Server,
    pub(super) nodes: NodeConnections,
    pub(super) tasks: TaskSet,
    pub(super) address: String,
    pub(super) authority: TestCa,
}

/// Issues certificates and owns their files.
pub(super) struct TestCa {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
    dir: TempDir,
}

impl TestCa {
    pub(super) fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), pem, dir: tempfile::tempdir().unwrap() }
    }

    /// Returns a new CA that overwrites this one's files.
    pub(super) fn replaced(self) -> Self {
        Self { dir: self.dir, ..Self::new() }
    }

    fn files(&self, name: &str) -> TlsFiles {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let write = |file: &str, text: &str| {
            let path = self.dir.path().join(format!("{name}-{file}.pem"));
            std::fs::write(&path, text).unwrap();
            // The kernel's file timestamps have only tick resolution.
            let now = Duration::from_nanos(stead_sys::clock::unix_nanos().unsigned_abs());
            std::fs::File::open(&path).unwrap().set_modified(std::time::UNIX_EPOCH + now).unwrap();
            path
        };
        TlsFiles {
            is_own: false,
            ca: write("ca", &self.pem),
            cert: write("cert", &certificate.pem()),
            key: write("key", &key.serialize_pem()),
        }
    }

    /// Returns a TLS configuration with a certificate for `name`, without checking the role.
    pub(super) fn tls(&self, name: &str) -> Tls {
        Tls::unchecked(&self.files(name), "global").unwrap()
    }
}

/// Builds an RPC server with the HTTP API behind it.
pub(super) fn rpc_server(
    server: &Server,
    member: &Member,
    tls: Tls,
    nodes: NodeConnections,
    tasks: TaskSet,
) -> RpcServer {
    let raft = server.raft();
    let leader = || LeaderPicker::new(raft.clone(), PeerPool::new(tls.clone(), tasks.clone()));
    let (picker, forwarder_tasks) = (ServerPicker::Leader(leader()), tasks.clone());
    let others = RpcForwarder {
        picker,
        nodes: nodes.clone(),
        membership: None,
        federation: None,
        servers: ServerAddresses::new(Vec::new(), None),
        tasks: forwarder_tasks,
    };
    let routes = routes(Some(server), None, Some(Arc::new(others)));
    let (keyring, directory) = (server.keyring().clone(), "/nowhere".into());
    let keys = ClusterKeys { keyring, authority: None, directory };
    let peers = PeerPool::new(tls.clone(), tasks.clone());
    let local = LocalServer::new(raft.clone(), member.clone(), BootstrapState::Member, peers);
    let membership = Membership::new(local, keys, ServerAddresses::new(Vec::new(), None));
    let (server, leader) = (server.clone(), leader());
    let (federation, feature_methods) = (None, Arc::default());
    RpcServer { server, tls, nodes, leader, membership, federation, routes, feature_methods, tasks }
}

/// Describes an agent that has no peers. The RPC tests never read the agent endpoints.
struct FakeAgentInfo {
    has_server: bool,
}

impl AgentInfoSource for FakeAgentInfo {
    fn agent_self(&self) -> Arc<Value> {
        Arc::default()
    }

    fn members(&self) -> Value {
        Value::Null
    }

    fn leader(&self) -> String {
        String::new()
    }

    fn contact(&self) -> LeaderContact {
        LeaderContact { is_leader_known: self.has_server, last: Duration::ZERO }
    }

    fn peers(&self) -> Vec<String> {
        Vec::new()
    }

    fn raft_configuration(&self) -> Value {
        Value::Null
    }

    fn region(&self) -> String {
        "global".to_owned()
    }
}

/// Builds an agent's HTTP router.
pub(super) fn routes(
    server: Option<&Server>,
    local: Option<Arc<dyn NodeApi>>,
    others: Option<Arc<dyn stead_http::Forwarder>>,
) -> stead_http::Router {
    stead_http::router(Context {
        server: server.cloned(),
        watch: server.map(|server| server.watch().clone()),
        local,
        others,
        facts: Arc::new(FakeAgentInfo { has_server: server.is_some() }),
        acl: None,
    })
}

impl Harness {
    pub(super) async fn new() -> Self {
        let stop = CancellationToken::new();
        let raft = stead_raft::open(RaftConfig::in_memory()).await.unwrap();
        let server = Server::start(raft, ServerConfig::default(), &stop);
        assert!(server.wait_until_leading(TIMEOUT).await);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (tasks, nodes) = (TaskSet::new("test", &stop), NodeConnections::default());
        let harness = Self { server, nodes, tasks, address, authority: TestCa::new() };
        let tls = harness.tls("server.global.nomad");
        let rpc_server = rpc_server(
            &harness.server,
            &Member::default(),
            tls,
            harness.nodes.clone(),
            harness.tasks.clone(),
        );
        harness.tasks.spawn("rpc", server::serve(rpc_server, listener, harness.tasks.stop_token()));
        harness
    }

    pub(super) fn tls(&self, name: &str) -> Tls {
        self.authority.tls(name)
    }

    pub(super) async fn dial(&self, name: &str) -> RpcConnection {
        RpcConnection::dial(&self.address, &self.tls(name), &self.tasks).await.unwrap()
    }

    pub(super) async fn register(
        &self,
        conn: &RpcConnection,
        node: &NodeCredentials,
    ) -> Result<(), RpcError> {
        let node = Node {
            id: node.node.clone(),
            secret_id: node.secret.clone(),
            name: "a".to_owned(),
            ..Node::default()
        };
        let leased: Result<HeartbeatResponse, _> =
            conn.call("/node/register", &RegisterRequest { node }, TIMEOUT).await;
        leased.map(drop)
    }

    pub(super) async fn shutdown(self) {
        self.server.shutdown(TIMEOUT).await;
        assert!(self.tasks.shutdown(TIMEOUT).await, "all tasks stop on shutdown");
    }
}

pub(super) fn credentials(number: u8, secret: &str) -> NodeCredentials {
    let node = format!("00000000-0000-0000-0000-0000000000{number:02}");
    NodeCredentials { node: node.as_str().into(), secret: secret.to_owned() }
}

/// A node API with canned responses.
#[derive(Debug)]
pub(super) struct FakeNode;

fn not_found<T>() -> NodeApiResult<T> {
    let text = "Unknown allocation \"none\"".to_owned();
    Err(NodeApiError { kind: ErrorKind::NotFound, text })
}

impl NodeApi for FakeNode {
    fn is(&self, _: &NodeId) -> bool {
        true
    }

    fn has(&self, _: &AllocId) -> bool {
        true
    }

    fn alloc(&self, _: AllocId, request: AllocRequest) -> BoxFuture<'_, NodeApiResult<Value>> {
        std::future::ready(match request {
            AllocRequest::Ls { path } => Ok(json!([{ "Name": path, "Size": 7 }])),
            AllocRequest::Stats { task } => Ok(json!(task)),
            _ => not_found(),
        })
        .boxed()
    }

    fn node(&self, _: NodeRequest) -> BoxFuture<'_, NodeApiResult<Value>> {
        std::future::ready(Ok(json!("healthy"))).boxed()
    }

    fn read(&self, _: AllocId, _: ReadRequest) -> BoxFuture<'_, NodeApiResult<FileStream>> {
        // A followed file that yields one chunk and then blocks.
        let piece = FileChunk { file: "f".to_owned(), data: "one".into(), ..FileChunk::default() };
        let pieces = stream::iter([Ok(piece)]).chain(stream::pending()).boxed();
        std::future::ready(Ok(pieces)).boxed()
    }

    fn exec(&self, _: AllocId, _: ExecRequest) -> BoxFuture<'_, NodeApiResult<ExecSession>> {
        std::future::ready(not_found()).boxed()
    }

    fn gauges(&self) -> BoxFuture<'_, NodeApiResult<Vec<Gauge>>> {
        std::future::ready(not_found()).boxed()
    }

    fn images(&self) -> NodeApiResult<&dyn ImageApi> {
        not_found()
    }
}

/// Waits for the node's reverse connection.
pub(super) async fn connected(harness: &Harness, node: &Node) -> RpcConnection {
    let found = async {
        loop {
            if let Some(conn) = harness.nodes.conn(node) {
                return conn;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, found).await.unwrap()
}

/// Returns the router of a fake node.
pub(super) fn fake_node_routes() -> stead_http::Router {
    routes(None, Some(Arc::new(FakeNode)), None)
}
