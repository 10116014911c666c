//! Tests of `stead node remove` in a cluster with the built-in CA.

use std::fs;

use rcgen::{CertificateParams, DnType, Issuer, KeyPair};
use stead_testkit::lab::{Agent, Lan, client_of, eventually};

use crate::STEAD;

const REFUSAL: &str = "was removed from the cluster";

/// Replaces the client's certificate with one for the same key that is due for renewal.
fn age_certificate(server: &Agent, client: &Agent) {
    let key = |agent: &Agent, name: &str| {
        KeyPair::from_pem(&fs::read_to_string(agent.dir().join("data/tls").join(name)).unwrap())
            .unwrap()
    };
    let mut authority = CertificateParams::new(Vec::new()).unwrap();
    authority.distinguished_name.push(DnType::CommonName, "stead cluster");
    let issuer = Issuer::new(authority, key(server, "ca-key.pem"));
    let mut params = CertificateParams::new(vec!["client.global.nomad".to_owned()]).unwrap();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap();
    params.not_after = rcgen::date_time_ymd(1970, 1, 31) + now;
    let certificate = params.signed_by(&key(client, "key.pem"), &issuer).unwrap();
    fs::write(client.dir().join("data/tls/cert.pem"), certificate.pem()).unwrap();
}

#[test]
fn a_removed_node_stays_out_under_any_id_until_that_is_undone() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let (mut server, mut client) = (lan.agent("server", ""), lan.agent("client", ""));
    server.configure("tls {\nrpc = true\n}\n", "server {\nenabled = true\n}");
    server.spawn();
    server.wait_for_leader();
    client.configure("", &client_of(&server.ip));
    client.spawn_with(&["-join-token", server.ok(&["operator", "join-token", "-client"]).trim()]);
    server.wait_for_nodes("ready", 1);
    client.terminate();
    age_certificate(&server, &client);
    client.spawn();
    client.wait_for_log(&["renewed this agent's certificate"]);

    let id = server.api("/v1/nodes")[0]["ID"].as_str().unwrap().to_owned();
    server.fails(&["node", "remove", &id], "-yes");
    let name = server.api("/v1/nodes")[0]["Name"].as_str().unwrap().to_owned();
    let removed = server.cli(&["node", "remove", "-yes", &name]);
    let notes = String::from_utf8_lossy(&removed.stderr);
    assert!(removed.status.success() && !notes.contains("stays valid"), "{notes}");
    client.wait_for_log(&[REFUSAL]);

    // With a new node ID, the certificate is still refused.
    client.terminate();
    fs::remove_dir_all(client.dir().join("data/client")).unwrap();
    let before = client.log().len();
    client.spawn();
    eventually("the client is refused", || client.log()[before..].contains(REFUSAL).then_some(()));
    assert_eq!(server.api("/v1/nodes"), serde_json::json!([]));

    let unknown = server.cli(&["node", "remove", "-undo", "x"]);
    assert!(String::from_utf8_lossy(&unknown.stderr).contains(&id));
    server.ok(&["node", "remove", "-undo", &id]);
    server.wait_for_nodes("ready", 1);
}
