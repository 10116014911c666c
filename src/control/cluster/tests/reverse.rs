//! Tests of server-to-node calls over the reverse connection.

use std::sync::Arc;

use http::Request;
use http_body_util::BodyExt as _;
use stead_client::Upstream as _;
use stead_http::middleware::forward::Destination;
use stead_http::{Body, Forwarder as _};
use stead_model::Node;
use stead_sys::error::ErrorKind;
use tokio_util::sync::DropGuard;

use super::super::rpc::forward::RpcForwarder;
use super::super::rpc::node_endpoint::NodeCredentials;
use super::super::rpc::peers::PeerPool;
use super::super::rpc::registration_status::RegistrationStatus;
use super::super::rpc::remote_upstream::RemoteUpstream;
use super::super::rpc::reverse::ReverseDialer;
use super::super::rpc::server_addresses::ServerAddresses;
use super::super::rpc::server_picker::{FailoverPicker, LeaderPicker, ServerPicker};
use super::harness::{Harness, TIMEOUT, connected, credentials, fake_node_routes};

/// Registers a node that stays connected until the guard is dropped.
async fn joined(harness: &Harness) -> (Node, DropGuard) {
    let own = credentials(1, "own");
    let conn = harness.dial("client.global.nomad").await;
    harness.register(&conn, &own).await.unwrap();
    let tls = harness.tls("client.global.nomad");
    let dialer = ReverseDialer::new(tls, own.clone(), fake_node_routes(), harness.tasks.clone());
    let dialer = dialer.connect_to(harness.address.clone());
    let node = Node { id: own.node, secret_id: own.secret, ..Node::default() };
    connected(harness, &node).await;
    (node, dialer)
}

fn forwarder(harness: &Harness) -> RpcForwarder {
    let peers = PeerPool::new(harness.tls("server.global.nomad"), harness.tasks.clone());
    let picker = ServerPicker::Leader(LeaderPicker::new(harness.server.raft().clone(), peers));
    RpcForwarder {
        picker,
        nodes: harness.nodes.clone(),
        membership: None,
        federation: None,
        servers: ServerAddresses::new(Vec::new(), None),
        tasks: harness.tasks.clone(),
    }
}

async fn get(harness: &Harness, node: &Node, path: &str) -> http::Response<Body> {
    let request = Request::get(format!("/v1/client/{path}")).body(Body::empty()).unwrap();
    forwarder(harness).ask(Destination::Node(Arc::new(node.clone())), request).await.unwrap()
}

const ALLOC: &str = "00000000-0000-0000-0000-000000000000";

#[tokio::test]
async fn node_api_requests_are_forwarded_unchanged() {
    let harness = Harness::new().await;
    let (node, _dialer) = joined(&harness).await;
    for (path, status, expected) in [
        (format!("fs/ls/{ALLOC}?path=/etc"), 200, "\"Name\":\"/etc\""),
        (format!("allocation/{ALLOC}/stats?task=web"), 200, "\"web\""),
        ("stats".to_owned(), 200, "\"healthy\""),
        (format!("fs/stat/{ALLOC}?path=x"), 404, "Unknown allocation \"none\""),
        ("../jobs".to_owned(), 307, "/v1/jobs"),
    ] {
        let response = get(&harness, &node, &path).await;
        assert_eq!(response.status(), status, "{path}");
        let text = response.into_body().collect().await.unwrap().to_bytes();
        assert!(String::from_utf8_lossy(&text).contains(expected), "{path}: {text:?}");
    }
    let gone = Node { secret_id: "other".to_owned(), ..node };
    let request = Request::get("/v1/client/stats").body(Body::empty()).unwrap();
    let refused =
        forwarder(&harness).ask(Destination::Node(Arc::new(gone)), request).await.unwrap_err();
    assert!(refused.text.starts_with("No path to node") && !refused.was_sent, "{refused}");
    harness.shutdown().await;
}

#[tokio::test]
async fn dropping_a_followed_file_closes_its_stream() {
    let harness = Harness::new().await;
    let (node, _dialer) = joined(&harness).await;
    for _ in 0..300 {
        // More than the concurrent stream limit, so each dropped response must close its stream.
        let mut response =
            get(&harness, &node, &format!("fs/stream/{ALLOC}?path=x")).await.into_body();
        let dialer = tokio::time::timeout(TIMEOUT, response.frame()).await.unwrap();
        assert!(!dialer.unwrap().unwrap().into_data().unwrap().is_empty());
    }
    harness.shutdown().await;
}

#[tokio::test]
async fn impostor_never_receives_a_nodes_requests() {
    let harness = Harness::new().await;
    // An impostor that connects before the node registers cannot be detected yet.
    let (early, late) = (credentials(1, "early"), credentials(1, "late"));
    let tls = harness.tls("client.global.nomad");
    let dialer =
        |tls, proof| ReverseDialer::new(tls, proof, fake_node_routes(), harness.tasks.clone());
    let _early = dialer(tls.clone(), early.clone()).connect_to(harness.address.clone());
    let claimed = Node { id: early.node, secret_id: early.secret, ..Node::default() };
    connected(&harness, &claimed).await;
    let (node, _dialer) = joined(&harness).await;
    assert!(harness.nodes.conn(&node).is_some());
    assert_eq!(node.secret_id, "own");
    // An impostor that connects after the registration is always rejected.
    let _late = dialer(tls, late.clone()).connect_to(harness.address.clone());
    let claimed = Node { id: late.node, secret_id: late.secret, ..Node::default() };
    let never = tokio::time::timeout(TIMEOUT / 20, connected(&harness, &claimed)).await;
    assert!(never.is_err());
    harness.shutdown().await;
}

#[tokio::test]
async fn clone_is_rejected_while_the_original_runs() {
    let harness = Harness::new().await;
    let (node, first) = joined(&harness).await;
    let own = NodeCredentials { node: node.id.clone(), secret: node.secret_id.clone() };
    let tls = harness.tls("client.global.nomad");
    let registration = RegistrationStatus::default();
    let copy = ReverseDialer::new(tls.clone(), own, fake_node_routes(), harness.tasks.clone())
        .with_registration(registration.clone());
    let _copy = copy.connect_to(harness.address.clone());
    let servers = ServerAddresses::new(vec![harness.address.clone()], None);
    let picker = ServerPicker::Any(FailoverPicker::new(servers, tls, harness.tasks.clone()));
    let upstream = RemoteUpstream::new(picker).with_registration(registration.clone());
    let refused = upstream.register(Arc::new(node.clone())).await.unwrap_err();
    assert_eq!(refused.kind, ErrorKind::Conflict);
    assert!(refused.reason.contains("one is a clone of the other"), "{}", refused.reason);
    // The rejection outlasts the original, and the acceptance by another server.
    drop(first);
    assert!(!registration.record(Ok(())));
    assert_eq!(registration.rejected().await, refused.reason);
    harness.shutdown().await;
}
