//! The tunnel without agents: its routing, its process, and a session with `wireguard-go`.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use stead_mesh::{
    Backend, DEFAULT_PORT, Peer, PrivateKey, Tunnel, TunnelConfig, TunnelOptions, TunnelStatus,
};
use stead_testkit::lab::{Namespace, eventually};
use stead_testkit::{require_program, require_root};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::STEAD;

const TIMEOUT: Duration = Duration::from_mins(1);
const PAYLOAD_BYTES: u32 = 300_000;
const BYPASS_PORT: u16 = 22;
/// The rule that the table of the first host's bridge has.
const MASQUERADE: &str = "nft 'add table inet t { chain c { type nat hook postrouting priority 100;
    oifname != \"stead0\" ip saddr 172.26.1.0/24 masquerade; }; }'";

/// Host `n` has `10.88.0.n` and `fd88::n`. Its task has `172.26.n.2` and `fd26:n::2`.
struct Host {
    namespace: Namespace,
    task: Namespace,
    config: TunnelConfig,
    tunnel: Tunnel,
    runtime: Runtime,
    dir: TempDir,
}

impl Host {
    fn new(namespace: Namespace, n: u8) -> Self {
        let task = Namespace::new();
        namespace.sh(&format!(
            "ip link set lan mtu 1450 up
             ip addr add 10.88.0.{n}/24 dev lan; ip addr add fd88::{n}/64 dev lan nodad
             cd /proc/sys/net; echo 0 >ipv6/conf/default/accept_dad
             echo 1 | tee ipv4/ip_forward ipv6/conf/all/forwarding ipv4/conf/all/rp_filter
             ip link add stead0 type veth peer name eth0 netns {}; ip link set stead0 up
             ip addr add 172.26.{n}.1/24 dev stead0; ip addr add fd26:{n}::1/64 dev stead0 nodad",
            task.path()
        ));
        task.sh(&format!(
            "ip link set eth0 up
             ip addr add 172.26.{n}.2/24 dev eth0; ip addr add fd26:{n}::2/64 dev eth0 nodad
             ip route add default via 172.26.{n}.1; ip route add default via fd26:{n}::1"
        ));
        let addresses = [format!("10.88.0.{n}"), format!("fd88::{n}")];
        let subnets = [format!("172.26.{n}.0/24"), format!("fd26:{n}::/64")];
        let config = TunnelConfig {
            private_key: PrivateKey::generate().unwrap(),
            port: DEFAULT_PORT,
            addresses: addresses.iter().map(|it| it.parse().unwrap()).collect(),
            subnets: subnets.iter().map(|it| it.parse().unwrap()).collect(),
            bypass_ports: vec![BYPASS_PORT],
            mtu: None,
            backend: Some(Backend::Userspace),
            peers: Vec::new(),
        };
        let dir = tempfile::Builder::new().prefix("stead-test-").tempdir().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        Self { namespace, task, config, tunnel: Self::handle(&dir, STEAD), runtime, dir }
    }

    fn handle(dir: &TempDir, program: &str) -> Tunnel {
        let (dir, bridge) = (dir.path().join("mesh"), "stead0".to_owned());
        Tunnel::new(TunnelOptions { dir, program: program.into(), bridge })
    }

    fn as_peer(&self) -> Peer {
        Peer {
            node_id: self.config.addresses[0].to_string(),
            public_key: self.config.private_key.public_key(),
            endpoints: vec![(self.config.addresses[0], DEFAULT_PORT).into()],
            addresses: self.config.addresses.clone(),
            subnets: self.config.subnets.clone(),
        }
    }

    fn apply(&mut self) -> TunnelStatus {
        self.namespace.run(|| self.runtime.block_on(self.tunnel.apply(&self.config))).unwrap()
    }

    fn status(&mut self) -> TunnelStatus {
        self.namespace.run(|| self.runtime.block_on(self.tunnel.status())).unwrap().unwrap()
    }

    /// Applies the configuration after each reported change, until `is_done`.
    fn repair_until(&mut self, is_done: impl Fn(&mut Self) -> bool) {
        while !is_done(self) {
            let changed = async { tokio::time::timeout(TIMEOUT, self.tunnel.changed()).await };
            self.runtime.block_on(changed).expect("the change is reported");
            self.apply();
        }
    }

    fn routing(&self) -> String {
        self.namespace.sh(
            "ip rule; ip -6 rule; ip route show table all | grep -w table.46.. | sed 's, linkdown,,' | sort
             nft list ruleset",
        )
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        drop(self.namespace.run(|| self.runtime.block_on(self.tunnel.remove())));
    }
}

/// Returns two namespaces that a link named `lan` connects.
fn pair() -> Option<(Namespace, Namespace)> {
    if !(require_root() && require_program("nft")) {
        return None;
    }
    let (one, two) = (Namespace::new(), Namespace::new());
    one.sh(&format!("ip link add lan type veth peer name lan netns {}", two.path()));
    Some((one, two))
}

/// Both ends of a TCP connection.
struct Connection {
    client: TcpStream,
    server: TcpStream,
}

impl Connection {
    fn open(from: &Namespace, to: &Namespace, address: &str, port: u16) -> Self {
        let address = SocketAddr::new(address.parse().unwrap(), port);
        let listener = to.run(|| TcpListener::bind(address).unwrap());
        let address = listener.local_addr().unwrap();
        let client = from.run(|| TcpStream::connect_timeout(&address, TIMEOUT));
        let client = client.unwrap_or_else(|error| panic!("connect to {address}: {error}"));
        Self { client, server: listener.accept().unwrap().0 }
    }

    /// Sends data in both directions, and returns the client's address as the server sees it.
    fn exchange(&self) -> IpAddr {
        let payload: Vec<u8> = (0..PAYLOAD_BYTES / 4).flat_map(u32::to_be_bytes).collect();
        for (mut from, mut to) in [(&self.server, &self.client), (&self.client, &self.server)] {
            from.set_write_timeout(Some(TIMEOUT)).unwrap();
            to.set_read_timeout(Some(TIMEOUT)).unwrap();
            let mut received = vec![0; payload.len()];
            std::thread::scope(|scope| {
                scope.spawn(|| from.write_all(&payload).unwrap());
                to.read_exact(&mut received).unwrap();
            });
            assert!(received == payload, "the data is damaged");
        }
        self.server.peer_addr().unwrap().ip()
    }
}

/// Returns the source that the server sees, and whether the data passed through `host`'s tunnel.
fn trace(host: &mut Host, from: &Namespace, to: &Namespace, address: &str, port: u16) -> String {
    let before = host.status().peers.remove(0);
    let source = Connection::open(from, to, address, port).exchange();
    let after = host.status().peers.remove(0);
    let counts = [after.rx_bytes - before.rx_bytes, after.tx_bytes - before.tx_bytes];
    match counts.map(|bytes| bytes >= PAYLOAD_BYTES.into()) {
        [true, true] => format!("encrypted from {source}"),
        [false, false] => format!("plain from {source}"),
        _ => format!("asymmetric from {source}"),
    }
}

#[test]
fn tunnel_routes_repairs_itself_and_leaves_nothing() {
    let Some((one, two)) = pair() else { return };
    let (mut one, mut two) = (Host::new(one, 1), Host::new(two, 2));
    one.namespace.sh(MASQUERADE);
    let untouched = one.routing();
    let masqueraded = Connection::open(&one.task, &two.namespace, "10.88.0.2", 0);
    let older = Connection::open(&one.namespace, &two.namespace, "10.88.0.2", 0);
    (one.config.peers, two.config.peers) = (vec![two.as_peer()], vec![one.as_peer()]);
    // As if the first host were behind NAT.
    two.config.peers[0].endpoints.clear();
    two.apply();
    let status = one.apply();
    assert_eq!((status.mtu, two.apply().backend), (1390, Backend::Userspace));
    let credentials = std::fs::read_to_string(format!("/proc/{}/status", status.pid.unwrap()));
    assert!(credentials.unwrap().contains("CapEff:\t0000000000000000"));
    older.exchange();
    masqueraded.exchange();

    each_kind_of_traffic_takes_its_path(&mut one, &two);
    let open = Connection::open(&one.task, &two.task, "172.26.2.2", 0);
    let details = one.task.sh("ss -tni state established");
    assert!(details.contains(" mss:1338 "), "the MSS is not clamped: {details}");

    // An agent restart keeps the process, and an upgrade replaces it.
    two.tunnel = Host::handle(&two.dir, STEAD);
    let pid = two.status().pid;
    assert_eq!(two.apply().pid, pid);
    let upgraded = two.dir.path().join("stead");
    two.namespace.sh(&format!("printf '#!/bin/sh\nexec {STEAD} \"$@\"\n' >{}", upgraded.display()));
    std::fs::set_permissions(&upgraded, std::fs::Permissions::from_mode(0o755)).unwrap();
    two.tunnel = Host::handle(&two.dir, upgraded.to_str().unwrap());
    assert_ne!(two.apply().pid, pid);
    open.exchange();

    damage_is_repaired(&mut one, &two);
    open.exchange();

    for host in [&mut one, &mut two] {
        host.namespace.run(|| host.runtime.block_on(host.tunnel.remove())).unwrap();
        assert!(!host.tunnel.is_left() && !host.namespace.sh("ip link").contains("stead-wg"));
    }
    assert_eq!(one.routing(), untouched);
    older.exchange();
    masqueraded.exchange();
}

fn each_kind_of_traffic_takes_its_path(one: &mut Host, two: &Host) {
    let (host, task) = (one.namespace.clone(), one.task.clone());
    let cases = [
        (&task, &two.task, "172.26.2.2", 0, "encrypted from 172.26.1.2"),
        (&task, &two.task, "fd26:2::2", 0, "encrypted from fd26:1::2"),
        (&task, &two.namespace, "10.88.0.2", 0, "encrypted from 10.88.0.1"),
        (&task, &two.namespace, "fd88::2", 0, "encrypted from fd88::1"),
        (&host, &two.namespace, "10.88.0.2", 0, "encrypted from 10.88.0.1"),
        (&host, &two.task, "172.26.2.2", BYPASS_PORT, "encrypted from 10.88.0.1"),
        (&host, &two.namespace, "10.88.0.2", BYPASS_PORT, "plain from 10.88.0.1"),
    ];
    host.sh("ip neigh flush dev lan");
    for (from, to, address, port, expected) in cases {
        assert_eq!(trace(one, from, to, address, port), expected, "to {address} port {port}");
    }

    let listener = two.task.run(|| UdpSocket::bind("172.26.2.2:53").unwrap());
    listener.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
    let sender = task.run(|| UdpSocket::bind("0.0.0.0:0").unwrap());
    let length = eventually("a datagram above the MTU arrives", || {
        sender.send_to(&[7; 3000], "172.26.2.2:53").ok()?;
        listener.recv(&mut [0; 4000]).ok()
    });
    assert_eq!(length, 3000);

    // A floating address, which the peer does not know.
    two.namespace
        .sh("ip addr add 10.88.0.100/24 dev lan; echo 2 >/proc/sys/net/ipv4/conf/all/rp_filter");
    assert_eq!(trace(one, &host, &two.namespace, "10.88.0.100", 0), "plain from 10.88.0.1");
}

fn damage_is_repaired(one: &mut Host, two: &Host) {
    let intact = one.routing();
    let damages = [
        "nft delete table inet mesh-stead",
        "ip rule del priority 5260; ip route flush table 4649",
        "ip link delete stead-wg",
    ];
    for damage in damages {
        one.namespace.sh(damage);
        one.repair_until(|one| one.routing() == intact);
    }

    // Without the link, the traffic of tasks is dropped.
    one.namespace.sh("ip link delete stead-wg");
    let listener = two.namespace.run(|| UdpSocket::bind("10.88.0.2:54").unwrap());
    let sender = one.task.run(|| UdpSocket::bind("0.0.0.0:0").unwrap());
    sender.send_to(b"lost", "10.88.0.2:54").unwrap();
    one.repair_until(|one| one.routing() == intact);
    assert_only_later_datagrams_arrive(&sender, &listener);

    // Without the process, packets are dropped and not sent in the clear.
    let pid = one.status().pid.unwrap();
    kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL).unwrap();
    eventually("the process has exited", || one.status().pid.is_none().then_some(()));
    let listener = two.namespace.run(|| UdpSocket::bind("10.88.0.2:53").unwrap());
    let sender = one.namespace.run(|| UdpSocket::bind("0.0.0.0:0").unwrap());
    sender.send_to(b"lost", "10.88.0.2:53").unwrap();
    one.repair_until(|one| one.status().pid.is_some());
    assert_only_later_datagrams_arrive(&sender, &listener);
}

fn assert_only_later_datagrams_arrive(sender: &UdpSocket, listener: &UdpSocket) {
    listener.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
    let first = eventually("a datagram arrives", || {
        sender.send_to(b"delivered", listener.local_addr().unwrap()).unwrap();
        listener.recv(&mut [0; 16]).ok()
    });
    assert_eq!(first, "delivered".len());
}

/// A `wireguard-go` process.
struct Reference(Child);

impl Drop for Reference {
    fn drop(&mut self) {
        // It removes its socket on SIGTERM.
        kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGTERM).unwrap();
        self.0.wait().unwrap();
    }
}

#[test]
fn tunnel_interoperates_with_wireguard_go() {
    let Some((one, other)) = pair() else { return };
    if !(require_program("wireguard-go") && require_program("wg")) {
        return;
    }
    let mut host = Host::new(one, 1);
    // Its control sockets share one directory, so the name must be unique.
    let link = format!("wgtest{}", std::process::id());
    let mut command = Command::new("wireguard-go");
    command.args(["--foreground", &link]).stdout(Stdio::null()).stderr(Stdio::null());
    let _reference = Reference(other.run(|| command.spawn().unwrap()));
    eventually("wireguard-go listens", || {
        other.sh(&format!("wg show {link} || true")).contains("interface").then_some(())
    });
    let (key, key_file) = (PrivateKey::generate().unwrap(), host.dir.path().join("key"));
    std::fs::write(&key_file, key.expose()).unwrap();
    other.sh(&format!(
        "ip link set lan mtu 1450 up; ip addr add 10.88.0.2/24 dev lan
         ip link set {link} mtu 1390 up
         ip addr add 172.26.2.2/16 dev {link}; ip addr add 172.26.3.2/16 dev {link}
         ip addr add fd26:2::2/16 dev {link} nodad
         wg set {link} listen-port 51000 private-key {}",
        key_file.display()
    ));
    let admit = |host: &Host, more: &str| {
        let key = host.config.private_key.public_key();
        other.sh(&format!("wg set {link} peer {key} allowed-ips 172.26.1.0/24,fd26:1::/64 {more}"));
    };
    host.config.peers = vec![Peer {
        node_id: "other".to_owned(),
        public_key: key.public_key(),
        endpoints: Vec::new(),
        addresses: Vec::new(),
        subnets: ["172.26.2.0/24", "fd26:2::/64"].map(|it| it.parse().unwrap()).to_vec(),
    }];

    // wireguard-go initiates, and the tunnel learns its endpoint.
    host.apply();
    admit(&host, "endpoint 10.88.0.1:4649");
    Connection::open(&other, &host.task, "172.26.1.2", 0).exchange();
    let open = Connection::open(&host.task, &other, "fd26:2::2", 0);
    open.exchange();
    let peer = host.status().peers.remove(0);
    assert!(peer.is_connected() && peer.endpoint == "10.88.0.2:51000".parse().ok(), "{peer:?}");

    // The peer cannot use a source address that is not its own.
    let listener = host.task.run(|| UdpSocket::bind("172.26.1.2:53").unwrap());
    host.namespace.sh("echo 0 | tee /proc/sys/net/ipv4/conf/*/rp_filter");
    for source in ["172.26.3.2:0", "172.26.2.2:0"] {
        other.run(|| UdpSocket::bind(source).unwrap().send_to(b"?", "172.26.1.2:53").unwrap());
    }
    listener.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert_eq!(listener.recv_from(&mut [0]).unwrap().1.ip().to_string(), "172.26.2.2");

    // With a new key, the tunnel initiates.
    host.config.private_key = PrivateKey::generate().unwrap();
    admit(&host, "");
    host.apply();
    open.exchange();

    // The endpoint follows the peer.
    other.sh(&format!("wg set {link} listen-port 51001"));
    Connection::open(&other, &host.task, "172.26.1.2", 0).exchange();
    assert_eq!(host.status().peers[0].endpoint, "10.88.0.2:51001".parse().ok());
}
