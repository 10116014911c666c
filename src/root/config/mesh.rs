//! Resolves the `mesh` block. Pure: no I/O, clock or randomness.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use serde_json::Value;
use stead_mesh::{Backend, plan};
use stead_model::exposure::{is_private, is_public};

use super::error::ConfigError;
use super::settings::Settings;

const ADVERTISE: &str = "mesh.advertise";
const BYPASS_PORTS: &str = "mesh.bypass_ports";
const KEY_ROTATION: &str = "mesh.key_rotation";
const MAX_BYPASS_PORTS: usize = 16;
/// The lower bound is IPv6's minimum.
const MTU_RANGE: RangeInclusive<u32> = 1280..=9000;
const KEY_ROTATION_SECS: RangeInclusive<i64> = 3600..=365 * 24 * 3600;

pub(super) fn resolve(s: &Settings) -> Result<plan::Settings, ConfigError> {
    let defaults = plan::Settings::default();
    let port = s.number("mesh.port")?.unwrap_or(defaults.port);
    if port == 0 {
        return Err(s.invalid("mesh.port", "expected a port from 1 to 65535"));
    }
    let mtu = s.number("mesh.mtu")?;
    if mtu.is_some_and(|mtu| !MTU_RANGE.contains(&mtu)) {
        return Err(s.invalid("mesh.mtu", "expected a number from 1280 to 9000"));
    }
    let secs = |it: stead_model::Nanos| i64::try_from(it.to_std().as_secs()).unwrap_or(i64::MAX);
    let key_rotation_secs = s.duration(KEY_ROTATION)?.map_or(defaults.key_rotation_secs, secs);
    if !KEY_ROTATION_SECS.contains(&key_rotation_secs) {
        return Err(s.invalid(KEY_ROTATION, "expected a duration from 1h to 8760h"));
    }
    let backend = match s.text("mesh.backend").as_deref() {
        None | Some("auto") => None,
        Some("kernel") => Some(Backend::Kernel),
        Some("userspace") => Some(Backend::Userspace),
        Some(_) => {
            return Err(s.invalid("mesh.backend", "expected `auto`, `kernel` or `userspace`"));
        }
    };
    Ok(plan::Settings {
        enabled: s.flag("mesh.enabled").unwrap_or(defaults.enabled),
        port,
        advertise: advertise(s, port)?,
        bypass_ports: bypass_ports(s)?.unwrap_or(defaults.bypass_ports),
        key_rotation_secs,
        mtu,
        backend,
    })
}

fn advertise(s: &Settings, port: u16) -> Result<Option<SocketAddr>, ConfigError> {
    let Some(text) = s.text(ADVERTISE) else { return Ok(None) };
    let with_port = || text.parse::<IpAddr>().ok().map(|ip| SocketAddr::new(ip, port));
    let is_valid = |it: &SocketAddr| it.port() != 0 && (is_private(it.ip()) || is_public(it.ip()));
    let expected = "expected an IP address that other hosts can reach, with an optional port";
    let endpoint = text.parse().ok().or_else(with_port).filter(is_valid);
    endpoint.map(Some).ok_or_else(|| s.invalid(ADVERTISE, expected))
}

fn bypass_ports(s: &Settings) -> Result<Option<Vec<u16>>, ConfigError> {
    let Some(value) = s.get(BYPASS_PORTS) else { return Ok(None) };
    let port = |item: &Value| u16::try_from(item.as_u64()?).ok().filter(|port| *port != 0);
    let list = value.as_array().filter(|list| list.len() <= MAX_BYPASS_PORTS);
    let ports: Option<Vec<u16>> = list.and_then(|list| list.iter().map(port).collect());
    let expected = format!("expected a list of at most {MAX_BYPASS_PORTS} ports, such as [22]");
    ports.map(Some).ok_or_else(|| s.invalid(BYPASS_PORTS, &expected))
}

#[cfg(test)]
mod tests {
    use crate::tests::resolved;

    #[test]
    fn the_advertised_endpoint_defaults_to_the_listening_port() {
        let config = resolved("mesh {\nport = 7\nadvertise = \"203.0.113.2\"\n}").unwrap();
        assert_eq!(config.mesh.advertise, "203.0.113.2:7".parse().ok());
    }

    #[test]
    fn invalid_settings_are_named() {
        for (name, value) in [
            ("port", "0"),
            ("port", "65536"),
            ("mtu", "1279"),
            ("backend", "\"go\""),
            ("advertise", "\"example.com\""),
            ("advertise", "\"127.0.0.1:1\""),
            ("key_rotation", "\"59m\""),
            ("bypass_ports", "22"),
            ("bypass_ports", "[0]"),
        ] {
            let error = resolved(&format!("mesh {{ {name} = {value} }}")).unwrap_err();
            assert!(error.to_string().contains(&format!("mesh.{name}")), "{value}: {error}");
        }
    }
}
