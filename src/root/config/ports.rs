//! Resolves the settings that decide who reaches the ports of jobs.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde_json::Value;
use stead_client::config::PortSettings;
use stead_model::exposure::{DEFAULT_NETWORK, DEFAULT_PUBLIC_PORTS, DefaultScope};

use super::HostFacts;
use super::client::ClientRole;
use super::error::Result;
use super::settings::Settings;

const WILDCARD: &str = "client.bind_wildcard_default_host_network";
pub(super) const PUBLIC_PORTS: &str = "client.public_ports";
pub(super) const UNDECLARED: &str = "client.filter_undeclared_ports";
/// Maximum number of ports in `public_ports`.
const MAX_PUBLIC_PORTS: usize = 1024;

/// Completes `client`, and returns a warning for each of these settings that has no effect.
pub(super) fn resolve(
    client: &mut ClientRole,
    s: &Settings,
    rpc_advertise: &str,
    host: &HostFacts,
) -> Result<Vec<String>> {
    let node = &client.node;
    let has_interface = !node.network_interface.is_empty();
    let network = node.host_networks.get(DEFAULT_NETWORK).filter(|it| it.selects_addresses());
    let default_scope = match s.flag(WILDCARD) {
        // As in Nomad, a `host_network` block turns the wildcard off.
        Some(true) if node.host_networks.is_empty() => DefaultScope::Wildcard,
        _ if has_interface => DefaultScope::Interface,
        _ if network.is_some() => DefaultScope::Advertised,
        Some(false) => DefaultScope::Advertised,
        Some(true) | None => DefaultScope::Private,
    };
    let (listed, is_wildcard) = (public_ports(s)?, default_scope == DefaultScope::Wildcard);
    let mut warnings = Vec::new();
    if s.flag(WILDCARD) == Some(true) && !is_wildcard {
        warnings.push(format!("`{WILDCARD}` has no effect beside a `host_network` block"));
    }
    if listed.is_some() && is_wildcard {
        warnings.push(format!("`{PUBLIC_PORTS}` has no effect: `{WILDCARD}` opens every port"));
    } else if listed.is_some() && !node.safe_defaults {
        warnings
            .push(format!("`{PUBLIC_PORTS}` has no effect until `safe_defaults = true` is set"));
    }
    if s.flag(UNDECLARED) == Some(true) && is_wildcard {
        warnings.push(format!("`{UNDECLARED}` has no effect: `{WILDCARD}` opens every port"));
    } else if s.flag(UNDECLARED) == Some(true) && !node.safe_defaults {
        warnings.push(format!("`{UNDECLARED}` has no effect until `safe_defaults = true` is set"));
    }
    // An operator who names the interface or the network expects no port on any other.
    let is_confined =
        has_interface || network.is_some_and(|it| !it.has_public_address(&host.addresses));
    let implied = if is_confined { Vec::new() } else { DEFAULT_PUBLIC_PORTS.to_vec() };
    let cluster = std::iter::once(rpc_advertise).chain(client.servers.iter().map(String::as_str));
    let cluster = cluster.filter_map(|text| text.parse::<SocketAddr>().ok()).map(|one| one.ip());
    let cluster_addresses = cluster.filter(|address| !address.is_loopback()).collect();
    let public = listed.unwrap_or(implied);
    client.node.ports = PortSettings { default_scope, public, cluster_addresses };
    Ok(warnings)
}

/// Parses `public_ports`, a list of ports and ranges such as `[80, 443, "8000-8010"]`.
fn public_ports(s: &Settings) -> Result<Option<Vec<u16>>> {
    let invalid = |reason: &str| s.invalid(PUBLIC_PORTS, reason);
    let Some(value) = s.get(PUBLIC_PORTS) else { return Ok(None) };
    let list = value.as_array().ok_or_else(|| invalid("expected a list such as [80, 443]"))?;
    let mut ports = BTreeSet::new();
    for item in list {
        let text = if let Value::String(text) = item { text.clone() } else { item.to_string() };
        let range = super::lenient::range::<u16>(&text).filter(|it| *it.start() > 0);
        let expected = "expected a port from 1 to 65535, or a range such as \"8000-8010\"";
        ports.extend(range.ok_or_else(|| invalid(&format!("invalid port {item}: {expected}")))?);
        if ports.len() > MAX_PUBLIC_PORTS {
            return Err(invalid(&format!("expected at most {MAX_PUBLIC_PORTS} ports")));
        }
    }
    Ok(Some(ports.into_iter().collect()))
}

impl super::Config {
    /// Keeps the ports 80 and 443 of jobs private, unless `client.public_ports` is set.
    #[doc(hidden)]
    pub fn close_default_ports(&mut self) {
        if let Some(client) = self.client.as_mut().filter(|_| !self.process.lists_public_ports) {
            client.node.ports.public.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::resolved;

    fn ports(client: &str) -> (DefaultScope, Vec<u16>, usize) {
        let config = resolved(&format!("client {{\n{client}\n}}")).unwrap();
        let ports = config.client.unwrap().node.ports;
        let is_ours = |text: &&String| text.contains(WILDCARD) || text.contains(PUBLIC_PORTS);
        (ports.default_scope, ports.public, config.warnings.iter().filter(is_ours).count())
    }

    #[test]
    fn explicit_settings_replace_the_private_default() {
        let (web, wildcard) = (vec![80, 443], "bind_wildcard_default_host_network");
        assert_eq!(ports(""), (DefaultScope::Private, web.clone(), 0));
        assert_eq!(ports("public_ports = []"), (DefaultScope::Private, vec![], 0));
        assert_eq!(ports("public_ports = [25, \"7-9\"]").1, [7, 8, 9, 25]);
        assert_eq!(ports("network_interface = \"wg0\""), (DefaultScope::Interface, vec![], 0));
        assert_eq!(ports(&format!("{wildcard} = false")).0, DefaultScope::Advertised);
        assert_eq!(ports(&format!("{wildcard} = true")).0, DefaultScope::Wildcard);
        let with_network = format!("{wildcard} = true\nhost_network \"a\" {{ interface = \"a\" }}");
        assert_eq!(ports(&with_network), (DefaultScope::Private, web, 1));
        let own = |body: &str| format!("host_network \"default\" {{ {body} }}\n");
        let lan = own("cidr = \"10.0.0.0/24\"");
        assert_eq!(ports(&lan), (DefaultScope::Advertised, vec![], 0));
        assert_eq!(ports(&(lan + "public_ports = [80]")).1, [80]);
        assert_eq!(ports(&own("reserved_ports = \"22\"")), ports(""));
    }

    #[test]
    fn invalid_public_ports_are_refused() {
        for value in ["80", "[0]", "[65536]", "[\"http\"]", "[\"9-7\"]", "[\"1-2000\"]", "[true]"] {
            let error = resolved(&format!("client {{ public_ports = {value} }}")).unwrap_err();
            assert!(error.to_string().contains(PUBLIC_PORTS), "{value}: {error}");
        }
    }
}
