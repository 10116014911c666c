//! The agent's `ingress` block.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::net::{Ipv6Addr, SocketAddr};

use ipnet::IpNet;

use crate::middleware::Middleware;
use crate::table::EntryPoint;

/// Name of the entry point for plain HTTP.
pub const WEB: &str = "web";
/// Name of the entry point for HTTPS.
pub const WEBSECURE: &str = "websecure";

/// Loopback, RFC 1918, link-local, unique local and Tailscale addresses.
pub fn private_ranges() -> Vec<IpNet> {
    "127.0.0.0/8 10.0.0.0/8 172.16.0.0/12 192.168.0.0/16 169.254.0.0/16 100.64.0.0/10 \
     ::1/128 fc00::/7 fe80::/10"
        .split(' ')
        .filter_map(|range| range.parse().ok())
        .collect()
}

/// Settings of the ingress on one agent.
#[derive(Debug, Clone, PartialEq)]
pub struct Settings {
    /// Whether any route is served.
    pub enabled: bool,
    /// How Traefik's tags are read, or `None` if they are ignored.
    pub traefik: Option<Traefik>,
    /// All entry points, including [`WEB`] and [`WEBSECURE`].
    pub entry_points: Vec<EntryPoint>,
    /// Middlewares by lower-case name. A chain has several steps.
    pub middlewares: BTreeMap<String, Vec<Middleware>>,
    /// The clients of private routes.
    pub private_ranges: Vec<IpNet>,
    /// The route to the web UI.
    pub ui: Option<UiHost>,
    /// Whether requests are logged.
    pub access_log: bool,
}

/// Settings for Traefik's tags.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Traefik {
    /// The rule of a router without one, in which `{{ .Name }}` is the service's name.
    pub default_rule: Option<String>,
}

/// The host name of the web UI.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UiHost {
    /// In lower case.
    pub host: String,
    /// Whether only private client addresses are served.
    pub private: bool,
    /// Names from [`Settings::middlewares`].
    pub middlewares: Vec<String>,
}

/// Enabled, on ports 80 and 443 of all addresses.
impl Default for Settings {
    fn default() -> Self {
        let entry_point = |name: &str, port| EntryPoint {
            name: name.to_owned(),
            address: SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)),
            private: false,
            trusted_proxies: Vec::new(),
        };
        Self {
            enabled: true,
            traefik: None,
            entry_points: vec![entry_point(WEB, 80), entry_point(WEBSECURE, 443)],
            middlewares: BTreeMap::new(),
            private_ranges: private_ranges(),
            ui: None,
            access_log: false,
        }
    }
}

impl Settings {
    /// Finds an entry point by name, in any case. Unless they are defined, `http` stands for
    /// [`WEB`], and `https` and `web-secure` for [`WEBSECURE`].
    pub fn entry_point(&self, name: &str) -> Option<&EntryPoint> {
        let find =
            |name: &str| self.entry_points.iter().find(|it| it.name.eq_ignore_ascii_case(name));
        find(name).or_else(|| match name.to_ascii_lowercase().as_str() {
            "http" => find(WEB),
            "https" | "web-secure" => find(WEBSECURE),
            _ => None,
        })
    }

    /// Whether a service with these tags asks for a route or defines a middleware.
    pub fn reads(&self, tags: &[String]) -> bool {
        self.enabled && (has_ingress_tag(tags) || self.traefik.is_some() && has_traefik_tag(tags))
    }
}

/// Whether a tag has the form `ingress=VALUE` with a dot in the value. Other values, as in
/// `ingress=true`, are meant for other programs.
pub fn has_ingress_tag(tags: &[String]) -> bool {
    tags.iter().any(|tag| ingress_value(tag).is_some())
}

pub(crate) fn ingress_value(tag: &str) -> Option<&str> {
    let (key, value) = tag.split_once('=')?;
    let is_name = value.contains('.') || value.trim_start().starts_with("localhost");
    (key.trim().eq_ignore_ascii_case("ingress") && is_name).then(|| value.trim())
}

/// Whether the tags contain `traefik.enable=true`.
pub fn has_traefik_tag(tags: &[String]) -> bool {
    tags.iter().filter_map(|tag| tag.split_once('=')).any(|(key, value)| {
        key.trim().eq_ignore_ascii_case("traefik.enable")
            && matches!(value.trim(), "true" | "True" | "TRUE" | "t" | "T" | "1")
    })
}
