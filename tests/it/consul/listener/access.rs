//! Who can reach the listener, and who can write through it.

use stead_testkit::lab::{GATEWAY, Isolated, LAN, PUBLIC, page, task, with_agent};

use super::{ENABLED, curl, get, send};
use crate::STEAD;

#[test]
fn listener_is_private_and_writes_need_a_token() {
    with_agent(STEAD, ENABLED, |test| {
        assert_eq!(send("PUT", "kv/greeting", "hello").body, "true");
        check_peers(test);
        let node = test.agent.api("/v1/nodes")[0]["ID"].as_str().unwrap().to_owned();
        let node = test.agent.api(&format!("/v1/node/{node}"));
        assert_eq!(node["ReservedResources"]["Networks"]["ReservedHostPorts"], "8500");
        test.agent.ok(&["var", "put", "nomad/vault/secret/db", "password=hidden"]);
        test.agent.ok(&["var", "put", "nomad/jobs/app", "password=hidden"]);
        assert_eq!(get("kv/?keys").body, r#"["greeting"]"#);
        assert_eq!(get("kv/..%2Fvault%2Fsecret%2Fdb").status, 404);
        test.reconfigure("enabled = false", "enabled = true");
        check_tokens(test);
    });
}

fn check_peers(test: &Isolated) {
    let url = |host: &str| format!("http://{host}:8500/v1/kv/greeting?raw");
    let hosts = [LAN, PUBLIC, GATEWAY, "172.17.0.1", "consul.service.consul"];
    let script = hosts.map(|host| format!("wget -Y off -qO- '{}'", url(host))).join(" && ");
    let group =
        format!("network {{\nmode = \"bridge\"\n}}\n{}", task("t", "docker", "", "", &script));
    assert_eq!(test.batch("reader", &group), Ok("hello".repeat(hosts.len())));
    for host in ["127.0.0.1", "[::1]", LAN, PUBLIC] {
        assert_eq!(curl(&url(host), &[]).body, "hello", "{host}");
    }
    let path = |host: &str| format!("{host}:8500/v1/kv/greeting?raw&");
    let from = |peer, host: &str| page(peer, &format!("'{}'", path(host)));
    assert_eq!(from(&test.neighbour, LAN).as_deref(), Some("hello"));
    assert_eq!(from(&test.neighbour, PUBLIC), None);
    for host in [PUBLIC, LAN] {
        let line =
            format!("curl -qs --noproxy '*' -m 0.5 -w '%{{num_connects}}' {} || true", url(host));
        assert_eq!(test.internet.sh(&line), "0", "the port looks closed at {host}");
    }
    let write = test.neighbour.run(move || curl(&url(LAN), &["-X", "PUT", "-d", "x"]));
    assert!(write.status == 403 && write.body.contains("ACLs are disabled"), "{write:?}");
    for header in ["Host: attacker.example:8500", "Origin: http://attacker.example"] {
        assert_eq!(curl(&url(LAN), &["-H", header]).status, 403, "{header}");
    }
}

fn check_tokens(test: &Isolated) {
    let as_root = |args: &[&str]| {
        let out = test.agent.as_root(args);
        assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
        String::from_utf8(out.stdout).unwrap()
    };
    let rules = "namespace \"default\" {\nvariables {\npath \"nomad/consul/app/*\" {\n\
                 capabilities = [\"write\", \"destroy\"]\n}\n}\n}\n";
    as_root(&["acl", "policy", "apply", "app", &test.agent.job("app.hcl", rules)]);
    let token = as_root(&["acl", "token", "create", "-policy", "app", "-t", "{{.SecretID}}"]);
    let write = |method: &str, path: &str, token: &str| {
        let header = format!("X-Consul-Token: {}", token.trim());
        let url = format!("http://{LAN}:8500/v1/{path}");
        curl(&url, &["-X", method, "-H", &header, "-d", r#"{"Node": "n", "Address": "a"}"#]).status
    };
    assert_eq!(get("kv/greeting?raw").body, "hello");
    for (method, path, token, status) in [
        ("PUT", "kv/app/a", "", 403),
        ("PUT", "kv/app/a", "00000000-0000-4000-8000-000000000000", 403),
        ("PUT", "kv/app/a", token.as_str(), 200),
        ("PUT", "kv/greeting", &token, 403),
        ("PUT", "catalog/register", &token, 403),
        ("DELETE", "kv/?recurse", &token, 403),
        ("DELETE", "kv/app/?recurse", &token, 200),
    ] {
        assert_eq!(write(method, path, token), status, "{method} {path}");
    }
    assert_eq!(get("kv/?keys").body, r#"["greeting"]"#);
    assert_eq!(test.agent.ok(&["consul", "kv", "export"]).trim(), "[]");
}
