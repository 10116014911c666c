//! Tasks and their nested blocks. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::constraint::{Affinity, Constraint};
use super::go_json;
use super::group::ScalingPolicy;
use super::policy::RestartPolicy;
use super::resources::Resources;
use super::service::Service;
use super::task_network::NetworkMode;
use super::time::Nanos;
use super::volume::VolumeMount;

/// The drivers of 0.1.0. Use [`is_built_in_driver`] to test a name.
pub const DRIVERS: [&str; 5] = ["container", "docker", "exec", "raw_exec", "mock_driver"];

/// The names of the container driver other than [`CONTAINERD`]. Use [`is_container_driver`] to test
/// a name.
pub const CONTAINER_DRIVERS: [&str; 3] = ["container", "docker", "podman"];

/// The name under which the container driver takes the options of `nomad-driver-containerd`.
pub const CONTAINERD: &str = "containerd-driver";

/// The drivers that are not in [`DRIVERS`], each with the driver whose access to the host it has. A
/// rule that denies the second also denies the first.
pub const DERIVED_DRIVERS: [(&str, &str); 4] =
    [("podman", "docker"), (CONTAINERD, "docker"), ("java", "exec"), ("qemu", "raw_exec")];

/// A workload that a driver runs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Task {
    /// Name, unique within the group.
    pub name: String,
    /// Driver name.
    pub driver: String,
    /// The user to run as, or empty for the driver's default.
    pub user: String,
    /// Lifecycle hook. `None` for main tasks.
    pub lifecycle: Option<Lifecycle>,
    /// Driver-specific configuration.
    pub config: Option<Map<String, Value>>,
    /// Placement constraints.
    #[serde(with = "go_json")]
    pub constraints: Vec<Constraint>,
    /// Placement preferences.
    #[serde(with = "go_json")]
    pub affinities: Vec<Affinity>,
    /// Environment, before interpolation.
    #[serde(with = "go_json")]
    pub env: BTreeMap<String, String>,
    /// Services of the task.
    #[serde(with = "go_json")]
    pub services: Vec<Service>,
    /// Requested resources.
    pub resources: Resources,
    /// Restart policy.
    pub restart_policy: RestartPolicy,
    /// Free-form metadata. Overrides the group's.
    #[serde(with = "go_json")]
    pub meta: BTreeMap<String, String>,
    /// Grace period between the kill signal and SIGKILL.
    pub kill_timeout: Nanos,
    /// Log rotation settings.
    pub log_config: LogConfig,
    /// Artifacts to download before the task starts.
    #[serde(with = "go_json")]
    pub artifacts: Vec<TaskArtifact>,
    /// Stored as submitted.
    pub vault: Option<Value>,
    /// Stored as submitted.
    pub consul: Option<Consul>,
    /// Templates to render.
    #[serde(with = "go_json")]
    pub templates: Vec<Template>,
    /// Destination of the dispatch payload.
    pub dispatch_payload: Option<DispatchPayload>,
    /// Mounts of the group's volumes.
    #[serde(with = "go_json")]
    pub volume_mounts: Vec<VolumeMount>,
    /// Set if the task is a CSI plugin. Stored as submitted.
    #[serde(rename = "CSIPluginConfig")]
    pub csi_plugin_config: Option<Value>,
    /// Whether the other tasks stop when this one exits.
    pub leader: bool,
    /// Delay between service deregistration and the kill signal.
    pub shutdown_delay: Nanos,
    /// Signal for a graceful stop, or empty for the driver's default.
    pub kill_signal: String,
    /// Internal to service meshes.
    pub kind: String,
    /// Vertical scaling policies.
    #[serde(with = "go_json")]
    pub scaling_policies: Vec<ScalingPolicy>,
    /// `secret` blocks, stored as submitted.
    #[serde(with = "go_json")]
    pub secrets: Vec<Value>,
    /// The default workload identity.
    pub identity: Option<WorkloadIdentity>,
    /// Additional workload identities.
    #[serde(with = "go_json")]
    pub identities: Vec<WorkloadIdentity>,
    /// Named commands that operators can run in the task.
    #[serde(with = "go_json")]
    pub actions: Vec<Action>,
    /// Nomad Enterprise only. Stored as submitted.
    pub schedule: Option<Value>,
}

impl Task {
    /// Whether the task has no lifecycle hook.
    pub fn is_main(&self) -> bool {
        self.lifecycle.is_none()
    }

    /// Whether the task runs an image, under any name of the container driver.
    pub fn is_container(&self) -> bool {
        is_container_driver(&self.driver)
    }

    /// Whether the task runs a program of the host in a root of read-only host directories.
    pub fn is_chrooted(&self) -> bool {
        base_driver(&self.driver) == "exec"
    }

    /// Whether the task is a process of the host without isolation.
    pub fn is_unconfined(&self) -> bool {
        base_driver(&self.driver) == "raw_exec"
    }

    /// Whether the driver uses the paths that [`crate::bind_mount::bind_mounts`] finds.
    pub fn has_bind_mounts(&self) -> bool {
        self.is_container() || self.driver == "qemu"
    }

    /// Whether the task gets its own bridged network in a group with network `mode`. As in Nomad, a
    /// `docker` task is bridged even in a host-mode group unless it sets another `network_mode`.
    pub fn is_bridged(&self, mode: &str) -> bool {
        let may_bridge = match base_driver(&self.driver) {
            "docker" => matches!(mode, "" | "host"),
            "container" => mode.is_empty(),
            _ => false,
        };
        may_bridge && matches!(NetworkMode::of(self), NetworkMode::Bridge | NetworkMode::Named(_))
    }

    /// Returns the container ports by label from the `port_map` setting, which predates Nomad 0.12.
    pub fn port_map(&self) -> impl Iterator<Item = (&str, i64)> {
        let map = self.config.as_ref().and_then(|config| config.get("port_map"));
        // A block is a list of maps.
        let blocks = map.into_iter().flat_map(|map| {
            map.as_array().map_or_else(|| std::slice::from_ref(map), Vec::as_slice)
        });
        let ports = blocks.filter_map(Value::as_object).flatten();
        ports.filter_map(|(label, to)| {
            let to = to.as_i64().or_else(|| to.as_str()?.parse().ok())?;
            Some((label.as_str(), to))
        })
    }

    /// Returns the identities whose tokens are exposed to the task.
    pub fn shown_identities(&self) -> impl Iterator<Item = &WorkloadIdentity> {
        let all = self.identity.iter().chain(&self.identities);
        all.filter(|identity| identity.env || identity.file)
    }
}

/// Returns the name inside each `${secret.<name>.<key>}` reference in `text`.
pub fn secret_references(text: &str) -> impl Iterator<Item = &str> {
    let openings = text.split("${").skip(1);
    let names = openings.filter_map(|rest| rest.split_once('}')).map(|(name, _)| name.trim());
    names.filter(|name| name.starts_with("secret."))
}

/// Resolves a driver alias to its canonical name.
pub fn canonical_driver(name: &str) -> &str {
    if is_container_driver(name) { "container" } else { name }
}

/// Returns the base of a driver in [`DERIVED_DRIVERS`], or else `name`.
pub fn base_driver(name: &str) -> &str {
    DERIVED_DRIVERS.into_iter().find(|(derived, _)| *derived == name).map_or(name, |(_, base)| base)
}

/// Returns the `config` keys that name what a task runs, in order of precedence.
pub fn program_keys() -> impl Iterator<Item = &'static str> {
    ["image", "command", "jar_path", "class", "image_path"].into_iter()
}

/// Whether `name` is a name of the container driver.
pub fn is_container_driver(name: &str) -> bool {
    CONTAINER_DRIVERS.contains(&base_driver(name))
}

/// Whether stead has a driver with this name.
pub fn is_built_in_driver(name: &str) -> bool {
    DRIVERS.contains(&base_driver(name))
}

/// A task's `lifecycle` block.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Lifecycle {
    /// `prestart`, `poststart` or `poststop`.
    pub hook: String,
    /// Whether the task keeps running alongside the main tasks.
    pub sidecar: bool,
}

/// Log rotation settings of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LogConfig {
    /// Number of files retained for each of stdout and stderr.
    pub max_files: i64,
    /// Maximum size of one file, in MB.
    #[serde(rename = "MaxFileSizeMB")]
    pub max_file_size_mb: i64,
    /// Whether output is discarded.
    pub disabled: bool,
}

/// An artifact to download before a task starts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskArtifact {
    /// A go-getter URL.
    pub getter_source: String,
    /// go-getter options.
    #[serde(with = "go_json")]
    pub getter_options: BTreeMap<String, String>,
    /// HTTP headers.
    #[serde(with = "go_json")]
    pub getter_headers: BTreeMap<String, String>,
    /// `any`, `file` or `dir`.
    pub getter_mode: String,
    /// Whether TLS verification is skipped.
    pub getter_insecure: bool,
    /// Destination, relative to the task directory.
    pub relative_dest: String,
    /// Whether the files are owned by the task's user.
    pub chown: bool,
}

/// A file rendered for a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "Nomad's template has these flags")]
pub struct Template {
    /// Path of the template file.
    pub source_path: String,
    /// Path of the rendered file.
    pub dest_path: String,
    /// Inline template text.
    pub embedded_tmpl: String,
    /// `noop`, `restart`, `signal` or `script`.
    pub change_mode: String,
    /// Signal for change mode `signal`.
    pub change_signal: String,
    /// Script for change mode `script`.
    pub change_script: Option<ChangeScript>,
    /// Whether the template is rendered only once.
    pub once: bool,
    /// Maximum random delay before the change action.
    pub splay: Nanos,
    /// Octal mode of the file.
    pub perms: String,
    /// Owner.
    pub uid: Option<i64>,
    /// Group.
    pub gid: Option<i64>,
    /// Opening delimiter.
    pub left_delim: String,
    /// Closing delimiter.
    pub right_delim: String,
    /// Whether the file is also loaded as environment variables.
    pub envvars: bool,
    /// Deprecated.
    pub vault_grace: Nanos,
    /// Debounce interval for changes.
    pub wait: Option<WaitConfig>,
    /// Whether a missing key is an error.
    pub err_missing_key: bool,
}

/// A script that runs when a template changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ChangeScript {
    /// The program.
    pub command: String,
    /// Arguments of the program.
    #[serde(deserialize_with = "go_json::deserialize")]
    pub args: Vec<String>,
    /// Timeout of one run.
    pub timeout: Nanos,
    /// Whether a script failure fails the task.
    pub fail_on_error: bool,
    /// Whether the script also runs after the first render.
    pub run_on_first_render: bool,
}

/// Debounce interval between a change and the re-render.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct WaitConfig {
    /// Minimum quiet period.
    pub min: Option<Nanos>,
    /// Maximum total delay.
    pub max: Option<Nanos>,
}

/// Destination of a dispatch payload.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DispatchPayload {
    /// Path relative to the task's `local/` directory.
    pub file: String,
}

/// The `consul` block of a group or task. Stored as submitted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Consul {
    /// Namespace.
    pub namespace: String,
    /// Cluster.
    pub cluster: String,
    /// Partition.
    pub partition: String,
}

/// Configuration of a JWT that identifies a task to other systems.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct WorkloadIdentity {
    /// Identity name. Every task has one named `default`.
    pub name: String,
    /// The `aud` claim.
    #[serde(with = "go_json")]
    pub audience: Vec<String>,
    /// Action on renewal.
    pub change_mode: String,
    /// Signal for change mode `signal`.
    pub change_signal: String,
    /// Whether the token is exposed as an environment variable.
    pub env: bool,
    /// Whether the token is exposed as a file.
    pub file: bool,
    /// Path of the token file.
    pub filepath: String,
    /// Internal.
    pub service_name: String,
    /// Token lifetime. 0 means the lifetime of the allocation.
    #[serde(rename = "TTL")]
    pub ttl: Nanos,
    /// Additional claims.
    #[serde(with = "go_json")]
    pub extra_claims: Vec<String>,
}

/// A named command that operators can run in a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Action {
    /// Action name.
    pub name: String,
    /// The program.
    pub command: String,
    /// Arguments of the program.
    #[serde(with = "go_json")]
    pub args: Vec<String>,
}

/// A secret that a task references.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Secret {
    pub name: String,
    pub provider: String,
    pub path: String,
    pub config: Option<Map<String, Value>>,
    pub env: Option<BTreeMap<String, String>>,
}

impl Secret {
    /// Reads an item of [`Task::secrets`].
    pub fn of(block: &Value) -> Self {
        stead_sys::json::from_ref(block).unwrap_or_default()
    }

    /// Returns a string in the provider's `config`.
    pub fn option(&self, key: &str) -> Option<&str> {
        self.config.as_ref()?.get(key)?.as_str()
    }
}
