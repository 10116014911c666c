//! Login with JWTs that Node signs.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::fd::AsRawFd as _;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use nix::sys::socket::{Shutdown, shutdown};
use serde_json::{Value, json};
use stead_testkit::lab::{Agent, Lan, eventually};
use stead_testkit::require_program;

use super::provider::source;
use super::{Response, anonymous, as_root, get, merged, put_method, put_rule, send, server};
use crate::STEAD;

const ALGORITHMS: [&str; 9] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"];

fn now() -> i64 {
    stead_sys::clock::unix_nanos() / 1_000_000_000
}

/// Describes a JWT for `sign.mjs`. Its claims are valid, except for `changes`.
pub(super) fn token(alg: &str, key: &str, changes: &Value) -> Value {
    let claims = json!({ "iss": "ci", "aud": "stead", "sub": "Staff", "iat": now() - 600, "exp": now() + 600 });
    json!({ "alg": alg, "key": key, "claims": merged(&claims, changes) })
}

pub(super) fn sign(tokens: &Value) -> Value {
    let output = Command::new("node").arg(source("sign.mjs")).arg(tokens.to_string()).output();
    serde_json::from_slice(&output.unwrap().stdout).unwrap()
}

fn log_in(agent: &Agent, signed: &Value) -> Response {
    let request = json!({ "AuthMethodName": "sso", "LoginToken": signed["jwt"] });
    anonymous(agent, "PUT acl/login", &request)
}

/// Serves one document and counts the requests.
struct KeyServer {
    listener: TcpListener,
    state: Arc<Mutex<(String, u64)>>,
}

impl KeyServer {
    /// Starts the server on the host of `agent`.
    fn start(agent: &Agent) -> Self {
        let listener = agent.on(|| TcpListener::bind("127.0.0.1:0").unwrap());
        let server = Self { listener: listener.try_clone().unwrap(), state: Arc::default() };
        let state = Arc::clone(&server.state);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().map_while(Result::ok) {
                let head = BufReader::new(&stream).lines().map_while(Result::ok);
                head.take_while(|line| !line.is_empty()).for_each(drop);
                let (body, requests) = &mut *state.lock().unwrap();
                *requests += 1;
                write!(stream, "HTTP/1.0 200 OK\r\n\r\n{body}").unwrap_or_default();
            }
        });
        server
    }

    fn url(&self) -> String {
        format!("http://{}/keys", self.listener.local_addr().unwrap())
    }

    fn publish(&self, keys: &[&Value]) {
        self.state.lock().unwrap().0 = json!({ "keys": keys }).to_string();
    }

    fn requests(&self) -> u64 {
        self.state.lock().unwrap().1
    }
}

impl Drop for KeyServer {
    fn drop(&mut self) {
        // Fails the thread's `accept`.
        shutdown(self.listener.as_raw_fd(), Shutdown::Both).unwrap_or_default();
    }
}

#[test]
fn every_algorithm_works_with_static_keys_and_a_key_set() {
    let Some(lan) = Lan::new(STEAD).filter(|_| require_program("node")) else { return };
    let agent = &server(&lan);
    let request = |alg: &str| {
        let key = if alg.starts_with('E') { alg } else { "rsa" };
        (alg.to_owned(), token(alg, key, &json!({})))
    };
    let signed = sign(&ALGORITHMS.into_iter().map(request).collect());
    let keys = KeyServer::start(agent);
    keys.publish(&ALGORITHMS.map(|alg| &signed[alg]["jwk"]));
    let pems = ALGORITHMS.map(|alg| &signed[alg]["pem"]);
    for source in [json!({ "JWTValidationPubKeys": pems }), json!({ "JWKSURL": keys.url() })] {
        put_method(agent, "JWT", &merged(&source, &json!({ "SigningAlgs": ALGORITHMS })));
        put_rule(agent, "", "policy", "${value.user}");
        for alg in ALGORITHMS {
            let response = log_in(agent, &signed[alg]);
            assert!(response.text.contains("\"Policies\":[\"staff\"]"), "{alg}: {response:?}");
        }
    }
    assert_eq!(keys.requests(), 1);
}

#[test]
fn invalid_tokens_are_refused_without_a_write() {
    let Some(lan) = Lan::new(STEAD).filter(|_| require_program("node")) else { return };
    let agent = &server(&lan);
    let rs256 = |changes: Value| token("RS256", "rsa", &changes);
    // Each name is a part of the expected error.
    let mut signed = sign(&json!({
        "valid": rs256(json!({ "aud": ["other", "stead"] })),
        "unbound": rs256(json!({ "sub": "guest" })),
        "invalid audience": rs256(json!({ "aud": "other" })),
        "audience claim does not match": rs256(json!({ "aud": null })),
        "invalid JWT issuer: other": rs256(json!({ "iss": "other" })),
        "token is expired": rs256(json!({ "exp": now() - 120 })),
        "token not yet valid": rs256(json!({ "nbf": now() + 300 })),
        "verifies the signature": token("RS256", "other", &json!({})),
        "PS256 is not in": token("PS256", "rsa", &json!({})),
        "HS256 is not in": token("HS256", "rsa", &json!({})),
        "unsupported algorithm": token("none", "rsa", &json!({})),
    }));
    let signed = signed.as_object_mut().unwrap();
    let (valid, unbound) = (signed.remove("valid").unwrap(), signed.remove("unbound").unwrap());
    let config = json!({
        "JWTValidationPubKeys": [valid["pem"]], "BoundAudiences": ["stead"], "BoundIssuer": ["ci"],
    });
    put_method(agent, "JWT", &config);
    let role = json!({ "Name": "staff", "Policies": [{ "Name": "staff" }] });
    as_root(agent, "PUT acl/role", &role).json();
    put_rule(agent, "", "role", "${value.user}");
    for (error, token) in &*signed {
        log_in(agent, token).assert_error(401, error);
    }
    log_in(agent, &unbound).assert_error(400, "no role or policy bindings matched");
    assert_eq!(get(agent, "acl/tokens"), json!([]));

    // A token that has expired does not prevent the next login.
    let stale = ["-H", "X-Nomad-Token: stale"];
    assert_eq!(send(agent, &stale, "GET acl/auth-methods", &Value::Null).json()[0]["Name"], "sso");
    let request = json!({ "AuthMethodName": "sso", "LoginToken": valid["jwt"] });
    assert_eq!(send(agent, &stale, "PUT acl/login", &request).json()["Roles"][0]["Name"], "staff");
}

#[test]
fn key_set_is_refetched_after_a_rotation_at_a_limited_rate() {
    let Some(lan) = Lan::new(STEAD).filter(|_| require_program("node")) else { return };
    let agent = &server(&lan);
    let [old, new] = ["old", "new"].map(|key| token("ES256", key, &json!({})));
    let signed = sign(&json!({ "old": old, "new": new }));
    let keys = KeyServer::start(agent);
    keys.publish(&[&signed["old"]["jwk"]]);
    let config = json!({ "JWKSURL": keys.url(), "SigningAlgs": ["ES256"] });
    put_method(agent, "JWT", &config);
    put_rule(agent, "", "policy", "staff");
    let started = Instant::now();
    log_in(agent, &signed["old"]).json();
    for _ in 0..10 {
        log_in(agent, &signed["new"]).assert_error(401, "verifies the signature");
    }
    keys.publish(&[&signed["new"]["jwk"]]);
    let is_accepted = || log_in(agent, &signed["new"]).status == 200;
    eventually("the new key is accepted", || is_accepted().then_some(()));
    log_in(agent, &signed["old"]).assert_error(401, "verifies the signature");
    assert!(keys.requests() <= 1 + started.elapsed().as_secs() / 2, "{}", keys.requests());

    // An update of the method empties the cache.
    keys.publish(&[&signed["new"]["jwk"], &"x".repeat(1 << 20).into()]);
    put_method(agent, "JWT", &config);
    log_in(agent, &signed["new"]).assert_error(500, "the response is longer than 1048576 bytes");
}
