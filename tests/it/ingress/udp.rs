//! UDP routers, beside Traefik on the same tags.

use std::collections::BTreeSet;
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use stead_testkit::lab::{Isolated, LAN, Namespace, PUBLIC, eventually, task, with_agent};

use super::pebble::Process;
use crate::STEAD;

/// The entry points have the ports from these on.
const INGRESS_PORT: u16 = 5300;
const TRAEFIK_PORT: u16 = 5400;
const NAMES: [&str; 7] = ["dns", "pool", "rival", "rest", "lan", "tagged", "brief"];
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
const SILENCE: Duration = Duration::from_millis(300);

/// The name and the tags of the services on the ports from 9000 on.
const SERVICES: [(&str, &str); 8] = [
    (
        "dns",
        "routers.dns.entrypoints=dns,lan,brief traefik.tcp.routers.dns.entrypoints=dns-tcp traefik.tcp.routers.dns.rule=HostSNI(`*`)",
    ),
    ("pool", "routers.pool.entrypoints=pool"),
    ("pool", "routers.pool.entrypoints=pool"),
    ("loser", "routers.m.entrypoints=rival"),
    ("winner", "routers.n.entrypoints=rival"),
    ("all", "routers.a.service=named services.named.loadbalancer.server.port=9003"),
    ("tagged", "routers.tagged.entrypoints=tagged ingress.private"),
    ("invalid", "routers.z.entrypoints=dns routers.z.middlewares=lan"),
];

fn config() -> String {
    let blocks = NAMES.into_iter().zip(INGRESS_PORT..).map(|(name, port)| {
        let (private, timeout) = (name == "lan", if name == "brief" { "3s" } else { "10m" });
        format!(
            "entry_point {name:?} {{\naddress = \":{port}/udp\"\nprivate = {private}\n\
             udp_timeout = {timeout:?}\n}}"
        )
    });
    format!(
        "ingress {{\ntraefik_tags = true\naccess_log = true\n{}\n\
         entry_point \"dns-tcp\" {{\naddress = \":{INGRESS_PORT}\"\nprotocol = \"tcp\"\n}}\n}}\n",
        blocks.collect::<Vec<_>>().join("\n")
    )
}

fn submit(node: &Isolated, port: u16, name: &str, tags: &str) {
    let complete = |tag: &str| {
        let is_short = tag.starts_with("routers.") || tag.starts_with("services.");
        format!("{}{tag}", if is_short { "traefik.udp." } else { "" })
    };
    let tags: Vec<String> = tags.split(' ').chain(["traefik.enable=true"]).map(complete).collect();
    let group = format!(
        "network {{\nport \"p\" {{ static = {port} }}\n}}\n\
         service {{\nname = {name:?}\nprovider = \"nomad\"\nport = \"p\"\ntags = {tags:?}\n}}\n{}",
        task("t", "raw_exec", "", "", "sleep 600")
    );
    node.service(&format!("j{port}"), &group);
}

/// Replies with its port, the sender's port and the datagram, until it receives `exit`.
fn start_backend(port: u16) {
    let socket = UdpSocket::bind(("0.0.0.0", port)).unwrap();
    std::thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok((length, from)) = socket.recv_from(&mut buffer)
            && &buffer[..length] != b"exit"
        {
            let text = String::from_utf8_lossy(&buffer[..length]);
            socket.send_to(format!("{port} {} {text}", from.port()).as_bytes(), from).unwrap();
        }
    });
}

/// A connected socket accepts only replies from the address that it dialled.
fn dial(from: &Namespace, address: &str, port: u16) -> UdpSocket {
    let any = if address.contains(':') { "[::]:0" } else { "0.0.0.0:0" };
    let socket = from.run(|| UdpSocket::bind(any).unwrap());
    socket.connect((address, port)).unwrap();
    socket
}

/// Returns the ports of the backend and of the session.
fn try_ask(socket: &UdpSocket, text: &str, limit: Duration) -> Option<(u16, u16)> {
    socket.set_read_timeout(Some(limit)).unwrap();
    socket.send(text.as_bytes()).ok()?;
    let mut buffer = vec![0; 1 << 16];
    let length = socket.recv(&mut buffer).ok()?;
    let words: Vec<&str> = std::str::from_utf8(&buffer[..length]).unwrap().split(' ').collect();
    assert_eq!(words[2], text);
    Some((words[0].parse().unwrap(), words[1].parse().unwrap()))
}

fn ask(socket: &UdpSocket) -> (u16, u16) {
    try_ask(socket, "x", REPLY_TIMEOUT).expect("a reply")
}

fn route(node: &Isolated, name: &str) -> Value {
    node.agent.api(&format!("/v1/ingress/status?name=udp:{name}"))["Routes"][0].clone()
}

fn compare(node: &Isolated, program: &Path) {
    let mut traefik = stead_sys::command::command(program);
    traefik.env_clear().args([
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
        "--providers.providersthrottleduration=10ms",
        "--providers.nomad.refreshinterval=1s",
        &format!("--providers.nomad.endpoint.address={}", node.agent.address()),
    ]);
    for (name, port) in NAMES.into_iter().zip(TRAEFIK_PORT..) {
        traefik.arg(format!("--entrypoints.{name}.address=:{port}/udp"));
        traefik.arg(format!("--entrypoints.{name}.udp.timeout=600s"));
    }
    let _traefik = Process::start(&node.host, traefik, &node.agent.dir().join("traefik.log"));
    let expected: [&[u16]; 4] = [&[9000], &[9001, 9002], &[9004], &[9003]];
    for (port, backends) in (INGRESS_PORT..).zip(expected).chain((TRAEFIK_PORT..).zip(expected)) {
        let client = || dial(&node.internet, PUBLIC, port);
        eventually(&format!("port {port} leads to {backends:?}"), || {
            let seen = (0..4).map(|_| try_ask(&client(), "x", SILENCE).map(|reply| reply.0));
            seen.collect::<Option<BTreeSet<u16>>>().filter(|seen| seen.iter().eq(backends))
        });
        let socket = client();
        let session = ask(&socket);
        for length in [1, 1400, 60_000] {
            assert_eq!(try_ask(&socket, &"x".repeat(length), REPLY_TIMEOUT), Some(session));
        }
    }
}

fn check_clients(node: &Isolated) {
    node.host.sh("ip addr add 203.0.113.3/24 dev wan");
    assert_eq!(ask(&dial(&node.internet, "203.0.113.3", INGRESS_PORT)).0, 9000);
    assert!(try_ask(&dial(&node.host, "::1", INGRESS_PORT), "", REPLY_TIMEOUT).is_some());
    let tcp = TcpListener::bind("0.0.0.0:9000").unwrap();
    tcp.set_nonblocking(true).unwrap();
    let _client = TcpStream::connect((PUBLIC, INGRESS_PORT)).unwrap();
    eventually("TCP on the same port reaches the instance", || tcp.accept().ok());
    for port in [INGRESS_PORT + 4, INGRESS_PORT + 5] {
        ask(&dial(&node.neighbour, LAN, port));
        assert_eq!(try_ask(&dial(&node.internet, PUBLIC, port), "x", SILENCE), None);
    }
    assert_eq!(route(node, "tagged")["Private"], true);
    for (name, cause) in [("m", "has the UDP entry point"), ("z", "only entrypoints and service")] {
        let route = route(node, name);
        assert!(route["Protocol"] == "udp" && route["Status"] == "failed", "{route}");
        assert!(route["Explanation"].to_string().contains(cause), "{route}");
    }
}

/// The host has a route back to this source, so the kernel's reverse path filter passes it.
fn check_private_source_on_the_public_interface(node: &Isolated) {
    node.internet.sh("ip addr add 192.168.77.1/32 dev eth0");
    let outsider = |port: u16| {
        let socket = node.internet.run(|| UdpSocket::bind("192.168.77.1:0").unwrap());
        socket.connect((PUBLIC, port)).unwrap();
        socket
    };
    assert_eq!(ask(&outsider(INGRESS_PORT)).0, 9000);
    for port in [INGRESS_PORT + 4, INGRESS_PORT + 5] {
        ask(&dial(&node.neighbour, PUBLIC, port));
        assert_eq!(try_ask(&outsider(port), "x", SILENCE), None);
    }
}

fn check_sessions(node: &Isolated) {
    ask(&dial(&node.internet, PUBLIC, INGRESS_PORT + 6));
    eventually("the idle session ends", || {
        node.agent.ok(&["ingress", "logs", "-json"]).contains("\"UDP\"").then_some(())
    });
    let client = || dial(&node.internet, PUBLIC, INGRESS_PORT + 2);
    let established = client();
    let session = ask(&established);
    ask(&established);
    for _ in 0..600 {
        ask(&client());
    }
    eventually("the client is at its limit", || (route(node, "n")["Open"] == 512).then_some(()));
    assert_eq!(ask(&established), session);
}

fn check_changes(node: &mut Isolated) {
    let socket = dial(&node.internet, PUBLIC, INGRESS_PORT + 1);
    let session = ask(&socket);
    node.agent.kill();
    assert_eq!(ask(&socket), session);
    node.agent.launch();
    eventually("the route is ready", || (route(node, "pool")["Status"] == "ready").then_some(()));
    assert_eq!(ask(&socket), session);

    node.agent.ok(&["job", "stop", "-detach", &format!("j{}", session.0)]);
    let (other, _) =
        eventually("the session moves", || Some(ask(&socket)).filter(|it| it.0 != session.0));
    socket.send(b"exit").unwrap();
    eventually("the status has the failure", || {
        socket.send(b"x").unwrap();
        route(node, "pool")["Backends"].to_string().contains("UDP port is closed").then_some(())
    });
    start_backend(other);
    eventually("the instance replies again", || try_ask(&socket, "x", SILENCE));
    assert_eq!(route(node, "pool")["Status"], "ready");

    submit(node, INGRESS_PORT + 1, "owner", "routers.owner.entrypoints=unknown");
    assert!(route(node, "pool")["Explanation"].to_string().contains("/udp is in use by job"));
    eventually("the job has the port", || UdpSocket::bind(("0.0.0.0", INGRESS_PORT + 1)).ok());
}

#[test]
fn udp_routers_mean_the_same_as_in_traefik_and_follow_their_instances() {
    let Some(traefik) = stead_testkit::conda_program("traefik") else { return };
    with_agent(STEAD, &config(), move |node| {
        for (port, (name, tags)) in (9000..).zip(SERVICES) {
            submit(node, port, name, tags);
            start_backend(port);
        }
        compare(node, &traefik);
        check_clients(node);
        check_private_source_on_the_public_interface(node);
        check_sessions(node);
        check_changes(node);
    });
}
