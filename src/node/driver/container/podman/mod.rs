//! Validates the `config` block of `podman` tasks, which has the options of
//! `nomad-driver-podman` 0.6.
//!
//! The options are translated to Docker's and validated by `config`. Those without an equivalent
//! become [`Extras`]. Errors are translated back, so that they name what the job says.
//!
//! Pure: no I/O, clock or randomness.

#[cfg(test)]
mod tests;
pub(super) mod values;

use serde_json::{Map, Value, json};

use super::etc::HOST_GATEWAY;
use super::extras::{Extras, in_task_dir, user_namespace_mode};
use super::plan::{MissingSourcePolicy, Network};
use super::{config, network_options};
use crate::config::{Keys, Schema};
use crate::plan::{Plan, PlanKind};
use crate::{DriverError, Settings};

/// The driver's name in jobs.
pub(crate) const DRIVER: &str = "podman";

const SCHEMA: Schema = Schema {
    driver: DRIVER,
    known: &[
        "apparmor_profile",
        "arch",
        "args",
        "auth",
        "auth_soft_fail",
        "cap_add",
        "cap_drop",
        "command",
        "cpu_cfs_period",
        "cpu_hard_limit",
        "devices",
        "dns",
        "entrypoint",
        "extra_hosts",
        "force_pull",
        "hostname",
        "image",
        "image_pull_timeout",
        "init",
        "init_path",
        "ipc_mode",
        "ipv4_address",
        "ipv6_address",
        "labels",
        "logging",
        "memory_reservation",
        "memory_swap",
        "memory_swappiness",
        "network_mode",
        "oom_score_adj",
        "os",
        "pids_limit",
        "port_map",
        "ports",
        "privileged",
        "readonly_rootfs",
        "security_opt",
        "selinux_opts",
        "shm_size",
        "socket",
        "static_ips",
        "static_mac",
        "sysctl",
        "tmpfs",
        "tty",
        "ulimit",
        "userns",
        "variant",
        "volumes",
        "working_dir",
    ],
    unsupported: &[
        ("mount", "it is an option of the `docker` driver; use `volumes` or `tmpfs`"),
        ("work_dir", "it is an option of the `docker` driver; use `working_dir`"),
    ],
};

const AUTH: Schema =
    Schema { driver: DRIVER, known: &["username", "password", "tls_verify"], unsupported: &[] };

/// Options that have the same name and values in Docker's driver.
const SAME: [&str; 25] = [
    "args",
    "auth_soft_fail",
    "cap_add",
    "cap_drop",
    "command",
    "cpu_cfs_period",
    "cpu_hard_limit",
    "entrypoint",
    "extra_hosts",
    "force_pull",
    "hostname",
    "image_pull_timeout",
    "init",
    "ipc_mode",
    "labels",
    "network_mode",
    "oom_score_adj",
    "pids_limit",
    "port_map",
    "ports",
    "privileged",
    "readonly_rootfs",
    "sysctl",
    "tty",
    "ulimit",
];

/// Options that differ only in name: Podman's, then Docker's. `dns` is from older releases.
const RENAMED: [(&str, &str); 2] = [("working_dir", "work_dir"), ("dns", "dns_servers")];

/// Names of the host that Podman adds to `/etc/hosts`.
const HOST_NAMES: [&str; 2] = ["host.containers.internal", "host.docker.internal"];

pub(crate) fn plan(config: &Map<String, Value>, settings: &Settings) -> Result<Plan, DriverError> {
    let keys = Keys::check(&SCHEMA, config)?;
    network_options::network(&keys)?;
    let mut extras = memory(&keys)?;
    extras.user_namespace_mode = user_namespace_mode(&keys, "userns")?;
    let same = SAME.into_iter().map(|key| (key, key)).chain(RENAMED);
    let mut docker: Map<String, Value> = same
        .filter_map(|(own, docker)| Some((docker.to_owned(), config.get(own)?.clone())))
        .collect();
    for (key, value) in [
        ("image", json!(image(&keys, &mut extras)?)),
        ("auth", auth(&keys)?),
        ("platform", json!(platform(&keys)?)),
        ("shm_size", json!(values::size(&keys, "shm_size")?)),
        ("security_opt", json!(security_options(&keys)?)),
        ("devices", json!(values::devices(&keys)?)),
        ("volumes", json!(values::volumes(&keys, &mut extras)?)),
    ] {
        docker.insert(key.to_owned(), value);
    }
    values::tmpfs(&keys, &mut extras)?;
    let volumes = settings.podman_volumes.unwrap_or(settings.volumes);
    let mut plan = config::plan(&docker, &Settings { volumes, ..settings.clone() })
        .map_err(|error| error.translate(DRIVER, &RENAMED))?;
    if let PlanKind::Container(container) = &mut plan.work {
        container.extras = Extras { compose: container.extras.compose.clone(), ..extras };
        for mount in &mut container.mounts {
            // Unlike Docker, Podman does not create a missing source.
            mount.missing = MissingSourcePolicy::Fail;
        }
        for name in HOST_NAMES.into_iter().filter(|_| container.network != Network::None) {
            if container.extra_hosts.iter().all(|(own, _)| own != name) {
                container.extra_hosts.push((name.to_owned(), HOST_GATEWAY.to_owned()));
            }
        }
    }
    Ok(plan)
}

fn memory(keys: &Keys<'_>) -> Result<Extras, DriverError> {
    let swappiness = keys.unsigned("memory_swappiness")?;
    if swappiness.is_some_and(|value| value > 100) {
        return Err(keys.invalid("memory_swappiness", "must be between 0 and 100"));
    }
    let memory_and_swap = match keys.text("memory_swap")?.as_deref() {
        Some("-1" | "-1b") => Some(u64::MAX),
        Some(_) | None => values::size(keys, "memory_swap")?,
    };
    let memory_reservation = values::size(keys, "memory_reservation")?;
    Ok(Extras { memory_reservation, memory_and_swap, swappiness, ..Extras::default() })
}

/// Returns the image reference. An archive with a relative path is in the task directory, and the
/// reference then selects an image in it.
fn image(keys: &Keys<'_>, extras: &mut Extras) -> Result<String, DriverError> {
    let image = keys.required("image")?;
    let Some(("oci-archive" | "docker-archive", rest)) = image.split_once(':') else {
        return Ok(image);
    };
    if rest.starts_with(['/', '$']) {
        return Ok(image);
    }
    if rest.contains("://") {
        let reason = "an archive cannot be read from a URL; hint: download it with an `artifact` \
                      that sets the option `archive = false`, and write its path, as in \
                      `oci-archive:local/app.tar`";
        return Err(keys.invalid("image", reason));
    }
    let (path, name) = rest.split_once(':').unwrap_or((rest, rest));
    let escapes = || keys.invalid("image", format!("{path:?} leaves the task directory"));
    extras.archive = Some(in_task_dir(path).ok_or_else(escapes)?);
    Ok(name.to_owned())
}

/// `tls_verify` is ignored: only the operator can mark a registry as insecure.
fn auth(keys: &Keys<'_>) -> Result<Value, DriverError> {
    let mut blocks = Vec::new();
    for block in keys.blocks("auth", &AUTH)? {
        block.flag("tls_verify")?;
        let (username, password) = (block.text("username")?, block.text("password")?);
        blocks.push(json!({"username": username, "password": password}));
    }
    Ok(blocks.into())
}

fn platform(keys: &Keys<'_>) -> Result<Option<String>, DriverError> {
    let part = |key: &str| match keys.text(key)?.filter(|text| !text.is_empty()) {
        Some(text) if !text.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-.".contains(&b)) => {
            Err(keys.invalid(key, format!("invalid value {text:?}: expected one word")))
        }
        text => Ok(text),
    };
    let (os, arch, variant) = (part("os")?, part("arch")?, part("variant")?);
    if os.is_some_and(|os| os != "linux") {
        return Err(keys.invalid("os", "only `linux` images can run"));
    }
    // The image store knows the architectures under Rust's names too.
    let host = || variant.as_ref().map(|_| std::env::consts::ARCH.to_owned());
    Ok(arch.or_else(host).map(|arch| match &variant {
        Some(variant) => format!("linux/{arch}/{variant}"),
        None => format!("linux/{arch}"),
    }))
}

/// `SELinux` options are dropped, because no label is applied.
fn security_options(keys: &Keys<'_>) -> Result<Vec<String>, DriverError> {
    keys.strings("selinux_opts")?;
    let mut options = Vec::new();
    if let Some(profile) = keys.text("apparmor_profile")?.filter(|name| !name.is_empty()) {
        if !super::security_opt::is_profile_name(&profile) {
            return Err(keys.invalid("apparmor_profile", "must be the name of a profile"));
        }
        options.push(format!("apparmor={profile}"));
    }
    options.extend(keys.strings("security_opt")?);
    options.retain(|option| !option.starts_with("label=") && !option.starts_with("label:"));
    Ok(options)
}
