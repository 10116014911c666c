//! Keeps ports that answer only on one network from answering on others on a new host.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::json;
use stead_model::exposure::is_public;
use stead_remote::Destination;
use stead_remote::shell::Shell;
use stead_routes::IpNet;

use super::settings::{Setting, find, is_in};
use super::{Login, failed};
use crate::exit::Failure;

const INTERFACE: &str = "client.network_interface";
const PUBLIC_PORTS: &str = "client.public_ports";

/// The addresses of a host, by interface.
type Links = BTreeMap<String, Vec<IpAddr>>;

pub(super) fn read(host: &Destination, shell: &mut Shell) -> Result<Links, Failure> {
    let text = shell.output("list the interfaces", "ip -o address show").map_err(failed(host))?;
    let mut links = Links::new();
    for line in text.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        if let [_, name, _, address, ..] = words[..] {
            let address = address.split('/').next().and_then(|it| it.parse::<IpAddr>().ok());
            links.entry(name.to_owned()).or_default().extend(address);
        }
    }
    Ok(links)
}

/// Returns a note for each of the `copied` settings that names a network which `host` lacks. Fails if
/// one names a private interface whose namesake there is public.
pub(super) fn check(
    copied: &mut Vec<Setting>,
    server: &mut Login,
    host: &Destination,
    shell: &mut Shell,
) -> Result<Vec<String>, Failure> {
    let is_network = |it: &&Setting| is_in(INTERFACE, &it.0) || is_in("client.host_network", &it.0);
    if !copied.iter().any(|it| is_network(&it)) {
        return Ok(Vec::new());
    }
    let (old, new) = (read(&server.host, &mut server.shell)?, read(host, shell)?);
    // A public interface restricts nothing, so the host's defaults are no wider.
    let dropped = public_interface(copied, &old).filter(|it| !new.contains_key(*it)).map(|name| {
        format!(
            "leave out `{INTERFACE}`, because {host} has no {name}; only the ports in `{PUBLIC_PORTS}` \
             stay public; hint: set either in its /etc/stead before the move"
        )
    });
    copied.retain(|it| dropped.is_none() || !is_in(INTERFACE, &it.0));
    let notes = copied
        .iter()
        .filter(is_network)
        .filter_map(|it| compare(it, &old, &new, &host.to_string()).transpose());
    notes.chain(dropped.map(Ok)).collect()
}

/// Returns the `network_interface` in `settings`, if it has a public address.
pub(super) fn public_interface<'a>(settings: &'a [Setting], links: &Links) -> Option<&'a str> {
    find(settings, INTERFACE)?.as_str().filter(|it| has_public(links, it) == Some(true))
}

fn has_public(links: &Links, name: &str) -> Option<bool> {
    links.get(name).map(|all| all.iter().copied().any(|it| it.is_ipv4() && is_public(it)))
}

fn compare(
    (path, value): &Setting,
    old: &Links,
    new: &Links,
    host: &str,
) -> Result<Option<String>, Failure> {
    let (name, text) = (path.join("."), value.as_str().unwrap_or_default());
    let closed = |lack: &str| {
        Some(format!(
            "keep the ports of `{name}` closed, because {host} has no {lack}; hint: connect it to \
             that network, or set `{name}` in its /etc/stead, before the move"
        ))
    };
    if path.last().is_some_and(|it| it == "cidr") {
        let ranges: Vec<IpNet> = text.split(',').filter_map(|it| it.trim().parse().ok()).collect();
        let is_there = new.values().flatten().any(|ip| ranges.iter().any(|it| it.contains(ip)));
        return Ok(
            closed(&format!("address in {text}")).filter(|_| !is_there && !ranges.is_empty())
        );
    }
    if !name.ends_with("interface") || text.is_empty() || text.contains("{{") {
        return Ok(None);
    }
    match (has_public(old, text), has_public(new, text)) {
        (_, None) => Ok(closed(&format!("interface {text}"))),
        (Some(false), Some(true)) => Err(Failure::new(format!(
            "`{name}` keeps ports on the private interface {text}, which is public on {host}"
        ))
        .hint(format!(
            "set it in /etc/stead on {host} first, to the interface that should have them"
        ))),
        _ => Ok(None),
    }
}

/// Returns the setting that keeps ports 80 and 443 of jobs private on a further node, if the server
/// has them on one interface. The interface's name need not fit that node.
pub(super) fn without_public_ports(server: &[Setting], own: &[Setting]) -> Option<Setting> {
    let is_open =
        |all| find(all, INTERFACE).is_none_or(|it| it == "") && find(all, PUBLIC_PORTS).is_none();
    let is_needed = !is_open(server) && find(server, PUBLIC_PORTS).is_none() && is_open(own);
    is_needed.then(|| (PUBLIC_PORTS.split('.').map(str::to_owned).collect(), json!([])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interface_is_missing_kept_or_wider() {
        let links =
            |name: &str, ip: &str| Links::from([(name.to_owned(), vec![ip.parse().unwrap()])]);
        let setting = (vec!["client".to_owned(), "network_interface".to_owned()], json!("eth0"));
        let found =
            |name, ip| compare(&setting, &links("eth0", "10.0.0.1"), &links(name, ip), "new").ok();
        assert_eq!(found("eth0", "10.0.0.2"), Some(None));
        assert!(found("ens3", "10.0.0.2").flatten().unwrap().contains("no interface eth0"));
        assert_eq!(found("eth0", "203.0.113.2"), None);
        let server = [setting.clone()];
        let public =
            ["10.0.0.1", "203.0.113.1"].map(|ip| public_interface(&server, &links("eth0", ip)));
        assert_eq!(public, [None, Some("eth0")]);
        assert!(without_public_ports(&server, &[]).is_some());
        assert_eq!(
            [without_public_ports(&server, &server), without_public_ports(&[], &[])],
            [None, None]
        );
    }
}
