//! The ports of a container, and the `compose port` command.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde_json::{Value, json};
use stead_model::container::{Container, EXPOSE_META};
use stead_model::port_binding::{self, Binding};

use super::project::ProjectArgs;
use super::stack::{Stack, is_up};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;

/// Number of unpublished ports that are listed for a container.
const MAX_EXPOSED: usize = 1024;

/// Print the host's address and port for a port of a container
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Service
    service: String,
    /// Port in the container
    port: u16,
    /// Number of the replica [default: the first one that runs]
    #[arg(long, value_name = "N")]
    index: Option<u64>,
    /// Protocol of the port
    #[arg(long, default_value = "tcp", value_parser = ["tcp", "udp"], ignore_case = true)]
    protocol: String,
    #[command(flatten)]
    project: ProjectArgs,
}

/// A port of a container.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Publisher {
    target: u16,
    protocol: String,
    /// `None` if the port is only exposed.
    host: Option<SocketAddr>,
}

impl Publisher {
    pub(super) fn json(&self) -> Value {
        json!({
            "URL": self.host.map(|it| it.ip().to_string()).unwrap_or_default(),
            "TargetPort": self.target,
            "PublishedPort": self.host.map_or(0, |it| it.port()),
            "Protocol": self.protocol,
        })
    }
}

/// Formats ports as `0.0.0.0:8080->80/tcp, 443/tcp`.
pub(super) fn describe(ports: &[Publisher]) -> String {
    let describe = |Publisher { target, protocol, host }: &Publisher| match host {
        Some(host) => format!("{host}->{target}/{protocol}"),
        None => format!("{target}/{protocol}"),
    };
    ports.iter().map(describe).collect::<Vec<_>>().join(", ")
}

/// Returns the published and the exposed ports of a running container.
pub(super) fn publishers(stack: &Stack, container: &Container) -> Vec<Publisher> {
    let mut found = Vec::new();
    let Some((_, group, task)) = stack.definition(container).filter(|_| is_up(container)) else {
        return found;
    };
    for port in container.ports.iter().filter(|it| !port_binding::is_route(&it.label)) {
        let loopback = port
            .host_ip
            .parse()
            .ok()
            .filter(IpAddr::is_loopback)
            .filter(|_| is_local(group, &port.label));
        let address = Binding::of(&port.label).and_then(|it| it.address).or(loopback);
        let host =
            SocketAddr::new(address.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)), port.value);
        let target = if port.to == 0 { port.value } else { port.to };
        for protocol in port_binding::protocols(group, &port.label) {
            found.push(Publisher { target, protocol: (*protocol).to_owned(), host: Some(host) });
        }
    }
    let written = task.meta.get(EXPOSE_META).into_iter().flat_map(|list| list.split(','));
    let ranges = container.exposed_ports.iter().map(String::as_str).chain(written);
    for (target, protocol) in ranges.filter_map(expand).flatten().take(MAX_EXPOSED) {
        if !found.iter().any(|it| it.target == target && it.protocol == protocol) {
            found.push(Publisher { target, protocol: protocol.to_owned(), host: None });
        }
    }
    found.sort();
    found
}

/// Returns the ports of `PORT[-PORT][/PROTOCOL]`.
fn expand(text: &str) -> Option<impl Iterator<Item = (u16, &str)>> {
    let (range, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    Some((first.parse::<u16>().ok()?..=last.parse::<u16>().ok()?).map(move |port| (port, protocol)))
}

/// Whether the port was requested on loopback. On a development agent, all ports have that address.
fn is_local(group: &stead_model::TaskGroup, label: &str) -> bool {
    let mut ports =
        group.networks.iter().flat_map(|it| it.reserved_ports.iter().chain(&it.dynamic_ports));
    ports.any(|port| port.label == label && port.host_network == "loopback")
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let Args { service, port, index, protocol, project } = args;
    let mut stack = Stack::open(project.after(outer), &[service], connection).await?;
    let container = stack.running(index.unwrap_or(0)).await?;
    let (ports, name) = (publishers(&stack, &container), &container.name);
    let mut own =
        ports.iter().filter(|it| it.target == port && it.protocol.eq_ignore_ascii_case(&protocol));
    let missing = || {
        Failure::new(format!(
            "no port {port}/{protocol} for container {name}: {}",
            describe(&ports)
        ))
    };
    output::line(own.find_map(|it| it.host).ok_or_else(missing)?.to_string());
    Ok(0)
}
