//! Settings for the proxies in front of the ingress, and the named sets of ranges.
//!
//! Pure: no I/O, clock or randomness.

use std::net::IpAddr;
use std::sync::LazyLock;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::options::{OptionError, Options, ip_range};

/// Published at <https://www.cloudflare.com/ips/>.
static CLOUDFLARE: LazyLock<Vec<IpNet>> = LazyLock::new(|| {
    "103.21.244.0/22 103.22.200.0/22 103.31.4.0/22 104.16.0.0/13 104.24.0.0/14 108.162.192.0/18 \
     131.0.72.0/22 141.101.64.0/18 162.158.0.0/15 172.64.0.0/13 173.245.48.0/20 188.114.96.0/20 \
     190.93.240.0/20 197.234.240.0/22 198.41.128.0/17 2400:cb00::/32 2405:8100::/32 \
     2405:b500::/32 2606:4700::/32 2803:f800::/32 2a06:98c0::/29 2c0f:f248::/32"
        .split(' ')
        .filter_map(|range| range.parse().ok())
        .collect()
});

/// Starts the keys of the warnings about other proxies, among the problems in a proxy's status.
/// No route or certificate has such a name.
pub const WARNING_PREFIX: &str = "+front ";

/// The proxies in front of an entry point that pass connections on without reading them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FrontOptions {
    /// Peers that must start each connection with a PROXY header.
    pub proxy_protocol_from: Vec<IpNet>,
    /// Peers whose clients are unknown.
    pub tcp_proxies: Vec<IpNet>,
    /// The configured private ranges, if there are any.
    pub private_ranges: Vec<IpNet>,
}

/// A version of the PROXY protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ProxyProtocol {
    /// The text header.
    V1,
    /// The binary header.
    V2,
}

impl ProxyProtocol {
    /// Parses the value of a tag. The default version is 2.
    pub(crate) fn parse(text: &str) -> Result<Option<Self>, String> {
        match text {
            "1" | "v1" => Ok(Some(Self::V1)),
            "2" | "v2" | "true" | "" => Ok(Some(Self::V2)),
            "false" => Ok(None),
            _ => Err(format!("invalid PROXY protocol version {text:?}: expected 1 or 2")),
        }
    }

    /// Reads the version from the options of one of Traefik's services.
    pub(crate) fn of_service(options: &mut Options) -> Result<Option<Self>, OptionError> {
        let name = "loadbalancer.proxyprotocol.version";
        let switch = options.text("loadbalancer.proxyprotocol");
        let Some(text) = options.text(name).or(switch) else { return Ok(None) };
        Self::parse(&text).map_err(|reason| OptionError::new(name, reason))
    }
}

/// Whether `address` is in the set `cloudflare`.
pub fn is_cloudflare(address: IpAddr) -> bool {
    CLOUDFLARE.iter().any(|range| range.contains(&address.to_canonical()))
}

/// Parses an address, a range in CIDR notation, or the name of a set.
pub fn ip_ranges(text: &str) -> Result<Vec<IpNet>, String> {
    if text.eq_ignore_ascii_case("cloudflare") {
        return Ok(CLOUDFLARE.clone());
    }
    ip_range(text).map(|range| vec![range]).map_err(|reason| format!("{reason}, or `cloudflare`"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rule::parse_tcp;

    #[test]
    fn the_named_set_stands_for_its_ranges() {
        assert_eq!(ip_ranges("Cloudflare").unwrap().len(), 22);
        assert!(ip_ranges("fastly").unwrap_err().contains("`cloudflare`"));
        let rule = parse_tcp("ClientIP(`cloudflare`, `192.0.2.1`)").unwrap();
        for (client, matches) in [("2606:4700::1", true), ("192.0.2.1", true), ("10.0.0.1", false)]
        {
            assert_eq!(rule.matches_connection("", client.parse().unwrap()), matches);
        }
    }
}
