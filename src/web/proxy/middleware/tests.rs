//! Runs chains against an instance that echoes each request.

use std::cell::Cell;
use std::convert::Infallible;
use std::io::{Read as _, Write as _};

use base64::Engine as _;
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use stead_routes::rule::Rule;
use stead_routes::table::{HttpRoute, Service};

use super::request::text;
use super::{Chain, take_credentials};
use crate::body::{Body, BoxError, Request, Response};
use crate::context::Context;

fn route(middlewares: Value) -> HttpRoute {
    HttpRoute {
        name: "test".into(),
        entry_points: Vec::new(),
        tls: true,
        rule: Rule::Any,
        middlewares: serde_json::from_value(middlewares).unwrap(),
        service: Service::default(),
    }
}

fn chain(middlewares: Value) -> Chain {
    Chain::new(&route(middlewares), None).unwrap()
}

fn context() -> Context<'static> {
    Context {
        peer: ([192, 0, 2, 1], 1).into(),
        client: [192, 0, 2, 1].into(),
        is_trusted: false,
        tls: true,
        entry_point: "websecure",
        host: "a.test",
        backend: Cell::default(),
        failure: Cell::default(),
    }
}

fn request(line: &str, headers: &[(&str, &str)]) -> Request {
    let (method, target) = line.split_once(' ').unwrap();
    let builder = http::Request::builder().method(method).uri(target).header("host", "a.test");
    let builder = headers.iter().fold(builder, |it, (name, value)| it.header(*name, *value));
    let mut request = builder.body(Body::empty()).unwrap();
    take_credentials(&mut request);
    request
}

/// Returns the target in `got`, and each header with the prefix `got-`.
fn echo<B>(request: &http::Request<B>) -> http::response::Builder {
    let response = http::Response::builder().header("got", request.uri().to_string());
    let headers = request.headers().iter();
    headers.fold(response, |it, (name, value)| it.header(format!("got-{name}"), value))
}

async fn answer(chain: &Chain, request: Request, response: Response) -> Response {
    chain.run(request, &context(), async |_| response).await
}

/// Returns the status and the values of the `shown` headers.
async fn send(chain: &Chain, line: &str, headers: &[(&str, &str)], shown: &[&str]) -> String {
    let next = async |request: Request| echo(&request).body(Body::empty()).unwrap();
    let response = chain.run(request(line, headers), &context(), next).await;
    let values = shown.iter().map(|name| text(response.headers(), name)).collect::<Vec<_>>();
    format!("{} {}", response.status().as_u16(), values.join("|")).trim().to_owned()
}

#[tokio::test]
async fn redirects_keep_the_method_and_do_not_loop() {
    let scheme = |port: Value| json!([{"RedirectScheme": {"scheme": "https", "port": port, "permanent": true}}]);
    let regex = json!([{"RedirectRegex": {"regex": "^https://a.test/old/(.*)", "replacement": "https://b.test/${1}", "permanent": false}}]);
    for (config, line, expected) in [
        (scheme(json!(443)), "GET /a", "200"),
        (scheme(json!(8443)), "GET /a?b", "301 https://a.test:8443/a?b"),
        (scheme(json!(8443)), "POST /", "308 https://a.test:8443/"),
        (regex.clone(), "GET /old/x?y", "302 https://b.test/x?y"),
        (regex.clone(), "PUT /old/", "307 https://b.test/"),
        (regex, "GET /new", "200"),
        (json!([{"IpAllowList": ["192.0.2.0/24"]}]), "GET /", "200"),
        (json!([{"IpAllowList": ["10.0.0.0/8", "::/0"]}]), "GET /", "403"),
    ] {
        assert_eq!(send(&chain(config), line, &[], &["location"]).await, expected, "{line}");
    }
}

#[tokio::test]
async fn paths_change_in_order_and_keep_the_query() {
    let strip = json!([{"StripPrefix": ["/a b", "/app"]}]);
    let regex = json!([{"ReplacePathRegex": {"regex": "^/x/(.*)", "replacement": "/y/$1"}}]);
    for (config, line, expected) in [
        (strip.clone(), "GET /app/a%2Fb?q", "200 /a%2Fb?q|/app|"),
        (strip.clone(), "GET /app", "200 /|/app|"),
        (strip.clone(), "GET /a%20b/c", "200 /c|/a%20b|"),
        (strip.clone(), "GET /other", "200 /other||"),
        (strip.clone(), "GET /app..%2Fadmin", "400 ||"),
        (strip.clone(), "GET /app%2e%2E/admin", "400 ||"),
        (strip.clone(), "GET /app..;/admin", "400 ||"),
        (strip.clone(), "GET /app/..a", "200 /..a|/app|"),
        (strip, "GET /app../admin", "400 ||"),
        (json!([{"StripPrefixRegex": ["/v[0-9]+"]}]), "GET /v12/a", "200 /a|/v12|"),
        (json!([{"StripPrefixRegex": ["/v[0-9]+"]}]), "GET /a/v1", "200 /a/v1||"),
        (json!([{"StripPrefix": ["/a"]}, {"AddPrefix": "/b"}]), "GET /a/c?d", "200 /b/c?d|/a|"),
        (json!([{"ReplacePath": "/new?"}]), "GET /old?q", "200 /new%3F?q||/old"),
        (regex.clone(), "GET /x/1", "200 /y/1||/x/1"),
        (regex, "GET /z", "200 /z||"),
    ] {
        let shown = ["got", "got-x-forwarded-prefix", "got-x-replaced-path"];
        assert_eq!(send(&chain(config), line, &[], &shown).await, expected, "{line}");
    }
}

#[tokio::test]
async fn headers_apply_to_later_refusals_and_answer_preflights() {
    let headers = json!({"Headers": {
        "request": [["x-set", "1"], ["x-gone", ""]],
        "response": [["x-frame-options", "DENY"], ["got", ""]],
        "sts": "max-age=1",
        "cors": {"origin_patterns": ["^https://.*\\.test$"], "methods": ["GET", "PUT"], "max_age": 5, "vary": true},
    }});
    let (open, origin) = (chain(json!([headers])), ("origin", "https://b.test"));
    let shown = ["got", "got-x-set", "got-x-gone", "access-control-allow-origin", "vary"];
    let response = send(&open, "GET /", &[origin, ("x-gone", "1")], &shown).await;
    assert_eq!(response, "200 |1||https://b.test|Origin");
    assert_eq!(send(&open, "GET /", &[("origin", "null")], &shown[3..4]).await, "200");

    let closed = chain(json!([headers, {"IpAllowList": []}]));
    let shown = ["x-frame-options", "strict-transport-security"];
    assert_eq!(send(&closed, "OPTIONS /", &[origin], &shown).await, "403 DENY|max-age=1");
    let preflight = [origin, ("access-control-request-method", "PUT")];
    let shown = ["access-control-allow-methods", "access-control-max-age"];
    assert_eq!(send(&closed, "OPTIONS /", &preflight, &shown).await, "200 GET,PUT|5");
    let other_host = chain(json!([{"Headers": {"allowed_hosts": ["b.test"]}}]));
    assert_eq!(send(&other_host, "GET /", &[], &[]).await, "500");
}

#[tokio::test]
async fn basic_auth_accepts_each_hash_and_limits_guesses() {
    let users = [
        ["md5", "$apr1$abcdefgh$h9FWgUz3n9YxylKLlR5SQ/"],
        ["sha", "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="],
        ["bcrypt", "$2b$04$esq5ne5Ll2smiVRxirs7NeAlqSOrCqOo9u6mvMZ6pRMzSVtuvcram"],
    ];
    let config =
        json!({"users": users, "realm": "r", "remove_header": true, "header_field": "x-user"});
    let chain = chain(json!([{"BasicAuth": config}]));
    let log_in = async |credentials: &str| {
        let value = format!("Basic {}", base64::prelude::BASE64_STANDARD.encode(credentials));
        let headers = [("authorization", value.as_str()), ("x_user", "forged")];
        send(&chain, "GET /", &headers, &["got-x-user", "got-x_user", "got-authorization"]).await
    };
    assert_eq!(send(&chain, "GET /", &[], &["www-authenticate"]).await, "401 Basic realm=\"r\"");
    for [user, _] in users {
        assert_eq!(log_in(&format!("{user}:secret")).await, format!("200 {user}||"));
        assert_eq!(log_in(&format!("{user}:wrong")).await, "401 ||");
        let cached = log_in(&format!("{user}:secret")).now_or_never();
        assert_eq!(cached, Some(format!("200 {user}||")));
    }
    assert_eq!(log_in("unknown:secret").await, "401 ||");
    let guesses = futures::future::join_all((0..100).map(|_| log_in("sha:wrong"))).await;
    assert_eq!((guesses[0].as_str(), guesses[99].as_str()), ("401 ||", "429 ||"));
}

#[tokio::test]
async fn a_rate_limit_survives_a_new_table() {
    let limit = json!({"RateLimit": {"average": 1, "period_ms": 3_600_000, "burst": 1, "source": {"Header": "x-key"}}});
    let first = chain(json!([limit]));
    assert_eq!(send(&first, "GET /", &[("x-key", "a")], &[]).await, "200");
    let second = Chain::new(&route(json!([{"AddPrefix": "/a"}, limit])), Some(&first)).unwrap();
    assert!(send(&second, "GET /", &[("x-key", "a")], &["retry-after"]).await.starts_with("429 3"));
    assert_eq!(send(&second, "GET /", &[("x-key", "b")], &[]).await, "200");
}

#[tokio::test]
async fn compression_streams_and_skips_unsuitable_responses() {
    let chain = chain(json!([{"Compress": {"min_bytes": 100}}]));
    let accepting = |encoding| request("GET /", &[("accept-encoding", encoding)]);
    let typed = |media_type: &str, body| {
        http::Response::builder().header("content-type", media_type).body(body).unwrap()
    };
    let long = "a".repeat(100_000);
    let response = answer(&chain, accepting("zstd"), typed("text/html", Body::full(long.clone())));
    let bytes = response.await.into_body().collect().await.unwrap().to_bytes();
    let mut decoded = String::new();
    zstd::Decoder::new(&bytes[..]).unwrap().read_to_string(&mut decoded).unwrap();
    assert!(decoded == long && bytes.len() < 1_000);

    let first = futures::stream::iter([Ok::<_, BoxError>(Frame::data(Bytes::from("early")))]);
    let endless = Body::boxed(StreamBody::new(first.chain(futures::stream::pending())));
    let mut response = answer(&chain, accepting("gzip"), typed("text/plain", endless)).await;
    assert_eq!(text(response.headers(), "vary"), "Accept-Encoding");
    let mut decoder = flate2::write::GzDecoder::new(Vec::new());
    while let Some(frame) = response.body_mut().frame().now_or_never() {
        decoder.write_all(frame.unwrap().unwrap().data_ref().unwrap()).unwrap();
    }
    decoder.flush().unwrap();
    assert_eq!(decoder.get_ref(), b"early");

    let skipped = ["text/event-stream; charset=utf-8", "application/grpc+proto", "image/png"];
    for (media_type, size) in skipped.map(|it| (it, 1_000)).into_iter().chain([("text/html", 99)]) {
        let response = typed(media_type, Body::full(vec![0; size]));
        let response = answer(&chain, accepting("gzip"), response).await;
        assert_eq!(text(response.headers(), "content-encoding"), "", "{media_type}");
    }
}

/// Admits requests with a cookie. It accepts one connection, so the client must reuse that.
async fn auth_server(listener: tokio::net::TcpListener) {
    let service = hyper::service::service_fn(|request: http::Request<Incoming>| {
        let response = if request.headers().contains_key("cookie") {
            let response = http::Response::builder().header("remote-user", "ann");
            response.header("set-cookie", "kept=1").header("set-cookie", "other=1")
        } else {
            echo(&request).status(302).header("location", "https://auth.test/")
        };
        std::future::ready(Ok::<_, Infallible>(response.body(String::new()).unwrap()))
    });
    let stream = TokioIo::new(listener.accept().await.unwrap().0);
    drop(listener);
    drop(hyper::server::conn::http1::Builder::new().serve_connection(stream, service).await);
}

#[tokio::test]
async fn forward_auth_decides_on_facts_that_the_client_cannot_forge() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = |backends: Value| {
        chain(json!([{"ForwardAuth": {
            "address": "http://auth.test/verify?a", "backends": backends, "trust_forward_header": true,
            "response_headers": ["remote-user", "remote-groups"], "response_cookies": ["kept"],
        }}]))
    };
    let (chain, down) = (config(json!([listener.local_addr().unwrap()])), config(json!([])));
    let tasks = tokio::task::LocalSet::new();
    drop(tasks.spawn_local(auth_server(listener)));
    let test = async {
        // A trusted proxy in front usually passes these on from its client.
        let forged = ["x-forwarded-uri", "x-forwarded-host", "x-forwarded-for", "x-original-url"];
        let behind_proxy = Context { is_trusted: true, ..context() };
        let put = request("PUT /a?b", &forged.map(|name| (name, "forged")));
        let refusal = chain.run(put, &behind_proxy, async |_| Response::default()).await;
        let got = forged.map(|name| text(refusal.headers(), &format!("got-{name}")));
        assert_eq!(got, ["/a?b", "a.test", "192.0.2.1", ""]);
        let shown = ["location", "got", "got-x-forwarded-method"];
        let response = send(&chain, "PUT /", &[], &shown).await;
        assert_eq!(response, "302 https://auth.test/|/verify?a|PUT");
        let headers = [("cookie", "a=1"), ("remote-groups", "admin"), ("remote_user", "root")];
        let shown = ["got-remote-user", "got-remote-groups", "got-remote_user", "set-cookie"];
        assert_eq!(send(&chain, "GET /", &headers, &shown).await, "200 ann|||kept=1");
        assert_eq!(send(&down, "GET /", &headers, &[]).await, "500");
    };
    tasks.run_until(test).await;
}

#[tokio::test]
async fn no_route_passes_on_the_credentials_of_the_login() {
    let cookies = ("cookie", "a=1; __Host-stead-session=s;__Host-stead-state=t; b=2");
    let headers = [cookies, ("x-stead-token", "t"), ("x-stead-user", "a"), ("x_stead_user", "a")];
    let shown = ["got-cookie", "got-x-stead-token", "got-x-stead-user", "got-x_stead_user"];
    assert_eq!(send(&chain(json!([])), "GET /", &headers, &shown).await, "200 a=1; b=2|||");
}

#[tokio::test]
async fn a_login_starts_only_for_a_named_host() {
    let login = |key: &str, host: &str| {
        let config = json!({"key": key, "authorities": [host], "ui_url": "https://ui.test", "has_ui_host": true});
        chain(json!([{"Login": config}]))
    };
    let browser = [("accept", "text/html")];
    let started = send(&login("k", "a.test"), "GET /", &browser, &["location"]).await;
    assert!(started.starts_with("302 https://ui.test/ui/login/site?ticket="), "{started}");
    assert_eq!(send(&login("k", "a.test"), "GET /", &[], &[]).await, "401");
    assert_eq!(send(&login("k", "b.test"), "GET /", &browser, &[]).await, "401");
    assert_eq!(send(&login("", "a.test"), "GET /", &browser, &[]).await, "503");
    let long = format!("GET /{}", "a".repeat(1_000));
    assert_eq!(send(&login("k", "a.test"), &long, &browser, &["location"]).await, "414");
    let forged = "GET /?stead_login_code=a.b";
    assert_eq!(send(&login("k", "a.test"), forged, &browser, &["set-cookie"]).await, "403");
}

#[tokio::test]
async fn a_preflight_is_answered_in_front_of_a_login_and_never_by_the_app() {
    let login = json!({"Login": {"key": "k"}});
    let cors = json!({"Headers": {"cors": {"origins": ["https://b.test"], "credentials": true}}});
    let (alone, with_cors) = (chain(json!([login])), chain(json!([login, cors])));
    let from = |origin| [("origin", origin), ("access-control-request-method", "PUT")];
    let (known, other) = (from("https://b.test"), from("https://c.test"));
    let shown = ["access-control-allow-origin", "access-control-allow-credentials", "got"];
    assert_eq!(send(&alone, "OPTIONS /", &known, &shown).await, "200 https://b.test||");
    assert_eq!(send(&with_cors, "OPTIONS /", &known, &shown).await, "200 https://b.test|true|");
    assert_eq!(send(&with_cors, "OPTIONS /", &other, &shown).await, "200 |true|");
    assert_eq!(send(&with_cors, "OPTIONS /", &[], &[]).await, "401");
    assert_eq!(send(&with_cors, "GET /", &known, &[]).await, "401");
}
