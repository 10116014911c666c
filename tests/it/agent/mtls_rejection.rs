//! Tests of mutual TLS failures. Both ends must log the reason.

use stead_testkit::lab::{Lan, TestCa, client_of};

use crate::STEAD;

#[test]
fn client_from_another_ca_is_rejected_with_a_reason() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let server = lan.server();
    let mut client = lan.agent("client", "");
    let (dir, join) = (client.dir().join("tls"), client_of(&server.ip));

    // The client trusts only the other CA, so it rejects the server.
    let stranger = TestCa::new();
    client.configure(&stranger.certify(&dir, "client.global.nomad"), &join);
    client.spawn();
    client.wait_for_log(&[
        "server at 10.88.0.1:4647",
        "its certificate was not issued by this agent's CA",
        "ca.pem",
    ]);
    client.kill();

    // The client trusts the server, but the server rejects the client.
    let tls = stranger.certify_trusting(&dir, "client.global.nomad", &lan.authority);
    client.configure(&tls, &join);
    client.spawn();
    client.wait_for_log(&[
        "server at 10.88.0.1:4647",
        "it rejected this agent's certificate",
        "cert.pem",
    ]);
    server.wait_for_log(&["rpc connection rejected", &client.ip, "not issued by this agent's CA"]);
    server.wait_for_nodes("ready", 0);
}

#[test]
fn certificate_with_the_wrong_name_is_rejected() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let server = lan.server();
    let mut client = lan.agent("client", "");
    let (dir, join) = (client.dir().join("tls"), client_of(&server.ip));

    client.configure(&lan.authority.certify(&dir, "web.example.org"), &join);
    client.spawn();
    let log = client.wait_for_failure();
    assert!(log.contains("for `web.example.org`") && log.contains("client.global.nomad"), "{log}");

    let region = format!("region = \"mars\"\n{join}");
    client.configure(&lan.authority.certify(&dir, "client.mars.nomad"), &region);
    client.spawn();
    client
        .wait_for_log(&["for `server.global.nomad`", "expected `server.mars.nomad` for a server"]);
    client.kill();

    let mut second = lan.agent("client", "server {\n  enabled = true\n}");
    second.spawn();
    let log = second.wait_for_failure();
    assert!(
        log.contains("is for `client.global.nomad`") && log.contains("server.global.nomad"),
        "{log}"
    );
    server.wait_for_nodes("ready", 0);
}

#[test]
fn client_without_servers_or_certificates_explains_the_fix() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut client = lan.agent("client", "client {\n  enabled = true\n}");
    client.spawn();
    let log = client.wait_for_failure();
    assert!(log.contains("servers = [\"host:4647\"]"), "{log}");
    client.configure("", &client_of("10.88.0.9"));
    client.spawn();
    let log = client.wait_for_failure();
    assert!(log.contains("stead operator join-token"), "{log}");
}
