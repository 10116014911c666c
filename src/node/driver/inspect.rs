//! Examines a task's `config` before interpolation, without starting the task. Job submission uses
//! it for warnings.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use stead_model::bind_mount::items;
use stead_model::{Task, grant};
use stead_sys::sort::CollectMap as _;

use super::container::caps;
use super::plugins::PluginSettings;
use super::{Driver, DriverError, Drivers, Kind, Plan, Settings, TaskConfig, qemu};

/// Maximum number of errors reported for one config.
const MAX_ERRORS: usize = 10;

/// Keys whose list items are independent of each other.
const LISTS: [&str; 8] =
    ["tmpfs", "volumes", "mount", "mounts", "devices", "cap_add", "security_opt", "extra_hosts"];

/// Node attributes that publish the [`Settings`]. The first two are Nomad's, and as in Nomad they
/// are absent when the feature is disabled.
const PRIVILEGED: &str = "driver.docker.privileged.enabled";
const VOLUMES: &str = stead_model::host_image::HOST_PATHS_ATTRIBUTE;
const ALLOW_CAPS: &str = "stead.driver.allow_caps";
const EXEC_ALLOW_CAPS: &str = "stead.driver.exec_allow_caps";
const ALLOW_RUNTIMES: &str = "stead.driver.allow_runtimes";
const SAFE_DEFAULTS: &str = "stead.driver.safe_defaults";
const PODMAN_VOLUMES: &str = "stead.driver.podman_volumes";
const PIDS_LIMIT: &str = "stead.driver.pids_limit";
const DENIED_USERS: &str = "stead.driver.denied_users";

/// Returns the errors that `config` has under `settings`, however it is interpolated.
///
/// A driver stops at its first error, and that may come from a value with `${…}` that is valid
/// later. Each key is therefore also checked by itself.
pub fn config_errors(
    driver: &str,
    config: &Map<String, Value>,
    settings: &Settings,
) -> Vec<DriverError> {
    errors_with(driver, config, settings, &PluginSettings::default())
}

/// Like [`config_errors`], with the limits that a node's `plugins` set.
pub fn node_errors(
    driver: &str,
    config: &Map<String, Value>,
    settings: &Settings,
    plugins: &PluginSettings,
) -> Vec<DriverError> {
    let mut errors = errors_with(driver, config, settings, plugins);
    if driver == qemu::config::DRIVER {
        errors.extend(qemu::config::image_error(config, &plugins.qemu));
    }
    errors
}

/// Returns the error of a task whose driver cannot work with its `resources`.
pub fn resource_error(task: &Task) -> Option<DriverError> {
    let memory = u64::try_from(task.resources.memory_mb).ok();
    memory.filter(|_| task.driver == qemu::config::DRIVER).and_then(qemu::config::memory_error)
}

fn errors_with(
    driver: &str,
    config: &Map<String, Value>,
    settings: &Settings,
    plugins: &PluginSettings,
) -> Vec<DriverError> {
    let Some(kind) = Kind::from_name(driver) else { return Vec::new() };
    let Err(first) = kind.plan(config, settings, plugins) else { return Vec::new() };
    let required = match kind {
        Kind::Container(_) => Some("image"),
        Kind::Exec | Kind::RawExec => Some("command"),
        Kind::Java if config.get("class").is_some_and(|class| class != "") => Some("class"),
        Kind::Java => Some("jar_path"),
        Kind::Qemu => Some("image_path"),
        Kind::Mock => None,
    };
    let check = |key: &str, value: Value| {
        let is_interpolated = value.to_string().contains("${");
        let mut alone: Map<String, Value> =
            required.map(|key| (key.to_owned(), "x".into())).into_iter().collect();
        alone.insert(key.to_owned(), value);
        let error = kind.plan(&alone, settings, plugins).err()?;
        (!is_interpolated || !matches!(error, DriverError::InvalidValue { .. })).then_some(error)
    };
    // A privileged container gets all capabilities, whatever it lists.
    let is_privileged = config.get("privileged").is_some_and(|flag| *flag != false);
    let entries = config.iter().filter(|(key, _)| !(is_privileged && key.starts_with("cap_")));
    let parts = entries.flat_map(|(key, value)| {
        let values = if LISTS.contains(&key.as_str()) {
            items(config, key)
        } else {
            std::slice::from_ref(value)
        };
        values.iter().map(move |value| (key.as_str(), value.clone()))
    });
    let missing = required.filter(|key| !config.contains_key(*key)).map(|key| (key, Value::Null));
    let errors = parts.chain(missing).filter_map(|(key, value)| check(key, value));
    let mut errors: Vec<DriverError> = errors.take(MAX_ERRORS).collect();
    errors.dedup_by_key(|error| error.to_string());
    if errors.is_empty() && config.values().all(|value| !value.to_string().contains("${")) {
        errors.push(first);
    }
    errors
}

impl Drivers {
    /// Returns the node attributes that publish the restrictions on tasks.
    pub fn attributes(&self) -> BTreeMap<String, String> {
        self.shared
            .settings
            .attributes()
            .into_iter()
            .chain(self.shared.plugins.attribute())
            .chain([(grant::NODE_ATTRIBUTE.to_owned(), "true".to_owned())])
            .collect_map()
    }
}

impl Driver {
    /// Like [`Self::plan`], with the rights that the servers have granted to `task`.
    #[doc(hidden)]
    pub fn plan_granted(&self, task: &Task, config: &TaskConfig) -> Result<Plan, DriverError> {
        self.plan_with(config, &self.shared.settings.clone().granted(task, &self.shared.plugins))
    }
}

impl Settings {
    /// Adds the [grant] of `task`, as far as no explicit setting limits it.
    #[doc(hidden)]
    #[must_use]
    pub fn granted(mut self, task: &Task, plugins: &PluginSettings) -> Self {
        // The servers of 0.1.0 stored the key for any submitter.
        if !self.safe_defaults {
            return self;
        }
        self.volumes |= grant::has(task, grant::HOST_PATHS);
        self.allow_privileged |=
            grant::has(task, grant::PRIVILEGED) && !plugins.docker_denies_privileged;
        if !caps::is_limit(&self.allow_caps) {
            let names =
                grant::rights(task).filter_map(|it| it.strip_prefix(grant::CAPABILITY_PREFIX));
            self.allow_caps.extend(names.chain([caps::KEEP_DEFAULTS]).map(str::to_owned));
        }
        self
    }

    /// Returns settings that allow everything that a node can allow.
    pub fn permissive() -> Self {
        Self {
            allow_privileged: true,
            volumes: true,
            denied_users: Vec::new(),
            allow_caps: vec!["all".to_owned()],
            ..Self::default()
        }
    }

    /// Returns the node attributes that publish the restrictions on tasks.
    pub fn attributes(&self) -> BTreeMap<String, String> {
        let list = |names: &[String]| (!names.is_empty()).then(|| names.join(","));
        let enabled = |is_enabled: bool| is_enabled.then(|| "true".to_owned());
        let runtimes = (self.allow_runtimes != Self::default().allow_runtimes)
            .then(|| self.allow_runtimes.join(","));
        let attributes = [
            (ALLOW_RUNTIMES, runtimes),
            (EXEC_ALLOW_CAPS, self.exec_allow_caps.as_deref().and_then(list)),
            (PRIVILEGED, enabled(self.allow_privileged)),
            (VOLUMES, enabled(self.volumes)),
            (ALLOW_CAPS, list(&self.allow_caps).or_else(|| Some("default".to_owned()))),
            (SAFE_DEFAULTS, (!self.safe_defaults).then(|| "false".to_owned())),
            (PODMAN_VOLUMES, self.podman_volumes.map(|is_enabled| is_enabled.to_string())),
            (PIDS_LIMIT, self.pids_limit.map(|limit| limit.to_string())),
            (DENIED_USERS, list(&self.denied_users)),
        ];
        attributes
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .collect_map()
    }

    /// Reads the restrictions from a node's attributes. Returns `None` for a node of 0.1.0, which
    /// does not publish them.
    pub fn from_attributes(attributes: &BTreeMap<String, String>) -> Option<Self> {
        let list = |text: &String| text.split(',').map(str::to_owned).collect::<Vec<_>>();
        let allow_caps = attributes.get(ALLOW_CAPS)?;
        Some(Self {
            allow_privileged: attributes.contains_key(PRIVILEGED),
            volumes: attributes.contains_key(VOLUMES),
            allow_caps: if allow_caps == "default" { Vec::new() } else { list(allow_caps) },
            exec_allow_caps: attributes.get(EXEC_ALLOW_CAPS).map(list),
            allow_runtimes: attributes
                .get(ALLOW_RUNTIMES)
                .map_or_else(|| Self::default().allow_runtimes, list),
            safe_defaults: attributes.get(SAFE_DEFAULTS).is_none_or(|value| value != "false"),
            podman_volumes: attributes.get(PODMAN_VOLUMES).map(|value| value == "true"),
            pids_limit: attributes.get(PIDS_LIMIT).and_then(|limit| limit.parse().ok()),
            denied_users: attributes.get(DENIED_USERS).map(list).unwrap_or_default(),
            ..Self::permissive()
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn errors(config: &Value, settings: &Settings) -> Vec<String> {
        let errors = config_errors("docker", config.as_object().unwrap(), settings);
        errors.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn interpolation_hides_only_the_errors_of_its_own_value() {
        let mut config = json!({"image": "x", "work_dir": "${meta.dir}", "volumes": ["${V}"]});
        assert_eq!(errors(&config, &Settings::permissive()), [""; 0]);
        config["volumes"] = json!(["${V}", "/a:/a:rshare"]);
        config["runtime"] = "runsc".into();
        config["prots"] = json!(["${P}"]);
        let found = errors(&config, &Settings::permissive());
        for expected in ["invalid mount option", "`runsc`", "`prots`"] {
            assert_eq!(
                found.iter().filter(|error| error.contains(expected)).count(),
                1,
                "{found:?}"
            );
        }
        assert_eq!(found.len(), 3);
        let misspelt = errors(&json!({"imaeg": "x"}), &Settings::permissive());
        assert!(misspelt[1].contains("missing required config key `image`"), "{misspelt:?}");
    }

    #[test]
    fn restrictions_survive_the_round_trip_through_attributes() {
        let config = json!({
            "image": "x", "volumes": ["/srv:/srv"], "cap_add": ["net_admin"], "pid_mode": "host",
            "pids_limit": 20,
        });
        let strict = Settings { pids_limit: Some(10), ..Settings::default() };
        for (settings, count) in [(strict, 4), (Settings::permissive(), 0)] {
            let read = Settings::from_attributes(&settings.attributes()).unwrap();
            assert_eq!(errors(&config, &read).len(), count);
            assert_eq!(read.denied_users, settings.denied_users);
        }
        assert!(Settings::from_attributes(&BTreeMap::new()).is_none());
    }
}
