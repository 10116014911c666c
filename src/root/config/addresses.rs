//! Resolves the listen and advertise addresses. Pure: no I/O, clock or randomness.

use std::net::IpAddr;
use std::path::PathBuf;

use stead_network::rules::DEFAULT_BRIDGE;
use stead_template::InterfaceAddress;

use super::{ConfigError, ConfigResolver, DATA_DIR, address_template};

impl ConfigResolver<'_> {
    pub(super) fn addresses(&self, path: &str, default: &str) -> Result<Vec<IpAddr>, ConfigError> {
        let text = self.address(path, None)?.unwrap_or_else(|| default.to_owned());
        let parsed: Result<Vec<IpAddr>, _> = text.split_whitespace().map(str::parse).collect();
        match parsed {
            Ok(list) if !list.is_empty() => Ok(list),
            Ok(_) | Err(_) => {
                let path = if self.settings.text(path).is_some() { path } else { "bind_addr" };
                Err(self.settings.invalid(path, &format!("`{text}` is not an IP address")))
            }
        }
    }

    /// Resolves an address setting. As in Nomad, it may be a template such as
    /// `{{ GetInterfaceIP "eth0" }}`.
    pub(super) fn address(
        &self,
        path: &str,
        explicit: Option<&String>,
    ) -> Result<Option<String>, ConfigError> {
        let Some(text) = explicit.cloned().or_else(|| self.settings.text(path)) else {
            return Ok(None);
        };
        if !text.contains("{{") {
            return Ok(Some(text));
        }
        let (s, host) = (&self.settings, &self.host_facts.addresses);
        let bridge = s.text_or(None, "client.bridge_network_name", DEFAULT_BRIDGE);
        let configured_dir = || PathBuf::from(s.text_or(None, "data_dir", DATA_DIR));
        let last_used =
            || (self.last_used)(&self.options.data_dir.clone().unwrap_or_else(configured_dir));
        let found = address_template::evaluate(path, &text, host, &bridge, last_used);
        match found.map_err(|error| self.settings.invalid(path, &error.to_string()))? {
            found if found.is_empty() => {
                Err(self.settings.invalid(path, "this host currently has no such address"))
            }
            found => Ok(Some(found)),
        }
    }

    /// Returns the `host:port` to advertise for a listener on `bind`. As in Nomad, a wildcard bind
    /// advertises the first private address.
    pub(super) fn advertise(
        &self,
        path: &str,
        bind: IpAddr,
        port: u16,
    ) -> Result<String, ConfigError> {
        let bind = if bind.is_unspecified() { self.routable_addr(bind) } else { bind };
        Ok(match self.address(path, None)? {
            Some(text) if text.parse::<std::net::SocketAddr>().is_ok() => text,
            Some(host) if host.contains(':') => {
                format!("[{}]:{port}", host.trim_matches(['[', ']']))
            }
            Some(host) => format!("{host}:{port}"),
            None => std::net::SocketAddr::new(bind, port).to_string(),
        })
    }

    /// Picks the address to advertise for the wildcard address `bind`: private, then public, then
    /// loopback.
    fn routable_addr(&self, bind: IpAddr) -> IpAddr {
        // Skip bridges without the default route: they usually lead only to local containers.
        let is_routable =
            |one: &&InterfaceAddress| one.is_default || !one.flags.contains(&"bridge");
        let all = self.host_facts.addresses.iter().filter(is_routable);
        let candidates: Vec<_> =
            all.filter(|one| bind.is_ipv6() || one.address.is_ipv4()).cloned().collect();
        let find = |text| stead_template::find_addresses("", text, &candidates).ok();
        let mut found = ["{{ GetPrivateIP }}", "{{ GetPublicIP }}"].into_iter().filter_map(find);
        let found = found.find_map(|address| address.parse().ok());
        found.unwrap_or(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST))
    }
}
