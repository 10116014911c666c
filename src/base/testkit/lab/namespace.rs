//! Network namespaces, which are the lab's hosts.
//!
//! A namespace belongs to a thread, and to the sockets, threads and processes that the thread
//! creates. The main thread of a test process stays in the real host's namespace, and so do
//! `/proc/self`, `/proc/net` and `/sys/class/net`. Tests use `/proc/thread-self` or `ip` instead.

use std::fmt::Write as _;
use std::fs::File;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use nix::sched::{CloneFlags, setns, unshare};

const OF_THREAD: &str = "/proc/thread-self/ns/net";

/// A network namespace that exists while a clone of this value or a process in it does.
#[derive(Debug, Clone)]
pub struct Namespace(Arc<File>);

impl Namespace {
    /// Creates a namespace whose only interface is loopback, which is up. Needs root.
    pub fn new() -> Self {
        let thread = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            succeed(Command::new("ip").args(["link", "set", "lo", "up"]));
            Self::current()
        });
        thread.join().unwrap()
    }

    /// Creates a namespace with an address and a default route, on a link that leads nowhere.
    pub(super) fn with_uplink() -> Self {
        let mut script = "ip link add eth0 up type veth peer name uplink; ip link set uplink up
             ip addr add 10.66.0.2/24 dev eth0; ip route add default via 10.66.0.1"
            .to_owned();
        // DNS queries fail at once instead of timing out.
        let resolver = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
        let servers = resolver.split_whitespace().filter_map(|word| word.parse::<Ipv4Addr>().ok());
        for server in servers.filter(|server| !server.is_loopback()) {
            write!(script, "; ip route replace unreachable {server}").unwrap();
        }
        let namespace = Self::new();
        namespace.sh(&script);
        namespace
    }

    /// Returns the namespace of the calling thread.
    pub fn current() -> Self {
        Self::open(Path::new(OF_THREAD)).unwrap()
    }

    /// Opens the namespace at `path`, such as that of a process or an allocation.
    pub fn open(path: &Path) -> Option<Self> {
        File::open(path).ok().map(|file| Self(Arc::new(file)))
    }

    /// Returns a path that names the namespace in other processes, such as `ip`.
    pub fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }

    /// Connects this namespace to `other` with a veth pair, and brings both ends up.
    pub fn connect(&self, link: &str, other: &Self, peer: &str) {
        let path = other.path();
        self.sh(&format!("ip link add {link} up type veth peer name {peer} netns {path}"));
        other.sh(&format!("ip link set {peer} up"));
    }

    /// Runs `work` on a thread in the namespace.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        // The thread's name identifies the test in panics and skips.
        let name = std::thread::current().name().unwrap_or("lab").to_owned();
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name(name).spawn_scoped(scope, || {
                self.enter();
                work()
            });
            thread.unwrap().join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Runs a shell script in the namespace, asserts success and returns its stdout.
    pub fn sh(&self, script: &str) -> String {
        self.run(|| succeed(Command::new("sh").args(["-ec", script])))
    }

    fn enter(&self) {
        if !self.is_at(OF_THREAD) {
            setns(&*self.0, CloneFlags::CLONE_NEWNET).unwrap();
        }
    }

    fn is_at(&self, path: &str) -> bool {
        self.0.metadata().unwrap().ino() == std::fs::metadata(path).unwrap().ino()
    }
}

/// Moves the calling thread to a namespace of its own, unless it has one or the tests lack root.
///
/// [`Agent::start`](super::Agent::start) calls it. A server or runtime that such an agent must reach
/// calls it too, before it creates a socket or a thread. The test can then use any fixed port.
pub fn isolate() {
    if nix::unistd::geteuid().is_root() && Namespace::current().is_at("/proc/self/ns/net") {
        Namespace::with_uplink().enter();
    }
}

/// Runs `command`, asserts success and returns its stdout.
#[track_caller]
pub fn succeed(command: &mut Command) -> String {
    let out = command.output().unwrap();
    assert!(out.status.success(), "{command:?}: {}", String::from_utf8_lossy(&out.stderr));
    String::from_utf8_lossy(&out.stdout).into_owned()
}
