//! Upgrades, TLS, challenges and TCP routes.

use std::io::{self, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, HandshakeKind, ServerConnection, StreamOwned};
use stead_routes::rule::Rule;
use stead_routes::table::{Backend, Challenge, HttpRoute, KeyPair, Protocol, TcpRoute, TcpTls};
use stead_sys::insecure_tls::NoCertVerifier;

use super::harness::{Harness, code, echo, instance, is_closed, message, respond, route, until};

type Tls = StreamOwned<ClientConnection, TcpStream>;

fn key_pair(name: &str) -> KeyPair {
    let issued = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    let (chain, key) = (issued.cert.pem(), issued.signing_key.serialize_pem());
    KeyPair { names: vec![name.into()], chain, key }
}

fn der(pair: &KeyPair) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(pair.chain.as_bytes()).unwrap()
}

fn client(alpn: &str) -> Arc<ClientConfig> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(NoCertVerifier(provider)))
        .with_no_client_auth();
    config.alpn_protocols = vec![alpn.into()];
    Arc::new(config)
}

fn handshake(mut socket: TcpStream, config: &Arc<ClientConfig>, name: &str) -> io::Result<Tls> {
    let name = name.to_owned().try_into().unwrap();
    let mut connection = ClientConnection::new(Arc::clone(config), name).unwrap();
    connection.complete_io(&mut socket)?;
    Ok(StreamOwned::new(connection, socket))
}

fn certificate(tls: &Tls) -> CertificateDer<'static> {
    tls.conn.peer_certificates().unwrap()[0].clone()
}

fn get(tls: &mut Tls, host: &str) -> String {
    write!(tls, "GET / HTTP/1.1\r\nHost: {host}\r\n\r\n").unwrap();
    message(tls)
}

/// An instance that has a certificate of its own. It may first expect a Postgres SSL request.
fn tls_instance(pair: &KeyPair) -> Backend {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).unwrap();
    let config = rustls::ServerConfig::builder_with_provider(provider);
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = Arc::new(config.with_single_cert(vec![der(pair)], key).unwrap());
    let serve = move |stream: &mut TcpStream| {
        let mut first = [1];
        if stream.peek(&mut first).is_ok() && first == [0] {
            until(stream, "/");
            stream.write_all(b"S").unwrap();
        }
        let mut connection = ServerConnection::new(Arc::clone(&config)).unwrap();
        let mut tls = rustls::Stream::new(&mut connection, stream);
        message(&mut tls);
        respond(&mut tls, "own");
    };
    instance("own", serve).0
}

fn tcp_route(name: &str, tls: TcpTls, backend: Backend) -> TcpRoute {
    TcpRoute {
        name: name.into(),
        entry_points: vec!["web".into()],
        tls,
        rule: if tls == TcpTls::None { Rule::Any } else { Rule::Host(name.into()) },
        allow_lists: Vec::new(),
        backends: vec![backend],
    }
}

#[test]
fn an_upgraded_connection_outlives_its_route() {
    let (socket, _) = instance("socket", |stream| {
        assert!(message(stream).contains("Upgrade: websocket\r"));
        let head = "HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\nhello ";
        stream.write_all(head.as_bytes()).unwrap();
        io::copy(&mut stream.try_clone().unwrap(), stream).unwrap();
        stream.write_all(b" bye").unwrap();
    });
    let mut proxy = Harness::new(vec![route("a", Rule::Any, &[&socket])]);
    let mut client = proxy.send(
        "GET / HTTP/1.1\r\nHost: a\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n\r\nearly",
    );
    assert_eq!(code(&message(&mut client)), "101");
    assert_eq!(until(&mut client, "early"), "hello early");
    proxy.table.http.clear();
    proxy.apply();
    assert_eq!(proxy.status().in_flight, [("socket".into(), 1)].into());
    client.write_all(b"late").unwrap();
    client.shutdown(Shutdown::Write).unwrap();
    assert_eq!(until(&mut client, "never"), "late bye");
}

#[test]
fn the_server_name_selects_the_certificate_and_the_route() {
    let [exact, wildcard, own, challenge] =
        ["a.test", "*.test", "own.test", "a.test"].map(key_pair);
    let secure = |route: HttpRoute| HttpRoute { tls: true, ..route };
    let mut encrypted = route("https", Rule::Host("https.test".into()), &[&tls_instance(&own)]);
    encrypted.service.protocol = Protocol::Https;
    let plain = route("a", Rule::Host("a.test".into()), &[&echo("a").0]);
    let mut proxy = Harness::new(vec![secure(plain), secure(encrypted)]);
    let mismatched = KeyPair { key: own.key.clone(), ..key_pair("bad.example") };
    proxy.table.certificates = vec![wildcard.clone(), exact.clone(), mismatched];
    let token = Challenge::Http { token: "t".into(), response: "t.key".into() };
    proxy.table.challenges = vec![token, Challenge::TlsAlpn(challenge.clone())];
    proxy.table.tcp = vec![
        tcp_route("own.test", TcpTls::Passthrough, tls_instance(&own)),
        tcp_route("raw.test", TcpTls::Terminate, echo("raw").0),
    ];
    proxy.apply();
    let http = client("http/1.1");
    let mut tls = handshake(proxy.send(""), &http, "a.test").unwrap();
    assert_eq!(certificate(&tls), der(&exact));
    assert!(get(&mut tls, "a.test").contains("X-Forwarded-Proto: https\r"));
    assert!(get(&mut tls, "https.test").ends_with("own"));
    assert_eq!(code(&get(&mut tls, "own.test")), "421");
    assert_eq!(code(&proxy.call("GET /", "")), "404");
    assert!(proxy.call("GET /.well-known/acme-challenge/t", "").ends_with("\r\n\r\nt.key"));
    let acme = handshake(proxy.send(""), &client("acme-tls/1"), "a.test").unwrap();
    assert_eq!(certificate(&acme), der(&challenge));
    let refused = handshake(proxy.send(""), &http, "bad.example").err().unwrap();
    assert!(refused.to_string().contains("UnrecognisedName"), "{refused}");
    assert!(proxy.status().problems["bad.example"].contains("another certificate"));

    let mut raw = handshake(proxy.send(""), &http, "raw.test").unwrap();
    assert_eq!(certificate(&raw), der(&wildcard));
    assert!(get(&mut raw, "x").ends_with("Host: x\r\n\r\nraw"));
    let mut postgres = proxy.send([0, 0, 0, 8, 4, 210, 22, 47]);
    assert_eq!(until(&mut postgres, "S"), "S");
    for socket in [proxy.send(""), postgres] {
        let mut passed = handshake(socket, &http, "own.test").unwrap();
        assert!(certificate(&passed) == der(&own) && get(&mut passed, "x").ends_with("own"));
    }

    proxy.table.certificates[1] = key_pair("a.test");
    proxy.apply();
    assert_eq!(code(&get(&mut tls, "a.test")), "200");
    let resumed = handshake(proxy.send(""), &http, "a.test").unwrap();
    assert_eq!(resumed.conn.handshake_kind(), Some(HandshakeKind::Resumed));
    let renewed = handshake(proxy.send(""), &client("h2"), "a.test").unwrap();
    assert_eq!(certificate(&renewed), der(&proxy.table.certificates[1]));
}

#[test]
fn a_plain_tcp_route_lets_the_server_speak_first() {
    let (greeter, _) = instance("a", |stream| stream.write_all(b"220 ready").unwrap());
    let mut proxy = Harness::new(Vec::new());
    proxy.table.tcp = vec![tcp_route("mail", TcpTls::None, greeter)];
    proxy.apply();
    assert_eq!(until(&mut proxy.send(""), "never"), "220 ready");
    proxy.table.http = vec![route("a", Rule::Any, &[&echo("web").0])];
    proxy.table.tcp[0].allow_lists = vec![vec!["10.0.0.0/8".parse().unwrap()]];
    proxy.apply();
    assert!(proxy.call("GET /", "").ends_with("web"));
    let mut refused = proxy.send("SSH-2.0-a\r\n");
    assert!(until(&mut refused, "never").is_empty() && is_closed(&mut refused));
}
