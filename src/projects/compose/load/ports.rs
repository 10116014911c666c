//! The keys `ports` and `expose`.

use std::net::IpAddr;

use super::context::Context;
use super::node::{Node, Value};
use crate::Diagnostic;
use crate::project::{Port, PortRange, Protocol};

const SYNTAX: &str = "`[[address:]host port:]container port[/protocol]`, with ports up to 65535";

/// Replaces each short form with one mapping for each container port.
#[expect(clippy::unnecessary_wraps, reason = "the schema's function type")]
pub(super) fn expand(cx: &mut Context<'_>, node: &mut Node) -> Result<(), Diagnostic> {
    let Value::List(items) = &mut node.value else { return Ok(()) };
    for mut item in std::mem::take(items) {
        if item.as_str().is_none() || super::normalize::is_template(cx, &item) {
            if item.map().is_some() {
                item.set_default("mode", "ingress");
                item.set_default("protocol", "tcp");
            }
            items.push(item);
        } else if let Err(error) = short(cx, &item, items) {
            cx.fail(error);
        }
    }
    Ok(())
}

fn short(cx: &mut Context<'_>, item: &Node, ports: &mut Vec<Node>) -> Result<(), Diagnostic> {
    let invalid = || item.invalid("port", SYNTAX);
    let (text, protocol) = split_protocol(item.as_str().unwrap_or_default()).ok_or_else(invalid)?;
    let mut fields = text.rsplitn(3, ':');
    let targets = fields.next().and_then(range).ok_or_else(invalid)?;
    let published = fields.next().filter(|text| !text.is_empty());
    let hosts = published.map(|text| range(text).ok_or_else(invalid)).transpose()?;
    let address = fields.next().filter(|text| !text.is_empty());
    let address = address.map(|text| ip_address(text).ok_or_else(invalid)).transpose()?;
    let span = targets.last - targets.first;
    if span > 0 && hosts.is_some_and(|hosts| hosts.last - hosts.first != span) {
        return Err(item.invalid("port", "ranges of the same length"));
    }
    for offset in 0..=span {
        let mut port = item.object([
            ("mode", item.literal("ingress")),
            ("target", item.literal((targets.first + offset).to_string())),
            ("protocol", item.literal(format!("{protocol:?}").to_lowercase())),
        ]);
        if let Some(hosts) = hosts {
            let text = if span == 0 && hosts.last > hosts.first {
                format!("{}-{}", hosts.first, hosts.last)
            } else {
                (hosts.first + offset).to_string()
            };
            port.set("published", item.literal(text));
        }
        if let Some(address) = address {
            port.set("host_ip", item.literal(address.to_string()));
        }
        cx.spend(port.bytes(), &item.location)?;
        ports.push(port);
    }
    Ok(())
}

/// Checks the long form.
pub(super) fn check(_: &mut Context<'_>, node: &mut Node) -> Result<(), Diagnostic> {
    port(node).map(drop)
}

/// Reads the long form, without its extensions.
pub(super) fn port(node: &Node) -> Result<Port, Diagnostic> {
    fn field<T>(
        node: &Node,
        key: &str,
        parse: fn(&str) -> Option<T>,
        expected: &str,
    ) -> Result<Option<T>, Diagnostic> {
        let invalid = || node.get(key).unwrap_or(node).invalid(key, expected);
        node.str(key).map(|text| parse(text).ok_or_else(invalid)).transpose()
    }
    let target = node.int("target").filter(|target: &u16| *target > 0);
    let published = field(node, "published", range, "a port or a range of ports")?;
    Ok(Port {
        location: node.location.clone(),
        target: target.ok_or_else(|| node.invalid("port", "a `target` from 1 to 65535"))?,
        published: published.filter(|range| range.last > 0),
        host_ip: field(node, "host_ip", ip_address, "an IP address")?,
        protocol: field(node, "protocol", protocol, "`tcp`, `udp` or `sctp`")?.unwrap_or_default(),
        name: node.str("name").map(str::to_owned),
        app_protocol: node.str("app_protocol").map(str::to_owned),
        ..Port::default()
    })
}

/// Reads an item of `expose`. An invalid one is only a warning, because Compose does not check it.
pub(super) fn exposed(cx: &mut Context<'_>, node: &Node) -> Option<(PortRange, Protocol)> {
    let (text, protocol) = split_protocol(node.as_str()?).unwrap_or_default();
    let ports = text.rsplit(':').next().and_then(range).filter(|ports| ports.first > 0);
    if ports.is_none() || text.contains(':') {
        let error = node.invalid("expose", "`port[/protocol]`");
        let hint = "`expose` takes container ports; publish one on the host with `ports`";
        cx.report(Diagnostic::warning(&error.location, error.message).with_hint(hint));
    }
    Some((ports?, protocol))
}

fn split_protocol(text: &str) -> Option<(&str, Protocol)> {
    let (ports, name) = text.split_once('/').unwrap_or((text, ""));
    Some((ports, protocol(name)?))
}

fn protocol(text: &str) -> Option<Protocol> {
    match text.to_ascii_lowercase().as_str() {
        "" | "tcp" => Some(Protocol::Tcp),
        "udp" => Some(Protocol::Udp),
        "sctp" => Some(Protocol::Sctp),
        _ => None,
    }
}

fn range(text: &str) -> Option<PortRange> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(PortRange { first: first.parse().ok()?, last: last.parse().ok()? })
        .filter(|range| range.first <= range.last)
}

fn ip_address(text: &str) -> Option<IpAddr> {
    text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text).parse().ok()
}
