//! Sets up one allocation's network, and rolls back on failure.

use std::io;
use std::os::fd::AsFd as _;
use std::time::{Duration, Instant};

use stead_sys::clock;
use stead_sys::tasks::TaskSet;

use super::{Actor, Alloc, INTERFACE, log};
use crate::error::NetworkError;
use crate::link::{Link, RouteSocket, Veth};
use crate::port_reservation::{self, ReservedPort};
use crate::types::{Address4, Address6, Attachment, NetworkPlan, NetworkRequest};
use crate::{NetworkStatus, netns, plan, port_owner, proxy, rules, sysctl};

/// Number of retries when a port is in use.
const BIND_RETRIES: usize = 4;
const BIND_RETRY_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum number of times a new link's operational state is polled.
const MAX_LINK_POLLS: usize = 1000;
const LINK_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Time from a setup until the next namespace is prepared, so that this does not delay the task.
const SPARE_DELAY: Duration = Duration::from_millis(100);

impl Actor {
    pub(super) fn set_up(
        &mut self,
        request: &NetworkRequest,
    ) -> Result<NetworkStatus, NetworkError> {
        self.adopt_endpoint(&request.alloc_id).unwrap_or_else(|error| log(&error));
        if let Some(alloc) = self.allocs.get(&request.alloc_id) {
            let status = self.status(&alloc.plan, alloc.is_new);
            self.refresh_member(&status.plan);
            return Ok(status);
        }
        let mut plan =
            plan::plan(request, &self.leases, &self.config.settings).map_err(NetworkError::Plan)?;
        self.apply_fixed_addresses(&mut plan)?;
        self.assign_endpoint(&mut plan)?;
        self.create(plan).inspect_err(|_| {
            self.leave_networks(&request.alloc_id);
            let released = self.release_endpoint(&request.alloc_id);
            self.sync_pool(released.map(|it| it.node.kept));
        })
    }

    fn create(&mut self, mut plan: NetworkPlan) -> Result<NetworkStatus, NetworkError> {
        self.scope_new(&mut plan)?;
        let ports = match &plan.attachment {
            Attachment::Host => {
                // The tasks bind the ports themselves. Test them now to report a conflict early.
                drop(self.bind(&plan)?);
                self.filter_host_ports(&plan)?;
                self.sysctls.set_optional(sysctl::TCP_MIGRATE_REQ, "1");
                None
            }
            Attachment::None { netns } => {
                drop(self.create_namespace(netns)?);
                None
            }
            Attachment::Bridge { .. } => Some(self.set_up_bridge(&mut plan)?),
        };
        let leased = self.leases.take(&plan);
        debug_assert!(leased, "the plan was built from these leases");
        self.schedule_flush(&plan);
        self.announce_fixed_address(&plan);
        let status = self.status(&plan, true);
        self.allocs.insert(plan.alloc_id.clone(), Alloc { plan, ports, is_new: true });
        Ok(status)
    }

    fn set_up_bridge(&mut self, plan: &mut NetworkPlan) -> Result<TaskSet, NetworkError> {
        let bridge = self.ensure_bridge()?;
        let reserved = self.bind_skipping_loopback(plan)?;
        // Only now are the ports known to be free, so the filter cannot affect another program.
        self.sync_filter(Some(plan))?;
        self.sync_isolation(plan)?;
        let Some(netns) = plan.netns() else { return Ok(self.port_tasks()) };
        let created = self.create_namespace(netns)?;
        let done = self.attach(plan, &bridge, created).and_then(|()| {
            let elements = rules::elements(plan);
            self.nftables.add(&elements).or_else(|_| {
                // The table may have been deleted. Rebuild it from the plans.
                self.replace_table(Some(plan))
            })
        });
        let tasks = self.port_tasks();
        let served = done.and_then(|()| self.serve_ports(plan, reserved, &tasks));
        if served.is_err() {
            for failure in self.remove_resources(plan) {
                log(&failure);
            }
        }
        served.map(|()| tasks)
    }

    /// Like [`Self::bind`], but skips a loopback address that another program has bound, since
    /// loopback publishing is only a convenience. A conflict with this agent's own port is still an
    /// error, because API clients would send their tokens to the task.
    fn bind_skipping_loopback(
        &self,
        plan: &mut NetworkPlan,
    ) -> Result<Vec<ReservedPort>, NetworkError> {
        loop {
            let bound = self.bind(plan);
            let Err(error @ NetworkError::PortHeld { port, address, holder, .. }) = &bound else {
                return bound;
            };
            if holder.is_own() || !plan.leave_loopback(*port, *address) {
                return bound;
            }
            tracing::warn!(
                "{error} (continuing: the port is published only on the host's other addresses)"
            );
        }
    }

    pub(super) fn bind(&self, plan: &NetworkPlan) -> Result<Vec<ReservedPort>, NetworkError> {
        let in_use = |failure: &port_reservation::BindError| {
            failure.source.kind() == io::ErrorKind::AddrInUse
        };
        let mut bound = port_reservation::bind_all(plan, self.with_v6);
        // Between fork and exec, a child of this agent holds copies of its sockets, so a port that
        // was just released can still appear to be in use.
        for _ in 0..BIND_RETRIES {
            if !bound.as_ref().is_err_and(in_use) {
                break;
            }
            self.runtime.block_on(tokio::time::sleep(BIND_RETRY_INTERVAL));
            bound = port_reservation::bind_all(plan, self.with_v6);
        }
        bound.map_err(|failure| {
            let (label, port) = (failure.port.label, failure.port.host_port);
            let (protocol, address) = (failure.protocol, failure.address);
            if failure.source.kind() != io::ErrorKind::AddrInUse {
                return NetworkError::Bind {
                    label,
                    port,
                    protocol,
                    address,
                    source: failure.source,
                };
            }
            let holder = port_owner::find(protocol, address, port);
            NetworkError::PortHeld { label, port, protocol, address, holder }
        })
    }

    pub(super) fn create_namespace(&mut self, name: &str) -> Result<netns::NewNetns, NetworkError> {
        let path = self.netns_path(name);
        let failed =
            |source| NetworkError::Namespace { name: name.to_owned(), action: "create", source };
        let owner = netns::open(&self.config.user_namespace_dir().join(name)).ok();
        let create = || netns::create(&path, owner.as_ref());
        self.spare_due = Some(clock::monotonic() + SPARE_DELAY);
        let spare = self.spare.take_if(|_| owner.is_none());
        match spare.map_or_else(create, |spare| netns::persist(spare, &path)) {
            // Left by an agent that stopped before persisting the plan. No task runs in it.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                netns::delete(&path).and_then(|()| create()).map_err(failed)
            }
            created => created.map_err(failed),
        }
    }

    /// Prepares the namespace of the next allocation, if that is due.
    pub(super) fn prepare_spare(&mut self, now: Instant) {
        if self.spare_due.take_if(|due| *due <= now).is_some() && self.spare.is_none() {
            // After a failure, the next setup tries again and reports the error.
            self.spare = netns::prepare(None).ok();
        }
    }

    pub(super) fn attach(
        &mut self,
        plan: &NetworkPlan,
        bridge: &Link,
        created: netns::NewNetns,
    ) -> Result<(), NetworkError> {
        let Attachment::Bridge { veth, v4, v6, .. } = &plan.attachment else { return Ok(()) };
        let fixed_mac = self.fixed.get(&plan.alloc_id).and_then(|fixed| fixed.mac);
        let pair = Veth {
            name: veth,
            bridge: bridge.index,
            mtu: bridge.mtu,
            peer: INTERFACE,
            mac: fixed_mac.unwrap_or_else(|| mac_address(v4)),
            namespace: created.namespace.as_fd(),
        };
        let failed =
            |action| move |source| NetworkError::Link { name: veth.clone(), action, source };
        if let Err(error) = self.links.add_veth(&pair) {
            // A link with this name was left by a killed agent, and its namespace is gone.
            if error.kind() != io::ErrorKind::AlreadyExists {
                return Err(failed("create")(error));
            }
            let retried = self.links.delete(veth).and_then(|()| self.links.add_veth(&pair));
            retried.map_err(failed("create"))?;
        }
        sysctl::disable_ipv6(veth);
        self.links.enable_hairpin(veth).map_err(failed("enable hairpin mode"))?;
        configure(created.links, v4, v6.as_ref()).map_err(failed("configure the peer"))?;
        // The bridge has a carrier only once a port is running.
        let running = self.await_running(veth).and_then(|()| self.await_running(&bridge.name));
        running.map_err(failed("wait for the link to come up"))?;
        self.attach_endpoint(plan, bridge.index)
    }

    /// Waits until the link is operational. It drops packets until a kernel worker has processed
    /// its carrier (`net/core/link_watch.c`), and a lost ARP request is retried only after a
    /// second. Recent kernels process the carrier when the link is queried, so one poll is enough
    /// there.
    fn await_running(&mut self, name: &str) -> io::Result<()> {
        for _ in 0..MAX_LINK_POLLS {
            if self.links.find(name)?.is_none_or(|link| link.is_running) {
                return Ok(());
            }
            self.runtime.block_on(tokio::time::sleep(LINK_POLL_INTERVAL));
        }
        tracing::warn!(link = name, "network: timed out waiting for a new link to come up");
        Ok(())
    }

    pub(super) fn port_tasks(&self) -> TaskSet {
        TaskSet::new("published ports", &self.stop)
    }

    /// Returns the owner of an existing allocation's sockets, creating it on first use.
    pub(super) fn port_tasks_of(&mut self, alloc_id: &str) -> TaskSet {
        let new = self.port_tasks();
        match self.allocs.get_mut(alloc_id) {
            Some(alloc) => alloc.ports.get_or_insert(new).clone(),
            None => new,
        }
    }

    pub(super) fn serve_ports(
        &mut self,
        plan: &NetworkPlan,
        reserved: Vec<ReservedPort>,
        tasks: &TaskSet,
    ) -> Result<(), NetworkError> {
        for reserved in reserved {
            let failed = |source| NetworkError::Open { action: "proxy a published port", source };
            self.relays.push(proxy::serve(reserved, plan, tasks).map_err(failed)?);
        }
        Ok(())
    }
}

/// Derives the MAC address from the IP address. When an address is reused, as happens soon after a
/// restart, cached ARP entries stay valid. Otherwise neighbours would use the stale entry for up to
/// a minute.
pub(super) fn mac_address(v4: &Address4) -> [u8; 6] {
    let [a, b, c, d] = v4.address.octets();
    // Locally administered, then `s` for stead.
    [0x02, b's', a, b, c, d]
}

/// Configures the addresses and routes of the veth end inside the namespace.
pub(super) fn configure(
    mut links: RouteSocket,
    v4: &Address4,
    v6: Option<&Address6>,
) -> io::Result<()> {
    let index = links.index(INTERFACE)?;
    links.up(index)?;
    links.add_address(index, v4.address.into(), v4.prefix)?;
    links.add_default_route(v4.gateway.into())?;
    if let Some(v6) = v6 {
        links.add_address(index, v6.address.into(), v6.prefix)?;
        links.add_default_route(v6.gateway.into())?;
    }
    Ok(())
}
