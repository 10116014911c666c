//! Reconstructs a service's process, privileges and limits.

use serde_json::{Value, json};
use stead_model::job_meta::{self, FROM_META};
use stead_model::project::{CPU_LIMIT_META, PULL_POLICY_META};

use super::{Service, block, entries, list, literal, other, text};

/// The keys that the driver's `config` has under the same name.
const SAME_KEYS: &str = "platform entrypoint group_add init tty hostname domainname extra_hosts \
    mac_address privileged cap_add cap_drop security_opt runtime shm_size pids_limit oom_score_adj \
    memswap_limit mem_swappiness device_cgroup_rules userns_mode";
/// Keys of a service, each with its name in `config`.
const RENAMED_KEYS: [(&str, &str); 12] = [
    ("command", "args"),
    ("working_dir", "work_dir"),
    ("stdin_open", "interactive"),
    ("read_only", "readonly_rootfs"),
    ("dns", "dns_servers"),
    ("dns_search", "dns_search_domains"),
    ("dns_opt", "dns_options"),
    ("pid", "pid_mode"),
    ("ipc", "ipc_mode"),
    ("uts", "uts_mode"),
    ("cgroup", "cgroupns"),
    ("cpuset", "cpuset_cpus"),
];
/// Starts of the `meta` keys that come from `x-stead-…`.
const EXTENSIONS: [&str; 6] = [
    job_meta::DOCKER_SOCKET_META,
    job_meta::BACKUP_META,
    job_meta::UPDATE_META,
    "stead_snapshot",
    stead_model::image_volume::META,
    stead_model::sleep::GROUP_META,
];

impl Service<'_, '_> {
    pub(super) fn image(&self) -> Value {
        match self.meta(FROM_META) {
            "" => self.of_config(self.config("image")),
            written => literal(written).into(),
        }
    }

    pub(super) fn container(&mut self) {
        for (key, option) in SAME_KEYS.split(' ').map(|key| (key, key)).chain(RENAMED_KEYS) {
            self.set(key, self.of_config(self.config(option)));
        }
        self.set("user", literal(&self.task.user));
        self.set("pull_policy", (*self.config("force_pull") == true).then_some("always"));
        self.set("pull_policy", (!self.meta(PULL_POLICY_META).is_empty()).then_some("never"));
        for (key, option) in [("sysctls", "sysctl"), ("labels", "labels")] {
            let map = block(self.config(option));
            self.set(key, map.is_object().then(|| self.of_config(map)));
        }
        for (name, limits) in entries(self.config("ulimit")) {
            let mut limits = text(limits).split(':').map(|it| it.parse::<i64>().ok());
            self.keys["ulimits"][name] = json!({ "soft": limits.next(), "hard": limits.next() });
        }
        for device in list(self.config("devices")) {
            let source = text(&device["host_path"]);
            let target = device["container_path"].as_str().unwrap_or(source);
            let access = device["cgroup_permissions"].as_str().unwrap_or("rwm");
            let entry = format!("{source}:{target}:{access}");
            self.push("devices", literal(if source.starts_with('/') { &entry } else { source }));
        }
        for (key, value) in &self.task.meta {
            if key != FROM_META && EXTENSIONS.iter().any(|start| key.starts_with(start)) {
                self.keys[format!("x-{}", key.replace('_', "-"))] = self.interpolated(value).into();
            }
        }
        self.limits();
    }

    fn limits(&mut self) {
        let (resources, mib) = (&self.task.resources, |size: i64| format!("{size}m"));
        self.set("mem_limit", other(resources.memory_max_mb, 0).map(mib));
        self.set("mem_reservation", other(resources.memory_mb, 32).map(mib));
        self.set("cpus", self.meta(CPU_LIMIT_META));
        let cores = other(resources.cpu, 40).map(|mhz| format!("{}.{:03}", mhz / 1000, mhz % 1000));
        self.set("deploy.resources.reservations.cpus", cores);
        let logs = &self.task.log_config;
        self.set("logging.driver", logs.disabled.then_some("none"));
        if logs.max_files != 10 || logs.max_file_size_mb != 10 {
            self.set("logging.options.max-file", logs.max_files.to_string());
            self.set("logging.options.max-size", other(logs.max_file_size_mb, -1).map(mib));
        }
    }
}
