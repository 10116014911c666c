//! Chooses the address at which the user's browser reaches the UI, and the tunnel that it needs.
//!
//! A tunnel always works and is encrypted. A link goes straight to the agent only if the browser is
//! known to reach it, and the login is protected by HTTPS or a private network.
//!
//! Pure: no I/O, clock or randomness.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use http::Uri;
use stead_config::HTTP_PORT;
use stead_remote::Destination;
use stead_view::AgentHttp;

use crate::desktop::{Browser, SshTarget};

/// The way from the user's browser to the UI.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Route {
    /// The scheme, host and port for the browser.
    pub(super) origin: String,
    /// The `ssh` command to run on the user's computer first.
    pub(super) tunnel: Option<String>,
}

impl Route {
    fn direct(origin: String) -> Self {
        Self { origin, tunnel: None }
    }

    /// Returns the route to `address`, at which this command reached the agent.
    pub(super) fn to_address(address: &str, browser: &Browser) -> Self {
        let address = address.trim_end_matches('/');
        let uri: Uri = address.parse().unwrap_or_default();
        let (scheme, host) = (uri.scheme_str().unwrap_or("http"), uri.host().unwrap_or_default());
        let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
        let is_local = ip.is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified());
        let port = uri.port_u16().unwrap_or(if scheme == "https" { 443 } else { 80 });
        match browser {
            Browser::Remote(ssh) if is_local || host == "localhost" => {
                Self::tunnelled(scheme, host, port, ssh)
            }
            Browser::Remote(_) | Browser::Local => Self::direct(address.to_owned()),
        }
    }

    /// Returns the route to an agent on this host, or `None` if it reports no listener.
    pub(super) fn to_listeners(http: &AgentHttp, browser: &Browser) -> Option<Self> {
        let scheme = if http.is_https { "https" } else { "http" };
        let listeners: Vec<SocketAddr> =
            http.listeners.iter().filter_map(|address| address.parse().ok()).collect();
        let nearest = listeners.iter().copied().map(dialable);
        let nearest = nearest.min_by_key(|address| !address.ip().is_loopback())?;
        // An advertised name is the one in the certificate.
        let is_exposed = listeners.iter().any(|listener| !listener.ip().is_loopback());
        if http.is_https && is_exposed && http.advertised.parse::<SocketAddr>().is_err() {
            return Some(Self::direct(format!("{scheme}://{}", http.advertised)));
        }
        let Browser::Remote(ssh) = browser else {
            return Some(Self::direct(format!("{scheme}://{nearest}")));
        };
        let reached = ssh.host.parse().ok().filter(|ip: &IpAddr| !ip.is_loopback());
        let reached = reached.filter(|ip| http.is_https || is_private(*ip)).and_then(|ip| {
            let listener = listeners.iter().find(|listener| accepts(listener.ip(), ip))?;
            Some(SocketAddr::new(ip, listener.port()))
        });
        let tailnet = || listeners.iter().copied().find(|listener| is_tailscale(listener.ip()));
        Some(if let Some(address) = reached.or_else(tailnet) {
            Self::direct(format!("{scheme}://{address}"))
        } else {
            let host = if nearest.is_ipv6() {
                format!("[{}]", nearest.ip())
            } else {
                nearest.ip().to_string()
            };
            Self::tunnelled(scheme, &host, nearest.port(), ssh)
        })
    }

    /// Returns the route to the agent of an `ssh://` address.
    pub(super) fn through_ssh(http: &AgentHttp, host: &Destination) -> Self {
        let ssh = SshTarget {
            user: host.user().unwrap_or_default().to_owned(),
            host: host.host().to_owned(),
            port: host.port().unwrap_or(22),
        };
        Self::to_listeners(http, &Browser::Remote(ssh.clone()))
            .unwrap_or_else(|| Self::tunnelled("http", "127.0.0.1", HTTP_PORT, &ssh))
    }

    fn tunnelled(scheme: &str, host: &str, port: u16, ssh: &SshTarget) -> Self {
        // Only root can listen on a low port.
        let local_port = if port < 1024 { HTTP_PORT } else { port };
        let local_host = if host == "localhost" { host } else { "127.0.0.1" };
        Self {
            origin: format!("{scheme}://{local_host}:{local_port}"),
            tunnel: Some(ssh.tunnel(local_port, &format!("{host}:{port}"))),
        }
    }
}

/// Replaces a wildcard address with loopback.
fn dialable(listener: SocketAddr) -> SocketAddr {
    match listener.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => (Ipv4Addr::LOCALHOST, listener.port()).into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => (Ipv6Addr::LOCALHOST, listener.port()).into(),
        _ => listener,
    }
}

fn accepts(listener: IpAddr, address: IpAddr) -> bool {
    listener == address || (listener.is_unspecified() && listener.is_ipv4() == address.is_ipv4())
}

/// Whether the address is in `100.64.0.0/10` or `fd7a:115c:a1e0::/48`.
fn is_tailscale(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => matches!(address.octets(), [100, 64..128, ..]),
        IpAddr::V6(address) => matches!(address.segments(), [0xfd7a, 0x115c, 0xa1e0, ..]),
    }
}

fn is_private(address: IpAddr) -> bool {
    is_tailscale(address)
        || match address {
            IpAddr::V4(address) => address.is_private(),
            IpAddr::V6(address) => address.is_unique_local(),
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ssh(host: &str) -> Browser {
        Browser::Remote(SshTarget { user: "ada".into(), host: host.into(), port: 22 })
    }

    /// Returns the origin, followed by the tunnel's forward if there is one.
    fn summary(route: &Route) -> String {
        let forward = route.tunnel.as_ref().and_then(|command| command.split(' ').nth(3));
        [Some(route.origin.as_str()), forward].into_iter().flatten().collect::<Vec<_>>().join(" ")
    }

    fn choose(is_https: bool, listeners: &str, advertised: &str, browser: &Browser) -> String {
        let listeners = listeners.split(' ').map(str::to_owned).collect();
        let http =
            AgentHttp { listeners, is_https, advertised: advertised.into(), ..Default::default() };
        summary(&Route::to_listeners(&http, browser).unwrap())
    }

    #[test]
    fn plain_http_crosses_only_a_private_network() {
        let (public, private) = (ssh("203.0.113.5"), ssh("192.168.1.2"));
        for (listeners, browser, expected) in [
            ("127.0.0.1:4646", &Browser::Local, "http://127.0.0.1:4646"),
            ("10.0.0.2:4646 [::]:4646", &Browser::Local, "http://[::1]:4646"),
            ("127.0.0.1:4646", &private, "http://127.0.0.1:4646 4646:127.0.0.1:4646"),
            ("[::1]:80", &ssh("server"), "http://127.0.0.1:4646 '4646:[::1]:80'"),
            ("0.0.0.0:4646", &private, "http://192.168.1.2:4646"),
            ("0.0.0.0:4646", &public, "http://127.0.0.1:4646 4646:127.0.0.1:4646"),
            ("10.0.0.2:4646", &public, "http://127.0.0.1:4646 4646:10.0.0.2:4646"),
            ("127.0.0.1:4646 100.101.1.2:4646", &public, "http://100.101.1.2:4646"),
        ] {
            assert_eq!(choose(false, listeners, "10.0.0.2:4646", browser), expected, "{listeners}");
        }
    }

    #[test]
    fn https_prefers_the_advertised_name() {
        let public = ssh("203.0.113.5");
        for (listeners, advertised, expected) in [
            ("0.0.0.0:4646", "stead.example:4646", "https://stead.example:4646"),
            ("0.0.0.0:4646", "10.0.0.2:4646", "https://203.0.113.5:4646"),
            ("127.0.0.1:4646", "stead.example:4646", "https://127.0.0.1:4646 4646:127.0.0.1:4646"),
        ] {
            assert_eq!(choose(true, listeners, advertised, &public), expected, "{listeners}");
        }
    }

    #[test]
    fn a_given_address_needs_a_tunnel_only_if_it_is_loopback() {
        for (address, expected) in [
            ("https://stead.example/", "https://stead.example"),
            ("http://localhost:5000", "http://localhost:5000 5000:localhost:5000"),
            ("https://127.0.0.1", "https://127.0.0.1:4646 4646:127.0.0.1:443"),
        ] {
            assert_eq!(summary(&Route::to_address(address, &ssh("203.0.113.5"))), expected);
        }
    }
}
