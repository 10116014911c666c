//! Writes a Compose project that describes containers. It omits the settings that they inherit from
//! their images. The loader then reports any that stead does not support.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};
use stead_sys::escape::DotenvValue;
use stead_sys::sort::Order as _;

use super::container::{Container, environment, is_anonymous};
use super::inspect::{Device, DeviceRequest, HostConfig, LogConfig, Pool};
use super::survey::Inventory;

pub(super) const FILE: &str = "compose.yaml";

/// Fields of `Config` and `HostConfig` that have the value of a Compose key.
const CONFIG_KEYS: [(&str, &str); 6] = [
    ("User", "user"),
    ("WorkingDir", "working_dir"),
    ("Domainname", "domainname"),
    ("StopSignal", "stop_signal"),
    ("Tty", "tty"),
    ("OpenStdin", "stdin_open"),
];
const HOST_KEYS: &[(&str, &str)] = &[
    ("Privileged", "privileged"),
    ("ReadonlyRootfs", "read_only"),
    ("Init", "init"),
    ("CapAdd", "cap_add"),
    ("CapDrop", "cap_drop"),
    ("SecurityOpt", "security_opt"),
    ("GroupAdd", "group_add"),
    ("Sysctls", "sysctls"),
    ("Dns", "dns"),
    ("DnsSearch", "dns_search"),
    ("DnsOptions", "dns_opt"),
    ("ExtraHosts", "extra_hosts"),
    ("Memory", "mem_limit"),
    ("MemoryReservation", "mem_reservation"),
    ("CpuShares", "cpu_shares"),
    ("CpuQuota", "cpu_quota"),
    ("CpuPeriod", "cpu_period"),
    ("CpusetCpus", "cpuset"),
    ("PidsLimit", "pids_limit"),
    ("OomScoreAdj", "oom_score_adj"),
    ("UTSMode", "uts"),
    ("UsernsMode", "userns_mode"),
    ("DeviceCgroupRules", "device_cgroup_rules"),
];
/// Fields of `HostConfig` that are empty by default, and that the project does not get.
const DROPPED_FIELDS: &str = "Annotations BlkioDeviceReadBps BlkioDeviceReadIOps \
    BlkioDeviceWriteBps BlkioDeviceWriteIOps BlkioWeight BlkioWeightDevice CgroupParent \
    CpuRealtimePeriod CpuRealtimeRuntime CpusetMems MemorySwappiness OomKillDisable StorageOpt";
const DEFAULT_SHM_BYTES: i64 = 64 << 20;

/// Sets a key, unless the value is empty, false or 0.
fn set(object: &mut Value, key: &str, value: impl Serialize) {
    let value = json!(value);
    if is_set(&value) {
        object[key] = value;
    }
}

fn is_set(value: &Value) -> bool {
    ![json!(null), json!(false), json!(0), json!(""), json!([]), json!({})].contains(value)
}

/// Returns the container's settings that [`files`] leaves out.
pub(super) fn dropped(container: &Container) -> Vec<&str> {
    let found = DROPPED_FIELDS.split(' ').filter(|it| is_set(&container.json["HostConfig"][it]));
    // Docker's default is twice the memory, or -1 on a host that cannot limit swap.
    let (memory, swap) = (container.host.memory, container.host.memory_swap);
    found.chain((swap > 0 && swap != memory.saturating_mul(2)).then_some("MemorySwap")).collect()
}

/// Returns the project's files by name. Variables go to env files, which keeps them out of the job.
pub(super) fn files(name: &str, all: &[Container], docker: &Inventory) -> BTreeMap<String, String> {
    let (mut root, mut files) = (json!({ "name": name, "services": {} }), BTreeMap::new());
    for container in all {
        let key = container.service();
        if let Some(service) = root["services"].get_mut(key) {
            service["scale"] = json!(service["scale"].as_u64().unwrap_or(1) + 1);
            continue;
        }
        let mut service = json!({ "image": image_name(container) });
        let replicas = all.iter().filter(|it| it.service() == key).count();
        if replicas == 1 && container.name() != format!("{name}-{key}-1") {
            service["container_name"] = container.name().into();
        }
        let variables = env_file(container, &mut service);
        if !variables.is_empty() {
            service["env_file"] = format!("{key}.env").into();
            files.insert(format!("{key}.env"), variables);
        }
        process(container, &mut service);
        host(container, &mut service);
        relations(container, all, &mut service);
        if service["network_mode"].is_null() {
            networks(container, docker, &mut service, &mut root);
        }
        mounts(container, docker, &mut service, &mut root);
        root["services"][key] = service;
    }
    files.insert(FILE.to_owned(), stead_compose::to_yaml(root));
    files
}

/// Returns the container's name for its image if that still refers to it, and else a new one.
fn image_name(container: &Container) -> String {
    let (name, tags) = (container.config.image.as_str(), &container.image.repo_tags);
    if name.contains('@') || tags.iter().any(|tag| super::drift::is_same_image(tag, name)) {
        return name.to_owned();
    }
    format!("localhost/imported:{:.12}", container.image_id.trim_start_matches("sha256:"))
}

/// A name that an env file cannot have, such as `Logging:Level`, goes to the service instead.
fn env_file(container: &Container, service: &mut Value) -> String {
    let (inherited, mut file) = (environment(&container.image.config), String::new());
    for (name, value) in environment(&container.config) {
        if inherited.get(name) == Some(&value) {
            continue;
        }
        if name.contains(|c: char| !c.is_ascii_alphanumeric() && !"_.-".contains(c)) {
            service["environment"][name] = value.into();
        } else {
            file.extend([name, "=", &DotenvValue(value).to_string(), "\n"]);
        }
    }
    file
}

fn process(container: &Container, service: &mut Value) {
    let (config, json, image) = (&container.config, &container.json["Config"], &container.image);
    let is_own = |field: &str| json[field] != image.json["Config"][field];
    for (field, key) in CONFIG_KEYS.into_iter().filter(|(field, _)| is_own(field)) {
        set(service, key, &json[field]);
    }
    if is_own("Entrypoint") {
        service["entrypoint"] = json!(config.entrypoint);
    }
    if is_own("Entrypoint") || is_own("Cmd") {
        service["command"] = json!(config.cmd);
    }
    if let Some(seconds @ 0..) = config.stop_timeout {
        service["stop_grace_period"] = format!("{seconds}s").into();
    }
    for (name, value) in &config.labels {
        if image.config.labels.get(name) != Some(value) && !name.starts_with("com.docker.compose.")
        {
            service["labels"][name] = json!(value);
        }
    }
    if is_own("Healthcheck") {
        let (check, mut keys) = (&config.healthcheck, json!({}));
        set(&mut keys, "test", &check.test);
        set(&mut keys, "retries", check.retries);
        let times = [
            (check.interval, "interval"),
            (check.timeout, "timeout"),
            (check.start_period, "start_period"),
            (check.start_interval, "start_interval"),
        ];
        for (nanos, key) in times.into_iter().filter(|(nanos, _)| *nanos > 0) {
            keys[key] = stead_model::duration::format(stead_model::Nanos(nanos)).into();
        }
        set(service, "healthcheck", keys);
    }
}

fn host(container: &Container, service: &mut Value) {
    for (field, key) in HOST_KEYS {
        set(service, key, &container.json["HostConfig"][field]);
    }
    let host = &container.host;
    match (host.restart_policy.name.as_str(), host.restart_policy.maximum_retry_count) {
        ("" | "no", _) => {}
        (name, count @ 1..) => service["restart"] = format!("{name}:{count}").into(),
        (name, _) => service["restart"] = name.into(),
    }
    if host.nano_cpus > 0.0 {
        service["cpus"] = json!(host.nano_cpus / 1e9);
    }
    if host.shm_size != DEFAULT_SHM_BYTES {
        set(service, "shm_size", host.shm_size);
    }
    if !host.runtime.contains("runc") {
        set(service, "runtime", &host.runtime);
    }
    for limit in &host.ulimits {
        service["ulimits"][&limit.name] = json!({ "soft": limit.soft, "hard": limit.hard });
    }
    let device =
        |it: &Device| [&*it.path_on_host, &it.path_in_container, &it.cgroup_permissions].join(":");
    let (cdi, gpus) = host.device_requests.iter().partition::<Vec<_>, _>(|it| it.driver == "cdi");
    let cdi = cdi.into_iter().flat_map(|it| it.device_ids.clone());
    set(service, "devices", host.devices.iter().map(device).chain(cdi).collect::<Value>());
    let gpu = |request: &DeviceRequest| {
        let mut gpu = json!({});
        set(&mut gpu, "driver", &request.driver);
        set(&mut gpu, "count", request.count);
        set(&mut gpu, "device_ids", &request.device_ids);
        set(&mut gpu, "capabilities", request.capabilities.first());
        gpu
    };
    set(service, "gpus", gpus.into_iter().map(gpu).collect::<Value>());
    let LogConfig { driver, config } = &host.log_config;
    if !matches!(driver.as_str(), "" | "json-file") || config.iter().any(|it| !it.is_empty()) {
        service["logging"] = json!({ "driver": driver, "options": config });
    }
}

/// Adds the shared namespaces and the dependencies.
fn relations(container: &Container, all: &[Container], service: &mut Value) {
    let HostConfig { network_mode, pid_mode, ipc_mode, .. } = &container.host;
    for (mode, key) in [(network_mode, "network_mode"), (pid_mode, "pid"), (ipc_mode, "ipc")] {
        if let Some(owner) = all.iter().find(|it| it.is_target_of(mode)) {
            service[key] = format!("service:{}", owner.service()).into();
        } else if matches!(mode.as_str(), "host" | "none") || mode.starts_with("container:") {
            service[key] = json!(mode);
        }
    }
    for dependency in container.label("depends_on").split(',') {
        let mut parts = dependency.split(':');
        if let Some(name) = parts.next().filter(|name| all.iter().any(|it| it.service() == *name)) {
            service["depends_on"][name]["condition"] =
                parts.next().unwrap_or("service_started").into();
        }
    }
}

fn networks(container: &Container, docker: &Inventory, service: &mut Value, root: &mut Value) {
    let is_generated = |name: &str| name.len() == 12 && container.id.starts_with(name);
    if !is_generated(&container.config.hostname) && container.host.uts_mode != "host" {
        set(service, "hostname", &container.config.hostname);
    }
    set(service, "ports", ports(container));
    for (name, endpoint) in container.networks() {
        let mut member = json!({});
        let implied = [container.name(), container.service()];
        let is_own = |it: &&String| !is_generated(it) && !implied.contains(&it.as_str());
        set(&mut member, "aliases", endpoint.aliases.iter().filter(is_own).collect::<Vec<_>>());
        set(&mut member, "ipv4_address", &endpoint.ipam_config.ipv4_address);
        set(&mut member, "ipv6_address", &endpoint.ipam_config.ipv6_address);
        let (network, declared) = (docker.network(name), &mut root["networks"][name]);
        declared["name"] = name.as_str().into();
        set(declared, "internal", network.internal);
        let is_bridge = matches!(network.driver.as_str(), "" | "bridge");
        if !is_bridge {
            declared["driver"] = json!(network.driver);
            set(declared, "driver_opts", network.options);
        }
        if network.driver == "macvlan" && !container.is_service() {
            // The LAN's router may identify the container by it.
            set(&mut member, "mac_address", &endpoint.mac_address);
        }
        if !is_bridge || member["ipv4_address"].is_string() || member["ipv6_address"].is_string() {
            set(declared, "enable_ipv6", network.enable_ipv6);
            declared["ipam"]["config"] = network.ipam.config.iter().map(pool).collect();
        }
        service["networks"][name] = member;
    }
}

fn pool(config: &Pool) -> Value {
    let mut keys = json!({});
    set(&mut keys, "subnet", &config.subnet);
    set(&mut keys, "gateway", &config.gateway);
    set(&mut keys, "ip_range", &config.ip_range);
    keys
}

fn ports(container: &Container) -> Vec<String> {
    let (bound, mut ports) = (&container.host.port_bindings, Vec::new());
    for (port, binding) in container.bindings() {
        let pair = format!("{}:{}", binding.host_port, port.trim_end_matches("/tcp"));
        ports.push(match binding.host_ip.as_str() {
            "" | "0.0.0.0" | "::" => pair.trim_start_matches(':').to_owned(),
            address if address.contains(':') => format!("[{address}]:{pair}"),
            address => format!("{address}:{pair}"),
        });
    }
    if container.host.publish_all_ports {
        let exposed = container.config.exposed_ports.keys();
        ports.extend(exposed.filter(|port| bound.get(*port).is_none_or(Option::is_none)).cloned());
    }
    ports.dedup();
    ports
}

fn mounts(container: &Container, docker: &Inventory, service: &mut Value, root: &mut Value) {
    let mut list = Vec::new();
    for mount in &container.mounts {
        let (name, target) = (mount.name.as_str(), &mount.destination);
        let mut entry = json!({ "type": mount.kind });
        if mount.kind != "volume" {
            set(&mut entry, "source", &mount.source);
        } else if !is_anonymous(name) || docker.users(name).count() > 1 {
            entry["source"] = name.into();
            root["volumes"][name]["name"] = name.into();
            set(&mut root["volumes"][name], "driver_opts", docker.volume(name).options);
        }
        entry["target"] = json!(target);
        set(&mut entry, "read_only", !mount.rw);
        if !matches!(mount.propagation.as_str(), "" | "rprivate") {
            entry["bind"]["propagation"] = json!(mount.propagation);
        }
        for given in container.host.mounts.iter().filter(|it| it.target == *target) {
            for (kind, key, value) in [
                ("volume", "subpath", &given.volume_options.subpath),
                ("volume", "nocopy", &given.volume_options.no_copy),
                ("tmpfs", "size", &given.tmpfs_options.size_bytes),
                ("tmpfs", "mode", &given.tmpfs_options.mode),
            ] {
                if !value.is_null() {
                    entry[kind][key] = value.clone();
                }
            }
        }
        list.push(entry);
    }
    list.order_by(|a, b| a["target"].as_str().cmp(&b["target"].as_str()));
    set(service, "volumes", list);
    let tmpfs = |(path, options)| format!("{path}:{options}").trim_end_matches(':').to_owned();
    set(service, "tmpfs", container.host.tmpfs.iter().map(tmpfs).collect::<Value>());
}
