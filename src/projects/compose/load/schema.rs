//! Every key of a Compose file, with its type and whether stead supports it.
//!
//! The tables drive normalization, merging and the report of unsupported keys.

use super::context::Context;
use super::node::Node;
use super::{expand, mounts, ports};
use crate::Diagnostic;
use Shape::{
    Any, Bool, Bytes, Checked, Count, Duration, Float, Int, List, Mode, Named, Object, OneOf,
    Pairs, Path, Short, Text, Whole,
};

type Rewrite = fn(&mut Context<'_>, &mut Node) -> Result<(), Diagnostic>;

/// The type of a value.
#[derive(Debug, Clone, Copy)]
pub(super) enum Shape {
    /// Not checked.
    Any,
    Text,
    OneOf(&'static [&'static str]),
    Bool,
    Int,
    Count,
    Float,
    Bytes,
    Duration,
    Mode,
    /// A path on the host.
    Path,
    /// A mapping of strings, or a list of `NAME=value`.
    Pairs,
    /// An override appends to a list.
    List(&'static Shape),
    /// A mapping with fixed keys, and any `x-` keys.
    Object(&'static [Field]),
    /// A mapping of the user's names.
    Named(&'static Shape),
    /// A value that an override replaces.
    Whole(&'static Shape),
    /// A shape with a function that first expands its short form.
    Short(Rewrite, &'static Shape),
    /// A shape with a function that then checks or completes the value.
    Checked(&'static Shape, Rewrite),
}

impl Shape {
    pub(super) fn long_form(&self) -> &Self {
        match self {
            Short(_, shape) | Checked(shape, _) => shape.long_form(),
            _ => self,
        }
    }

    /// Returns the shape of a mapping's value.
    pub(super) fn child(&self, key: &str) -> &Self {
        match self {
            Object(fields) => fields.iter().find(|f| f.name == key).map_or(&Any, |f| &f.shape),
            Named(shape) => shape,
            Any => &Any,
            _ => &Text,
        }
    }
}

/// The treatment of a key by stead. The strings are the alternative.
#[derive(Debug, Clone, Copy)]
pub(super) enum Support {
    /// The key is in the `Project`, is used while loading, or has no effect in Compose either.
    Full,
    Ignored(&'static str),
    Refused(&'static str),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Field {
    pub name: &'static str,
    pub shape: Shape,
    pub support: Support,
}

const fn key(name: &'static str, shape: Shape) -> Field {
    Field { name, shape, support: Support::Full }
}

/// A key without effect, on which no running service depends.
const fn harmless(name: &'static str, shape: Shape) -> Field {
    key(name, shape)
}

const fn ignored(name: &'static str, shape: Shape, hint: &'static str) -> Field {
    Field { name, shape, support: Support::Ignored(hint) }
}

const fn refused(name: &'static str, shape: Shape, hint: &'static str) -> Field {
    Field { name, shape, support: Support::Refused(hint) }
}

const CPU: &str = "limit the CPU with `cpus`";
const ADDRESS: &str = "reach the service by its name, or set `ipv4_address`";
const BRIDGE: &str = "remove it, and check that the service works on the default bridge";
const MODEL: &str = "run the model server as a service, and pass its URL in `environment`";
const SOURCE: &str = "give the final content with `file` or `environment`";

const TEXTS: Shape = List(&Text);
const TEXT_OR_LIST: Shape = Short(expand::list, &TEXTS);
const PATHS: Shape = Short(expand::list, &List(&Path));
const LABELS: Shape = Checked(&Pairs, expand::labels);
const COMMAND: Shape = Whole(&Short(expand::command, &TEXTS));

pub(super) const PROJECT: Shape = Object(&[
    key("name", Text),
    harmless("version", Text),
    key("include", List(&Short(expand::include, &INCLUDE))),
    key("services", Named(&SERVICE)),
    key("networks", Named(&Short(expand::resource, &NETWORK))),
    key("volumes", Named(&Checked(&Short(expand::resource, &VOLUME), expand::volume))),
    key("secrets", Named(&Short(expand::resource, &FILE_OBJECT))),
    key("configs", Named(&Short(expand::resource, &FILE_OBJECT))),
    key("x-stead-app", APP),
    key("x-stead-failover", Text),
    key("x-stead-failover-wait", Text),
    key("x-stead-hold-risks", Bool),
    key("x-stead-isolate", Bool),
    key("x-stead-login", Text),
    key("x-stead-sleep-after", Text),
    key("x-stead-sleep-ignore-paths", TEXT_OR_LIST),
    key("x-stead-standby", Text),
    key("x-stead-standby-interval", Text),
    key("x-stead-user-namespace", Text),
    refused("models", Any, MODEL),
]);

const APP: Shape = Object(&[
    key("name", Text),
    key("description", Text),
    key("documentation", Text),
    key("tags", TEXTS),
    key("web", Text),
    key("login", Text),
    key("inputs", List(&APP_INPUT)),
    key("passwords", TEXTS),
    key("show", TEXTS),
    key("notes", Text),
    key("dump", Pairs),
    key("media", Pairs),
    key("back_up_media", Text),
    key("update", Pairs),
]);

const APP_INPUT: Shape =
    Object(&[key("name", Text), key("label", Text), key("help", Text), key("default", Text)]);

const INCLUDE: Shape =
    Object(&[key("path", PATHS), key("env_file", PATHS), key("project_directory", Path)]);

pub(super) const SERVICE: Shape = Object(&[
    harmless("annotations", LABELS),
    key("attach", Bool),
    key("blkio_config", BLKIO),
    key("build", Checked(&Short(expand::build, &BUILD), super::build::contexts)),
    key("cap_add", TEXTS),
    key("cap_drop", TEXTS),
    key("cgroup", OneOf(&["host", "private"])),
    ignored("cgroup_parent", Text, "set limits with `cpus` and `mem_limit`"),
    key("command", COMMAND),
    key("configs", List(&Short(expand::config, &FILE_REFERENCE))),
    key("container_name", Text),
    ignored("cpu_count", Count, CPU),
    ignored("cpu_percent", Count, CPU),
    key("cpu_period", Int),
    key("cpu_quota", Int),
    ignored("cpu_rt_period", Text, CPU),
    ignored("cpu_rt_runtime", Text, CPU),
    key("cpu_shares", Count),
    key("cpus", Float),
    key("cpuset", Text),
    refused("credential_spec", Any, "remove it; it applies only to Windows containers"),
    key("depends_on", Short(expand::depends_on, &Named(&DEPENDENCY))),
    key("deploy", DEPLOY),
    harmless("develop", Any),
    key("device_cgroup_rules", TEXTS),
    key("devices", List(&Short(expand::device, &DEVICE))),
    key("dns", Short(expand::dns, &TEXTS)),
    key("dns_opt", TEXTS),
    key("dns_search", TEXT_OR_LIST),
    key("domainname", Text),
    key("entrypoint", COMMAND),
    key("env_file", Short(expand::list, &List(&Short(expand::env_file, &ENV_FILE)))),
    key("environment", Checked(&Pairs, expand::environment)),
    key("expose", TEXTS),
    key("extends", Short(expand::extends, &EXTENDS)),
    key("external_links", TEXTS),
    key("extra_hosts", Short(expand::extra_hosts, &TEXTS)),
    key("gpus", Short(expand::gpus, &DEVICE_REQUESTS)),
    key("group_add", TEXTS),
    key("healthcheck", HEALTHCHECK),
    key("hostname", Text),
    key("image", Text),
    key("init", Bool),
    key("ipc", Text),
    harmless("isolation", Text),
    key("label_file", PATHS),
    key("labels", LABELS),
    key("links", TEXTS),
    key("logging", LOGGING),
    key("mac_address", Text),
    key("mem_limit", Bytes),
    key("mem_reservation", Bytes),
    key("mem_swappiness", Int),
    key("memswap_limit", Bytes),
    refused("models", Any, MODEL),
    key("network_mode", Text),
    key("networks", Short(expand::names, &Named(&SERVICE_NETWORK))),
    ignored("oom_kill_disable", Bool, "raise `mem_limit`"),
    key("oom_score_adj", Int),
    key("pid", Text),
    key("pids_limit", Int),
    key("platform", Text),
    key("ports", Short(ports::expand, &List(&Checked(&PORT, ports::check)))),
    key("post_start", List(&HOOK)),
    key("pre_start", List(&START_HOOK)),
    key("pre_stop", List(&HOOK)),
    key("privileged", Bool),
    key("profiles", TEXTS),
    refused("provider", Any, "run the dependency as a service with an `image`"),
    key("pull_policy", Text),
    ignored("pull_refresh_after", Text, "use a `pull_policy` such as `every_12h`"),
    key("read_only", Bool),
    key("restart", Text),
    key("runtime", Text),
    key("scale", Count),
    key("secrets", List(&Short(expand::secret, &FILE_REFERENCE))),
    key("security_opt", TEXTS),
    key("shm_size", Bytes),
    key("stdin_open", Bool),
    key("stop_grace_period", Duration),
    key("stop_signal", Text),
    ignored("storage_opt", Pairs, "keep large data in a volume"),
    key("sysctls", LABELS),
    key("tmpfs", TEXT_OR_LIST),
    key("tty", Bool),
    key("ulimits", Named(&Whole(&Short(expand::ulimit, &Any)))),
    refused("use_api_socket", Bool, "mount `/var/run/docker.sock` with `volumes`"),
    key("user", Text),
    key("userns_mode", Text),
    key("uts", Text),
    key("volumes", List(&Checked(&Short(mounts::expand, &MOUNT), mounts::check))),
    key("volumes_from", TEXTS),
    key("working_dir", Text),
    key("x-stead-auto-update", Text),
    key("x-stead-auto-update-interval", Text),
    key("x-stead-auto-update-min-age", Text),
    key("x-stead-auto-update-notify-only", Text),
    key("x-stead-auto-update-observe", Text),
    key("x-stead-auto-update-snapshot", Text),
    key("x-stead-auto-update-window", Text),
    key("x-stead-backup", Text),
    key("x-stead-backup-dump", Text),
    key("x-stead-backup-dump-covers", TEXT_OR_LIST),
    key("x-stead-backup-dump-timeout", Text),
    key("x-stead-backup-exclude", TEXT_OR_LIST),
    key("x-stead-image-volumes", Text),
    key("x-stead-login", Text),
    key("x-stead-sleep", Text),
    key("x-stead-docker-socket", Text),
    key("x-stead-snapshot-exclude", TEXT_OR_LIST),
    key("x-stead-snapshot-include", TEXT_OR_LIST),
]);

const EXTENDS: Shape = Object(&[key("service", Text), key("file", Path)]);

const HOOK: Shape = Object(&[
    key("command", COMMAND),
    key("user", Text),
    key("privileged", Bool),
    key("working_dir", Text),
    key("environment", Pairs),
]);

const START_HOOK: Shape = Object(&[
    key("command", COMMAND),
    key("image", Text),
    key("user", Text),
    key("privileged", Bool),
    key("working_dir", Text),
    key("environment", Pairs),
    key("per_replica", Bool),
]);

const LOGGING: Shape = Object(&[key("driver", Text), key("options", LABELS)]);

const ENV_FILE: Shape =
    Object(&[key("path", Path), key("required", Bool), key("format", OneOf(&["", "raw"]))]);

const DEPENDENCY: Shape = Object(&[
    key(
        "condition",
        OneOf(&["service_started", "service_healthy", "service_completed_successfully"]),
    ),
    key("restart", Bool),
    key("required", Bool),
]);

const DEVICE: Shape = Object(&[key("source", Text), key("target", Text), key("permissions", Text)]);

const DEVICE_REQUESTS: Shape = List(&Short(expand::device_request, &DEVICE_REQUEST));

const DEVICE_REQUEST: Shape = Object(&[
    key("driver", Text),
    key("count", Int),
    key("device_ids", TEXTS),
    key("capabilities", TEXTS),
    harmless("options", LABELS),
]);

const BUILD: Shape = Object(&[
    key("additional_contexts", Pairs),
    key("args", Checked(&Pairs, expand::environment)),
    key("cache_from", TEXTS),
    key("cache_to", TEXTS),
    key("context", Text),
    key("dockerfile", Text),
    key("dockerfile_inline", Text),
    key("entitlements", TEXTS),
    key("extra_hosts", Short(expand::extra_hosts, &TEXTS)),
    harmless("isolation", Text),
    key("labels", LABELS),
    key("network", Text),
    key("no_cache", Bool),
    key("no_cache_filter", TEXT_OR_LIST),
    key("platforms", TEXTS),
    key("privileged", Bool),
    key("provenance", Text),
    key("pull", Bool),
    key("sbom", Text),
    key("secrets", List(&Short(expand::config, &FILE_REFERENCE))),
    key("shm_size", Bytes),
    key("ssh", Pairs),
    key("tags", TEXTS),
    key("target", Text),
    key("ulimits", Named(&Whole(&Short(expand::ulimit, &Any)))),
]);

const FILE_REFERENCE: Shape = Object(&[
    key("source", Text),
    key("target", Text),
    key("uid", Text),
    key("gid", Text),
    key("mode", Mode),
]);

const HEALTHCHECK: Shape = Object(&[
    key("test", Whole(&Short(expand::health_test, &TEXTS))),
    key("disable", Bool),
    key("interval", Duration),
    key("timeout", Duration),
    key("start_period", Duration),
    key("start_interval", Duration),
    key("retries", Count),
]);

const PORT: Shape = Object(&[
    key("name", Text),
    key("mode", OneOf(&["ingress", "host"])),
    key("host_ip", Text),
    key("target", Count),
    key("published", Text),
    key("protocol", Text),
    key("app_protocol", Text),
    key("x-stead-public", Bool),
]);

const MOUNT: Shape = Object(&[
    key("type", OneOf(&["bind", "volume", "tmpfs", "cluster", "npipe", "image"])),
    key("source", Text),
    key("target", Text),
    key("read_only", Bool),
    key("consistency", Text),
    key("bind", BIND_OPTIONS),
    key("volume", VOLUME_OPTIONS),
    key("tmpfs", TMPFS_OPTIONS),
    key("image", IMAGE_OPTIONS),
]);

const BIND_OPTIONS: Shape = Object(&[
    key("propagation", OneOf(mounts::PROPAGATIONS)),
    key("create_host_path", Bool),
    key("selinux", OneOf(&["z", "Z"])),
    ignored("recursive", Text, "mount each file system that the service needs"),
]);

const VOLUME_OPTIONS: Shape =
    Object(&[key("nocopy", Bool), key("subpath", Text), harmless("labels", LABELS)]);

const IMAGE_OPTIONS: Shape = Object(&[key("subpath", Text)]);

const BLKIO: Shape = Object(&[
    key("weight", Count),
    key("weight_device", List(&DISK_WEIGHT)),
    key("device_read_bps", List(&DISK_RATE)),
    key("device_write_bps", List(&DISK_RATE)),
    key("device_read_iops", List(&DISK_RATE)),
    key("device_write_iops", List(&DISK_RATE)),
]);

const DISK_WEIGHT: Shape = Object(&[key("path", Text), key("weight", Count)]);

const DISK_RATE: Shape = Object(&[key("path", Text), key("rate", Bytes)]);

const TMPFS_OPTIONS: Shape = Object(&[key("size", Bytes), key("mode", Mode)]);

const SERVICE_NETWORK: Shape = Object(&[
    key("aliases", TEXTS),
    key("ipv4_address", Text),
    key("ipv6_address", Text),
    ignored("link_local_ips", TEXTS, ADDRESS),
    key("mac_address", Text),
    ignored("interface_name", Text, BRIDGE),
    ignored("driver_opts", LABELS, BRIDGE),
    key("priority", Int),
    key("gw_priority", Int),
]);

const DEPLOY: Shape = Object(&[
    key("mode", OneOf(&["replicated", "global", "replicated-job", "global-job"])),
    key("replicas", Count),
    key("labels", LABELS),
    key("resources", RESOURCES),
    key("restart_policy", RESTART_POLICY),
    key("update_config", UPDATE_CONFIG),
    harmless("rollback_config", UPDATE_CONFIG),
    harmless("endpoint_mode", Text),
    ignored("placement", Any, "remove it, and check that the plan names the right node"),
]);

const RESOURCES: Shape = Object(&[key("limits", LIMITS), key("reservations", RESERVATIONS)]);

const LIMITS: Shape = Object(&[key("cpus", Float), key("memory", Bytes), key("pids", Int)]);

const RESERVATIONS: Shape = Object(&[
    key("cpus", Float),
    key("memory", Bytes),
    key("devices", DEVICE_REQUESTS),
    ignored("generic_resources", Any, "request GPUs with `gpus`"),
]);

const RESTART_POLICY: Shape = Object(&[
    key("condition", Text),
    key("delay", Duration),
    key("max_attempts", Count),
    key("window", Duration),
]);

const UPDATE_CONFIG: Shape = Object(&[
    key("parallelism", Count),
    key("delay", Duration),
    key("monitor", Duration),
    key("failure_action", OneOf(&["continue", "rollback", "pause"])),
    key("order", OneOf(&["start-first", "stop-first"])),
    harmless("max_failure_ratio", Float),
]);

const IPAM: Shape =
    Object(&[key("driver", Text), key("config", List(&IPAM_POOL)), harmless("options", LABELS)]);

const IPAM_POOL: Shape = Object(&[
    key("subnet", Text),
    key("ip_range", Text),
    key("gateway", Text),
    key("aux_addresses", LABELS),
]);

const NETWORK: Shape = Object(&[
    key("name", Text),
    key("external", Bool),
    key("internal", Bool),
    key("driver", Text),
    key("attachable", Bool),
    key("driver_opts", LABELS),
    key("ipam", IPAM),
    ignored("enable_ipv4", Bool, BRIDGE),
    key("enable_ipv6", Bool),
    harmless("labels", LABELS),
]);

const VOLUME: Shape = Object(&[
    key("name", Text),
    key("external", Bool),
    key("driver", Text),
    key("driver_opts", LABELS),
    key("labels", LABELS),
]);

const FILE_OBJECT: Shape = Object(&[
    key("name", Text),
    key("external", Bool),
    key("file", Path),
    key("environment", Text),
    key("content", Text),
    harmless("labels", LABELS),
    refused("driver", Text, SOURCE),
    refused("driver_opts", LABELS, SOURCE),
    refused("template_driver", Text, SOURCE),
]);
