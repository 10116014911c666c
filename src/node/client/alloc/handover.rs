//! Adjusts the ports, checks and services of an allocation whose static ports still lead to its
//! predecessor. Pure: no I/O, clock or randomness.

use std::sync::Arc;

use stead_model::Allocation;
use stead_model::allocation::AllocDeploymentStatus;
use stead_model::handover::{CANARY_PORT_SUFFIX, HandoverPhase};

use super::check::CheckKind;
use super::registration::{RegistrationContext, ResolvedService};
use crate::checks::Probe;

fn lacks_static_ports(alloc: &Allocation) -> bool {
    alloc.handover_phase() == Some(HandoverPhase::Standby) || alloc.is_taking_over()
}

pub(crate) fn is_canary(alloc: &Allocation) -> bool {
    alloc.deployment_status.as_ref().is_some_and(|status| status.canary)
}

/// Returns the allocation as its tasks see it: with the ports that they have after the handover.
pub(super) fn for_tasks(alloc: &Arc<Allocation>) -> Arc<Allocation> {
    let mut alloc = Arc::clone(alloc);
    if alloc.handover.is_some() {
        Arc::make_mut(&mut alloc).remove_canary_ports();
    }
    alloc
}

/// Returns the allocation with the ports that a newly created network publishes.
pub(super) fn for_setup(alloc: &Arc<Allocation>) -> Arc<Allocation> {
    let mut published = Arc::clone(alloc);
    if alloc.is_server_terminal() {
        // After a reboot, its successor may already have the ports.
        Arc::make_mut(&mut published).allocated_resources.shared.ports.clear();
    } else if lacks_static_ports(alloc) {
        let ports = &mut Arc::make_mut(&mut published).allocated_resources.shared.ports;
        ports.retain(|port| alloc.static_ports().all(|withheld| withheld != port));
    }
    published
}

/// Whether the services belong in the catalog. `health` is the node's own verdict.
///
/// A successor is registered at the static ports, which its predecessor serves until the switch. It
/// is listed once it is healthy, so that the catalog is not empty when the predecessor leaves.
pub(super) fn is_listed(alloc: &Allocation, health: Option<&AllocDeploymentStatus>) -> bool {
    let update = alloc.group().and_then(|group| group.update.as_ref());
    alloc.handover_phase() != Some(HandoverPhase::Standby)
        || is_canary(alloc)
        || health.is_some_and(|health| health.healthy == Some(true))
        || update.is_some_and(|update| update.health_check == "manual")
}

/// Points checks of static ports at the allocation's own address, and registers a canary at the
/// ports that lead to it.
pub(crate) fn redirect(services: &mut [ResolvedService], context: RegistrationContext<'_>) {
    let alloc = context.alloc;
    let Some(inside) = context.inside.filter(|_| lacks_static_ports(alloc)) else { return };
    let withheld = |host: &str, number: u16| {
        let is_inside = host == inside.address || host == inside.address_ipv6;
        alloc.static_ports().find(|port| port.value == number && !is_inside)
    };
    for ResolvedService { registration, checks } in services {
        if let Some(port) = withheld(&registration.address, registration.port) {
            let label = format!("{}{CANARY_PORT_SUFFIX}", port.label);
            let mut ports = alloc.allocated_resources.shared.ports.iter();
            if let Some(stand_in) = ports.find(|port| port.label == label && is_canary(alloc)) {
                registration.port = stand_in.value;
                if registration.address == port.host_ip {
                    registration.address.clone_from(&stand_in.host_ip);
                }
            }
        }
        for check in checks {
            let CheckKind::Probe(probe) = &mut check.question else { continue };
            redirect_probe(probe, |host, number| {
                let port = withheld(host, number)?;
                let to = if port.to > 0 { port.to } else { port.value };
                Some(format!("{}:{to}", inside.address))
            });
        }
    }
}

/// Changes the address that `probe` connects to, but not the names that it sends.
fn redirect_probe(probe: &mut Probe, target: impl Fn(&str, u16) -> Option<String>) {
    let (address, tls, headers) = match probe {
        Probe::Tcp(address) => (address, None, None),
        Probe::Http(http) => (&mut http.address, http.tls.as_mut(), Some(&mut http.headers)),
        Probe::Grpc(grpc) => (&mut grpc.address, grpc.tls.as_mut(), None),
    };
    let Some((host, number)) = address.rsplit_once(':') else { return };
    let host = host.trim_matches(['[', ']']);
    let Some(target) = number.parse().ok().and_then(|number| target(host, number)) else { return };
    if let Some(tls) = tls.filter(|tls| tls.name.is_empty()) {
        host.clone_into(&mut tls.name);
    }
    if let Some(headers) = headers
        && !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("host"))
    {
        headers.push(("Host".to_owned(), address.clone()));
    }
    *address = target;
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use stead_model::Node;
    use stead_model::allocation::AllocNetworkStatus;

    use super::*;
    use crate::alloc::registration::resolve_services;

    fn standby(canary: bool) -> Arc<Allocation> {
        let service = json!({ "Name": "web", "PortLabel": "http", "Checks": [{ "Type": "http" }] });
        let alloc = json!({
            "Job": { "TaskGroups": [{ "Services": [service] }] },
            "Handover": { "From": "old", "Phase": "standby" },
            "DeploymentStatus": { "Canary": canary },
            "AllocatedResources": { "Shared": {
                "Networks": [{ "ReservedPorts": [{ "Label": "http", "Value": 8080 }] }],
                "Ports": [
                    { "Label": "http", "Value": 8080, "To": 80, "HostIP": "192.0.2.1" },
                    { "Label": "http:canary", "Value": 20001, "To": 80, "HostIP": "192.0.2.1" },
                ],
            } },
        });
        Arc::new(serde_json::from_value(alloc).unwrap())
    }

    #[test]
    fn checks_reach_the_successor_and_only_a_canary_is_registered_at_its_own_port() {
        let inside =
            AllocNetworkStatus { address: "172.26.64.5".into(), ..AllocNetworkStatus::default() };
        for (canary, port) in [(true, 20_001), (false, 8080)] {
            let (alloc, node) = (standby(canary), Node::default());
            let context = RegistrationContext {
                alloc: &alloc,
                node: &node,
                region: "",
                inside: Some(&inside),
            };
            let (mut services, _) = resolve_services(context);
            redirect(&mut services, context);
            assert_eq!(services[0].registration.port, port);
            let CheckKind::Probe(Probe::Http(probe)) = &services[0].checks[0].question else {
                panic!("{services:?}")
            };
            assert_eq!(probe.address, "172.26.64.5:80");
            assert_eq!(probe.headers, [("Host".to_owned(), "192.0.2.1:8080".to_owned())]);
            assert_eq!(is_listed(&alloc, None), canary);
        }
    }

    #[test]
    fn tasks_see_the_static_port_while_only_the_canary_port_is_published() {
        let numbers = |alloc: Arc<Allocation>| alloc.host_ports().collect::<Vec<_>>();
        assert_eq!(numbers(for_tasks(&standby(true))), [8080]);
        assert_eq!(numbers(for_setup(&standby(true))), [20_001]);
    }
}
