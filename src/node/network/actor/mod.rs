//! The actor that owns the node's network.
//!
//! It runs on a dedicated thread with its own netlink sockets, so all operations happen in one
//! network namespace and in sequence. It sleeps until it receives a request or a kernel
//! notification, or a scheduled retry is due.
//!
//! Setup creates the port reservations, the namespace, the veth pair, the addresses and routes, and
//! the map elements, in that order, and rolls back if a step fails. Teardown runs in reverse,
//! continues after failures, and is safe without a prior setup.

mod dns;
mod docker_bridge;
mod endpoint;
mod exposure;
mod firewall;
mod fixed_address;
mod handover;
mod ipv4_only;
mod isolation;
mod reconcile;
mod repair;
mod restore;
mod setup;
mod teardown;
mod undeclared;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Weak;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

pub(crate) use dns::is_answered as is_dns_answered;
use dns::{DnsReachability, ProbeState};
use docker_bridge::DockerBridge;
use exposure::ExposureState;
use firewall::FirewallState;
use ipv4_only::Ipv4Only;
pub(crate) use isolation::IsolationChange;
use isolation::IsolationState;
use repair::RepairState;
use stead_model::fixed_address::FixedAddresses;
use stead_sys::clock;
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use super::access::AllocAccess;
use super::bridge::Bridge;
use super::bridge_lock::BridgeLock;
use super::conntrack::ChangedPorts;
use super::endpoint::{Assignment, EndpointRequest};
use super::error::NetworkError;
use super::forward_probe::Probe;
use super::interim_rules::InterimRules;
use super::link::{Link, RouteSocket};
use super::nftables::{ExternalChange, Nftables};
use super::plan::Leases;
use super::protection::ProtectionChange;
use super::proxy::Relay;
use super::rules::{self, ForwardingMode};
use super::sysctl::{self, Sysctls};
use super::types::{NetworkPlan, NetworkRequest, PortBindings};
use super::undeclared::HostTasks;
use super::{Exposure, NetworkConfig, NetworkStatus, netns};

/// Interface name inside a namespace, as in Nomad.
pub(crate) const INTERFACE: &str = "eth0";

/// Time allowed for the kernel to remove a deleted namespace's links before they are deleted
/// explicitly.
const LINK_REMOVAL_GRACE: Duration = Duration::from_secs(1);
/// Time allowed for a port's sockets to close.
const SOCKET_CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

type Reply<T> = oneshot::Sender<Result<T, NetworkError>>;

/// A message to the actor.
#[derive(Debug)]
pub(crate) enum Request {
    SetUp(Box<NetworkRequest>, Reply<NetworkStatus>),
    Follow(Vec<Vec<IpAddr>>, Vec<PortBindings>, Reply<Vec<(String, NetworkError)>>),
    /// The ports to publish, and the allocation to take them from.
    MovePorts(Box<NetworkRequest>, String, Reply<NetworkStatus>),
    CheckPorts(Box<NetworkRequest>, String, Reply<()>),
    CountConnections(String, Reply<usize>),
    TaskStarted(String),
    TearDown(String, Reply<()>),
    PrepareRouting(Reply<()>),
    RemoveAll(Reply<()>),
    Release(Reply<()>),
    /// Audiences for the setup that follows.
    Expect(AllocAccess),
    UpdateAccess(Vec<AllocAccess>, Reply<Vec<(String, NetworkError)>>),
    Protect(ProtectionChange, Reply<BTreeSet<u16>>),
    FilterUndeclared(HostTasks, Reply<()>),
    /// Addresses for the setup that follows.
    FixAddresses(String, FixedAddresses),
    ExpectEndpoint(String, Box<EndpointRequest>),
    Assignment(String, Reply<Option<Assignment>>),
    ServeHost(String, Reply<()>),
    Isolate(IsolationChange),
    AddressesChanged,
    /// A link, address, route, policy rule or sysctl has changed.
    RoutesChanged,
    ReportFaults(watch::Sender<String>),
    CopyTables(Reply<InterimRules>),
    /// Another program changed the filter table.
    FilterChanged,
    Changed(ExternalChange),
    /// Result of a DNS probe: whether the agent responded to a query from a task's namespace.
    DnsProbed(bool),
    Close(oneshot::Sender<()>),
}

/// An allocation whose network is set up.
#[derive(Debug)]
struct Alloc {
    plan: NetworkPlan,
    /// Tokio tasks that own its reserved ports.
    ports: Option<TaskSet>,
    /// Created by this agent, not recovered.
    is_new: bool,
}

#[derive(Debug)]
pub(crate) struct Actor {
    config: NetworkConfig,
    runtime: Handle,
    stop: CancellationToken,
    /// The actor's own mailbox, for background tasks. Weak, so that dropping the last handle stops
    /// the actor.
    mailbox: Weak<SyncSender<Request>>,
    links: RouteSocket,
    /// The bridge as last verified.
    bridge: Option<Link>,
    /// Lock on the bridge and the table.
    bridge_lock: Option<BridgeLock>,
    nftables: Nftables,
    sysctls: Sysctls,
    leases: Leases,
    allocs: BTreeMap<String, Alloc>,
    /// The proxies of all reserved sockets.
    relays: Vec<Relay>,
    with_v6: bool,
    /// Background tasks that watch the table. `Some` while the table is installed.
    watching: Option<TaskSet>,
    reach: watch::Sender<ForwardingMode>,
    /// Links that the kernel should remove, with their deadlines, earliest first.
    lingering: Vec<(Instant, String)>,
    /// Ports that another process has bound, one plan per port. They are retried at
    /// `reserve_retry_at`.
    unreserved: Vec<NetworkPlan>,
    reserve_retry_at: Option<Instant>,
    /// An unnamed namespace for the next allocation. It is replaced at `spare_due`.
    spare: Option<netns::NewNetns>,
    spare_due: Option<Instant>,
    /// The forwarding probe in progress.
    probe: Option<Probe>,
    changed_ports: ChangedPorts,
    probed_at: Option<Instant>,
    dns: DnsReachability,
    dns_probe: ProbeState,
    ipv4_only: Ipv4Only,
    exposure: ExposureState,
    host_tasks: HostTasks,
    firewall: FirewallState,
    isolation: IsolationState,
    /// Requested addresses by allocation ID.
    fixed: BTreeMap<String, FixedAddresses>,
    endpoints: endpoint::Endpoints,
    docker_bridge: DockerBridge,
    repair: RepairState,
}

impl Actor {
    pub(crate) fn open(
        mut config: NetworkConfig,
        exposure: Exposure,
        host_tasks: HostTasks,
        stop: CancellationToken,
        mailbox: Weak<SyncSender<Request>>,
        reach: watch::Sender<ForwardingMode>,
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
        let sysctls = Sysctls::open(file).map_err(failed("read the record of changed sysctls"))?;
        Ok(Self {
            firewall: FirewallState::new(exposure.firewall.clone()),
            exposure: ExposureState::new(exposure, &sysctls),
            host_tasks,
            isolation: IsolationState::open().map_err(failed("open an nfnetlink socket"))?,
            leases: Leases::new(&config.settings),
            runtime: Handle::current(),
            stop,
            mailbox,
            links: RouteSocket::open().map_err(failed("open an rtnetlink socket"))?,
            bridge: None,
            bridge_lock: None,
            nftables: Nftables::open(rules::table_name(&config.bridge))
                .map_err(failed("open an nfnetlink socket"))?,
            sysctls,
            allocs: BTreeMap::new(),
            relays: Vec::new(),
            with_v6,
            watching: None,
            reach,
            lingering: Vec::new(),
            unreserved: Vec::new(),
            reserve_retry_at: None,
            spare: None,
            spare_due: None,
            probe: None,
            changed_ports: ChangedPorts::default(),
            probed_at: None,
            dns: DnsReachability::default(),
            dns_probe: ProbeState::default(),
            ipv4_only: Ipv4Only::default(),
            fixed: BTreeMap::new(),
            endpoints: endpoint::Endpoints::default(),
            docker_bridge: DockerBridge::default(),
            repair: RepairState::default(),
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
                Ok(request) => self.handle(request),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            let now = clock::monotonic();
            self.remove_lingering(now);
            self.poll_repair(now);
            self.retry_reservations(now);
            self.prepare_spare(now);
            self.poll_probe(now);
            self.poll_listeners(now);
            self.sync_docker_bridge();
            self.changed_ports.flush_if_due(now);
            self.report_firewall();
        }
        let tasks = self.allocs.into_values().filter_map(|alloc| alloc.ports);
        let all = tasks
            .chain(self.watching)
            .chain(self.exposure.watching)
            .map(|tasks| async move { tasks.shutdown(SOCKET_CLOSE_TIMEOUT).await });
        drop(runtime.block_on(futures::future::join_all(all)));
        self.changed_ports.finish();
        // Release the lock before replying, so that the next `open` can acquire it.
        drop(self.bridge_lock);
        // Closing this socket deletes the DNS table.
        drop(self.nftables);
        if let Some(reply) = closed {
            // The caller may have been cancelled.
            reply.send(()).unwrap_or_default();
        }
    }

    /// Returns the time of the next scheduled work. `None` when idle.
    fn next_due(&self) -> Option<Instant> {
        let link = self.lingering.first().map(|(due, _)| *due);
        let probe = self.probe.as_ref().map(Probe::due);
        link.into_iter()
            .chain(probe)
            .chain(self.spare_due)
            .chain(self.repair.due())
            .chain(self.reserve_retry_at)
            .chain(self.ipv4_only.due())
            .chain(self.changed_ports.due())
            .min()
    }

    fn handle(&mut self, request: Request) {
        match request {
            Request::SetUp(request, reply) => self.on_set_up(&request, reply),
            Request::Follow(host_networks, mut published, reply) => {
                self.exposure.keep_unfiltered(&mut published);
                self.config.settings.host_networks = host_networks;
                reply.send(self.follow(&published)).unwrap_or_default();
            }
            Request::MovePorts(request, from, reply) => {
                let moved = self.move_ports(&request, &from);
                reply
                    .send(moved.inspect(|_| self.promote_endpoint(&request.alloc_id)))
                    .unwrap_or_default();
            }
            Request::CheckPorts(request, from, reply) => {
                reply.send(self.check_ports(&request, &from)).unwrap_or_default();
            }
            Request::CountConnections(alloc_id, reply) => {
                reply.send(self.inbound_connections(&alloc_id)).unwrap_or_default();
            }
            Request::TaskStarted(alloc_id) => self.watch_listeners(&alloc_id),
            Request::TearDown(alloc_id, reply) => {
                reply.send(self.tear_down(&alloc_id)).unwrap_or_default();
            }
            Request::PrepareRouting(reply) => {
                reply.send(self.ensure_bridge().map(drop)).unwrap_or_default();
            }
            Request::RemoveAll(reply) => reply.send(self.remove_all(false)).unwrap_or_default(),
            Request::Release(reply) => reply.send(self.remove_all(true)).unwrap_or_default(),
            Request::Expect(access) => self.exposure.set(access),
            Request::UpdateAccess(changed, reply) => {
                reply.send(self.refresh_exposure(changed)).unwrap_or_default();
            }
            Request::Protect(change, reply) => reply.send(self.protect(change)).unwrap_or_default(),
            Request::FilterUndeclared(tasks, reply) => {
                reply.send(self.filter_undeclared(tasks)).unwrap_or_default();
            }
            Request::FixAddresses(alloc_id, fixed) => self.fix_addresses(alloc_id, fixed),
            Request::ExpectEndpoint(id, request) => {
                drop(self.endpoints.expected.insert(id, *request));
            }
            Request::Assignment(id, reply) => {
                reply.send(Ok(self.endpoints.ledger.allocs.get(&id).cloned())).unwrap_or_default();
            }
            Request::ServeHost(alloc_id, reply) => {
                reply.send(self.serve_host(alloc_id)).unwrap_or_default();
            }
            Request::Isolate(change) => self.change_isolation(change),
            Request::RoutesChanged => {
                self.follow_mesh_hosts();
                self.follow_host_routes();
                self.survey_docker_bridge();
                self.repair.schedule();
            }
            Request::ReportFaults(faults) => self.repair.faults = Some(faults),
            Request::CopyTables(reply) => reply.send(Ok(self.interim())).unwrap_or_default(),
            Request::AddressesChanged => self.on_addresses_changed(),
            Request::FilterChanged => self.on_filter_changed(),
            Request::Changed(change) => self.on_external_change(change),
            Request::DnsProbed(responded) => self.on_dns_probed(responded),
            Request::Close(_) => {}
        }
    }

    fn on_set_up(&mut self, request: &NetworkRequest, reply: Reply<NetworkStatus>) {
        let status = self.set_up(request);
        let bridged = status.as_ref().is_ok_and(|status| status.address.is_some());
        if let Err(unsent) = reply.send(status) {
            // The caller was cancelled, so nothing will use or tear down a new network. A
            // network that already existed has tasks in it.
            if let Some(status) = unsent.ok().filter(|status| status.is_new) {
                self.tear_down(&status.plan.alloc_id).unwrap_or_else(|error| log(&error));
            }
        } else if bridged {
            self.probe_if_stale();
            self.probe_host_dns();
            if self.dns != DnsReachability::Reachable {
                self.probe_dns();
            }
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
    Bridge { name: &config.bridge, settings: &config.settings, mtu: config.mtu, mtu_in_use: None }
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
