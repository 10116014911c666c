//! ◇ Making the network of one allocation, all or nothing.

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

/// How often a port that is taken is tried again …
const TRIES: usize = 4;
/// … and after how long.
const TRY_AGAIN: Duration = Duration::from_millis(5);
/// How often a new link is asked whether it passes packets, and how long it is left alone in between.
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
                // The tasks will bind them; all that can be done is to find out now that they could not.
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
        debug_assert!(leased, "the plan was made from these leases");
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
                // The table may be gone; what it should be is known.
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

    /// As [`Self::bind`], but leaves what another program has on loopback alone: ports are there only for convenience. Those of
    /// this agent are its own everywhere: who asks it, under whatever address, shows tokens.
    fn bind_free(&self, plan: &mut NetworkPlan) -> Result<Vec<Held>, NetworkError> {
        loop {
            let bound = self.bind(plan);
            let Err(error @ NetworkError::PortHeld { port, address, holder, .. }) = &bound else {
                return bound;
            };
            if holder.is_own() || !plan.leave_loopback(*port, *address) {
                return bound;
            }
            tracing::warn!("{error}; it is published on the machine's other addresses only");
        }
    }

    pub(super) fn bind(&self, plan: &NetworkPlan) -> Result<Vec<Held>, NetworkError> {
        let taken =
            |refused: &port_reservation::Refused| refused.source.kind() == io::ErrorKind::AddrInUse;
        let mut bound = port_reservation::bind_all(plan, self.with_v6);
        // A process that this agent is just starting has copies of its sockets, also of closed ones, until it becomes
        // another program: a port that was given back a moment ago may still look taken.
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
            // Left behind by an agent that ended between making and journaling it; nobody lives in it.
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
            // A link of this name is left of an agent that was killed; its namespace is gone.
            if error.kind() != io::ErrorKind::AlreadyExists {
                return Err(failed("create")(error));
            }
            let again = self.links.delete(veth).and_then(|()| self.links.add_veth(&wanted));
            again.map_err(failed("create"))?;
        }
        sysctl::mute_ipv6(veth);
        self.links.hairpin(veth).map_err(failed("allow hairpin"))?;
        configure(made.links, v4, v6.as_ref()).map_err(failed("configure its peer"))?;
        // The bridge has a carrier only when a port runs.
        let running = self.await_running(veth).and_then(|()| self.await_running(&bridge.name));
        running.map_err(failed("wait until it passes packets"))
    }

    /// A link drops packets until a worker of the kernel has seen its carrier (`net/core/link_watch.c`), and a question for a
    /// neighbour that is lost so is repeated only after a second. Newer kernels do that work when they are asked, so once is enough.
    fn await_running(&mut self, name: &str) -> io::Result<()> {
        for _ in 0..LOOKS {
            if self.links.find(name)?.is_none_or(|link| link.is_running) {
                return Ok(());
            }
            self.runtime.block_on(tokio::time::sleep(LOOK_AGAIN));
        }
        tracing::warn!(link = name, "network: a new link passes no packets yet");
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
        let failed = |source| NetworkError::Open { action: "serve a held port", source };
        proxy::serve(held, &targets, tasks).map_err(failed)?;
    }
    Ok(())
}

/// Follows from the address: whoever knew an earlier owner of it (after a restart addresses come back soon) finds the newcomer
/// too, instead of asking a dead neighbour until the kernel's doubts are confirmed, which takes up to a minute.
fn hardware(v4: &Address4) -> [u8; 6] {
    let [a, b, c, d] = v4.address.octets();
    // Locally administered, then `s` for stead.
    [0x02, b's', a, b, c, d]
}

/// Gives the namespace's end of the link its addresses and routes.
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
