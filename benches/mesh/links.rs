//! Pairs of network namespaces, joined in each of the compared ways.

use std::fs::File;
use std::net::IpAddr;
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::process::{Child, Stdio};

use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use stead_mesh::{
    Backend, DEFAULT_PORT, Peer, PrivateKey, Tunnel, TunnelConfig, TunnelError, TunnelOptions,
};
use stead_sys::command::command;

use crate::agent::{binary, eventually};

const MTU: u32 = 1420;

/// A network namespace, which exists while this value or a process in it does.
pub(crate) struct Namespace(File);

impl Namespace {
    pub(crate) fn new() -> Self {
        let thread = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            Self(File::open("/proc/thread-self/ns/net").unwrap())
        });
        let namespace = thread.join().unwrap();
        namespace.sh("ip link set lo up");
        namespace
    }

    /// Runs `work` on a thread in the namespace.
    pub(crate) fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| {
            let entered = scope.spawn(|| {
                setns(&self.0, CloneFlags::CLONE_NEWNET).unwrap();
                work()
            });
            entered.join().unwrap()
        })
    }

    /// Runs a script, and returns its output.
    pub(crate) fn sh(&self, script: &str) -> String {
        let output = self.run(|| command("sh").args(["-ec", script]).output().unwrap());
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    pub(crate) fn spawn(&self, program: &str, arguments: &[&str]) -> Process {
        let mut command = command(program);
        command.args(arguments).stdout(Stdio::null()).stderr(Stdio::null());
        Process(self.run(|| command.spawn().unwrap_or_else(|error| panic!("{program}: {error}"))))
    }
}

/// A child process that is stopped when it is dropped.
pub(crate) struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGTERM).unwrap_or_default();
        drop(self.0.wait());
    }
}

/// A client's namespace and a server's.
pub(crate) struct Link {
    pub(crate) name: String,
    pub(crate) ends: [Namespace; 2],
    /// The server's address over this link.
    pub(crate) server: IpAddr,
    /// The process of the server's end of the tunnel.
    pub(crate) pid: Option<u32>,
    processes: Vec<Process>,
    tunnels: Vec<Tunnel>,
}

fn address(end: u8) -> IpAddr {
    [10, 88, 0, end + 1].into()
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}

fn keys() -> [PrivateKey; 2] {
    [(); 2].map(|()| PrivateKey::generate().unwrap())
}

impl Link {
    pub(crate) fn plain() -> Self {
        let ends = [Namespace::new(), Namespace::new()];
        let other = format!("/proc/{}/fd/{}", std::process::id(), ends[1].0.as_raw_fd());
        ends[0].sh(&format!("ip link add lan type veth peer name lan netns {other}"));
        for (namespace, end) in ends.iter().zip(0..) {
            namespace.sh(&format!("ip addr add {}/24 dev lan; ip link set lan up", address(end)));
        }
        let (processes, tunnels) = (Vec::new(), Vec::new());
        Self { name: "plain".to_owned(), ends, server: address(1), pid: None, processes, tunnels }
    }

    pub(crate) fn wireguard_go(dir: &Path) -> Self {
        let (mut link, keys) = (Self::plain(), keys());
        for (namespace, end) in link.ends.iter().zip(0_u8..) {
            // Its control sockets share one directory, so the name must be unique.
            let name = format!("wg{end}-{}", std::process::id());
            link.processes.push(namespace.spawn("wireguard-go", &["--foreground", &name]));
            eventually("wireguard-go listens", || {
                namespace.sh(&format!("wg show {name} || true")).contains("interface").then_some(())
            });
            let key_file = dir.join(&name);
            std::fs::write(&key_file, keys[usize::from(end)].expose()).unwrap();
            namespace.sh(&format!(
                "wg set {name} listen-port 51820 private-key '{}' \
                   peer {} allowed-ips 10.99.0.0/24 endpoint {}:51820
                 ip addr add 10.99.0.{}/24 dev {name}; ip link set {name} mtu {MTU} up",
                key_file.display(),
                keys[usize::from(1 - end)].public_key(),
                address(1 - end),
                end + 1,
            ));
        }
        (link.name, link.server) = ("wireguard-go".to_owned(), [10, 99, 0, 2].into());
        link.pid = Some(link.processes[1].0.id());
        link
    }

    /// Includes the policy rules, connection tracking and nftables table of a real node.
    pub(crate) fn mesh(dir: &Path, backend: Backend) -> Result<Self, TunnelError> {
        let (mut link, keys) = (Self::plain(), keys());
        link.name = format!("mesh, {backend}");
        for (namespace, end) in link.ends.iter().zip(0_u8..) {
            let peer = Peer {
                node_id: "peer".to_owned(),
                public_key: keys[usize::from(1 - end)].public_key(),
                endpoints: vec![(address(1 - end), DEFAULT_PORT).into()],
                addresses: vec![address(1 - end)],
                subnets: Vec::new(),
            };
            let config = TunnelConfig {
                private_key: keys[usize::from(end)].clone(),
                port: DEFAULT_PORT,
                addresses: vec![address(end)],
                subnets: Vec::new(),
                bypass_ports: vec![22, 4646, 4647],
                mtu: Some(MTU),
                backend: Some(backend),
                peers: vec![peer],
            };
            let (dir, bridge) = (dir.join(format!("{backend}{end}")), "stead0".to_owned());
            let mut tunnel = Tunnel::new(TunnelOptions { dir, program: binary().into(), bridge });
            link.pid = namespace.run(|| block_on(tunnel.apply(&config)))?.pid;
            link.tunnels.push(tunnel);
        }
        Ok(link)
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        for (namespace, tunnel) in self.ends.iter().zip(&mut self.tunnels) {
            drop(namespace.run(|| block_on(tunnel.remove())));
        }
    }
}
