//! HTTP/3, with aioquic as the client.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::UdpSocket;
use std::path::Path;
use std::process::Stdio;

use serde_json::json;
use stead_proxy::Proxy;
use stead_routes::extensions::ExtendedTable;
use stead_routes::rule::Rule;
use stead_sys::command::command;
use stead_testkit::lab::{LAN, Namespace, PUBLIC, eventually, task, with_agent};
use stead_testkit::{conda_program, require_root};

use super::harness::{Client, route_of};
use super::pebble::{Process, await_listener};
use super::proxy::{await_exit, crash, other_binary};
use crate::STEAD;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/ingress/http3.py");
const CONFIG: &str = r#"
ingress {
  http3      = true
  access_log = true
  middleware "packed" {
    compress {}
  }
  middleware "strip" {
    strip_prefix { prefixes = ["/packed"] }
  }
  middleware "password" {
    basic_auth { users = ["m:$apr1$abc$PZF73YJz5hJ9yyI.7OP.R."] }
  }
  middleware "listed" {
    ip_allow_list { source_range = ["192.0.2.1"] }
  }
  middleware "moved" {
    redirect_regex {
      regex       = "moved"
      replacement = "here"
    }
  }
}
"#;
const GROUP: &str = r#"
network {
  port "app" { static = 9000 }
  port "down" {}
}
service {
  name     = "app"
  provider = "nomad"
  port     = "app"
  tags = [
    "ingress=app.internal",
    "ingress=app.internal/private private",
    "ingress=app.internal/packed middlewares=packed,strip",
    "ingress=app.internal/password middlewares=password",
    "ingress=app.internal/listed middlewares=listed",
    "ingress=app.internal/moved middlewares=moved",
  ]
}
service {
  name     = "down"
  provider = "nomad"
  port     = "down"
  tags     = ["ingress=down.internal/down"]
}
"#;

fn start_app(python: &Path, namespace: &Namespace, dir: &Path) -> Process {
    let mut app = command(python);
    app.args([SCRIPT, "serve"]);
    let app = Process::start(namespace, app, &dir.join("app.log"));
    await_listener(namespace, "127.0.0.1:9000".into());
    app
}

#[test]
fn http3_gets_the_same_answers_as_http2() {
    let Some(python) = conda_program("python-aioquic") else { return };
    with_agent(STEAD, CONFIG, move |node| {
        let other_program = UdpSocket::bind("0.0.0.0:443").unwrap();
        node.service("app", &format!("{GROUP}{}", task("t", "raw_exec", "", "", "sleep 600")));
        let _app = start_app(&python, &node.host, node.agent.dir());
        let client = Client { from: node.internet.clone(), address: PUBLIC };
        client.await_status("https://app.internal", "200");
        client.await_status("https://down.internal/down", "502");
        let is_advertised = || client.curl("-I https://app.internal").contains("alt-svc");
        assert!(!is_advertised());
        eventually("the status names the conflict", || {
            let route = route_of(&node.agent.api("/v1/ingress/status"), "app.internal");
            let warns = route["Warnings"].to_string().contains("port 443/udp is in use");
            (warns && route["Status"] == "ready").then_some(())
        });
        drop(other_program);
        node.agent.ok(&["operator", "api", "-X", "PUT", "/v1/agent/reload"]);
        eventually("HTTP/3 is advertised", || is_advertised().then_some(()));

        let script = format!("{} {SCRIPT}", python.display());
        node.internet.sh(&format!("{script} compare {PUBLIC} 403"));
        node.agent.kill();
        node.internet.sh(&format!("{script} streams {PUBLIC}"));
        node.agent.launch();
        node.neighbour.sh(&format!("{script} compare {LAN} 200"));
        eventually("the log has the protocol", || {
            node.agent.ok(&["ingress", "logs", "-json"]).contains("HTTP/3.0").then_some(())
        });

        node.reconfigure("http3      = true", "");
        eventually("the port is free", || UdpSocket::bind("0.0.0.0:443").ok());
        assert!(!is_advertised());
    });
}

/// Returns a table with a new certificate for `app.internal` and `name`.
fn table(name: &str) -> ExtendedTable {
    let names = vec!["app.internal".to_owned(), name.to_owned()];
    let issued = rcgen::generate_simple_self_signed(names.clone()).unwrap();
    let (chain, key) = (issued.cert.pem(), issued.signing_key.serialize_pem());
    let table = json!({
        "entry_points": [{"name": "websecure", "address": "[::]:443"}],
        "http": [{
            "name": "app", "entry_points": ["websecure"], "tls": true,
            "rule": Rule::PathPrefix("/".into()),
            "service": {"backends": [{"address": "127.0.0.1:9000", "alloc": "a"}]},
        }],
        "certificates": [{"names": names, "chain": chain, "key": key}],
        "extensions": {"udp_entry_points": [{
            "base": {"name": "websecure/http3", "address": "[::]:443"},
            "usage": {"Http3": {"advertised_port": 443}},
        }]},
    });
    serde_json::from_value(table).unwrap()
}

#[test]
fn a_stream_survives_new_certificates_agents_and_proxies() {
    let Some(python) = conda_program("python-aioquic").filter(|_| require_root()) else { return };
    let (namespace, dir) = (Namespace::new(), tempfile::tempdir().unwrap());
    let _app = start_app(&python, &namespace, dir.path());
    namespace.run(move || {
        let (runtime, home) = (stead_sys::tasks::runtime().unwrap(), dir.path().join("ingress"));
        let apply = |proxy: &Proxy, name: &str| {
            let ports = runtime.block_on(proxy.apply_extended(&table(name))).unwrap();
            assert!(ports.iter().all(|port| port.error.is_none()), "{ports:?}");
            runtime.block_on(proxy.status()).pid.unwrap()
        };
        let mut client = command(&python);
        client.args([SCRIPT, "steps"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut client = client.spawn().unwrap();
        let mut replies = BufReader::new(client.stdout.take().unwrap()).lines();
        let mut step = |line: &str, expected: &str| {
            writeln!(client.stdin.as_mut().unwrap(), "{line}").unwrap();
            assert_eq!(replies.next().unwrap().unwrap(), expected);
        };
        let old = apply(&Proxy::new(&home, STEAD), "one.internal");
        step("start", "started");
        assert_eq!(apply(&Proxy::new(&home, STEAD), "two.internal"), old);
        step("two.internal", "200");

        let upgraded = Proxy::new(&home, other_binary(dir.path()));
        let new = apply(&upgraded, "three.internal");
        step("three.internal", "200");
        assert_eq!(runtime.block_on(upgraded.status()).draining, [old]);
        step("finish", "True");
        await_exit(old);

        step("start", "started");
        step("move", "True");
        step("finish", "True");

        step("start", "started");
        crash(new);
        apply(&upgraded, "four.internal");
        step("reset", "reset");
        step("four.internal", "200");
        runtime.block_on(upgraded.stop());
        assert!(client.wait().unwrap().success());
        assert_eq!(std::fs::read_to_string(home.join("proxy.stderr")).unwrap(), "");
    });
}
