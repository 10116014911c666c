//! Sets up one allocation's network, and rolls back on failure.

use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd as _;
use std::time::Duration;

use stead_sys::tasks::Tasks;

use super::{Actor, Alloc, INTERFACE, log};
use crate::error::NetworkError;
use crate::link::{Link, Links, Veth};
use crate::port_reservation::{self, Held};
use crate::types::{Address4, Address6, Attachment, NetworkPlan, NetworkRequest};
use crate::{NetworkStatus, netns, plan, port_owner, proxy, rules, sysctl};

/// Number of retries when a port is in use.
const TRIES: usize = 4;
const TRY_AGAIN: Duration = Duration::from_millis(5);
/// Maximum number of times a new link's operational state is polled.
const LOOKS: usize = 1000;
const LOOK_AGAIN: Duration = Duration::from_millis(1);

impl Actor {
    pub(super) fn set_up(
        &mut self,
        request: &NetworkRequest,
    ) -> Result<NetworkStatus, NetworkError> {
        if let Some(alloc) = self.allocs.get(&request.alloc_id) {
            return Ok(self.status(&alloc.plan, alloc.is_new));
        }
        let mut plan =
            plan::plan(request, &self.leases, &self.config.settings).map_err(NetworkError::Plan)?;
        let ports = match &plan.attachment {
            Attachment::Host => {
                // The tasks bind the ports themselves. Test them now to report a conflict early.
                drop(self.bind(&plan)?);
                self.sysctls.prefer(sysctl::MIGRATE);
                None
            }
            Attachment::None { netns } => {
                drop(self.make_namespace(netns)?);
                None
            }
            Attachment::Bridge { .. } => Some(self.set_up_bridge(&mut plan)?),
        };
        let leased = self.leases.take(&plan);
        debug_assert!(leased, "the plan was built from these leases");
        self.note_redirected(&plan);
        let status = self.status(&plan, true);
        self.allocs.insert(plan.alloc_id.clone(), Alloc { plan, ports, is_new: true });
        Ok(status)
    }

    fn set_up_bridge(&mut self, plan: &mut NetworkPlan) -> Result<Tasks, NetworkError> {
        let bridge = self.ensure_bridge()?;
        let held = self.bind_free(plan)?;
        let Some(netns) = plan.netns() else { return Ok(self.port_tasks()) };
        let made = self.make_namespace(netns)?;
        let done = self.attach(plan, &bridge, made).and_then(|()| {
            let elements = rules::elements(plan);
            self.nat.add(&elements).or_else(|_| {
                // The table may have been deleted. Rebuild it from the plans.
                self.replace_table(Some(plan))
            })
        });
        let tasks = self.port_tasks();
        let served = done.and_then(|()| serve_ports(plan, held, &tasks));
        if served.is_err() {
            for failure in self.unmake(plan) {
                log(&failure);
            }
        }
        served.map(|()| tasks)
    }

    /// Like [`Self::bind`], but skips a loopback address that another program has bound, since
    /// loopback publishing is only a convenience. A conflict with this agent's own port is still an
    /// error, because API clients would send their tokens to the task.
    fn bind_free(&self, plan: &mut NetworkPlan) -> Result<Vec<Held>, NetworkError> {
        loop {
            let bound = self.bind(plan);
            let Err(error @ NetworkError::PortHeld { port, address, holder, .. }) = &bound else {
                return bound;
            };
            if holder.is_own() || !plan.leave_loopback(*port, *address) {
                return bound;
            }
            tracing::warn!("{error} (continuing: the port is published only on the host's other addresses)");
        }
    }

    pub(super) fn bind(&self, plan: &NetworkPlan) -> Result<Vec<Held>, NetworkError> {
        let taken =
            |refused: &port_reservation::Refused| refused.source.kind() == io::ErrorKind::AddrInUse;
        let mut bound = port_reservation::bind_all(plan, self.with_v6);
        // Between fork and exec, a child of this agent holds copies of its sockets, so a port that
        // was just released can still appear to be in use.
        for _ in 0..TRIES {
            if !bound.as_ref().is_err_and(taken) {
                break;
            }
            self.runtime.block_on(tokio::time::sleep(TRY_AGAIN));
            bound = port_reservation::bind_all(plan, self.with_v6);
        }
        bound.map_err(|refused| {
            let (label, port) = (refused.port.label, refused.port.host_port);
            let (protocol, address) = (refused.protocol, refused.address);
            if refused.source.kind() != io::ErrorKind::AddrInUse {
                return NetworkError::Bind {
                    label,
                    port,
                    protocol,
                    address,
                    source: refused.source,
                };
            }
            let holder = port_owner::find(protocol, address, port);
            NetworkError::PortHeld { label, port, protocol, address, holder }
        })
    }

    pub(super) fn make_namespace(&self, name: &str) -> Result<netns::Made, NetworkError> {
        let path = self.netns_path(name);
        let failed =
            |source| NetworkError::Namespace { name: name.to_owned(), action: "create", source };
        match netns::create(&path) {
            // Left by an agent that stopped before persisting the plan. No task runs in it.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                netns::delete(&path).and_then(|()| netns::create(&path)).map_err(failed)
            }
            made => made.map_err(failed),
        }
    }

    pub(super) fn attach(
        &mut self,
        plan: &NetworkPlan,
        bridge: &Link,
        made: netns::Made,
    ) -> Result<(), NetworkError> {
        let Attachment::Bridge { veth, v4, v6, .. } = &plan.attachment else { return Ok(()) };
        let wanted = Veth {
            name: veth,
            bridge: bridge.index,
            mtu: bridge.mtu,
            peer: INTERFACE,
            hardware: hardware(v4),
            namespace: made.namespace.as_fd(),
        };
        let failed =
            |action| move |source| NetworkError::Link { name: veth.clone(), action, source };
        if let Err(error) = self.links.add_veth(&wanted) {
            // A link with this name was left by a killed agent, and its namespace is gone.
            if error.kind() != io::ErrorKind::AlreadyExists {
                return Err(failed("create")(error));
            }
            let again = self.links.delete(veth).and_then(|()| self.links.add_veth(&wanted));
            again.map_err(failed("create"))?;
        }
        sysctl::mute_ipv6(veth);
        self.links.hairpin(veth).map_err(failed("enable hairpin mode"))?;
        configure(made.links, v4, v6.as_ref()).map_err(failed("configure the peer"))?;
        // The bridge has a carrier only once a port is running.
        let running = self.await_running(veth).and_then(|()| self.await_running(&bridge.name));
        running.map_err(failed("wait for the link to come up"))
    }

    /// Waits until the link is operational. It drops packets until a kernel worker has processed
    /// its carrier (`net/core/link_watch.c`), and a lost ARP request is retried only after a
    /// second. Recent kernels process the carrier when the link is queried, so one poll is enough
    /// there.
    fn await_running(&mut self, name: &str) -> io::Result<()> {
        for _ in 0..LOOKS {
            if self.links.find(name)?.is_none_or(|link| link.is_running) {
                return Ok(());
            }
            self.runtime.block_on(tokio::time::sleep(LOOK_AGAIN));
        }
        tracing::warn!(link = name, "network: timed out waiting for a new link to come up");
        Ok(())
    }

    pub(super) fn port_tasks(&self) -> Tasks {
        Tasks::new("published ports", &self.stop)
    }
}

pub(super) fn serve_ports(
    plan: &NetworkPlan,
    held: Vec<Held>,
    tasks: &Tasks,
) -> Result<(), NetworkError> {
    let v6 = plan.address_v6().map(IpAddr::V6);
    let targets: Vec<IpAddr> = plan.address().map(IpAddr::V4).into_iter().chain(v6).collect();
    for held in held {
        let failed = |source| NetworkError::Open { action: "proxy a published port", source };
        proxy::serve(held, &targets, tasks).map_err(failed)?;
    }
    Ok(())
}

/// Derives the MAC address from the IP address. When an address is reused, as happens soon after a
/// restart, cached ARP entries stay valid. Otherwise neighbours would use the stale entry for up to
/// a minute.
fn hardware(v4: &Address4) -> [u8; 6] {
    let [a, b, c, d] = v4.address.octets();
    // Locally administered, then `s` for stead.
    [0x02, b's', a, b, c, d]
}

/// Configures the addresses and routes of the veth end inside the namespace.
pub(super) fn configure(mut links: Links, v4: &Address4, v6: Option<&Address6>) -> io::Result<()> {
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
