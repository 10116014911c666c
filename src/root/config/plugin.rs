//! Resolves `plugin "<name>" { config { … } }` blocks into driver settings.
//!
//! All drivers are built in, but use the setting names of Nomad's plugins. `docker` and `container`
//! are the same driver. `podman` tasks follow that driver's settings, except for `volumes` if
//! Podman's own block sets it.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Map, Value};
use stead_api::duration;
use stead_model::task::{CONTAINERD, DERIVED_DRIVERS, DRIVERS};

use super::error::Result;
use super::lenient;
use super::settings::Settings;

/// Names of the `plugin` block of Podman's driver. Nomad uses the name of the plugin's file.
const PODMAN_PLUGINS: [&str; 2] = ["nomad-driver-podman", "podman"];

/// Plugin configuration by plugin name.
pub(super) struct Plugins<'a> {
    settings: &'a Settings,
    by_name: BTreeMap<String, Map<String, Value>>,
    /// As in Nomad, `-dev` enables `raw_exec` and container volumes by default.
    dev: bool,
}

impl<'a> Plugins<'a> {
    pub(super) fn new(settings: &'a Settings, dev: bool) -> Self {
        Self { settings, by_name: settings.plugins(), dev }
    }

    fn get(&self, name: &str, key: &str) -> Option<&Value> {
        self.by_name.get(name)?.get(key)
    }

    fn container(&self, key: &str) -> Option<&Value> {
        self.get("docker", key).or_else(|| self.get("container", key))
    }

    fn podman(&self, key: &str) -> Option<&Value> {
        PODMAN_PLUGINS.iter().find_map(|name| self.get(name, key))
    }

    /// Returns a setting of the node's registry credentials: the name of the credential `helper`,
    /// or in `config` the path of Docker's `config.json`.
    pub(super) fn auth(&self, key: &str) -> Option<&str> {
        let mut blocks = self.container("auth").into_iter().chain(self.podman("auth"));
        blocks.find_map(|auth| auth.get(key)?.as_str())
    }

    /// Returns the driver settings.
    pub(super) fn drivers(&self, safe_defaults: bool) -> stead_driver::Settings {
        // 0.1.0 ignored a quoted `"true"`, and an upgrade must not give jobs more privileges.
        let flag =
            |value: &Value| if safe_defaults { lenient::flag(value) } else { value.as_bool() };
        let legacy = self.settings.flag("client.options.driver.raw_exec.enable") == Some(true);
        let raw_exec = self.get("raw_exec", "enabled").and_then(flag);
        let volumes = self.container("volumes").and_then(|volumes| volumes.get("enabled"));
        let caps = self.container("allow_caps").and_then(Value::as_array);
        let caps = caps.into_iter().flatten().filter_map(Value::as_str);
        stead_driver::Settings {
            raw_exec: raw_exec.unwrap_or(self.dev) || legacy,
            mock: self.get("mock_driver", "enabled") == Some(&Value::Bool(true)),
            allow_privileged: self.container("allow_privileged").and_then(flag) == Some(true),
            volumes: volumes.and_then(flag).unwrap_or(self.dev),
            // Unlike in Nomad, the block alone does not enable host paths.
            podman_volumes: self.podman("volumes").and_then(|block| block["enabled"].as_bool()),
            denied_users: self.denied_users(),
            hidden: self.hidden(),
            allow_caps: caps.map(str::to_owned).collect(),
            pids_limit: self.container("pids_limit").and_then(Value::as_u64),
            no_new_privileges: self.container("no_new_privileges") == Some(&Value::Bool(true)),
            systemd_scope: self.settings.text("client.cgroup_parent").is_none(),
            ..stead_driver::Settings::default()
        }
    }

    /// Returns the disabled drivers: those in `driver.denylist`, and those missing from a non-empty
    /// `driver.allowlist`.
    fn hidden(&self) -> Vec<String> {
        let list = |name: &str| -> Vec<String> {
            let text = self.settings.text(&format!("client.options.driver.{name}"));
            let text = text.unwrap_or_default();
            let named = text.split(',').map(str::trim).filter(|one| !one.is_empty());
            // Both names refer to one driver.
            let named = named.flat_map(|name| match name {
                "docker" | "container" => vec!["docker", "container"],
                name => vec![name],
            });
            named.map(str::to_owned).collect()
        };
        let (mut hidden, allowed) = (list("denylist"), list("allowlist"));
        let is_off = |name: &str| {
            hidden.iter().any(|it| it == name)
                || (!allowed.is_empty() && allowed.iter().all(|it| it != name))
        };
        // A driver is off with its base, unless the operator wants it. Earlier releases ignored the
        // newer drivers in the allowlist, so that is not enough for those.
        let is_wanted = |name: &str| match name {
            "podman" => {
                allowed.iter().any(|it| it == name)
                    || PODMAN_PLUGINS.iter().any(|it| self.by_name.contains_key(*it))
            }
            CONTAINERD => false,
            _ => self.get(name, "enabled").and_then(lenient::flag) == Some(true),
        };
        let derived =
            DERIVED_DRIVERS.map(|(name, base)| (is_off(base) && !is_wanted(name)).then_some(name));
        hidden.extend(derived.into_iter().flatten().map(str::to_owned));
        let all =
            DRIVERS.into_iter().chain(DERIVED_DRIVERS.map(|(name, _)| name)).map(str::to_owned);
        let others = all.filter(|name| !allowed.is_empty() && !allowed.contains(name));
        hidden.extend(others);
        hidden
    }

    /// Returns a warning for each plugin setting that has no effect.
    pub(super) fn unknown(&self) -> Vec<String> {
        const CONTAINER: &[&str] = &[
            "allow_caps",
            "allow_privileged",
            "allow_runtimes",
            "auth",
            "gc",
            "image_pull_timeout",
            "no_new_privileges",
            "pids_limit",
            "volumes",
        ];
        let known = |name: &str| match name {
            "docker" | "container" => CONTAINER,
            "nomad-driver-podman" | "podman" => &["auth", "volumes"],
            "exec" => &["allow_caps", "denied_host_gids", "denied_host_uids"],
            "raw_exec" => &["denied_host_gids", "denied_host_uids", "enabled"],
            CONTAINERD | "nomad-driver-containerd" => {
                &["allow_privileged", "containerd_runtime", "enabled"]
            }
            "java" => &["allow_caps", "default_ipc_mode", "default_pid_mode", "enabled"],
            "qemu" => &["args_allowlist", "emulators_allowlist", "enabled", "image_paths"],
            "mock_driver" => &["enabled"],
            _ => super::devices::known_keys(name),
        };
        let unrecognized = self.by_name.iter().flat_map(|(name, config)| {
            let unrecognized = config.keys().filter(|key| !known(name).contains(&key.as_str()));
            unrecognized.map(move |key| format!("`plugin \"{name}\"`: `{key}` has no effect"))
        });
        unrecognized.collect()
    }

    /// Returns `user.denylist` if `user.checked_drivers` includes `exec`. `java` tasks follow that
    /// driver.
    fn denied_users(&self) -> Vec<String> {
        let list = |name: &str, default: &str| -> Vec<String> {
            let text = self.settings.text(&format!("client.options.{name}"));
            let text = text.unwrap_or_else(|| default.to_owned());
            text.split(',').map(|one| one.trim().to_owned()).filter(|one| !one.is_empty()).collect()
        };
        let is_checked = list("user.checked_drivers", "exec").iter().any(|name| name == "exec");
        if is_checked { list("user.denylist", "root") } else { Vec::new() }
    }

    /// Returns the retention of an image after its last task (`gc { image_delay = "3m" }`), or
    /// `None` if `gc { image = false }` disables collection.
    pub(super) fn image_delay(&self, default: Option<Duration>) -> Result<Option<Duration>> {
        let Some(gc) = self.container("gc") else { return Ok(default) };
        if gc["image"] == false {
            return Ok(None);
        }
        let Some(text) = gc["image_delay"].as_str() else { return Ok(default) };
        match duration::parse(text) {
            Ok(delay) if delay.0 >= 0 => Ok(Some(delay.to_std())),
            Ok(_) | Err(_) => {
                let reason = format!("invalid duration `{text}`: expected a value such as 3m");
                Err(self.settings.invalid("plugin.docker.config.gc.image_delay", &reason))
            }
        }
    }
}
