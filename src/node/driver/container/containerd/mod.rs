//! Validates the `config` block of `containerd-driver` tasks, which has the options of
//! `nomad-driver-containerd` 0.9. Like Podman's, they are translated to Docker's.
//!
//! Pure: no I/O, clock or randomness.

mod mounts;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use serde_json::{Map, Value, json};
use stead_model::task::CONTAINERD as DRIVER;

use super::config;
use super::extras::Extras;
use super::podman::values;
use crate::config::{Keys, Schema};
use crate::plan::{Plan, PlanKind};
use crate::plugins::PluginSettings;
use crate::{DriverError, Settings};

const SCHEMA: Schema = Schema {
    driver: DRIVER,
    known: &[
        "args",
        "auth",
        "cap_add",
        "cap_drop",
        "command",
        "cwd",
        "devices",
        "entrypoint",
        "extra_hosts",
        "file_limit",
        "host_dns",
        "host_network",
        "hostname",
        "image",
        "image_pull_timeout",
        "memory_hard_limit",
        "mounts",
        "pid_mode",
        "pids_limit",
        "privileged",
        "readonly_rootfs",
        "runtime",
        "seccomp",
        "seccomp_profile",
        "shm_size",
        "sysctl",
    ],
    unsupported: &[
        ("mount", "it is an option of the `docker` driver; use `mounts`"),
        ("network_mode", "it is an option of the `docker` driver; use `host_network`"),
        ("ports", "all ports of the group's `network` are published; remove it"),
        ("volumes", "it is an option of the `docker` driver; use `mounts`"),
        ("work_dir", "it is an option of the `docker` driver; use `cwd`"),
    ],
};

/// Options that have the same name and values in Docker's driver.
const SAME: [&str; 16] = [
    "args",
    "auth",
    "cap_add",
    "cap_drop",
    "command",
    "entrypoint",
    "extra_hosts",
    "hostname",
    "image",
    "image_pull_timeout",
    "memory_hard_limit",
    "pid_mode",
    "pids_limit",
    "privileged",
    "readonly_rootfs",
    "sysctl",
];

/// Options that differ only in name: containerd's, then Docker's.
const RENAMED: [(&str, &str); 1] = [("cwd", "work_dir")];

pub(crate) fn plan(
    config: &Map<String, Value>,
    settings: &Settings,
    plugins: &PluginSettings,
) -> Result<Plan, DriverError> {
    let keys = Keys::check(&SCHEMA, config)?;
    check_process(&keys, plugins)?;
    let same = SAME.into_iter().map(|key| (key, key)).chain(RENAMED);
    let mut docker: Map<String, Value> = same
        .filter_map(|(own, docker)| Some((docker.to_owned(), config.get(own)?.clone())))
        .collect();
    let mut extras = Extras::default();
    let file_limit = keys.unsigned("file_limit")?.filter(|limit| *limit > 0);
    let runtime = keys.non_empty("runtime")?.filter(|it| !it.starts_with("io.containerd.runc."));
    for (key, value) in [
        ("devices", json!(values::devices(&keys)?)),
        ("mounts", json!(mounts::translate(&keys, config, &mut extras)?)),
        ("network_mode", json!(keys.flag("host_network")?.then_some("host"))),
        ("runtime", json!(runtime)),
        ("shm_size", json!(values::size(&keys, "shm_size")?)),
        ("ulimit", json!(file_limit.map(|limit| json!({"nofile": limit})))),
    ] {
        docker.insert(key.to_owned(), value);
    }
    let mut plan =
        config::plan(&docker, settings).map_err(|error| error.translate(DRIVER, &RENAMED))?;
    if let PlanKind::Container(container) = &mut plan.work {
        let own = &mut container.extras;
        (own.tmpfs, own.restrictions) = (extras.tmpfs, extras.restrictions);
        own.keeps_resolv_conf = !keys.flag("host_dns")? && keys.text("host_dns")?.is_some();
        own.seccomp_profile = seccomp_profile(&keys, settings)?;
    }
    Ok(plan)
}

fn check_process(keys: &Keys<'_>, plugins: &PluginSettings) -> Result<(), DriverError> {
    if keys.non_empty("pid_mode")?.is_some_and(|mode| mode != "host") {
        return Err(keys.invalid("pid_mode", "must be `host` or unset"));
    }
    if keys.flag("privileged")? && plugins.containerd_denies_privileged {
        let reason =
            "the agent's `plugin \"containerd-driver\"` block has `allow_privileged = false`";
        return Err(keys.invalid("privileged", reason));
    }
    Ok(())
}

/// A profile can allow every syscall, so it needs the same permission as `seccomp=unconfined`.
fn seccomp_profile(keys: &Keys<'_>, settings: &Settings) -> Result<Option<PathBuf>, DriverError> {
    keys.flag("seccomp")?;
    let Some(path) = keys.non_empty("seccomp_profile")? else { return Ok(None) };
    if !path.starts_with('/') {
        return Err(keys.invalid("seccomp_profile", "must be an absolute path on the host"));
    }
    if !settings.allow_privileged {
        let (what, setting) = ("seccomp_profile".to_owned(), "allow_privileged");
        return Err(DriverError::NotAllowed { driver: DRIVER, what, setting });
    }
    Ok(Some(path.into()))
}
