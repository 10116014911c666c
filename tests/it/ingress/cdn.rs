//! The first certificate behind a proxy that redirects to HTTPS and connects by HTTPS.

use std::process::Command;

use stead_testkit::lab::{Isolated, PUBLIC, with_agent};

use super::certificates::{await_failure, await_trusted, await_valid, configure, route};
use super::pebble::{Pebble, Process, await_listener};
use crate::STEAD;

const EDGE: &str = "203.0.113.1";

/// For `strict.*`, the proxy verifies the origin and fails like Cloudflare. For `tunnel.*`, it
/// sends the server name `localhost`, like cloudflared with that address. Its port 80 also accepts
/// TLS, because Pebble follows every redirect to that port.
fn start_edge(it: &Isolated, pebble: &Pebble) -> Process {
    let own = rcgen::generate_simple_self_signed(["*.example.com".to_owned()]).unwrap();
    let pem = it.agent.job("edge.pem", &(own.cert.pem() + &own.signing_key.serialize_pem()));
    let invalid = it.agent.job("526.http", "HTTP/1.1 526 Invalid\r\nContent-Length: 0\r\n\r\n");
    let root = pebble.root_file().display().to_string();
    let origin = format!("server origin {PUBLIC}:443 ssl sni");
    let config = format!(
        "global\n maxconn 100\n\
         defaults\n mode http\n retries 0\n timeout connect 30s\n timeout client 30s\n timeout server 30s\n\
         listen port80\n mode tcp\n bind {EDGE}:80\n tcp-request inspect-delay 30s\n\
         tcp-request content accept if {{ req.len gt 0 }}\n\
         use-server tls if {{ req.payload(0,1) -m bin 16 }}\n\
         server plain {EDGE}:81\n server tls {EDGE}:443 weight 0\n\
         frontend edge\n bind {EDGE}:81\n bind {EDGE}:443 ssl crt {pem}\n\
         http-request redirect scheme https unless {{ ssl_fc }}\n\
         use_backend %[req.hdr(host),field(1,.)]\n default_backend full\n\
         backend full\n {origin} req.hdr(host),field(1,:) verify none\n\
         backend strict\n errorfile 503 {invalid}\n\
         {origin} req.hdr(host),field(1,:) verify required ca-file {root}\n\
         backend tunnel\n {origin} str(localhost) verify none\n"
    );
    let mut haproxy = Command::new("haproxy");
    haproxy.args(["-db", "-f", &it.agent.job("edge.cfg", &config)]);
    let edge = Process::start(&it.internet, haproxy, &it.agent.dir().join("edge.log"));
    await_listener(&it.internet, format!("{EDGE}:443"));
    edge
}

#[test]
fn the_first_certificate_arrives_or_the_hint_names_the_proxys_setting() {
    if !stead_testkit::require_program("haproxy") {
        return;
    }
    with_agent(STEAD, "", |it| {
        let Some(pebble) = Pebble::start(&it.host, "127.0.0.1", EDGE) else { return };
        let _edge = start_edge(it, &pebble);
        configure(it, &pebble.agent_config());
        route(it, "web", &["a.example.com", "strict.example.com", "tunnel.example.com"]);
        await_valid(it, "a.example.com");
        await_trusted(it, "a.example.com", &pebble.root_file());
        for (name, fix) in [("strict", "SSL mode to Full"), ("tunnel", "originServerName")] {
            let entry = await_failure(it, &format!("{name}.example.com"), "a proxy in front");
            assert!(entry["Hint"].as_str().unwrap().contains(fix), "{entry}");
        }

        // The origin needs no port for HTTP.
        let _taken = std::net::TcpListener::bind("0.0.0.0:8080").unwrap();
        configure(it, "ingress {\nentry_point \"web\" {\naddress = \":8080\"\n}\n}\n");
        route(it, "more", &["b.example.com"]);
        await_trusted(it, "b.example.com", &pebble.root_file());
    });
}
