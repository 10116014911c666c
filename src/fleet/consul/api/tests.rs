//! Sends requests to the API over a fake agent. `tests/it/consul` runs Consul's real clients.

use std::sync::Mutex;

use futures::FutureExt as _;
use proptest::prelude::*;
use serde_json::{Value, json};
use stead_model::consul::{KvPair, Query};

use super::*;

/// Has fixed keys and no services, and records the requests to stead's API.
#[derive(Default)]
struct Fake {
    has_acl: bool,
    hides_keys: bool,
    sent: Arc<Mutex<Vec<(String, String)>>>,
}

impl Backend for Fake {
    fn read(&self, request: consul::Request, _after: Index) -> BoxFuture<'_, ReadResult> {
        let response = if let Query::Tree(prefix) = request.query {
            let keys = ["a/b", "a/c/d", "a/c/e", "f"].into_iter();
            let pair = |key: &str| KvPair { key: key.to_owned(), ..KvPair::default() };
            consul::Response::Tree(keys.filter(|key| key.starts_with(&prefix)).map(pair).collect())
        } else {
            consul::Response::Node(None)
        };
        std::future::ready(Ok((7, response))).boxed()
    }

    fn send(&self, request: Request<Body>) -> BoxFuture<'_, Response> {
        async move {
            let uri = request.uri().to_string();
            let body = text(request.into_body()).await;
            self.sent.lock().unwrap().push((uri, body));
            Response::default()
        }
        .boxed()
    }

    fn has_acl(&self) -> bool {
        self.has_acl
    }
}

async fn text(body: Body) -> String {
    String::from_utf8_lossy(&axum::body::to_bytes(body, usize::MAX).await.unwrap()).into_owned()
}

/// Sends `line`, such as `GET /v1/kv/a`, from a container.
async fn call(fake: Fake, line: &str, headers: &[(&str, &str)], body: &str) -> (u16, String) {
    let (method, uri) = line.split_once(' ').unwrap();
    let peer = Peer { address: [172, 26, 64, 2].into(), is_host: false };
    let mut request = Request::builder().method(method).uri(uri).extension(peer);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let agent = AgentIdentity { name: "box".to_owned(), ..AgentIdentity::default() };
    let (limits, serves_keys) = (Limits::default(), !fake.hides_keys);
    let api = Api { backend: Box::new(fake), agent, limits, is_for_tasks: false, serves_keys };
    let response =
        handle(State(Arc::new(api)), request.body(body.to_owned().into()).unwrap()).await;
    (response.status().as_u16(), text(response.into_body()).await)
}

fn with_acl() -> Fake {
    Fake { has_acl: true, ..Fake::default() }
}

#[tokio::test]
async fn keys_are_listed_up_to_the_separator() {
    let list = async |line: &str| call(Fake::default(), line, &[], "").await;
    assert_eq!(list("GET /v1/kv/a/?keys&separator=/").await, (200, r#"["a/b","a/c/"]"#.to_owned()));
    assert_eq!(list("GET /v1/kv/?keys&separator=/").await.1, r#"["a/","f"]"#);
    assert_eq!(list("GET /v1/kv/x?keys").await, (404, String::new()));
}

#[tokio::test]
async fn hidden_keys_are_refused() {
    for line in ["GET /v1/kv/f", "GET /v1/kv?recurse", "GET /v1/%6bv/?keys"] {
        let fake = Fake { hides_keys: true, ..Fake::default() };
        assert_eq!(call(fake, line, &[], "").await.0, 403, "{line}");
    }
}

#[tokio::test]
async fn rejected_writes_never_reach_the_agent() {
    let token = ("x-consul-token", "t");
    for (fake, headers) in [
        (with_acl(), vec![]),
        (Fake::default(), vec![token]),
        (with_acl(), vec![token, ("origin", "http://example.org")]),
        (with_acl(), vec![token, ("host", "example.org:8500")]),
    ] {
        let sent = Arc::clone(&fake.sent);
        assert_eq!(call(fake, "PUT /v1/kv/a", &headers, "x").await.0, 403, "{headers:?}");
        assert!(sent.lock().unwrap().is_empty());
    }
}

#[tokio::test]
async fn key_cannot_select_another_route_or_namespace() {
    let fake = with_acl();
    let sent = Arc::clone(&fake.sent);
    let line = "PUT /v1/kv/..%2Fvar%2Fa+b%3Fx?namespace=team&cas=3";
    assert_eq!(call(fake, line, &[("authorization", "Bearer t")], "x").await.1, "true");
    let expected = "/v1/consul/kv/%2E%2E%2Fvar%2Fa%2Bb%3Fx?flags=&cas=3";
    assert_eq!(*sent.lock().unwrap(), [(expected.to_owned(), "x".to_owned())]);
}

#[tokio::test]
async fn only_a_ttl_check_starts_critical() {
    let fake = with_acl();
    let sent = Arc::clone(&fake.sent);
    let checks = json!([{ "TTL": "15s" }, { "HTTP": "http://10.0.0.1/health", "Interval": "1s" }]);
    let body =
        json!({ "name": "fabio", "Tags": null, "Check": null, "Checks": checks }).to_string();
    let line = "PUT /v1/agent/service/register";
    assert_eq!(call(fake, line, &[("x-consul-token", "t")], &body).await, (200, String::new()));
    let sent: Value = serde_json::from_str(&sent.lock().unwrap()[0].1).unwrap();
    let check = |at: usize| ["CheckID", "Status"].map(|it| sent["Checks"][at]["Check"][it].clone());
    assert_eq!(check(0), ["service:fabio:1", "critical"]);
    assert_eq!(check(1), ["service:fabio:2", "passing"]);
    assert_eq!(sent["Node"]["Node"], "box");
}

proptest! {
    #[test]
    fn any_request_gets_a_response(
        line in "(GET|PUT|DELETE) /v1/(kv|agent/check|catalog|health)(/[a-z%0-9]{0,9}){0,3}\\?[a-z=&%]{0,20}",
        body in "[\\[\\]{}\":,a-zA-Z0-9]{0,20}",
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let (status, _) = runtime.block_on(call(with_acl(), &line, &[("x-consul-token", "t")], &body));
        prop_assert!((200..600).contains(&status));
    }
}
