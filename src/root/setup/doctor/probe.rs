//! Collects facts about the host for `doctor`.
//!
//! Facts that cannot be determined are left unset. The only side effect is a temporary file that
//! measures disk latency.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use stead_config::Config;
use stead_network::port_owner::{self, PortOwnerInfo};
use stead_network::types::Protocol;
use stead_sys::clock::monotonic;
use stead_sys::command::command;
use stead_sys::open_files::OpenFiles;

use super::checks::{Facts, PortUse};
use super::unprivileged;
use crate::agent;
use crate::agent::doctor::Request;
use crate::setup::plan::DATA;

/// Default HTTP and RPC ports.
const DEFAULT_PORTS: [u16; 2] = [4646, 4647];
const SYNC_SAMPLES: usize = 25;
/// Timeout of one DNS query.
const DNS_TIMEOUT: Duration = Duration::from_secs(1);
const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// Process name of the agent.
const AGENT_PROCESS_NAME: &str = "stead";

/// Collects the facts. `config` is `None` if the host has no configuration. `running` is the agent
/// that requested the checks, if any.
pub(super) fn collect(config: Option<&anyhow::Result<Config>>, running: Option<&Request>) -> Facts {
    let is_root = nix::unistd::geteuid().is_root();
    let refused = if is_root { stead_network::missing_features() } else { Vec::new() };
    let config = config.filter(|it| is_root || !it.as_ref().is_err_and(unprivileged::is_denied));
    let resolved = config.and_then(|config| config.as_ref().ok());
    let config = config.map(report);
    let good = config.as_ref().and_then(|config| config.as_ref().ok());
    let data_dir = running.map(|agent| &agent.data_dir).or_else(|| good.map(|it| &it.data_dir));
    let disk = data_disk(data_dir.map_or_else(|| Path::new(DATA), PathBuf::as_path));
    let (ports, files) = if let Some(agent) = running {
        let ports = resolved.map(|config| listeners(config, agent.pid));
        (ports.unwrap_or_default(), OpenFiles::of(agent.pid).ok())
    } else {
        let ports = good.map_or(DEFAULT_PORTS, |good| good.ports);
        let rpc = resolved.and_then(agent::build::rpc_address).unwrap_or(LOCAL);
        let known = [LOCAL, rpc].into_iter().zip(ports);
        let known = known.filter_map(|(ip, port)| Some((port, port_use(ip, port, is_root)?)));
        (known.collect(), open_files(ports))
    };
    Facts {
        is_root,
        kernel: nix::sys::utsname::uname()
            .map(|name| name.release().to_string_lossy().into_owned())
            .unwrap_or_default(),
        overlayfs: has_overlayfs(),
        refused: refused
            .iter()
            .map(|(name, error)| ((*name).to_owned(), error.to_string()))
            .collect(),
        controllers: controllers(),
        short_of_files: files.filter(|it| it.is_short()).map(|it| (it.count, it.most)),
        ports,
        synchronized: synchronized(),
        // Other users cannot write to the data directory, which would be misreported as a disk
        // fault.
        sync_ms: is_root.then(|| sync_ms(&disk)),
        space: space(&disk),
        resolvers: resolvers().into_iter().map(|one| (one.clone(), dns_responds(&one))).collect(),
        // Root can read the rules, which the `firewall` check evaluates instead.
        firewalls: if is_root { Vec::new() } else { firewalls() },
        firewall_advice: "run `sudo stead doctor` to check its rules".to_owned(),
        config: config.map(|config| config.and_then(warnings)),
    }
}

fn has_overlayfs() -> bool {
    let known = fs::read_to_string("/proc/filesystems").unwrap_or_default();
    let can_load = |program| succeeds(program, &["--dry-run", "--quiet", "overlay"]);
    // The `PATH` of other users than root may lack `/sbin`.
    known.lines().any(|line| line.ends_with("\toverlay"))
        || can_load("modprobe")
        || can_load("/sbin/modprobe")
}

/// Returns the cgroup v2 controllers, or else the enabled v1 controllers.
fn controllers() -> Vec<String> {
    if let Ok(names) = fs::read_to_string("/sys/fs/cgroup/cgroup.controllers") {
        return names.split_whitespace().map(str::to_owned).collect();
    }
    let v1 = fs::read_to_string("/proc/cgroups").unwrap_or_default();
    let enabled = v1.lines().filter(|line| line.ends_with("\t1"));
    enabled.filter_map(|line| Some(line.split('\t').next()?.to_owned())).collect()
}

/// Returns `None` if only root could see whether the port's owner is the agent.
fn port_use(address: IpAddr, port: u16, is_root: bool) -> Option<PortUse> {
    match TcpListener::bind((address, port)) {
        Ok(_) => return Some(PortUse::Free),
        // The address may belong to an interface that is not up yet.
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => return None,
        Err(_) => {}
    }
    match port_owner::find(Protocol::Tcp, address, port) {
        PortOwnerInfo::Process(process) if process.name == AGENT_PROCESS_NAME => Some(PortUse::Own),
        PortOwnerInfo::Unseen if !is_root => None,
        owner => Some(PortUse::Taken(owner.to_string())),
    }
}

/// Returns the status of the fixed ports that the agent `pid` is configured to listen on.
fn listeners(config: &Config, pid: i32) -> Vec<(u16, PortUse)> {
    let http = config.http_bind.first().map(|address| (*address, config.http_port));
    let rpc = agent::build::rpc_address(config).map(|address| (address, config.rpc_port));
    let status = |address, port| match port_owner::find(Protocol::Tcp, address, port) {
        PortOwnerInfo::Process(process) if process.pid == pid => PortUse::Own,
        PortOwnerInfo::Unseen if TcpListener::bind((address, port)).is_ok() => PortUse::Free,
        owner => PortUse::Taken(owner.to_string()),
    };
    let fixed = http.into_iter().chain(rpc).filter(|(_, port)| *port != 0);
    fixed.map(|(address, port)| (port, status(address, port))).collect()
}

/// Returns the open files of the agent that listens on one of `ports`.
fn open_files(ports: [u16; 2]) -> Option<OpenFiles> {
    ports.into_iter().find_map(|port| match port_owner::find(Protocol::Tcp, LOCAL, port) {
        PortOwnerInfo::Process(process) if process.name == AGENT_PROCESS_NAME => {
            OpenFiles::of(process.pid).ok()
        }
        PortOwnerInfo::Process(_) | PortOwnerInfo::Unseen => None,
    })
}

fn synchronized() -> Option<bool> {
    let output = command("timedatectl").args(["show", "-p", "NTPSynchronized", "--value"]).output();
    match String::from_utf8_lossy(&output.ok()?.stdout).trim() {
        "yes" => Some(true),
        "no" => Some(false),
        _ => None,
    }
}

/// Returns the data directory, or its nearest existing ancestor.
pub(super) fn data_disk(data: &Path) -> PathBuf {
    data.ancestors().find(|dir| dir.is_dir()).unwrap_or_else(|| Path::new("/")).to_owned()
}

/// Returns the median latency in milliseconds of a 4 KiB synced write in `dir`.
fn sync_ms(dir: &Path) -> Result<f64, String> {
    let path = dir.join(format!(".stead-doctor-{}", std::process::id()));
    let failed = |error: std::io::Error| format!("{}: {error}", dir.display());
    let mut file = File::options().write(true).create_new(true).open(&path).map_err(failed)?;
    let mut write = || {
        let started = monotonic();
        file.write_all(&[0; 4096]).and_then(|()| file.sync_data()).map_err(failed)?;
        Ok(started.elapsed().as_secs_f64() * 1000.0)
    };
    let latencies: Result<Vec<f64>, String> = (0..SYNC_SAMPLES).map(|_| write()).collect();
    fs::remove_file(&path).unwrap_or_default();
    let mut latencies = latencies?;
    latencies.sort_by(f64::total_cmp);
    Ok(latencies.get(latencies.len() / 2).copied().unwrap_or_default())
}

/// Returns the active firewall services.
fn firewalls() -> Vec<String> {
    ["ufw", "firewalld"].into_iter().filter(|name| is_active(name)).map(str::to_owned).collect()
}

/// Whether `server` responds to an NS query for the root zone (RFC 1035, section 4.1).
fn dns_responds(server: &str) -> bool {
    const QUERY: [u8; 17] = [0x73, 0x74, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1];
    let Ok(ip) = server.parse::<IpAddr>() else { return true };
    let any: IpAddr =
        if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let query = || {
        let socket = UdpSocket::bind((any, 0))?;
        socket.set_read_timeout(Some(DNS_TIMEOUT))?;
        socket.connect((ip, 53))?;
        // Retry once, because UDP packets can be lost.
        (0..2)
            .find_map(|_| socket.send(&QUERY).and_then(|_| socket.recv(&mut [0; 512])).ok())
            .ok_or_else(|| std::io::Error::other("no response"))
    };
    query().is_ok()
}

fn space(dir: &Path) -> Option<(u64, u64)> {
    let stat = nix::sys::statvfs::statvfs(dir).ok()?;
    let size = stat.fragment_size();
    // As in `df`, the blocks that are reserved for root are neither used nor free.
    let usable = stat.blocks().saturating_sub(stat.blocks_free()) + stat.blocks_available();
    Some((stat.blocks_available() * size, usable * size))
}

fn resolvers() -> Vec<String> {
    let text = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let mut named = Vec::new();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        if words.next() == Some("nameserver") {
            named.extend(words.next().map(str::to_owned));
        }
    }
    named
}

pub(super) fn is_active(unit: &str) -> bool {
    succeeds("systemctl", &["is-active", "--quiet", unit])
}

fn succeeds(program: &str, arguments: &[&str]) -> bool {
    command(program).args(arguments).output().is_ok_and(|output| output.status.success())
}

fn report(config: &anyhow::Result<Config>) -> Result<agent::ConfigReport, String> {
    let config = config.as_ref().map_err(|error| format!("{error:#}"))?;
    agent::run::check_config(config).map_err(|error| format!("{error:#}"))
}

/// Returns the configuration's warnings, or an error if the agent could not start on this host.
fn warnings(report: agent::ConfigReport) -> Result<Vec<String>, String> {
    if report.obstacles.is_empty() { Ok(report.warnings) } else { Err(report.obstacles.join("; ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_checked_on_its_own_address() {
        let address = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));
        let listener = TcpListener::bind((address, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(matches!(port_use(address, port, true), Some(PortUse::Taken(_) | PortUse::Own)));
    }
}
