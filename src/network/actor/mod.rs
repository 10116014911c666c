//! The actor that owns the node's network.
//!
//! It runs on a dedicated thread with its own netlink sockets, so all operations happen in one
//! network namespace and in sequence. It sleeps until it receives a request or an nftables
//! notification, or a scheduled retry is due.
//!
//! Setup creates the port reservations, the namespace, the veth pair, the addresses and routes, and
//! the map elements, in that order, and rolls back if a step fails. Teardown runs in reverse,
//! continues after failures, and is safe without a prior setup.

mod dns;
mod reconcile;
mod restore;
mod setup;
mod teardown;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Weak;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

use dns::{Dns, Try};
use stead_sys::clock;
use stead_sys::tasks::{Stop, Tasks};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use super::bridge::Bridge;
use super::bridge_lock::Claim;
use super::conntrack::Redirected;
use super::error::NetworkError;
use super::forward_probe::Probe;
use super::link::{Link, Links};
use super::nftables::{Foreign, Nat};
use super::plan::Leases;
use super::rules::{self, Reach};
use super::sysctl::{self, Sysctls};
use super::types::{NetworkPlan, NetworkRequest, Published};
use super::{NetworkConfig, NetworkStatus, netns};

/// Interface name inside a namespace, as in Nomad.
pub(crate) const INTERFACE: &str = "eth0";

/// Time allowed for the kernel to remove a deleted namespace's links before they are deleted
/// explicitly.
const LINGER: Duration = Duration::from_secs(1);
/// Time allowed for a port's sockets to close.
const CLOSE: Duration = Duration::from_secs(2);

type Reply<T> = oneshot::Sender<Result<T, NetworkError>>;

/// A message to the actor.
#[derive(Debug)]
pub(crate) enum Request {
    SetUp(Box<NetworkRequest>, Reply<NetworkStatus>),
    Follow(Vec<Vec<IpAddr>>, Vec<Published>, Reply<Vec<(String, NetworkError)>>),
    TearDown(String, Reply<()>),
    RemoveAll(Reply<()>),
    Changed(Foreign),
    /// Result of a DNS probe: whether the agent responded to a query from a task's namespace.
    DnsTried(bool),
    Close(oneshot::Sender<()>),
}

/// An allocation whose network is set up.
#[derive(Debug)]
struct Alloc {
    plan: NetworkPlan,
    /// Tokio tasks that own its reserved ports.
    ports: Option<Tasks>,
    /// Created by this agent, not recovered.
    is_new: bool,
}

#[derive(Debug)]
pub(crate) struct Actor {
    config: NetworkConfig,
    runtime: Handle,
    stop: Stop,
    /// The actor's own mailbox, for background tasks. Weak, so that dropping the last handle stops
    /// the actor.
    mailbox: Weak<SyncSender<Request>>,
    links: Links,
    /// The bridge as last verified.
    bridge: Option<Link>,
    /// Lock on the bridge and the table.
    claim: Option<Claim>,
    nat: Nat,
    sysctls: Sysctls,
    leases: Leases,
    allocs: BTreeMap<String, Alloc>,
    with_v6: bool,
    /// Background tasks that watch the table. `Some` while the table is installed.
    watching: Option<Tasks>,
    reach: watch::Sender<Reach>,
    /// Links that the kernel should remove, with their deadlines, earliest first.
    lingering: Vec<(Instant, String)>,
    /// Ports that another process has bound, one plan per port. They are retried at
    /// `reserve_retry_at`.
    unheld: Vec<NetworkPlan>,
    hold_at: Option<Instant>,
    /// The forwarding probe in progress.
    probe: Option<Probe>,
    redirected: Redirected,
    probed_at: Option<Instant>,
    dns: Dns,
    dns_try: Try,
}

impl Actor {
    pub(crate) fn open(
        mut config: NetworkConfig,
        runtime: Handle,
        stop: Stop,
        mailbox: Weak<SyncSender<Request>>,
        reach: watch::Sender<Reach>,
    ) -> Result<Self, NetworkError> {
        let failed = |action| move |source| NetworkError::Open { action, source };
        if !is_link_name(&config.bridge) {
            return Err(NetworkError::BridgeName(config.bridge));
        }
        let with_v6 = sysctl::has_ipv6();
        if !with_v6 {
            config.settings.subnet_v6 = None;
        }
        let file = config.sysctls_file();
        Ok(Self {
            leases: Leases::new(&config.settings),
            runtime,
            stop,
            mailbox,
            links: Links::open().map_err(failed("open an rtnetlink socket"))?,
            bridge: None,
            claim: None,
            nat: Nat::open(rules::table_name(&config.bridge)).map_err(failed("open an nfnetlink socket"))?,
            sysctls: Sysctls::open(file).map_err(failed("read the record of changed sysctls"))?,
            allocs: BTreeMap::new(),
            with_v6,
            watching: None,
            reach,
            lingering: Vec::new(),
            unheld: Vec::new(),
            hold_at: None,
            probe: None,
            redirected: Redirected::default(),
            probed_at: None,
            dns: Dns::default(),
            dns_try: Try::default(),
            config,
        })
    }

    /// Handles requests until it is closed or all handles are dropped.
    pub(crate) fn run(mut self, requests: &Receiver<Request>) {
        let runtime = self.runtime.clone();
        let mut closed = None;
        loop {
            let request = match self.next_due() {
                None => requests.recv().map_err(|_| RecvTimeoutError::Disconnected),
                Some(due) => {
                    requests.recv_timeout(due.saturating_duration_since(clock::monotonic()))
                }
            };
            match request {
                Ok(Request::Close(reply)) => {
                    closed = Some(reply);
                    break;
                }
                Ok(request) => self.serve(request),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            let now = clock::monotonic();
            self.remove_lingering(now);
            self.hold_what_is_free(now);
            self.look_at_probe(now);
            self.redirected.begin(now);
        }
        let tasks = self.allocs.into_values().filter_map(|alloc| alloc.ports);
        let all =
            tasks.chain(self.watching).map(|tasks| async move { tasks.shutdown(CLOSE).await });
        drop(runtime.block_on(futures::future::join_all(all)));
        self.redirected.finish();
        // Release the lock before replying, so that the next `open` can acquire it.
        drop(self.claim);
        // Closing this socket deletes the DNS table.
        drop(self.nat);
        if let Some(reply) = closed {
            // The caller may have been cancelled.
            reply.send(()).unwrap_or_default();
        }
    }

    /// Returns the time of the next scheduled work. `None` when idle.
    fn next_due(&self) -> Option<Instant> {
        let link = self.lingering.first().map(|(due, _)| *due);
        let probe = self.probe.as_ref().map(Probe::due);
        link.into_iter().chain(probe).chain(self.hold_at).chain(self.redirected.due()).min()
    }

    fn serve(&mut self, request: Request) {
        match request {
            Request::SetUp(request, reply) => {
                let status = self.set_up(&request);
                let bridged = status.as_ref().is_ok_and(|status| status.address.is_some());
                if let Err(left) = reply.send(status) {
                    // The caller was cancelled, so nothing will use or tear down a new network. A
                    // network that already existed has tasks in it.
                    if let Some(status) = left.ok().filter(|status| status.is_new) {
                        self.tear_down(&status.plan.alloc_id).unwrap_or_else(|error| log(&error));
                    }
                } else if bridged {
                    self.probe_sometimes();
                    if self.dns != Dns::Reached {
                        self.try_dns();
                    }
                }
            }
            Request::Follow(host_networks, published, reply) => {
                self.config.settings.host_networks = host_networks;
                reply.send(self.follow(&published)).unwrap_or_default();
            }
            Request::TearDown(alloc_id, reply) => {
                reply.send(self.tear_down(&alloc_id)).unwrap_or_default();
            }
            Request::RemoveAll(reply) => reply.send(self.remove_all()).unwrap_or_default(),
            Request::Changed(foreign) => self.changed(foreign),
            Request::DnsTried(is_answered) => self.dns_tried(is_answered),
            Request::Close(_) => {}
        }
    }

    fn status(&self, plan: &NetworkPlan, is_new: bool) -> NetworkStatus {
        NetworkStatus {
            interface: plan.address().map(|_| INTERFACE.to_owned()),
            address: plan.address(),
            address_v6: plan.address_v6(),
            netns: plan.netns().map(|name| self.netns_path(name)),
            plan: plan.clone(),
            is_new,
        }
    }

    fn netns_path(&self, name: &str) -> PathBuf {
        netns::path(&self.config.netns_dir(), name)
    }
}

fn bridge(config: &NetworkConfig) -> Bridge<'_> {
    Bridge { name: &config.bridge, settings: &config.settings, mtu: config.mtu }
}
/// Stricter than the kernel, because the name also appears in `/proc/sys` paths and in suggested
/// commands.
fn is_link_name(name: &str) -> bool {
    (1..=15).contains(&name.len())
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'))
        && !matches!(name, "." | ".." | "all" | "default")
}

fn log(error: &NetworkError) {
    tracing::error!("{}", stead_sys::error::chain(error));
}
