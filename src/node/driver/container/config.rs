//! Validates the `config` block of `docker` and `container` tasks.
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::caps::{self, CapabilityRequest};
use super::etc::{HOST_GATEWAY, invalid_text};
use super::extras::Extras;
use super::injection::{Injection, is_cdi_name};
use super::mounts::{self, HostPaths};
use super::named_volumes;
use super::network_options::network;
use super::plan::{ContainerFlag, ContainerPlan, Dns, ExtraLimits, Network, Root, Ulimit};
use super::security_opt::{self, SecurityOptions};
use crate::config::{Keys, Schema};
use crate::context::Device;
use crate::plan::{ImageRequirement, NetworkRequirement, Plan, PlanKind, RegistryAuth};
use crate::{DriverError, Settings};

const DRIVER: &str = "docker";

const SCHEMA: Schema = Schema {
    driver: DRIVER,
    known: &[
        "image",
        "command",
        "args",
        "entrypoint",
        "ports",
        "port_map",
        "volumes",
        "volume_driver",
        "mount",
        "mounts",
        "work_dir",
        "hostname",
        "cap_add",
        "cap_drop",
        "privileged",
        "readonly_rootfs",
        "labels",
        "extra_hosts",
        "auth",
        "auth_soft_fail",
        "force_pull",
        "image_pull_timeout",
        "tty",
        "interactive",
        "attach",
        "init",
        "pids_limit",
        "shm_size",
        "sysctl",
        "ulimit",
        "security_opt",
        "devices",
        "group_add",
        "network_mode",
        "pid_mode",
        "ipc_mode",
        "uts_mode",
        "dns_servers",
        "dns_search_domains",
        "dns_options",
        "cpu_hard_limit",
        "cpu_cfs_period",
        "cpuset_cpus",
        "memory_hard_limit",
        "oom_score_adj",
        "runtime",
        "healthchecks",
        "container_exists_attempts",
        "platform",
        // `logging` is ignored, with a warning at job submission. The agent always collects the
        // output.
        "logging",
        "userns_mode",
        "load",
        "cgroupns",
        "network_aliases",
        "ipv4_address",
        "ipv6_address",
        "mac_address",
        "advertise_ipv6_address",
        "domainname",
        "memswap_limit",
        "mem_swappiness",
        "blkio",
        "device_cgroup_rules",
    ],
    unsupported: &[
        ("depends_on", "run prerequisites as tasks with `lifecycle { hook = \"prestart\" }`"),
        ("env_file", "use a `template` with `env = true` in the task"),
        ("environment", "use `env { … }` in the task"),
        ("gpus", "use `resources { device \"nvidia/gpu\" {} }` in the task"),
        ("healthcheck", "use `service { … check { … } }`"),
        ("links", "tasks find each other through services; use the `service` block"),
        ("memory", "use `resources { memory = 256 }` in the task"),
        ("networks", "use `network_mode`, or the group's `network` block"),
        ("restart", "use the `restart` block of the group or task"),
        ("isolation", "it applies only to Windows"),
        ("storage_opt", "the size of a container's writable layer cannot be limited"),
    ],
};

/// `email` is accepted and ignored. Registries no longer use it.
const AUTH: Schema = Schema {
    driver: DRIVER,
    known: &["username", "password", "email", "server_address"],
    unsupported: &[],
};
const DEVICE: Schema = Schema {
    driver: DRIVER,
    known: &["host_path", "container_path", "cgroup_permissions"],
    unsupported: &[],
};
/// Accepted and ignored. An image's `HEALTHCHECK` runs only in a Compose project.
const HEALTHCHECKS: Schema = Schema { driver: DRIVER, known: &["disable"], unsupported: &[] };

pub(crate) fn plan(config: &Map<String, Value>, settings: &Settings) -> Result<Plan, DriverError> {
    let keys = Keys::check(&SCHEMA, config)?;
    keys.blocks("healthchecks", &HEALTHCHECKS)?;
    keys.unsigned("container_exists_attempts")?;
    let entrypoint = keys.strings("entrypoint")?;
    let security = security_opt::parse(&keys, settings)?;
    let host_paths = if settings.volumes { HostPaths::Allowed } else { HostPaths::Denied };
    let container = ContainerPlan {
        root: Root::Image,
        entrypoint: match entrypoint.as_slice() {
            [] => None,
            // As in Docker, `[""]` clears the image's entrypoint.
            [none] if none.is_empty() => Some(Vec::new()),
            _ => Some(entrypoint),
        },
        command: keys.text("command")?.filter(|command| !command.is_empty()),
        args: keys.strings("args")?,
        work_dir: absolute(&keys, "work_dir")?,
        hostname: keys.text("hostname")?.filter(|name| !name.is_empty()),
        network: network(&keys)?,
        flags: flags(&keys, settings, &security)?,
        capabilities: capabilities(&keys, settings)?,
        limits: extra_limits(&keys, settings)?,
        mounts: mounts::planned(&keys, host_paths)?,
        named_volumes: named_volumes::planned(&keys, host_paths)?,
        devices: devices(&keys)?,
        group_add: keys.strings("group_add")?,
        extra_hosts: extra_hosts(&keys)?,
        dns: Dns {
            servers: keys.strings("dns_servers")?,
            search: keys.strings("dns_search_domains")?,
            options: keys.strings("dns_options")?,
        },
        sysctl: sysctl(&keys)?,
        labels: keys.string_map("labels")?,
        apparmor: security.apparmor,
        image_volumes: None,
        injection: Injection::parse(&keys, &keys.blocks("devices", &DEVICE)?, settings)?,
        extras: Extras::of_docker(&keys, settings)?,
        chroot_env: BTreeMap::new(),
    };
    if let Some((key, reason)) = invalid_text(&container) {
        return Err(keys.invalid(key, reason));
    }
    Ok(Plan {
        image: Some(image(&keys)?),
        network: match container.network {
            Network::Group => NetworkRequirement::Own,
            Network::Host => NetworkRequirement::Host,
            Network::None => NetworkRequirement::Nothing,
        },
        // The target ports of `port_map` are resolved when ports are assigned.
        ports: keys
            .strings("ports")?
            .into_iter()
            .chain(keys.string_map("port_map")?.into_keys())
            .collect(),
        work: PlanKind::Container(Box::new(container)),
    })
}

fn image(keys: &Keys<'_>) -> Result<ImageRequirement, DriverError> {
    let mut auth = None;
    for block in keys.blocks("auth", &AUTH)? {
        let username = block.text("username")?.unwrap_or_default();
        if !username.is_empty() {
            auth = Some(RegistryAuth {
                username,
                password: block.text("password")?.unwrap_or_default(),
                server_address: block.text("server_address")?.filter(|address| !address.is_empty()),
            });
        }
    }
    Ok(ImageRequirement {
        reference: keys.required("image")?,
        auth,
        auth_soft_fail: keys.flag("auth_soft_fail")?,
        force_pull: keys.flag("force_pull")?,
        platform: keys.text("platform")?.filter(|platform| !platform.is_empty()),
        pull_timeout: keys.duration_ms("image_pull_timeout")?.map(|ms| ms / 1000),
    })
}

fn absolute(keys: &Keys<'_>, key: &str) -> Result<Option<String>, DriverError> {
    let path = keys.text(key)?.filter(|path| !path.is_empty());
    match path {
        Some(path) if !path.starts_with('/') => Err(keys.invalid(key, "must be an absolute path")),
        path => Ok(path),
    }
}

fn flags(
    keys: &Keys<'_>,
    settings: &Settings,
    security: &SecurityOptions,
) -> Result<BTreeSet<ContainerFlag>, DriverError> {
    let mut flags = BTreeSet::new();
    for (key, flag) in [
        ("privileged", ContainerFlag::Privileged),
        ("readonly_rootfs", ContainerFlag::ReadonlyRootfs),
        ("tty", ContainerFlag::Tty),
        ("interactive", ContainerFlag::Interactive),
        ("attach", ContainerFlag::Attach),
        ("init", ContainerFlag::Init),
        ("cpu_hard_limit", ContainerFlag::CpuHardLimit),
    ] {
        if keys.flag(key)? {
            flags.insert(flag);
        }
    }
    let namespaces = [
        ("pid_mode", ContainerFlag::HostPid),
        ("ipc_mode", ContainerFlag::HostIpc),
        ("uts_mode", ContainerFlag::HostUts),
        ("cgroupns", ContainerFlag::HostCgroup),
    ];
    for (key, flag) in namespaces {
        match keys.text(key)?.as_deref() {
            None | Some("" | "private" | "shareable") => {}
            Some("host") => drop(flags.insert(flag)),
            Some(_) if super::compose_options::peer(keys, key).is_some() => {}
            Some(other) => {
                return Err(keys.invalid(
                    key,
                    format!("invalid value `{other}`: expected `private` or `host`"),
                ));
            }
        }
    }
    flags.extend((!security.no_new_privileges).then_some(ContainerFlag::NewPrivileges));
    flags.extend((!security.seccomp).then_some(ContainerFlag::Unconfined));
    // Each of these exposes the host, regardless of capabilities.
    let privileged_option = flags.iter().find_map(|flag| match flag {
        ContainerFlag::Privileged => Some("privileged"),
        ContainerFlag::HostPid => Some("pid_mode = \"host\""),
        ContainerFlag::HostIpc => Some("ipc_mode = \"host\""),
        ContainerFlag::HostUts => Some("uts_mode = \"host\""),
        ContainerFlag::HostCgroup => Some("cgroupns = \"host\""),
        ContainerFlag::Unconfined => Some("security_opt = [\"seccomp=unconfined\"]"),
        ContainerFlag::ReadonlyRootfs | ContainerFlag::NewPrivileges | ContainerFlag::Tty => None,
        ContainerFlag::Interactive
        | ContainerFlag::Attach
        | ContainerFlag::Init
        | ContainerFlag::CpuHardLimit
        | ContainerFlag::RawDevices => None,
    });
    if settings.allow_privileged {
        flags.insert(ContainerFlag::RawDevices);
    } else if let Some(what) = privileged_option {
        let (what, setting) = (what.to_owned(), "allow_privileged");
        return Err(DriverError::NotAllowed { driver: DRIVER, what, setting });
    }
    Ok(flags)
}

fn capabilities(keys: &Keys<'_>, settings: &Settings) -> Result<Vec<String>, DriverError> {
    if keys.flag("privileged")? && settings.allow_privileged {
        return Ok(caps::all());
    }
    let (add, drop) = (keys.strings("cap_add")?, keys.strings("cap_drop")?);
    caps::resolve(CapabilityRequest {
        driver: DRIVER,
        add: &add,
        drop: &drop,
        allowed: &settings.allow_caps,
    })
}

fn extra_limits(keys: &Keys<'_>, settings: &Settings) -> Result<ExtraLimits, DriverError> {
    const DEFAULT_PIDS: u64 = 4096;
    let ceiling = settings.pids_limit.unwrap_or(DEFAULT_PIDS);
    let pids = match keys.integer("pids_limit")? {
        None | Some(0) => ceiling,
        // As in Docker, -1 means unlimited.
        Some(-1) if settings.pids_limit.is_none() => u64::MAX,
        Some(requested) => match u64::try_from(requested) {
            Ok(requested) if settings.pids_limit.is_none_or(|ceiling| requested <= ceiling) => {
                requested
            }
            _ => return Err(keys.invalid("pids_limit", format!("must be at most {ceiling}"))),
        },
    };
    let oom_score_adj = keys.integer("oom_score_adj")?;
    if oom_score_adj.is_some_and(|score| !(0..=1000).contains(&score)) {
        return Err(keys.invalid("oom_score_adj", "must be between 0 and 1000"));
    }
    Ok(ExtraLimits {
        pids: (pids != u64::MAX).then_some(pids),
        memory: keys.unsigned("memory_hard_limit")?.filter(|mb| *mb > 0).map(|mb| mb << 20),
        cpu_period: keys.unsigned("cpu_cfs_period")?.filter(|period| *period > 0),
        cores: keys.text("cpuset_cpus")?.filter(|cores| !cores.is_empty()),
        shm_size: keys.unsigned("shm_size")?.filter(|size| *size > 0),
        oom_score_adj,
        ulimits: ulimits(keys)?,
    })
}

/// Parses `nofile = "1024:2048"` (soft and hard), or a single number for both.
fn ulimits(keys: &Keys<'_>) -> Result<Vec<Ulimit>, DriverError> {
    const NAMES: [&str; 16] = [
        "as",
        "core",
        "cpu",
        "data",
        "fsize",
        "locks",
        "memlock",
        "msgqueue",
        "nice",
        "nofile",
        "nproc",
        "rss",
        "rtprio",
        "rttime",
        "sigpending",
        "stack",
    ];
    let parse = |name: &str, text: &str| {
        let number = |text: &str| match text.trim() {
            "-1" | "unlimited" => Some(u64::MAX),
            text => text.parse().ok(),
        };
        let (soft, hard) = text.split_once(':').unwrap_or((text, text));
        let (soft, hard) = (number(soft)?, number(hard)?);
        let known = NAMES.contains(&name) && soft <= hard;
        known.then(|| Ulimit { name: format!("RLIMIT_{}", name.to_ascii_uppercase()), soft, hard })
    };
    keys.string_map("ulimit")?
        .iter()
        .map(|(name, text)| {
            parse(name, text).ok_or_else(|| {
                keys.invalid(
                    "ulimit",
                    format!(
                        "invalid limit `{name} = {text}`: expected a known resource name and \
                 `soft:hard` or one number"
                    ),
                )
            })
        })
        .collect()
}

fn devices(keys: &Keys<'_>) -> Result<Vec<Device>, DriverError> {
    let mut devices = Vec::new();
    for block in keys.blocks("devices", &DEVICE)? {
        let host_path = block.required("host_path")?;
        if is_cdi_name(&host_path) {
            continue;
        }
        if !host_path.starts_with("/dev/") || host_path.contains("..") {
            return Err(block.invalid("host_path", "must be a path in /dev, or a CDI name"));
        }
        let container_path =
            absolute(&block, "container_path")?.unwrap_or_else(|| host_path.clone());
        let permissions = block.text("cgroup_permissions")?.filter(|text| !text.is_empty());
        let permissions = permissions.unwrap_or_else(|| "rwm".to_owned());
        if permissions.chars().any(|c| !"rwm".contains(c)) {
            return Err(block.invalid("cgroup_permissions", "must contain only `r`, `w` and `m`"));
        }
        devices.push(Device {
            host_path: host_path.into(),
            container_path: container_path.into(),
            permissions,
        });
    }
    Ok(devices)
}

/// Parses `name:address` or `name=address`. The address can be `host-gateway`.
fn extra_hosts(keys: &Keys<'_>) -> Result<Vec<(String, String)>, DriverError> {
    keys.strings("extra_hosts")?
        .iter()
        .map(|entry| {
            let (name, address) = entry.split_once([':', '=']).unwrap_or((entry, ""));
            let address = address.trim_start_matches('[').trim_end_matches(']');
            let valid = !name.is_empty()
                && !name.contains(char::is_whitespace)
                && (address == HOST_GATEWAY || address.parse::<std::net::IpAddr>().is_ok());
            valid.then(|| (name.to_owned(), address.to_owned())).ok_or_else(|| {
                keys.invalid(
                    "extra_hosts",
                    format!("invalid entry `{entry}`: expected `name:address`"),
                )
            })
        })
        .collect()
}

/// Accepts only sysctls that are namespaced.
fn sysctl(keys: &Keys<'_>) -> Result<BTreeMap<String, String>, DriverError> {
    let is_namespaced = |name: &str| {
        ["net.", "fs.mqueue.", "kernel.shm", "kernel.msg"]
            .iter()
            .any(|start| name.starts_with(start))
            || name == "kernel.sem"
    };
    let pairs = keys.string_map("sysctl")?;
    match pairs
        .keys()
        .find(|name| !is_namespaced(name) || name.contains('/') || name.contains(".."))
    {
        Some(name) => {
            Err(keys
                .invalid("sysctl", format!("`{name}` is not namespaced and would change the host")))
        }
        None => Ok(pairs),
    }
}

#[cfg(test)]
#[path = "config/tests.rs"]
mod tests;
