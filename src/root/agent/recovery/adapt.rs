//! Fits a restored configuration to this host with one more file, which overrides the node name,
//! the addresses that this host lacks, and the servers to join. The restored files stay unchanged.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use anyhow::{Context as _, bail};
use stead_client::fingerprint;
use stead_config::{Config, Options};
use stead_sys::escape::HclString;
use stead_template::InterfaceAddress;

use super::host::Host;
use crate::agent::run::{is_unavailable, resolve_config_in};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const HEADER: &str = "# Written by `stead backup restore -all`. Overrides the other files.\n";

/// The operator's choices.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Placement<'a> {
    /// Address at which other agents reach this one.
    pub bind: Option<IpAddr>,
    /// Address that replaces a missing one if no address of this host is in the same subnet.
    pub fallback: Option<IpAddr>,
    /// Address of a running server.
    pub join: Option<&'a str>,
    /// Whether the cluster has other agents.
    pub has_peers: bool,
    /// Whether the original cluster still runs.
    pub is_drill: bool,
}

/// A configuration that works on this host.
#[derive(Debug)]
pub(crate) struct Adapted {
    pub config: Config,
    /// Name and content of the additional file, if one is needed.
    pub file: Option<(String, String)>,
    /// One sentence for each changed address.
    pub changes: Vec<String>,
}

/// Adapts the configuration files in `dir`, which belonged to `host`. Changes nothing.
pub(crate) fn adapt(dir: &Path, host: &Host, placement: Placement<'_>) -> anyhow::Result<Adapted> {
    let files = stead_config::read::read(&[dir.to_owned()])?;
    let name = (1..1000).map(|number| format!("zz-restored-{number:03}.hcl"));
    let name = name.into_iter().find(|name| !dir.join(name).exists()).unwrap_or_default();
    let resolve = |text: &str| {
        let mut files = files.clone();
        files.push((dir.join(&name).display().to_string(), text.to_owned()));
        files.sort();
        resolve_config_in(&files, &Options::default(), host.data_dir.clone())
    };
    let mut text = placement.join.map(|server| join(server, host)).unwrap_or_default();
    let (overrides, changes) = match resolve(&text) {
        Ok(config) => replace_missing(&config, host, placement)?,
        // An address template that matches nothing on this host makes the files invalid.
        Err(error) => {
            if resolve(&(text.clone() + &all_addresses(LOOPBACK))).is_err() {
                return Err(error);
            }
            let own = replacement(None, host, placement)?;
            let change = format!("{error:#}; the API now listens on {LOOPBACK}, and RPC on {own}");
            (all_addresses(own), vec![change])
        }
    };
    text += &overrides;
    let mut config = resolve(&text)?;
    // The autoscaler would create and delete the cloud servers of the original cluster.
    if placement.is_drill && config.autoscaler.enabled {
        text += "autoscaler {\n  enabled = false\n}\n";
        config = resolve(&text)?;
    }
    if config.name != host.name {
        text = format!("name = {}\n{text}", HclString(&host.name));
        config = resolve(&text)?;
    }
    let file = (!text.is_empty()).then(|| (name.clone(), format!("{HEADER}{text}")));
    Ok(Adapted { config, file, changes })
}

fn join(server: &str, host: &Host) -> String {
    let list = format!("  server_join {{\n    retry_join = [{}]\n  }}\n", HclString(server));
    if host.is_server {
        format!("server {{\n  bootstrap_expect = 0\n{list}}}\n")
    } else {
        format!("client {{\n{list}}}\n")
    }
}

fn setting(block: &str, name: &str, value: &str) -> String {
    format!("{block} {{\n  {name} = {}\n}}\n", HclString(value))
}

/// Returns settings that override every address.
fn all_addresses(rpc: IpAddr) -> String {
    let mut text = format!("bind_addr = \"{rpc}\"\n");
    for block in ["addresses", "advertise"] {
        // Writing to a string cannot fail.
        writeln!(text, "{block} {{\n  http = \"{LOOPBACK}\"\n  rpc  = \"{rpc}\"\n}}")
            .unwrap_or_default();
    }
    text
}

/// Returns the settings that replace the addresses of the lost host, and their descriptions.
fn replace_missing(
    config: &Config,
    host: &Host,
    placement: Placement<'_>,
) -> anyhow::Result<(String, Vec<String>)> {
    let (mut text, mut changes) = (String::new(), Vec::new());
    // An advertised address that the lost host did not have is that of a router.
    let lost = |advertised: &str| {
        let ip = advertised.parse::<SocketAddr>().ok().map(|address| address.ip());
        ip.filter(|ip| host.addresses.contains(ip) && is_unavailable(*ip))
    };
    let (missing, mut kept): (Vec<IpAddr>, Vec<IpAddr>) =
        config.http_bind.iter().partition(|ip| is_unavailable(**ip));
    // The API never moves to another network, which may be public.
    if kept.is_empty() {
        kept.push(LOOPBACK);
    }
    let list = kept.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" ");
    if let Some(old) = missing.first() {
        text += &setting("addresses", "http", &list);
        changes.push(format!("this host has no address {old}, so the API listens on {list}"));
    }
    if lost(&config.http_advertise).is_some() {
        text += &setting("advertise", "http", &LOOPBACK.to_string());
    }
    let old = Some(config.rpc_bind).filter(|ip| is_unavailable(*ip));
    let old = old.or_else(|| lost(&config.rpc_advertise));
    if old.is_some() || placement.bind.is_some() {
        let own = replacement(old, host, placement)?.to_string();
        if !config.rpc_bind.is_unspecified() {
            text += &setting("addresses", "rpc", &own);
        }
        text += &setting("advertise", "rpc", &own);
        changes.extend(old.map(|old| {
            format!("this host has no address {old}, so other agents reach it at {own}")
        }));
    }
    Ok((text, changes))
}

/// Selects the RPC address that replaces `old`.
fn replacement(
    old: Option<IpAddr>,
    host: &Host,
    placement: Placement<'_>,
) -> anyhow::Result<IpAddr> {
    if let Some(bind) = placement.bind {
        if is_unavailable(bind) {
            bail!("invalid -bind {bind}: this host has no such address");
        }
        return Ok(bind);
    }
    let neighbor = old.and_then(|old| {
        fingerprint::addresses().iter().find(|own| is_in_subnet(old, own)).map(|own| own.address)
    });
    let is_reached = host.is_server && placement.has_peers;
    neighbor.or(placement.fallback).or_else(|| (!is_reached).then_some(LOOPBACK)).context(
        "the configuration names an address that this host does not have, and other agents must \
         reach this server\nhint: pass this host's address as -bind",
    )
}

fn is_in_subnet(address: IpAddr, own: &InterfaceAddress) -> bool {
    let common_bits = match (address, own.address) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        _ => return false,
    };
    common_bits >= u32::from(own.prefix)
}
