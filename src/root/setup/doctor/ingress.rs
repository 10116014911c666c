//! Checks that the ingress has its ports, and that the host's firewall lets clients reach them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use stead_config::Config;
use stead_network::audit;
use stead_network::port_owner::{self, PortOwnerInfo};
use stead_network::types::Protocol;
use stead_proxy::Proxy;
use stead_routes::table::EntryPoint;
use stead_routes::udp::{HTTP3_SUFFIX, UdpEntryPoint};

use super::checks::{Finding, good, warning};
use super::{exposure, firewall};

const CHECK: &str = "ingress";

/// Returns nothing for an agent without a client, or with the ingress disabled.
pub(super) fn findings(config: &Config, paths: &[PathBuf]) -> Vec<Finding> {
    if !config.ingress.enabled || config.client.is_none() {
        return Vec::new();
    }
    let (is_running, jobs) = (is_running(config), exposure::job_ports(config, |_| true));
    let (mut findings, mut bound) = (Vec::new(), Vec::new());
    let udp = udp_entry_points(config, paths).unwrap_or_default();
    let tcp = config.ingress.entry_points.iter().map(|entry| (entry, Protocol::Tcp));
    for (entry, protocol) in tcp.chain(udp.iter().map(|it| (&it.base, Protocol::Udp))) {
        match holder(entry, protocol, &jobs) {
            Holder::None => {}
            Holder::Ingress => bound.push((entry.address.port(), protocol)),
            Holder::Other(name) => findings.push(conflict(entry, protocol, &name, is_running)),
        }
    }
    if bound.is_empty() {
        let found = "the proxy does not run; it starts with the first route that has a free port";
        findings.insert(0, good(CHECK, found));
        return findings;
    }
    let ports: Vec<String> = bound.iter().map(|(port, protocol)| label(*port, *protocol)).collect();
    findings.insert(0, good(CHECK, format!("the proxy listens on {}", ports.join(", "))));
    findings.extend(closed_ports(&bound));
    findings
}

fn udp_entry_points(config: &Config, paths: &[PathBuf]) -> Option<Vec<UdpEntryPoint>> {
    let files = stead_config::read::read(paths).ok()?;
    Some(stead_config::ingress_extensions(&files, &config.ingress).ok()?.udp)
}

fn label(port: u16, protocol: Protocol) -> String {
    if protocol == Protocol::Udp { format!("{port}/udp") } else { port.to_string() }
}

/// Returns whether the ingress holds `port`.
pub(super) fn has_port(config: &Config, port: u16) -> bool {
    let is_own = |entry: &EntryPoint| {
        entry.address.port() == port
            && holder(entry, Protocol::Tcp, &BTreeMap::new()) == Holder::Ingress
    };
    is_running(config) && config.ingress.entry_points.iter().any(is_own)
}

fn is_running(config: &Config) -> bool {
    Proxy::new(config.data_dir.join(stead_ingress::feature::DIR), "").exists()
}

#[derive(Debug, PartialEq, Eq)]
enum Holder {
    None,
    Ingress,
    Other(String),
}

fn holder(entry: &EntryPoint, protocol: Protocol, jobs: &BTreeMap<u16, String>) -> Holder {
    if let Some(job) = jobs.get(&entry.address.port()) {
        return Holder::Other(job.clone());
    }
    match port_owner::find(protocol, entry.address.ip(), entry.address.port()) {
        PortOwnerInfo::Unseen => Holder::None,
        // The agent and the proxy both have the socket.
        PortOwnerInfo::Process(owner) if owner.name.starts_with("stead") => Holder::Ingress,
        other @ PortOwnerInfo::Process(_) => Holder::Other(other.to_string()),
    }
}

/// Another web server is no fault on a host that does not use the ingress.
fn conflict(entry: &EntryPoint, protocol: Protocol, owner: &str, is_running: bool) -> Finding {
    let found =
        format!("the ingress leaves port {} to {owner}", label(entry.address.port(), protocol));
    let cure = match entry.name.strip_suffix(HTTP3_SUFFIX) {
        Some(name) => format!("stop it, or set `http3 = false` in the entry point `{name}`"),
        None => format!("stop it, or give the entry point `{}` another address", entry.name),
    };
    if is_running { warning(CHECK, found, &cure) } else { good(CHECK, found) }
}

fn closed_ports(ports: &[(u16, Protocol)]) -> Vec<Finding> {
    let listings = audit::iptables_listings();
    let has_firewalld = firewall::output("firewall-cmd", &["--state"]).is_some();
    let mut findings = Vec::new();
    for &(port, protocol) in ports {
        let name = label(port, protocol);
        if listings.iter().any(|listing| ufw_blocks(listing, port, protocol)) {
            let cure = format!("run `ufw allow {port}/{protocol}`");
            findings.push(warning(CHECK, format!("ufw drops connections to port {name}"), &cure));
        }
        if has_firewalld && !firewalld_admits(port, protocol) {
            let found = format!("firewalld's default zone drops connections to port {name}");
            let cure = format!(
                "run `firewall-cmd --permanent --add-port={port}/{protocol}` and `firewall-cmd --reload`"
            );
            findings.push(warning(CHECK, found, &cure));
        }
    }
    findings
}

fn firewalld_admits(port: u16, protocol: Protocol) -> bool {
    let service = match port {
        _ if protocol == Protocol::Udp => (port == 53).then(|| "--query-service=dns".to_owned()),
        80 => Some("--query-service=http".to_owned()),
        443 => Some("--query-service=https".to_owned()),
        _ => None,
    };
    let mut queries = service.into_iter().chain([format!("--query-port={port}/{protocol}")]);
    let target = firewall::output("firewall-cmd", &["--permanent", "--get-target"]);
    target.is_some_and(|target| target.trim() == "ACCEPT")
        || queries.any(|query| firewall::output("firewall-cmd", &[query.as_str()]).is_some())
}

/// Returns whether the output of `iptables -S` has ufw's chains, and no rule that opens `port`.
fn ufw_blocks(listing: &str, port: u16, protocol: Protocol) -> bool {
    let protocol = protocol.to_string();
    let has = |wanted: &str| listing.lines().any(|line| line == wanted);
    let in_range = |range: &str| {
        let (first, last) = range.split_once(':').unwrap_or((range, range));
        (first.parse().unwrap_or(u16::MAX)..=last.parse().unwrap_or(0)).contains(&port)
    };
    let admits = |rule: &str| {
        let words: Vec<&str> = rule.split(' ').collect();
        let value = |option: &str| words.windows(2).find(|w| w[0] == option).map(|w| w[1]);
        let covers = match value("--dport").or_else(|| value("--dports")) {
            Some(ranges) => ranges.split(',').any(in_range),
            None => value("-i").is_none() && value("-s").is_none(),
        };
        covers
            && value("-p").is_none_or(|named| named == protocol)
            && matches!(value("-j"), Some("ACCEPT" | "ufw-user-limit-accept"))
    };
    let mut rules = listing.lines().filter_map(|line| line.strip_prefix("-A ufw-user-input "));
    has("-N ufw-user-input") && has("-P INPUT DROP") && !rules.any(admits)
}

#[cfg(test)]
mod tests {
    use super::{Protocol, ufw_blocks};

    #[test]
    fn only_a_rule_for_the_port_and_protocol_opens_it() {
        let blocks = |rule: &str| {
            ufw_blocks(
                &format!("-P INPUT DROP\n-N ufw-user-input\n-A ufw-user-input {rule}\n"),
                443,
                Protocol::Tcp,
            )
        };
        assert!(!blocks("-p tcp -m tcp --dport 443 -j ACCEPT"));
        assert!(!blocks("-p tcp -m multiport --dports 80,400:500 -j ACCEPT"));
        assert!(!blocks("-p tcp -m tcp --dport 443 -j ufw-user-limit-accept"));
        assert!(blocks("-p tcp -m tcp --dport 4433 -j ACCEPT"));
        assert!(blocks("-p udp -m udp --dport 443 -j ACCEPT"));
        assert!(blocks("-p tcp -m tcp --dport 443 -j DROP"));
        assert!(blocks("-i stead0 -j ACCEPT"));
        assert!(!ufw_blocks("-P INPUT ACCEPT\n-N ufw-user-input\n", 443, Protocol::Tcp));
        let listing = "-P INPUT DROP\n-N ufw-user-input\n-A ufw-user-input -p tcp -j ACCEPT";
        assert!(ufw_blocks(listing, 443, Protocol::Udp));
        assert!(!ufw_blocks(&listing.replace("tcp", "udp"), 443, Protocol::Udp));
    }
}
