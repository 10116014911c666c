//! Certificates from Pebble, the local CA and the operator, as a TLS client sees them.

use std::path::Path;

use serde_json::Value;
use stead_testkit::lab::{Isolated, PUBLIC, eventually, task, with_agent};

use super::pebble::Pebble;
use crate::STEAD;

/// Adds `text` to the agent's configuration, and reloads it.
pub(super) fn configure(it: &Isolated, text: &str) {
    let path = it.agent.dir().join("agent.hcl");
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap() + text).unwrap();
    let reloaded = it.agent.as_root(&["operator", "api", "-X", "PUT", "/v1/agent/reload"]);
    assert!(reloaded.status.success(), "{reloaded:?}");
}

/// Submits a job with a route for each host. It needs no instance to get certificates.
pub(super) fn route(it: &Isolated, job: &str, hosts: &[&str]) {
    let service = format!(
        "service {{\nname = {job:?}\nprovider = \"nomad\"\nport = \"http\"\n\
         tags = [\"ingress={}\"]\n}}\n",
        hosts.join(",")
    );
    let task = task("t", "raw_exec", "", "", "true");
    let network = "network {\nport \"http\" {}\n}\n";
    it.submit(job, "service", &format!("count = 0\n{network}{service}{task}"));
}

/// Waits until the listed certificate called `name` meets `condition`.
pub(super) fn await_entry(it: &Isolated, name: &str, condition: impl Fn(&Value) -> bool) -> Value {
    let mut last = Value::Null;
    eventually(&format!("the certificate for {name} is as expected"), || {
        let list = it.agent.api("/v1/ingress/certificates");
        let entry = list.as_array()?.iter().find(|entry| entry["Name"] == name)?;
        if *entry != last {
            println!("{entry}");
            last = entry.clone();
        }
        condition(entry).then(|| entry.clone())
    })
}

pub(super) fn await_valid(it: &Isolated, name: &str) -> Value {
    await_entry(it, name, |entry| entry["Status"] == "valid")
}

pub(super) fn await_failure(it: &Isolated, name: &str, text: &str) -> Value {
    await_entry(it, name, |entry| entry["Explanation"].as_str().unwrap().contains(text))
}

/// Waits until a client on the internet that trusts only `root` accepts the certificate for `host`.
pub(super) fn await_trusted(it: &Isolated, host: &str, root: &Path) {
    let curl = format!(
        "curl -sS -m 5 -o /dev/null --resolve {host}:443:{PUBLIC} --cacert {} https://{host}/ \
         && echo trusted; true",
        root.display()
    );
    eventually(&format!("{host} has a certificate from {}", root.display()), || {
        it.internet.sh(&curl).contains("trusted").then_some(())
    });
}

fn error_of(it: &Isolated, args: &[&str]) -> String {
    let output = it.agent.cli(args);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn certificates_are_ordered_explained_renewed_and_replaced() {
    with_agent(STEAD, "", |it| {
        let Some(pebble) = Pebble::start(&it.host, "127.0.0.1", PUBLIC) else { return };
        configure(it, &pebble.agent_config());
        pebble.resolve("moved.example.com", &["203.0.113.1"]);
        route(it, "web", &["a.example.com", "moved.example.com", "blocked.example.com", "nas.lan"]);
        let first = await_valid(it, "a.example.com");
        await_trusted(it, "a.example.com", &pebble.root_file());
        await_failure(it, "blocked.example.com", "does not issue certificates for this name");
        await_failure(it, "moved.example.com", "resolves to another address (203.0.113.1)");
        assert!(it.agent.ok(&["ingress", "status"]).contains("resolves to another address"));
        assert_eq!(pebble.orders(), 3, "one for a, and one per challenge for moved");
        assert_eq!(it.agent.log().matches("registered an ACME account").count(), 1);

        // Only the leader's next check of DNS can end the backoff.
        pebble.resolve("moved.example.com", &[PUBLIC]);
        own_and_local_certificates(it);
        await_valid(it, "moved.example.com");

        // A restart requests the renewal window, but keeps the certificates and the backoff.
        pebble.suggest_renewal();
        it.agent.ok(&["ingress", "cert", "renew", "-if-due", "a.example.com"]);
        await_entry(it, "a.example.com", |entry| entry["Serial"] != first["Serial"]);
        assert_eq!((pebble.orders(), pebble.replacements()), (5, 1));
        let moved = await_valid(it, "moved.example.com");
        let refused = error_of(it, &["ingress", "cert", "renew", "blocked.example.com"]);
        assert!(refused.contains("local_domains"), "{refused}");
        let blocked = await_failure(it, "blocked.example.com", "does not issue");
        it.agent.terminate();
        it.agent.launch();
        await_entry(it, "moved.example.com", |entry| entry["Serial"] != moved["Serial"]);
        assert_eq!((pebble.orders(), pebble.replacements()), (6, 2));
        assert_eq!(await_failure(it, "blocked.example.com", ""), blocked);

        // The CA cannot reach port 80 any more.
        configure(it, "ingress {\nentry_point \"web\" {\naddress = \":8080\"\n}\n}\n");
        let renewed = it.agent.ok(&["ingress", "cert", "renew", "a.example.com"]);
        assert!(renewed.contains("Obtained a certificate from Pebble"), "{renewed}");
        let log = it.agent.log();
        assert!(log.contains("port 80 is not reachable") && log.contains("tls-alpn-01"), "{log}");
        assert!(!log.contains("PRIVATE KEY"));
        assert!(error_of(it, &["ingress", "cert", "renew", "b.example.com"]).contains("no route"));
        a_snapshot_carries_the_certificates(it, &pebble);
    });
}

/// Restores a snapshot on a host in another network, which cannot reach Pebble.
fn a_snapshot_carries_the_certificates(it: &Isolated, pebble: &Pebble) {
    let dir = it.agent.dir().to_owned();
    let passphrase = it.agent.job("passphrase", "a long walk\n");
    let file = dir.join("backup.snap").display().to_string();
    it.agent.ok(&["operator", "snapshot", "save", "-passphrase-file", &passphrase, &file]);
    assert!(!it.host.sh(&format!("gzip -dc <{file} | tr -cd '[:print:]'")).contains("PRIVATE KEY"));
    let serial = await_valid(it, "a.example.com")["Serial"].clone();
    let (config, root) = (pebble.agent_config(), pebble.root_file());
    with_agent(STEAD, "", move |new| {
        configure(new, &config);
        new.agent.ok(&["operator", "snapshot", "restore", "-passphrase-file", &passphrase, &file]);
        assert_eq!(await_valid(new, "a.example.com")["Serial"], serial);
        await_trusted(new, "a.example.com", &root);
        let local = std::fs::read_to_string(dir.join("local.pem")).unwrap();
        assert_eq!(new.agent.ok(&["ingress", "ca"]), local);
    });
}

fn own_and_local_certificates(it: &Isolated) {
    let dir = it.agent.dir();
    std::fs::write(dir.join("local.pem"), it.agent.ok(&["ingress", "ca"])).unwrap();
    assert_eq!(await_valid(it, "nas.lan")["Source"], "local");
    await_trusted(it, "nas.lan", &dir.join("local.pem"));

    it.host.sh(&format!(
        "cd {}; openssl genpkey -algorithm ed25519 -out other.key
         openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 \
         -subj /CN=own -addext subjectAltName=DNS:nas.lan -keyout own.key -out own.pem",
        dir.display()
    ));
    let mismatch = error_of(it, &["ingress", "cert", "add", "own.pem", "other.key"]);
    assert!(mismatch.contains("the key does not belong to the certificate"), "{mismatch}");
    it.agent.ok(&["ingress", "cert", "add", "own.pem", "own.key"]);
    await_trusted(it, "nas.lan", &dir.join("own.pem"));
    let key = std::fs::read_to_string(dir.join("own.key")).unwrap();
    let line = key.lines().nth(2).unwrap();
    let found = it.host.sh(&format!("cd {}; grep -rlFs -e {line} . || true", dir.display()));
    assert_eq!(found.trim(), "./own.key", "the agent and the proxy store no plain key");
    let list = it.agent.ok(&["ingress", "cert", "list", "-json"]);
    assert!(list.contains("\"own\"") && !list.contains("BEGIN"), "{list}");
    it.agent.ok(&["ingress", "cert", "delete", "nas.lan"]);
    await_trusted(it, "nas.lan", &dir.join("local.pem"));
}
