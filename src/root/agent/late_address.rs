//! Lets an agent start before the addresses that it listens on exist, as when `tailscale0` appears
//! some time after boot.
//!
//! The agent stores the interface addresses that it binds or advertises. If one is missing at the
//! next start, the agent binds it anyway, and the listener works as soon as the address appears. If
//! the configuration then resolves to other addresses, the agent restarts in place. An address that
//! the agent has never used is still an error, because it is probably mistyped.

use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use nix::libc::{RTMGRP_IPV4_IFADDR, RTMGRP_IPV6_IFADDR, RTMGRP_LINK};
use nix::sys::socket::{
    self, AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, sockopt,
};
use serde::{Deserialize, Serialize};
use stead_client::fingerprint;
use stead_config::Config;
use stead_sys::command::command;
use stead_sys::fs::write_atomic;
use stead_template::InterfaceAddress;
use tokio::io::unix::AsyncFd;
use tokio::net::{TcpListener, TcpSocket};

/// Name of the file in the data directory.
const FILE: &str = "addresses.json";
/// Interface flags that templates can select.
const FLAGS: [&str; 5] = ["up", "broadcast", "pointToPoint", "multicast", "bridge"];
/// Time for an interface to get all of its addresses and routes.
const DEBOUNCE: Duration = Duration::from_millis(500);
const LISTEN_BACKLOG: u32 = 1024;

/// Stored form of an [`InterfaceAddress`].
#[derive(Debug, Serialize, Deserialize)]
struct Stored {
    interface: String,
    address: IpAddr,
    prefix: u8,
    flags: Vec<String>,
    is_default: bool,
}

/// Returns the addresses that the previous agent bound or advertised.
pub(super) fn last_used(data_dir: &Path) -> Vec<InterfaceAddress> {
    let bytes = fs::read(data_dir.join(FILE)).unwrap_or_default();
    let stored: Vec<Stored> = stead_sys::json::from_slice(&bytes).unwrap_or_default();
    let restore = |Stored { interface, address, prefix, flags, is_default }| {
        let flags = FLAGS.into_iter().filter(|flag| flags.iter().any(|own| own == flag)).collect();
        InterfaceAddress { interface, address, prefix, flags, is_default }
    };
    stored.into_iter().map(restore).collect()
}

/// Returns whether the previous agent bound or advertised `address`.
pub(super) fn was_used(data_dir: &Path, address: IpAddr) -> bool {
    last_used(data_dir).iter().any(|one| one.address == address)
}

/// Returns the warning for a missing bind address that the previous agent used.
pub(super) fn warning(address: IpAddr) -> String {
    format!(
        "this host has no address {address} at the moment, so the agent is unreachable there until \
         it appears; hint: if the address has changed, update `bind_addr` or `addresses`"
    )
}

fn store(data_dir: &Path, addresses: Vec<InterfaceAddress>) -> io::Result<()> {
    let stored = |InterfaceAddress { interface, address, prefix, flags, is_default }| {
        let flags = flags.into_iter().map(str::to_owned).collect();
        Stored { interface, address, prefix, flags, is_default }
    };
    let stored: Vec<Stored> = addresses.into_iter().map(stored).collect();
    write_atomic(&data_dir.join(FILE), &serde_json::to_vec(&stored)?, 0o644)
}

/// Listens on `address`, even if the host lacks it, provided that the previous agent used it.
pub(super) async fn listen(address: SocketAddr, data_dir: &Path) -> io::Result<TcpListener> {
    let bound = TcpListener::bind(address).await;
    let is_missing = bound.as_ref().is_err_and(|e| e.kind() == io::ErrorKind::AddrNotAvailable);
    if !is_missing || !was_used(data_dir, address.ip()) {
        return bound;
    }
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket::setsockopt(&socket, sockopt::IpFreebind, &true)?;
    socket.bind(address)?;
    socket.listen(LISTEN_BACKLOG)
}

/// The bind and advertise addresses of a configuration.
#[derive(Debug, PartialEq, Eq)]
struct Endpoints {
    bind: Vec<IpAddr>,
    advertise: [String; 2],
}

impl Endpoints {
    fn of(config: &Config) -> Self {
        Self {
            bind: config.http_bind.iter().copied().chain([config.rpc_bind]).collect(),
            advertise: [config.http_advertise.clone(), config.rpc_advertise.clone()],
        }
    }

    /// Returns the IP addresses that belong to one interface other than loopback.
    fn ips(&self) -> Vec<IpAddr> {
        let advertised = self.advertise.iter().filter_map(|text| text.parse::<SocketAddr>().ok());
        let all = self.bind.iter().copied().chain(advertised.map(|address| address.ip()));
        all.filter(|ip| !ip.is_loopback() && !ip.is_unspecified()).collect()
    }
}

/// The addresses that a running agent waits for.
#[derive(Debug)]
pub(super) struct LateAddresses {
    endpoints: Endpoints,
    missing: Vec<IpAddr>,
}

impl LateAddresses {
    /// Stores the addresses of an agent that has started, and notes which of its predecessor's are
    /// missing.
    pub(super) fn track(config: &Config) -> Self {
        let (endpoints, last) = (Endpoints::of(config), last_used(&config.data_dir));
        let wanted = endpoints.ips();
        if config.ephemeral || (wanted.is_empty() && last.is_empty()) {
            return Self { endpoints, missing: Vec::new() };
        }
        let mut used = fingerprint::addresses();
        let missing: Vec<_> =
            last.iter().filter(|one| !is_up(&used, one.address)).cloned().collect();
        used.retain(|one| missing.iter().all(|other| other.address != one.address));
        used.extend(missing.iter().cloned());
        used.retain(|one| wanted.contains(&one.address));
        if used != last
            && let Err(error) = store(&config.data_dir, used)
        {
            tracing::warn!(%error, "failed to store the agent's addresses");
        }
        Self { endpoints, missing: missing.iter().map(|one| one.address).collect() }
    }

    /// Completes when `resolve` returns other addresses than the agent runs with. Watches the
    /// host's interfaces only while an address is missing.
    pub(super) async fn changed(&self, resolve: impl Fn() -> Option<Config>) {
        match self.watch(resolve).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "failed to watch the host's addresses"),
        }
        std::future::pending::<()>().await;
    }

    async fn watch(&self, resolve: impl Fn() -> Option<Config>) -> io::Result<bool> {
        if self.missing.is_empty() {
            return Ok(false);
        }
        #[expect(
            deprecated,
            reason = "the replacement is unsafe; this descriptor lives as long as its owner"
        )]
        let events = AsyncFd::new(subscribe()?)?;
        loop {
            let host = fingerprint::addresses();
            if resolve().is_some_and(|config| Endpoints::of(&config) != self.endpoints) {
                return Ok(true);
            }
            if self.missing.iter().all(|address| is_up(&host, *address)) {
                tracing::info!(addresses = ?self.missing, "the agent's missing addresses appeared");
                return Ok(false);
            }
            let mut ready = events.readable().await?;
            tokio::time::sleep(DEBOUNCE).await;
            // The content is irrelevant, and so is an overflow of the queue.
            while let Ok(_) | Err(nix::errno::Errno::ENOBUFS) =
                socket::recv(events.as_raw_fd(), &mut [0; 64], MsgFlags::empty())
            {}
            ready.clear_ready();
        }
    }
}

fn is_up(host: &[InterfaceAddress], address: IpAddr) -> bool {
    host.iter().any(|one| one.address == address && one.flags.contains(&"up"))
}

/// Opens a socket that becomes readable when a link or an address changes.
fn subscribe() -> io::Result<OwnedFd> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let fd =
        socket::socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute)?;
    let groups = RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR;
    socket::bind(fd.as_raw_fd(), &NetlinkAddr::new(0, groups.cast_unsigned()))?;
    Ok(fd)
}

/// Replaces this process with a new agent that has the same arguments. Returns only on failure.
pub(super) fn restart() -> io::Error {
    // The path no longer exists if the binary was replaced.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    let mut arguments = std::env::args_os();
    command(program.unwrap_or_else(|| "/proc/self/exe".into()))
        .arg0(arguments.next().unwrap_or_default())
        .args(arguments)
        .envs(std::env::vars_os())
        .exec()
}
