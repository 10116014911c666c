//! Tests of authentication and limits on inbound connections.

use stead_sys::error::ErrorKind;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::super::full_body;
use super::super::rpc::connection;
use super::super::rpc::connection::RpcConnection;
use super::super::rpc::node_endpoint::HeartbeatResponse;
use super::harness::{Harness, TIMEOUT, credentials};

#[tokio::test]
async fn node_must_present_its_registered_secret() {
    let harness = Harness::new().await;
    let conn = harness.dial("client.global.nomad").await;
    let own = credentials(1, "own");
    let unknown: Result<HeartbeatResponse, _> = conn.call("/node/heartbeat", &own, TIMEOUT).await;
    assert_eq!(unknown.unwrap_err().kind, ErrorKind::NotFound, "an unknown node must register");
    harness.register(&conn, &own).await.unwrap();
    conn.call::<_, HeartbeatResponse>("/node/heartbeat", &own, TIMEOUT).await.unwrap();
    for stranger in [credentials(1, "other"), credentials(1, "")] {
        let result: Result<HeartbeatResponse, _> =
            conn.call("/node/heartbeat", &stranger, TIMEOUT).await;
        let result = result.unwrap_err();
        assert_eq!(result.kind, ErrorKind::Denied, "{result}");
        assert!(result.reason.contains("secret does not match"), "{result}");
        assert_eq!(harness.register(&conn, &stranger).await.unwrap_err().kind, ErrorKind::Denied);
    }
    let mut odd = credentials(2, "s");
    odd.node = "\u{1b}[2J".into();
    assert_eq!(harness.register(&conn, &odd).await.unwrap_err().kind, ErrorKind::Invalid);
    harness.shutdown().await;
}

#[tokio::test]
async fn client_certificate_cannot_make_server_calls() {
    let harness = Harness::new().await;
    let conn = harness.dial("client.global.nomad").await;
    for path in ["/raft/append", "/raft/vote", "/passed-on/heartbeat", "/none"] {
        let refused = conn.call::<_, ()>(path, &credentials(1, "own"), TIMEOUT).await.unwrap_err();
        assert_eq!(refused.kind, ErrorKind::Denied, "{refused}");
        assert!(refused.reason.contains(&harness.address) && refused.reason.contains(path));
    }
    let server = harness.dial("server.global.nomad").await;
    let malformed = server.call::<_, ()>("/raft/append", &"?", TIMEOUT).await.unwrap_err();
    assert_eq!(malformed.kind, ErrorKind::Conflict, "{malformed}");
    let none = server.call::<_, ()>("/none", &"?", TIMEOUT).await.unwrap_err();
    assert_eq!(none.kind, ErrorKind::NotFound, "{none}");
    harness.shutdown().await;
}

#[tokio::test]
async fn certificate_without_a_role_gets_the_expected_names() {
    let harness = Harness::new().await;
    for name in ["web.example.org", "client.mars.nomad", "server.global.nomad.evil.org"] {
        let conn = harness.dial(name).await;
        let refused = harness.register(&conn, &credentials(1, "own")).await.unwrap_err();
        assert_eq!(refused.kind, ErrorKind::Denied);
        for word in [name, "client.global.nomad", "server.global.nomad"] {
            assert!(refused.reason.contains(&format!("`{word}`")), "{refused}");
        }
    }
    assert_eq!(harness.server.state().nodes().count(), 0);
    harness.shutdown().await;
}

#[tokio::test]
async fn both_ends_reload_a_new_ca() {
    let mut harness = Harness::new().await;
    let client = harness.tls("client.global.nomad");
    harness.authority = harness.authority.replaced();
    let can_register = async |number| {
        let Ok(conn) = RpcConnection::dial(&harness.address, &client, &harness.tasks).await else {
            return false;
        };
        harness.register(&conn, &credentials(number, "own")).await.is_ok()
    };
    assert!(can_register(1).await);
    drop(harness.tls("server.global.nomad"));
    assert!(!can_register(2).await, "only the server has the new files");
    drop(harness.tls("client.global.nomad"));
    assert!(can_register(3).await);
    harness.shutdown().await;
}

#[tokio::test]
async fn oversized_message_is_rejected_and_the_next_is_served() {
    let harness = Harness::new().await;
    let conn = harness.dial("client.global.nomad").await;
    let long = full_body(vec![b' '; 17 * 1024 * 1024]);
    let refused = conn.send("/node/register", long, TIMEOUT).await.unwrap_err();
    assert!(matches!(refused.kind, ErrorKind::Invalid | ErrorKind::Unavailable), "{refused}");
    let conn = harness.dial("client.global.nomad").await;
    let deep = full_body("[".repeat(100_000));
    let refused = conn.send("/node/register", deep, TIMEOUT).await.unwrap_err();
    assert_eq!(refused.kind, ErrorKind::Invalid, "{refused}");
    harness.register(&conn, &credentials(1, "own")).await.unwrap();
    harness.shutdown().await;
}

#[tokio::test]
async fn garbage_and_idle_connections_do_not_block_others() {
    let harness = Harness::new().await;
    let mut silent = Vec::new();
    for _ in 0..40 {
        silent.push(connection::connect(&harness.address).await.unwrap());
    }
    let mut noisy = connection::connect(&harness.address).await.unwrap();
    noisy.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    let mut response = Vec::new();
    let ended = tokio::time::timeout(TIMEOUT, noisy.read_to_end(&mut response)).await;
    assert!(ended.is_ok(), "the server closes the connection");
    let conn = harness.dial("client.global.nomad").await;
    harness.register(&conn, &credentials(1, "own")).await.unwrap();
    drop(silent);
    harness.shutdown().await;
}
