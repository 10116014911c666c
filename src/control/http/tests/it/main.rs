//! General behaviour of the router, on an agent that is neither a server nor a client.
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

mod acl;
mod events;
#[expect(dead_code, reason = "these tests need only a part of the server's harness")]
#[path = "../../../server/tests/it/harness.rs"]
mod harness;
mod job_health;
mod limits;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, Request, StatusCode};
use serde_json::{Value, json};
use stead_http::{AgentInfoSource, Context, LeaderContact, router};
use stead_scheduler::input::Algorithm;
use tower::ServiceExt as _;

use crate::harness::Harness;

struct StubAgent;

impl AgentInfoSource for StubAgent {
    fn agent_self(&self) -> Arc<Value> {
        Arc::new(json!({ "config": {} }))
    }
    fn members(&self) -> Value {
        json!({ "Members": [] })
    }
    fn leader(&self) -> String {
        String::new()
    }
    fn contact(&self) -> LeaderContact {
        LeaderContact { is_leader_known: false, last: Duration::ZERO }
    }
    fn peers(&self) -> Vec<String> {
        Vec::new()
    }
    fn raft_configuration(&self) -> Value {
        json!({ "Index": 0, "Servers": [] })
    }
    fn region(&self) -> String {
        "global".to_owned()
    }
}

struct Reply {
    status: StatusCode,
    headers: HeaderMap,
    text: String,
}

async fn send(method: &str, path: &str, headers: &[(&str, &str)], body: &'static str) -> Reply {
    let cx = Context {
        server: None,
        watch: None,
        local: None,
        others: None,
        facts: Arc::new(StubAgent),
        acl: None,
    };
    send_to(cx, method, path, headers, body).await
}

async fn send_to(
    cx: Context,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &'static str,
) -> Reply {
    let mut request = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let response = router(cx).oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
    let (parts, body) = response.into_parts();
    let bytes = axum::body::to_bytes(body, usize::MAX).await.unwrap();
    let text = String::from_utf8_lossy(&bytes).into_owned();
    Reply { status: parts.status, headers: parts.headers, text }
}

async fn get(path: &str) -> (u16, String) {
    let reply = send("GET", path, &[], "").await;
    (reply.status.as_u16(), reply.text)
}

#[tokio::test]
async fn unknown_paths_return_an_empty_404() {
    for path in ["/v1/nope", "/v1/jobs/", "/v2/jobs", "/v1/agent", "/favicon.ico"] {
        assert_eq!(get(path).await, (404, String::new()), "{path}");
    }
}

#[tokio::test]
async fn unclean_paths_are_redirected() {
    for (path, location) in [
        ("/", "/ui/"),
        ("/?token=x&y", "/ui/?token=x&y"),
        ("//v1/jobs", "/v1/jobs"),
        ("/v1/deployment", "/v1/deployment/"),
        ("/v1/client/fs", "/v1/client/fs/"),
    ] {
        let reply = send("GET", path, &[], "").await;
        assert_eq!(reply.status, 307, "{path}");
        assert_eq!(reply.headers["location"], location);
    }
}

#[tokio::test]
async fn redirects_never_leave_the_host() {
    for path in ["///evil.example", "//evil.example/..", "/v1/../..//evil.example"] {
        let reply = send("GET", path, &[], "").await;
        let location = reply.headers["location"].to_str().unwrap();
        assert!(location.starts_with('/') && !location.starts_with("//"), "{path}: {location}");
    }
}

#[tokio::test]
async fn unsupported_methods_return_405() {
    for (method, path) in [
        ("DELETE", "/v1/jobs"),
        ("PUT", "/v1/nodes"),
        ("GET", "/v1/validate/job"),
        ("GET", "/v1/search"),
        ("GET", "/v1/system/gc"),
        ("OPTIONS", "/v1/jobs"),
    ] {
        let reply = send(method, path, &[], "").await;
        assert_eq!((reply.status.as_u16(), reply.text.as_str()), (405, "Invalid method"), "{path}");
    }
    assert_eq!(send("HEAD", "/v1/jobs", &[], "").await.status, 405);
}

#[tokio::test]
async fn missing_server_or_client_returns_501() {
    assert_eq!(get("/v1/jobs").await, (501, "server is not enabled".to_owned()));
    let path = "/v1/client/fs/ls/00000000-0000-0000-0000-000000000000";
    assert_eq!(get(path).await, (501, "client is not enabled".to_owned()));
}

#[tokio::test]
async fn other_regions_are_rejected() {
    assert_eq!(get("/v1/jobs?region=mars").await, (500, "No path to region".to_owned()));
}

#[tokio::test]
async fn json_is_compressed_and_indented_on_request() {
    let headers = [("accept-encoding", "gzip")];
    let reply = send("GET", "/v1/agent/members", &headers, "").await;
    assert_eq!(reply.headers["content-encoding"], "gzip");
    assert_eq!(reply.headers["vary"], "Accept-Encoding");
    let (_, text) = get("/v1/agent/members?pretty").await;
    assert_eq!(text, "{\n    \"Members\": []\n}\n");
}

#[tokio::test]
async fn cors_headers_are_limited_to_ui_routes() {
    let headers = [("origin", "http://ui.example")];
    let reply = send("GET", "/v1/vars", &headers, "").await;
    assert_eq!(reply.headers["access-control-allow-origin"], "*");
    let reply = send("GET", "/v1/agent/members", &headers, "").await;
    assert!(!reply.headers.contains_key("access-control-allow-origin"));
}

#[tokio::test]
async fn inapplicable_routes_return_501() {
    for (method, path) in [
        ("GET", "/v1/agent/keyring/list"),
        ("PUT", "/v1/agent/schedulers/config"),
        ("GET", "/v1/client/identity"),
    ] {
        let reply = send(method, path, &[], "").await;
        assert_eq!(reply.status, 501, "{path}");
        assert!(reply.text.contains("; hint: "), "{path}: {}", reply.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_scheduler_config_changes_nothing() {
    let harness = Harness::new().await;
    let (server, watch) = (Some(harness.server.clone()), Some(harness.server.watch().clone()));
    let cx =
        Context { server, watch, local: None, others: None, facts: Arc::new(StubAgent), acl: None };
    let path = "/v1/operator/scheduler/configuration";
    let set = async |body| send_to(cx.clone(), "PUT", path, &[], body).await;
    let good = set(r#"{"schedulerAlgorithm": "spread", "MemoryOversubscriptionEnabled": true}"#);
    assert_eq!(good.await.status, 200);
    let rejected = set(r#"{"SchedulerAlgorithm": "", "PauseEvalBroker": "yes"}"#).await;
    assert_eq!(rejected.status, 400);
    assert!(rejected.text.contains("PauseEvalBroker"), "{}", rejected.text);
    let config = harness.server.scheduler_config();
    assert_eq!(config.scheduler_algorithm, Algorithm::Spread);
    assert!(config.memory_oversubscription_enabled && !config.pause_eval_broker);
    harness.shutdown().await;
}
