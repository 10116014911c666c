//! Tests of three servers connected over RPC, with nodes that connect to any of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use stead_client::Upstream as _;
use stead_model::{Node, NodeStatus};
use stead_raft::{Bootstrap, Leadership, Member, RaftConfig, Storage, Timing};
use stead_server::{Server, ServerConfig};
use stead_sys::error::ErrorKind;
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::net::TcpListener;

use super::super::rpc::node_conns::NodeConnections;
use super::super::rpc::peers::PeerPool;
use super::super::rpc::remote_upstream::RemoteUpstream;
use super::super::rpc::server;
use super::super::rpc::server_addresses::ServerAddresses;
use super::super::rpc::server_picker::{FailoverPicker, ServerPicker};
use super::harness::{TIMEOUT, TestCa, credentials, rpc_server};

struct TestCluster {
    authority: TestCa,
    servers: Vec<TestServer>,
    /// Holds the Raft logs. An in-memory log cannot be replicated.
    _dir: tempfile::TempDir,
}

struct TestServer {
    server: Server,
    member: Member,
    tasks: TaskSet,
}

impl TestCluster {
    async fn new(timing: Timing) -> Self {
        let (authority, dir) = (TestCa::new(), tempfile::tempdir().unwrap());
        let mut servers = Vec::new();
        for number in 1..=3 {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let (stop, tls) = (CancellationToken::new(), authority.tls("server.global.nomad"));
            let tasks = TaskSet::new("test", &stop);
            let member = Member { name: format!("server-{number}"), address, ..Member::default() };
            let config = RaftConfig {
                storage: Storage::Directory(dir.path().join(&member.name)),
                member: member.clone(),
                bootstrap: Bootstrap::Wait,
                timing,
                transport: Arc::new(PeerPool::new(tls.clone(), tasks.clone())),
                ..RaftConfig::in_memory()
            };
            let server = Server::start(
                stead_raft::open(config).await.unwrap(),
                ServerConfig::default(),
                &stop,
            );
            let port = rpc_server(&server, &member, tls, NodeConnections::default(), tasks.clone());
            tasks.spawn("rpc", server::serve(port, listener, tasks.stop_token()));
            servers.push(TestServer { server, member, tasks });
        }
        let members: BTreeMap<_, _> =
            servers.iter().map(|one| (one.server.raft().id(), one.member.clone())).collect();
        servers[0].server.raft().bootstrap(members).await.unwrap();
        Self { authority, servers, _dir: dir }
    }

    /// Waits until all servers know the leader, and returns its position.
    async fn leader(&self) -> usize {
        let agreed = async {
            loop {
                let seen = |one: &TestServer| one.server.raft().leadership().borrow().clone();
                let leader = self.servers.iter().position(|one| seen(one).is_leader());
                let known = self
                    .servers
                    .iter()
                    .all(|one| !matches!(seen(one), Leadership::Follower { leader: None }));
                match leader {
                    Some(leader) if known && self.servers[leader].server.is_leading() => {
                        return leader;
                    }
                    Some(_) | None => tokio::time::sleep(Duration::from_millis(5)).await,
                }
            }
        };
        tokio::time::timeout(TIMEOUT, agreed).await.unwrap()
    }
}

/// Registers a node that knows only the servers at `addresses`.
async fn node(
    cluster: &TestCluster,
    addresses: Vec<String>,
    number: u8,
    tasks: &TaskSet,
) -> RemoteUpstream {
    let tls = cluster.authority.tls("client.global.nomad");
    let servers = ServerAddresses::new(addresses, None);
    let node =
        RemoteUpstream::new(ServerPicker::Any(FailoverPicker::new(servers, tls, tasks.clone())));
    let own = credentials(number, "own");
    let early = node.peers(&own.node, Vec::new()).await.unwrap_err();
    assert_eq!(early.kind, ErrorKind::Unavailable, "a call before the registration is retryable");
    let registration = Node { id: own.node, secret_id: own.secret, ..Node::default() };
    node.register(Arc::new(registration)).await.unwrap();
    node
}

impl TestServer {
    async fn shutdown(&self) {
        assert!(self.tasks.shutdown(TIMEOUT).await);
        self.server.shutdown(TIMEOUT).await;
        self.server.raft().shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_servers_replicate_and_a_node_survives_leader_loss() {
    let mut cluster = TestCluster::new(Timing { propose_ms: 5_000, ..Timing::default() }).await;
    let leader = cluster.leader().await;
    let mut addresses: Vec<_> =
        cluster.servers.iter().map(|one| one.member.address.clone()).collect();
    // Start with a follower, which forwards the node's calls.
    addresses.rotate_left(leader + 1);
    let tasks = TaskSet::new("node", &CancellationToken::new());
    let node = node(&cluster, addresses, 1, &tasks).await;
    let own = credentials(1, "own");
    node.heartbeat(&own.node).await.unwrap();
    let desired = node.desired(&own.node, 0).await.unwrap();
    assert!(desired.allocs.is_empty() && desired.index > 0);

    let gone = cluster.servers.remove(leader);
    gone.shutdown().await;
    let leader = cluster.leader().await;
    let heartbeat = async {
        while node.heartbeat(&own.node).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, heartbeat).await.unwrap();
    let state = cluster.servers[leader].server.state();
    assert_eq!(state.node(&own.node).unwrap().status, NodeStatus::Ready);
    assert!(tasks.shutdown(TIMEOUT).await);
    for one in &cluster.servers {
        one.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_forwards_many_concurrent_node_calls() {
    // All servers and nodes share this process, so the nodes' handshakes delay Raft's heartbeats.
    let timing = Timing { election_min_ms: 5_000, election_max_ms: 8_000, ..Timing::default() };
    let cluster = TestCluster::new(timing).await;
    let leader = cluster.leader().await;
    let follower = vec![cluster.servers[(leader + 1) % 3].member.address.clone()];
    let tasks = TaskSet::new("nodes", &CancellationToken::new());
    // The follower forwards the calls of all these nodes over one connection.
    let nodes = (1..=90).map(|number| node(&cluster, follower.clone(), number, &tasks));
    let nodes = futures::future::join_all(nodes).await;
    let ids: Vec<_> = (1..=90).map(|number| credentials(number, "own").node).collect();
    let mut waiting = futures::stream::FuturesUnordered::new();
    for (node, id) in nodes.iter().zip(&ids) {
        waiting.push(async move {
            let known = node.desired(id, 0).await.unwrap();
            node.desired(id, known.index).await.unwrap_err()
        });
    }
    let beats = async {
        // Let the blocking queries start first.
        tokio::time::sleep(Duration::from_millis(200)).await;
        for (node, id) in nodes.iter().zip(&ids) {
            node.heartbeat(id).await.unwrap();
        }
    };
    tokio::select! {
        () = beats => {}
        early = futures::StreamExt::next(&mut waiting) => panic!("a blocking query returned without a change: {early:?}"),
    }
    drop(waiting);
    assert!(tasks.shutdown(TIMEOUT).await);
    for one in &cluster.servers {
        one.shutdown().await;
    }
}
