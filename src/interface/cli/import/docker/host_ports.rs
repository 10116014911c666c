//! Finds the ports that containers in the host's network have open to the internet.

use std::collections::BTreeSet;

use stead_model::exposure::is_public;
use stead_network::port_owner::listening;
use stead_network::types::Protocol;

use super::Context;
use super::container::Container;
use super::files::Source;
use super::inspect::Top;
use super::survey::{Level, Plan};

/// DHCP, SSDP, WS-Discovery, mDNS and LLMNR. They serve the local link, and containers share them.
const DISCOVERY_PORTS: [u16; 8] = [67, 68, 546, 547, 1900, 3702, 5353, 5355];
/// The start of Linux's default range for the ports of clients.
pub(super) const FIRST_EPHEMERAL: u16 = 32768;

/// Returns each port with its service, and warns about those that it cannot determine.
pub(super) async fn find(
    cx: &Context<'_>,
    source: &Source,
    plan: &mut Plan,
) -> BTreeSet<(String, u16)> {
    let (mut found, started) = (BTreeSet::new(), source.started());
    for container in &source.containers {
        let service = container.service();
        if container.host.network_mode != "host" || !started.contains(service) {
            continue;
        }
        let hint = format!("`stead compose up -public {service}:PORT` opens a port");
        let Some(pids) = pids(cx, container).await else {
            let problem = format!("Docker lists no process of {service}, so its ports are unknown");
            plan.add(Level::Warning, problem, hint);
            continue;
        };
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            for (address, port) in listening(protocol, &pids) {
                let is_open = address.is_unspecified() || is_public(address);
                if !is_open || DISCOVERY_PORTS.contains(&port) {
                    continue;
                }
                if protocol == Protocol::Udp && port >= FIRST_EPHEMERAL {
                    let problem = format!(
                        "UDP port {service}:{port} may be temporary, and is not kept public"
                    );
                    plan.add(Level::Warning, problem, hint.as_str());
                } else {
                    found.insert((service.to_owned(), port));
                }
            }
        }
    }
    found
}

pub(super) async fn pids(cx: &Context<'_>, container: &Container) -> Option<Vec<u32>> {
    let top: Top = cx.docker.get(&format!("/containers/{}/top", container.id)).await.ok()?;
    let column = top.titles.iter().position(|title| title == "PID")?;
    top.processes.iter().map(|row| row.get(column)?.parse().ok()).collect()
}
