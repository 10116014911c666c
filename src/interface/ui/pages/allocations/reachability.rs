//! Guesses whether a browser can reach a port, from the address by which it reached the agent.
//!
//! Pure: no I/O, clock or randomness.

use std::net::IpAddr;

use stead_model::exposure::{Reach, is_private, is_public};

/// Ports of well-known protocols other than HTTP.
const OTHER_PORTS: [u16; 23] = [
    21, 22, 25, 53, 110, 123, 143, 389, 445, 465, 587, 636, 853, 993, 1_883, 2_222, 3_306, 5_432,
    5_672, 6_379, 25_565, 27_017, 51_820,
];
/// Words in the labels of such ports.
const OTHER_LABELS: [&str; 21] = [
    "amqp",
    "db",
    "dns",
    "grpc",
    "imap",
    "ldap",
    "mariadb",
    "mongo",
    "mqtt",
    "mysql",
    "pg",
    "postgres",
    "redis",
    "rpc",
    "smb",
    "smtp",
    "sql",
    "ssh",
    "tcp",
    "udp",
    "wireguard",
];
const PRIVATE_SUFFIXES: [&str; 5] = [".home", ".home.arpa", ".internal", ".lan", ".local"];

/// The network that the browser is on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Browser {
    /// On the agent's host, or behind an SSH tunnel.
    Loopback,
    /// On a private network, with the address that it used if it used no name.
    Private(Option<IpAddr>),
    Tailscale,
    Internet,
}

impl Browser {
    /// Classifies the value of a `Host` header.
    pub(super) fn from_host(host: &str) -> Self {
        let Ok(url) = url::Url::parse(&format!("http://{host}")) else { return Self::Internet };
        let name = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        match name.parse::<IpAddr>() {
            Ok(ip) if ip.is_loopback() => Self::Loopback,
            Ok(ip) if is_private(ip) => Self::Private(Some(ip)),
            Ok(_) => Self::Internet,
            Err(_) if name == "localhost" => Self::Loopback,
            Err(_) if name.ends_with(".ts.net") => Self::Tailscale,
            Err(_) if !name.contains('.') => Self::Private(None),
            Err(_) if PRIVATE_SUFFIXES.iter().any(|end| name.ends_with(end)) => Self::Private(None),
            Err(_) => Self::Internet,
        }
    }
}

/// A published port.
#[derive(Debug)]
pub(super) struct Port<'a> {
    /// The advertised address.
    pub(super) ip: IpAddr,
    /// `None` if the node's settings are unknown.
    pub(super) reach: Option<Reach>,
    /// Whether a private port is also open on the node's other private addresses.
    pub(super) is_on_all_private: bool,
    pub(super) node_ips: &'a [IpAddr],
}

/// The way from the browser to a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    Direct(IpAddr),
    /// Through SSH, to this address of the node if one is known.
    Tunnel(Option<IpAddr>),
}

pub(super) fn route(port: &Port<'_>, browser: Browser) -> Route {
    let find = |test: fn(IpAddr) -> bool| {
        let ips = || [port.ip].into_iter().chain(port.node_ips.iter().copied());
        ips().find(|ip| ip.is_ipv4() && test(*ip)).or_else(|| ips().find(|ip| test(*ip)))
    };
    let (public, tailscale) = (find(is_public), find(is_tailscale));
    // The node's address on the browser's own network.
    let nearest = match browser {
        Browser::Private(Some(ip)) if ip == port.ip || port.node_ips.contains(&ip) => Some(ip),
        Browser::Private(Some(ip)) if is_tailscale(ip) => tailscale,
        Browser::Tailscale => tailscale,
        // A rented server's private network does not include the browser.
        Browser::Private(None) if public.is_some() => tailscale,
        Browser::Private(_) => Some(port.ip),
        Browser::Loopback => Some(port.ip).filter(|_| public.is_none()),
        Browser::Internet => None,
    };
    let is_usable = |ip: &IpAddr| {
        (*ip == port.ip || port.is_on_all_private)
            && (browser == Browser::Loopback || !ip.is_loopback())
    };
    let direct = match port.reach {
        Some(Reach::Internet) if is_public(port.ip) => Some(port.ip),
        Some(Reach::Internet) => public,
        Some(Reach::AllNetworks | Reach::Private) => nearest.filter(is_usable),
        Some(Reach::Cluster | Reach::Host) => None,
        None => nearest.filter(|ip| browser == Browser::Private(Some(*ip))),
    };
    let ssh = nearest.filter(|ip| is_private(*ip)).or(public).or_else(|| find(is_private));
    direct.map_or(Route::Tunnel(ssh), Route::Direct)
}

fn is_tailscale(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if matches!(ip.octets(), [100, 64..=127, _, _]))
}

/// Returns the URL scheme of a port, or `None` if its label or number suggests another protocol.
pub(super) fn scheme(label: &str, port: u16) -> Option<&'static str> {
    let label = label.to_ascii_lowercase();
    let has = |words: &[&str]| label.split(['-', '_']).any(|word| words.contains(&word));
    if has(&["https", "websecure"]) || matches!(port, 443 | 8_443) {
        return Some("https");
    }
    let is_other = has(&OTHER_LABELS) || OTHER_PORTS.contains(&port);
    (has(&["http", "web", "ui"]) || !is_other).then_some("http")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn route_from(host: &str, reach: Reach, node_ips: &[&str]) -> Route {
        let node_ips: Vec<_> = node_ips.iter().map(|text| ip(text)).collect();
        let (ip, reach) = (node_ips[0], Some(reach));
        let port = Port { ip, reach, is_on_all_private: true, node_ips: &node_ips };
        route(&port, Browser::from_host(host))
    }

    #[test]
    fn a_private_port_of_a_rented_server_needs_a_tunnel_or_a_vpn() {
        let node = ["10.0.0.2", "203.0.113.7", "100.70.0.1"];
        for host in ["localhost:4646", "[::1]:4646", "stead.example.com", "203.0.113.7"] {
            assert_eq!(route_from(host, Reach::Private, &node), Route::Tunnel(Some(ip(node[1]))));
            assert_eq!(route_from(host, Reach::Internet, &node), Route::Direct(ip(node[1])));
        }
        for host in ["100.70.0.1:4646", "100.70.0.9", "box.tail1.ts.net", "box:4646"] {
            assert_eq!(route_from(host, Reach::Private, &node), Route::Direct(ip(node[2])));
            assert_eq!(route_from(host, Reach::Host, &node), Route::Tunnel(Some(ip(node[2]))));
        }
    }

    #[test]
    fn a_private_port_at_home_is_a_link() {
        for host in ["127.0.0.1:4646", "192.168.1.9:4646", "nas.lan"] {
            let route = route_from(host, Reach::Private, &["192.168.1.5"]);
            assert_eq!(route, Route::Direct(ip("192.168.1.5")));
        }
    }

    #[test]
    fn only_web_ports_have_a_scheme() {
        let ports = [("app", 3_000), ("web", 443), ("db", 1), ("main", 5_432), ("dns_ui", 80)];
        let schemes = ports.map(|(label, port)| scheme(label, port));
        assert_eq!(schemes, [Some("http"), Some("https"), None, None, Some("http")]);
    }
}
