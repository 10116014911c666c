//! Tests of server-to-node calls over the reverse connection.

use std::sync::Arc;

use http::Request;
use http_body_util::BodyExt as _;
use stead_client::Upstream as _;
use stead_http::middleware::forward::Whom;
use stead_http::{Body, Others as _};
use stead_model::Node;
use stead_sys::error::Kind;
use tokio_util::sync::DropGuard;

use super::super::rpc::forward::Others;
use super::super::rpc::node_endpoint::Proof;
use super::super::rpc::peers::Peers;
use super::super::rpc::registration_status::Welcome;
use super::super::rpc::remote_upstream::Servers;
use super::super::rpc::reverse::Asked;
use super::super::rpc::server_addresses::ServerAddresses;
use super::super::rpc::server_picker::{AnyServer, Leader, Way};
use super::harness::{PATIENCE, World, connected, fake, proof};

/// Registers a node that stays connected until the guard is dropped.
async fn joined(world: &World) -> (Node, DropGuard) {
    let own = proof(1, "own");
    let line = world.dial("client.global.nomad").await;
    world.register(&line, &own).await.unwrap();
    let tls = world.tls("client.global.nomad");
    let asked = Asked::new(tls, own.clone(), fake(), world.tasks.clone());
    let asked = asked.by(world.address.clone());
    let node = Node { id: own.node, secret_id: own.secret, ..Node::default() };
    connected(world, &node).await;
    (node, asked)
}

fn others(world: &World) -> Others {
    let lines = Peers::new(world.tls("server.global.nomad"), world.tasks.clone());
    let way = Way::Leader(Leader::new(world.server.raft().clone(), lines));
    Others {
        way,
        nodes: world.nodes.clone(),
        founding: None,
        servers: ServerAddresses::new(Vec::new(), None),
        tasks: world.tasks.clone(),
    }
}

async fn ask(world: &World, node: &Node, path: &str) -> http::Response<Body> {
    let request = Request::get(format!("/v1/client/{path}")).body(Body::empty()).unwrap();
    others(world).ask(Whom::Node(Arc::new(node.clone())), request).await.unwrap()
}

const ALLOC: &str = "00000000-0000-0000-0000-000000000000";

#[tokio::test]
async fn a_node_answers_as_if_it_were_here() {
    let world = World::new().await;
    let (node, _asked) = joined(&world).await;
    for (path, status, said) in [
        (format!("fs/ls/{ALLOC}?path=/etc"), 200, "\"Name\":\"/etc\""),
        (format!("allocation/{ALLOC}/stats?task=web"), 200, "\"web\""),
        ("stats".to_owned(), 200, "\"well\""),
        (format!("fs/stat/{ALLOC}?path=x"), 404, "Unknown allocation \"none\""),
        ("../jobs".to_owned(), 307, "/v1/jobs"),
    ] {
        let answer = ask(&world, &node, &path).await;
        assert_eq!(answer.status(), status, "{path}");
        let text = answer.into_body().collect().await.unwrap().to_bytes();
        assert!(String::from_utf8_lossy(&text).contains(said), "{path}: {text:?}");
    }
    let gone = Node { secret_id: "other".to_owned(), ..node };
    let request = Request::get("/v1/client/stats").body(Body::empty()).unwrap();
    let refused = others(&world).ask(Whom::Node(Arc::new(gone)), request).await.unwrap_err();
    assert!(refused.text.starts_with("No path to node") && !refused.was_sent, "{refused}");
    world.end().await;
}

#[tokio::test]
async fn a_followed_file_is_given_up_when_nobody_reads_it() {
    let world = World::new().await;
    let (node, _asked) = joined(&world).await;
    for _ in 0..300 {
        // More than the concurrent stream limit, so each dropped response must close its stream.
        let mut answer = ask(&world, &node, &format!("fs/stream/{ALLOC}?path=x")).await.into_body();
        let asked = tokio::time::timeout(PATIENCE, answer.frame()).await.unwrap();
        assert!(!asked.unwrap().unwrap().into_data().unwrap().is_empty());
    }
    world.end().await;
}

#[tokio::test]
async fn who_takes_a_nodes_name_is_not_asked_in_its_place() {
    let world = World::new().await;
    // An impostor that connects before the node registers cannot be detected yet.
    let (early, late) = (proof(1, "early"), proof(1, "late"));
    let tls = world.tls("client.global.nomad");
    let asked = |tls, proof| Asked::new(tls, proof, fake(), world.tasks.clone());
    let _early = asked(tls.clone(), early.clone()).by(world.address.clone());
    let as_it_says = Node { id: early.node, secret_id: early.secret, ..Node::default() };
    connected(&world, &as_it_says).await;
    let (node, _asked) = joined(&world).await;
    assert!(world.nodes.line(&node).is_some());
    assert_eq!(node.secret_id, "own");
    // An impostor that connects after the registration is always rejected.
    let _late = asked(tls, late.clone()).by(world.address.clone());
    let as_it_says = Node { id: late.node, secret_id: late.secret, ..Node::default() };
    let never = tokio::time::timeout(PATIENCE / 20, connected(&world, &as_it_says)).await;
    assert!(never.is_err());
    world.end().await;
}

#[tokio::test]
async fn a_copy_of_a_node_that_is_alive_may_not_speak_for_it() {
    let world = World::new().await;
    let (node, first) = joined(&world).await;
    let own = Proof { node: node.id.clone(), secret: node.secret_id.clone() };
    let tls = world.tls("client.global.nomad");
    let noted = Welcome::new();
    let copy = Asked::new(tls.clone(), own, fake(), world.tasks.clone()).noting(noted.clone());
    let _copy = copy.by(world.address.clone());
    let servers = ServerAddresses::new(vec![world.address.clone()], None);
    let way = Way::Any(AnyServer::new(servers, tls, world.tasks.clone()));
    let upstream = Servers::new(way).heeding(noted);
    let refused = upstream.register(Arc::new(node.clone())).await.unwrap_err();
    assert_eq!(refused.kind, Kind::Conflict);
    assert!(refused.reason.contains("one is a clone of the other"), "{}", refused.reason);
    // The clone takes over once the original disconnects.
    drop(first);
    let taken = async {
        while upstream.register(Arc::new(node.clone())).await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, taken).await.unwrap();
    world.end().await;
}
