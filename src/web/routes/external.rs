//! Hosts outside the cluster: `service` blocks of the agent, and Traefik's `server.url`.
//!
//! A block's tags are read like those of a job's service, in the namespace [`NAMESPACE`]. The backends
//! of a host name have the unspecified address until each node's agent has resolved the name.
//!
//! Pure: no I/O, clock or randomness.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::extensions::SettingsExtensions;
use crate::routes::{Instance, Source};
use crate::settings::Settings;
use crate::table::Protocol;
use crate::tags::Tags;

/// Namespace of the routes of `service` blocks. No real namespace can have this name.
pub const NAMESPACE: &str = "_agent";

/// Returns the key, among a proxy's problems, of the reason why it reaches no backend of `route`.
/// An address is no key, because one server can have several names and certificates.
pub fn failure_key(route: &str) -> String {
    format!("external:{route}")
}

/// The identity of an external host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Host {
    /// `None` if the URL has an IP address.
    pub name: Option<String>,
    /// Whether its certificate must be valid for the system's CAs.
    pub is_verified: bool,
}

/// A parsed URL.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Server {
    /// The identity.
    pub host: Host,
    /// With a name, only the port is set.
    pub address: SocketAddr,
    /// The default for `tcp://`.
    pub protocol: Protocol,
}

impl Server {
    /// Parses `SCHEME://HOST[:PORT]`. An error omits the text, which may contain a password.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        const INVALID: &str = "expected a URL such as https://192.168.1.5:5001, with the scheme \
                               http, https, h2c or tcp";
        let url = url::Url::parse(text).or(Err(INVALID))?;
        let (protocol, default_port) = match url.scheme() {
            "http" => (Protocol::Http, 80),
            "https" => (Protocol::Https, 443),
            "h2c" => (Protocol::H2c, 80),
            "tcp" => (Protocol::Http, 0),
            _ => return Err(INVALID),
        };
        if !url.username().is_empty() || url.password().is_some() {
            return Err("the URL has credentials; hint: send them with a `headers` middleware");
        }
        if !matches!(url.path(), "" | "/") || url.query().is_some() || url.fragment().is_some() {
            return Err("the URL has a path; hint: add it with an `addPrefix` middleware");
        }
        let port = url.port().unwrap_or(default_port);
        if port == 0 {
            return Err("the URL needs a port from 1 to 65535");
        }
        let (name, ip) = match url::Host::parse(url.host_str().ok_or(INVALID)?) {
            Ok(url::Host::Ipv4(ip)) => (None, IpAddr::V4(ip)),
            Ok(url::Host::Ipv6(ip)) => (None, ip.to_canonical()),
            Ok(url::Host::Domain(name)) => {
                let name = name.strip_suffix('.').unwrap_or(&name);
                if name.starts_with('*') || !crate::host::is_dns_name(name) {
                    return Err(INVALID);
                }
                (Some(name.to_owned()), Ipv4Addr::UNSPECIFIED.into())
            }
            Err(_) => return Err(INVALID),
        };
        let host = Host { name, is_verified: false };
        Ok(Self { host, address: SocketAddr::new(ip, port), protocol })
    }
}

/// A `service` block of the agent.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Service {
    /// The destination.
    pub server: Server,
    /// The tags that define its routes.
    pub tags: Vec<String>,
    /// Whether `Host` is replaced with the host of the URL.
    pub rewrite_host: bool,
}

impl Service {
    /// Returns a service that gets the client's `Host`.
    pub fn new(server: Server, tags: Vec<String>) -> Self {
        Self { server, tags, rewrite_host: false }
    }
}

/// Checks the syntax of a block's tags. The names in them are resolved with the routes.
pub fn check_tags(settings: &Settings, service: &str, tags: &[String]) -> Result<(), String> {
    let mut parsed = Tags::parse(settings, service, tags);
    if parsed.routers.is_empty() {
        let reason = "the tags define no route; hint: add \"ingress=NAME.example.com\", or \
                      \"traefik.enable=true\" and the setting `traefik_tags = true`";
        return Err(parsed.warnings.pop().unwrap_or_else(|| reason.to_owned()));
    }
    // Nothing else reads these tags, so a stray one is probably a misplaced restriction.
    let is_stray = |tag: &&String| {
        let prefix = tag.split(['.', '=']).next().unwrap_or_default().trim();
        !prefix.eq_ignore_ascii_case("ingress") && !prefix.eq_ignore_ascii_case("traefik")
    };
    if let Some(tag) = tags.iter().find(is_stray) {
        return Err(format!(
            "unknown tag {tag:?}; hint: put options in the route's tag, as in \
             \"ingress=NAME.example.com private\""
        ));
    }
    parsed.routers.into_iter().find_map(|router| router.error).map_or(Ok(()), Err)
}

/// Returns the names of the `tls_options` blocks that a block's tags refer to.
pub fn tls_option_names(settings: &Settings, service: &str, tags: &[String]) -> Vec<String> {
    let routers = Tags::parse(settings, service, tags).routers;
    routers.into_iter().filter_map(|it| it.guard.client_cert.or(it.tls_options)).collect()
}

/// Returns the `service` blocks as registrations without a job and an allocation.
pub(crate) fn sources(settings: &SettingsExtensions) -> Vec<Source> {
    let source = |(name, service): (&String, &Service)| Source {
        namespace: NAMESPACE.to_owned(),
        name: name.clone(),
        tags: service.tags.clone(),
        instance: Some(Instance {
            address: service.server.address,
            alloc: String::new(),
            healthy: true,
        }),
        ..Source::default()
    };
    settings.services.iter().map(source).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_in_a_tag_of_its_own_is_refused() {
        let check = |tag: &str| {
            check_tags(&Settings::default(), "nas", &["ingress=a.test".to_owned(), tag.to_owned()])
        };
        assert_eq!(check("ingress.private"), Ok(()));
        for tag in ["private", "login=family", "client_cert=family", "ingres.private"] {
            assert!(check(tag).unwrap_err().starts_with("unknown tag"), "{tag}");
        }
    }

    #[test]
    fn urls_are_reduced_to_a_name_or_a_canonical_address() {
        for (url, name, address) in [
            ("https://NAS.lan./", Some("nas.lan"), "0.0.0.0:443"),
            ("http://printer", Some("printer"), "0.0.0.0:80"),
            ("tcp://0x7f.1:22", None, "127.0.0.1:22"),
            ("h2c://[::ffff:10.0.0.1]:81", None, "10.0.0.1:81"),
        ] {
            let server = Server::parse(url).unwrap();
            assert_eq!(server.host.name.as_deref(), name, "{url}");
            assert_eq!(server.address.to_string(), address, "{url}");
        }
        let invalid = "nas nas:80 ftp://a tcp://a http://a:0 http://u:p@a http://a/b http://*.a";
        for url in invalid.split(' ') {
            assert!(Server::parse(url).is_err(), "{url}");
        }
    }
}
