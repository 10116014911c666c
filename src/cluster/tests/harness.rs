//! Test fixture: a leader with an RPC listener, a CA and a fake node.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{self, StreamExt as _};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use serde_json::{Value, json};
use stead_http::image_api::Images;
use stead_http::node_api::{
    AllocRequest, ExecRequest, ExecSession, LocalResult, NodeApiError, NodeRequest, Piece, Pieces,
    ReadRequest,
};
use stead_http::{Context, Local};
use stead_model::gauge::Gauge;
use stead_model::{AllocId, Node, NodeId};
use stead_raft::{Member, RaftConfig};
use stead_server::{Server, ServerConfig};
use stead_sys::error::Kind;
use stead_sys::tasks::{Stop, Tasks};
use tempfile::TempDir;
use tokio::net::TcpListener;

use super::super::RpcError;
use super::super::membership::bootstrap::{Founding, Secrets, Ways};
use super::super::membership::bootstrap_expect::Standing;
use super::super::pki::tls::Tls;
use super::super::rpc::connection::Line;
use super::super::rpc::forward::Others;
use super::super::rpc::node_conns::Nodes;
use super::super::rpc::node_endpoint::{Leased, Proof, Register};
use super::super::rpc::peers::Peers;
use super::super::rpc::server::{self, Port};
use super::super::rpc::server_addresses::ServerAddresses;
use super::super::rpc::server_picker::{Leader, Way};
use crate::agent::config::{Machine, Options, TlsFiles, settle};
use crate::agent::self_info::AgentFacts;

pub(super) const PATIENCE: Duration = Duration::from_secs(20);

/// A leader and its RPC listener.
pub(super) struct World {
    pub(super) server: Server,
    pub(super) nodes: Nodes,
    pub(super) tasks: Tasks,
    pub(super) address: String,
    pub(super) authority: Authority,
}

/// Issues certificates and owns their files.
pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
    dir: TempDir,
}

impl Authority {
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
pub(super) fn port(server: &Server, member: &Member, tls: Tls, nodes: Nodes, tasks: Tasks) -> Port {
    let raft = server.raft();
    let leader = || Leader::new(raft.clone(), Peers::new(tls.clone(), tasks.clone()));
    let (way, tasks_of_others) = (Way::Leader(leader()), tasks.clone());
    let others = Others {
        way,
        nodes: nodes.clone(),
        founding: None,
        servers: ServerAddresses::new(Vec::new(), None),
        tasks: tasks_of_others,
    };
    let routes = routes(Some(server), None, Some(Arc::new(others)));
    let (keyring, directory) = (server.keyring().clone(), "/nowhere".into());
    let secrets = Secrets { keyring, authority: None, directory };
    let lines = Peers::new(tls.clone(), tasks.clone());
    let founding = Founding::new(
        raft.clone(),
        member.clone(),
        Standing::Belongs,
        (secrets, Ways { lines, companions: ServerAddresses::new(Vec::new(), None) }),
    );
    let (server, leader) = (server.clone(), leader());
    Port { server, tls, nodes, leader, founding, routes, tasks }
}

/// Builds an agent's HTTP router.
pub(super) fn routes(
    server: Option<&Server>,
    local: Option<Arc<dyn Local>>,
    others: Option<Arc<dyn stead_http::Others>>,
) -> stead_http::Router {
    let machine = Machine {
        hostname: "box".to_owned(),
        temporary: "/tmp".into(),
        environment: BTreeMap::new(),
        is_root: false,
        addresses: LazyCell::new(Vec::new),
        knows_servers: |_| false,
    };
    let config = settle(&[], &Options::default(), &machine).unwrap();
    stead_http::router(Context {
        server: server.cloned(),
        watch: server.map(|server| server.watch().clone()),
        local,
        others,
        facts: Arc::new(AgentFacts::new(config, server, None)),
        acl: None,
    })
}

impl World {
    pub(super) async fn new() -> Self {
        let stop = Stop::new();
        let raft = stead_raft::open(RaftConfig::in_memory()).await.unwrap();
        let server = Server::start(raft, ServerConfig::default(), &stop);
        assert!(server.wait_until_leading(PATIENCE).await);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (tasks, nodes) = (Tasks::new("test", &stop), Nodes::default());
        let world = Self { server, nodes, tasks, address, authority: Authority::new() };
        let tls = world.tls("server.global.nomad");
        let port =
            port(&world.server, &Member::default(), tls, world.nodes.clone(), world.tasks.clone());
        world.tasks.spawn("rpc", server::serve(port, listener, world.tasks.stop_token()));
        world
    }

    pub(super) fn tls(&self, name: &str) -> Tls {
        self.authority.tls(name)
    }

    pub(super) async fn dial(&self, name: &str) -> Line {
        Line::dial(&self.address, &self.tls(name), &self.tasks).await.unwrap()
    }

    pub(super) async fn register(&self, line: &Line, node: &Proof) -> Result<(), RpcError> {
        let node = Node {
            id: node.node.clone(),
            secret_id: node.secret.clone(),
            name: "a".to_owned(),
            ..Node::default()
        };
        let leased: Result<Leased, _> =
            line.ask("/node/register", &Register { node }, PATIENCE).await;
        leased.map(drop)
    }

    pub(super) async fn end(self) {
        self.server.shutdown(PATIENCE).await;
        assert!(self.tasks.shutdown(PATIENCE).await, "all tasks stop on shutdown");
    }
}

pub(super) fn proof(number: u8, secret: &str) -> Proof {
    let node = format!("00000000-0000-0000-0000-0000000000{number:02}");
    Proof { node: node.as_str().into(), secret: secret.to_owned() }
}

/// A node API with canned responses.
#[derive(Debug)]
pub(super) struct FakeNode;

fn not_found<T>() -> LocalResult<T> {
    let text = "Unknown allocation \"none\"".to_owned();
    Err(NodeApiError { kind: Kind::NotFound, text })
}

impl Local for FakeNode {
    fn is(&self, _: &NodeId) -> bool {
        true
    }

    fn has(&self, _: &AllocId) -> bool {
        true
    }

    fn alloc(&self, _: AllocId, request: AllocRequest) -> BoxFuture<'_, LocalResult<Value>> {
        std::future::ready(match request {
            AllocRequest::Ls { path } => Ok(json!([{ "Name": path, "Size": 7 }])),
            AllocRequest::Stats { task } => Ok(json!(task)),
            _ => not_found(),
        })
        .boxed()
    }

    fn node(&self, _: NodeRequest) -> BoxFuture<'_, LocalResult<Value>> {
        std::future::ready(Ok(json!("well"))).boxed()
    }

    fn read(&self, _: AllocId, _: ReadRequest) -> BoxFuture<'_, LocalResult<Pieces>> {
        // A followed file that yields one chunk and then blocks.
        let piece = Piece { file: "f".to_owned(), data: "one".into(), ..Piece::default() };
        let pieces = stream::iter([Ok(piece)]).chain(stream::pending()).boxed();
        std::future::ready(Ok(pieces)).boxed()
    }

    fn exec(&self, _: AllocId, _: ExecRequest) -> BoxFuture<'_, LocalResult<ExecSession>> {
        std::future::ready(not_found()).boxed()
    }

    fn gauges(&self) -> BoxFuture<'_, LocalResult<Vec<Gauge>>> {
        std::future::ready(not_found()).boxed()
    }

    fn images(&self) -> LocalResult<&dyn Images> {
        not_found()
    }
}

/// Waits for the node's reverse connection.
pub(super) async fn connected(world: &World, node: &Node) -> Line {
    let found = async {
        loop {
            if let Some(line) = world.nodes.line(node) {
                return line;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, found).await.unwrap()
}

/// Returns the router of a fake node.
pub(super) fn fake() -> stead_http::Router {
    routes(None, Some(Arc::new(FakeNode)), None)
}
