//! Resolves the `mesh` block. Pure: no I/O, clock or randomness.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use stead_model::exposure::{is_private, is_public};

use super::error::Result;
use super::settings::Settings;

const ADVERTISE: &str = "mesh.advertise";
const BYPASS_PORTS: &str = "mesh.bypass_ports";
const KEY_ROTATION: &str = "mesh.key_rotation";
const MAX_BYPASS_PORTS: usize = 16;
/// The lower bound is IPv6's minimum.
const MTU_RANGE: RangeInclusive<u32> = 1280..=9000;
const KEY_ROTATION_SECS: RangeInclusive<i64> = 3600..=365 * 24 * 3600;
/// Default UDP port.
pub const DEFAULT_PORT: u16 = 4649;

/// The `mesh` block of an agent's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeshConfig {
    /// Whether this node takes part while the cluster's mesh is on.
    pub enabled: bool,
    /// UDP port.
    pub port: u16,
    /// The endpoint that other nodes dial, instead of the node's addresses.
    pub advertise: Option<SocketAddr>,
    /// TCP ports that stay outside the mesh, besides those of the servers. The leader's list applies.
    pub bypass_ports: Vec<u16>,
    /// Age at which the node's key is replaced, in seconds.
    pub key_rotation_secs: i64,
    /// `None` derives the MTU from the paths.
    pub mtu: Option<u32>,
    /// `None` prefers the kernel.
    pub backend: Option<Backend>,
}

impl Default for MeshConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            port: DEFAULT_PORT,
            advertise: None,
            bypass_ports: vec![22],
            key_rotation_secs: 30 * 24 * 60 * 60,
            mtu: None,
            backend: None,
        }
    }
}

/// Implementation of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Backend {
    /// The kernel's module.
    Kernel,
    /// The process `stead-mesh`, on a TUN device.
    Userspace,
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Kernel => "kernel",
            Self::Userspace => "userspace",
        })
    }
}

pub(super) fn resolve(s: &Settings) -> Result<MeshConfig> {
    let defaults = MeshConfig::default();
    let port = s.number_or("mesh.port", defaults.port)?;
    s.reject(port == 0, "mesh.port", "expected a port from 1 to 65535")?;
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
    Ok(MeshConfig {
        enabled: s.flag("mesh.enabled").unwrap_or(defaults.enabled),
        port,
        advertise: advertise(s, port)?,
        bypass_ports: bypass_ports(s)?.unwrap_or(defaults.bypass_ports),
        key_rotation_secs,
        mtu,
        backend,
    })
}

fn advertise(s: &Settings, port: u16) -> Result<Option<SocketAddr>> {
    let Some(text) = s.text(ADVERTISE) else { return Ok(None) };
    let with_port = || text.parse::<IpAddr>().ok().map(|ip| SocketAddr::new(ip, port));
    let is_valid = |it: &SocketAddr| it.port() != 0 && (is_private(it.ip()) || is_public(it.ip()));
    let expected = "expected an IP address that other hosts can reach, with an optional port";
    let endpoint = text.parse().ok().or_else(with_port).filter(is_valid);
    endpoint.map(Some).ok_or_else(|| s.invalid(ADVERTISE, expected))
}

fn bypass_ports(s: &Settings) -> Result<Option<Vec<u16>>> {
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
