//! The agent's `ingress` block.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use ipnet::IpNet;

use crate::acme_settings::AcmeSettings;
use crate::middleware::Middleware;
use crate::table::{AccessLog, EntryPoint};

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

/// Whether `address` is in [`private_ranges`].
pub fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(ip) => {
            let is_shared = matches!(ip.octets(), [100, 64..=127, ..]);
            ip.is_loopback() || ip.is_private() || ip.is_link_local() || is_shared
        }
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unique_local() || ip.is_unicast_link_local(),
    }
}

/// Settings of the ingress on one agent.
#[derive(Debug, Clone, PartialEq)]
pub struct Settings {
    /// Whether any route is served.
    pub enabled: bool,
    /// Settings for Traefik's tags, or `None` if they are ignored.
    pub traefik: Option<Traefik>,
    /// All entry points, including [`WEB`] and [`WEBSECURE`].
    pub entry_points: Vec<EntryPoint>,
    /// The use of each configured entry point, by name. See [`Settings::kind`].
    pub kinds: BTreeMap<String, EntryKind>,
    /// The names of entry points, by their further names in lower case.
    pub aliases: BTreeMap<String, String>,
    /// Middlewares by lower-case name. A chain has several steps.
    pub middlewares: BTreeMap<String, Vec<Middleware>>,
    /// The clients of private routes.
    pub private_ranges: Vec<IpNet>,
    /// The route to the web UI.
    pub ui: Option<UiHost>,
    /// The access log, if it is enabled.
    pub access_log: Option<AccessLog>,
    /// Automatic HTTPS.
    pub acme: AcmeSettings,
}

/// The use of an entry point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryKind {
    /// Routes use TLS only if their tags enable it.
    Http,
    /// Like `Http`, but all plain requests are redirected to HTTPS.
    Redirect,
    /// All routes use TLS.
    Https,
    /// Only TCP routes, which need no TLS.
    Tcp,
}

/// Settings for Traefik's tags.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Traefik {
    /// The rule of a router without one, in which `{{ .Name }}` is the service's name.
    pub default_rule: Option<String>,
}

impl Traefik {
    /// Returns the rule of a router without one.
    pub fn rule_for(&self, service: &str) -> String {
        let rule = self.default_rule.as_deref().unwrap_or("Host(`{{ normalize .Name }}`)");
        let mut parts = rule.split("{{");
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            match part.split_once("}}").map(|(action, rest)| (action.trim(), rest)) {
                Some((".Name", rest)) => text.extend([service, rest]),
                Some(("normalize .Name", rest)) => text.extend([normalize(service).as_str(), rest]),
                _ => text.extend(["{{", part]),
            }
        }
        text
    }
}

/// Joins the runs of letters and digits with `-`, as Traefik does for default names.
pub(crate) fn normalize(name: &str) -> String {
    let words = name.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("-").to_lowercase()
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
            kinds: BTreeMap::new(),
            aliases: BTreeMap::new(),
            middlewares: BTreeMap::new(),
            private_ranges: private_ranges(),
            ui: None,
            access_log: None,
            acme: AcmeSettings::default(),
        }
    }
}

impl Settings {
    /// Finds an entry point by name or alias, in any case. Unless they are defined, `http` stands for
    /// [`WEB`], and `https` and `web-secure` for [`WEBSECURE`].
    pub fn entry_point(&self, name: &str) -> Option<&EntryPoint> {
        let find =
            |name: &str| self.entry_points.iter().find(|it| it.name.eq_ignore_ascii_case(name));
        find(name).or_else(|| match name.to_ascii_lowercase().as_str() {
            alias if self.aliases.contains_key(alias) => find(self.aliases.get(alias)?),
            "http" => find(WEB),
            "https" | "web-secure" => find(WEBSECURE),
            _ => None,
        })
    }

    /// Returns the use of the entry point with exactly this name.
    pub fn kind(&self, name: &str) -> EntryKind {
        let default = if name == WEBSECURE { EntryKind::Https } else { EntryKind::Http };
        self.kinds.get(name).copied().unwrap_or(default)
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
