//! The limits of another region's access, and joins that must be refused.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::json;
use stead_testkit::lab::{Agent, Lan, TestCa};

use super::{SERVER, fails, ok, server_with_shared_ca, until_ok, wait_for_regions};
use crate::STEAD;

/// Sends an RPC to the server of region `global` with the certificate of `from`, and returns the
/// body of the response.
fn call(from: &Agent, alpn: &str, path: &str) -> String {
    let file = |name: &str| from.dir().join("tls").join(name);
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(file("ca.pem")).unwrap()).unwrap();
    let chain = vec![CertificateDer::from_pem_file(file("cert.pem")).unwrap()];
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(file("key.pem")).unwrap())
        .unwrap();
    config.alpn_protocols = vec![alpn.into()];
    let exchange = async {
        let stream = tokio::net::TcpStream::connect("10.88.0.1:4647").await.unwrap();
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        let stream = connector.connect("server.global.nomad".try_into().unwrap(), stream);
        let stream = TokioIo::new(stream.await.unwrap());
        let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream);
        let (mut sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        let request = http::Request::post(format!("https://server{path}"));
        let response = sender.send_request(request.body(Full::new(Bytes::from("null"))).unwrap());
        response.await.unwrap().into_body().collect().await.unwrap().to_bytes()
    };
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    String::from_utf8(from.on(|| runtime().block_on(exchange)).to_vec()).unwrap()
}

#[test]
fn another_region_reaches_only_the_calls_of_the_federation() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let home = server_with_shared_ca(&lan, "global", SERVER);
    let eu = server_with_shared_ca(&lan, "eu", &format!("acl {{\n  enabled = true\n}}\n{SERVER}"));
    let mut namesake = server_with_shared_ca(&lan, "global", SERVER);
    for agent in [&home, &eu, &namesake] {
        until_ok(agent, "job status");
    }
    fails(&namesake, "server join 10.88.0.1", "already belongs to a cluster");
    fails(&namesake, "server join 10.88.0.1", "both servers are in a region named `global`");
    assert!(call(&eu, "stead-region", "/region/directory").contains("does not trust"));

    ok(&eu, "server join 10.88.0.1");
    wait_for_regions(&home, &["eu", "global"]);
    assert!(call(&eu, "stead-region", "/region/directory").contains("10.88.0.1:4647"));
    for path in ["/raft/vote", "/founding/who", "/node/register", "/renew", "/federation/store"] {
        assert!(call(&eu, "stead-region", path).contains("unknown RPC"), "{path}");
        assert!(call(&eu, "h2", path).contains("expected `client.global.nomad`"), "{path}");
    }
    let token = "/v1/operator/join-token?region=global";
    assert!(call(&eu, "stead-region", token).starts_with("Permission denied"));
    // Anyone can reach the API of a region with ACLs, and must not gain a region without them.
    fails(&eu, "operator api /v1/jobs?region=global", "403");
    fails(&home, "job status -region eu", "Permission denied");

    // The names in a certificate from another CA count for nothing.
    namesake.kill();
    let (dir, stranger) = (namesake.dir().join("tls"), TestCa::new());
    for name in ["server.global.nomad", "server.eu.nomad"] {
        stranger.certify_trusting(&dir, name, &lan.authority);
        for path in ["/region/directory", "/founding/who", "/v1/jobs?region=global"] {
            assert!(call(&namesake, "stead-region", path).contains("does not trust"), "{path}");
        }
    }
    let tls = stranger.certify_trusting(&dir, "server.us.nomad", &lan.authority);
    namesake.configure(&tls, &format!("region = \"us\"\n{SERVER}"));
    namesake.spawn();
    until_ok(&namesake, "job status");
    fails(&namesake, "server join 10.88.0.1", "no trusted certificate");

    // A region that the other one cannot dial would be half federated.
    namesake.kill();
    let tls = lan.authority.certify(&dir, "server.us.nomad");
    namesake.configure(
        &tls,
        &format!("region = \"us\"\nadvertise {{\n  rpc = \"10.88.0.3:1\"\n}}\n{SERVER}"),
    );
    namesake.spawn();
    until_ok(&namesake, "job status");
    fails(&namesake, "server join 10.88.0.1", "failed to connect back");
    assert_eq!(home.api("/v1/regions?all"), json!(["eu", "global"]));
}
