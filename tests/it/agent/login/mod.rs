//! Tests of login with JWTs, OIDC and one-time tokens, through the HTTP API, the CLI and the web UI
//! of real agents.

mod commands;
mod jwt;
mod link;
mod oidc;
mod one_time;
pub(crate) mod provider;
mod session;

use std::process::Command;

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, Lan, eventually};

const ACL: &str = "acl {\n  enabled = true\n}\n";

/// An HTTP response.
#[derive(Debug)]
struct Response {
    status: u16,
    text: String,
}

impl Response {
    #[track_caller]
    fn json(&self) -> Value {
        assert_eq!(self.status, 200, "{}", self.text);
        serde_json::from_str(&self.text).unwrap_or_default()
    }

    #[track_caller]
    fn assert_page(&self, text: &str) {
        self.assert_error(200, text);
    }

    #[track_caller]
    fn assert_error(&self, status: u16, text: &str) {
        assert!(self.status == status && self.text.contains(text), "expected {text:?}: {self:?}");
    }
}

/// Sends `request`, such as `PUT acl/login`, to the API of `agent`. `options` are curl's.
fn send(agent: &Agent, options: &[&str], request: &str, body: &Value) -> Response {
    let (method, path) = request.split_once(' ').unwrap();
    let mut curl = Command::new("curl");
    curl.args(["-s", "--noproxy", "*", "-m", "30", "-w", "\n%{http_code}", "-X", method]);
    curl.args(options).arg(format!("http://127.0.0.1:4646/v1/{path}"));
    if !body.is_null() {
        curl.args(["--data-binary", &body.to_string()]);
    }
    let output = String::from_utf8(agent.on(|| curl.output().unwrap()).stdout).unwrap();
    let (text, status) = output.rsplit_once('\n').unwrap();
    Response { status: status.parse().unwrap(), text: text.to_owned() }
}

fn anonymous(agent: &Agent, request: &str, body: &Value) -> Response {
    send(agent, &[], request, body)
}

/// Sends a request without a body, authenticated with the `SecretID` of `token`.
fn with_token(agent: &Agent, token: &Value, request: &str) -> Response {
    let header = format!("X-Nomad-Token: {}", token["SecretID"].as_str().unwrap());
    send(agent, &["-H", &header], request, &Value::Null)
}

fn socket(agent: &Agent) -> String {
    agent.dir().join("data/api.sock").display().to_string()
}

fn as_root(agent: &Agent, request: &str, body: &Value) -> Response {
    send(agent, &["--unix-socket", &socket(agent)], request, body)
}

fn get(agent: &Agent, path: &str) -> Value {
    as_root(agent, &format!("GET {path}"), &Value::Null).json()
}

/// Runs `stead operator` over the admin socket.
fn operator(agent: &Agent, args: &[&str]) {
    let mut command = agent.command(&[&["operator"], args].concat());
    command.env("STEAD_ADDR", format!("unix://{}", socket(agent)));
    let output = agent.on(|| command.output().unwrap());
    assert!(output.status.success(), "{output:?}");
}

fn wait_for_leader(agent: &Agent) {
    eventually("there is a leader", || agent.try_api_as_root("/v1/acl/policies"));
}

/// Starts a server with ACLs and the policy `staff`, which can read jobs.
fn server(lan: &Lan) -> Agent {
    let mut server = lan.agent("server", &format!("server {{\n  enabled = true\n}}\n{ACL}"));
    server.spawn();
    wait_for_leader(&server);
    let policy = json!({ "Name": "staff", "Rules": "namespace \"*\" { policy = \"read\" }" });
    as_root(&server, "PUT acl/policy/staff", &policy).json();
    server
}

/// Creates or replaces the auth method `sso`, and returns it.
fn put_method(agent: &Agent, kind: &str, config: &Value) -> Value {
    let method = json!({
        "Name": "sso",
        "Type": kind,
        "TokenLocality": "local",
        "TokenNameFormat": "${auth_method_name}-${value.user}",
        "MaxTokenTTL": "1h",
        "Config": merged(config, &json!({
            "ClaimMappings": { "sub": "user" },
            "ListClaimMappings": { "groups": "groups" },
        })),
    });
    as_root(agent, "PUT acl/auth-method", &method).json()
}

/// Adds a binding rule to the method `sso`.
fn put_rule(agent: &Agent, selector: &str, kind: &str, name: &str) {
    let rule =
        json!({ "AuthMethod": "sso", "Selector": selector, "BindType": kind, "BindName": name });
    as_root(agent, "PUT acl/binding-rule", &rule).json();
}

/// Returns the object `base` with the fields of `changes`.
fn merged(base: &Value, changes: &Value) -> Value {
    let mut merged = base.as_object().unwrap().clone();
    merged.extend(changes.as_object().unwrap().clone());
    merged.into()
}
