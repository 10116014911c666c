//! Data behind `/v1/agent/host`: the system, network, disks and environment of the host.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use serde_json::{Map, Value, json};
use stead_template::InterfaceAddress;

use crate::fingerprint;

/// Longest part of a host file that is returned.
const MAX_FILE_BYTES: u64 = 64 << 10;

/// Variables whose values are returned. Any other may hold a secret, whatever its name.
const PUBLIC_VARIABLES: [&str; 12] = [
    "HOME",
    "LANG",
    "LC_ALL",
    "LOGNAME",
    "PATH",
    "PWD",
    "SHELL",
    "STEAD_LOG",
    "TERM",
    "TMPDIR",
    "TZ",
    "USER",
];

/// Returns Nomad's `HostData`. Blocks.
pub fn collect(data_dir: &Path) -> Value {
    let kernel = ["ostype", "hostname", "osrelease", "version"]
        .map(|name| read(&format!("/proc/sys/kernel/{name}")).trim().to_owned());
    let network: Vec<Value> = fingerprint::addresses().iter().map(interface).collect();
    // Other mounts are left out, because `statvfs` hangs on an unreachable network filesystem.
    let disks: Map<String, Value> =
        [Path::new("/"), data_dir].into_iter().filter_map(disk).collect();
    json!({
        "OS": format!("{} {}", kernel.join(" "), std::env::consts::ARCH),
        "Network": network,
        "ResolvConf": read("/etc/resolv.conf"),
        "Hosts": read("/etc/hosts"),
        "Environment": std::env::vars_os().map(|(name, value)| variable(&name, &value)).collect::<Map<_, _>>(),
        "Disk": disks,
    })
}

fn read(path: &str) -> String {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes)) {
        Ok(_) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) => format!("failed to read {path}: {error}"),
    }
}

fn variable(name: &OsStr, value: &OsStr) -> (String, Value) {
    let name = name.to_string_lossy().into_owned();
    let is_public = PUBLIC_VARIABLES.contains(&name.as_str());
    (name, if is_public { value.to_string_lossy().into() } else { "<redacted>".into() })
}

fn interface(one: &InterfaceAddress) -> Value {
    json!({
        "name": one.interface,
        "address": one.address.to_string(),
        "string": format!("{}/{}", one.address, one.prefix),
        "type": if one.address.is_ipv4() { "IPv4" } else { "IPv6" },
        "flags": one.flags.join("|"),
    })
}

fn disk(path: &Path) -> Option<(String, Value)> {
    let stat = nix::sys::statvfs::statvfs(path).ok()?;
    let mib = |blocks: u64| blocks.saturating_mul(stat.fragment_size()) >> 20;
    let used = stat.blocks().saturating_sub(stat.blocks_available());
    Some((path.display().to_string(), json!({ "DiskMB": mib(stat.blocks()), "UsedMB": mib(used) })))
}
