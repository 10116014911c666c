//! Writes a Compose project that describes containers. It omits the settings that they inherit from
//! their images. The loader then reports any that stead does not support.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use stead_sys::escape::DotenvValue;

use super::container::{Container, entries, environment, is_anonymous, items, text};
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
const DEFAULT_SHM_BYTES: u64 = 64 << 20;

/// Sets a key, unless the value is empty, false or 0.
fn set(object: &mut Value, key: &str, value: Value) {
    if ![json!(null), json!(false), json!(0), json!(""), json!([]), json!({})].contains(&value) {
        object[key] = value;
    }
}

/// Returns the container's settings that [`files`] leaves out.
pub(super) fn dropped(container: &Container) -> Vec<String> {
    let mut found = json!({});
    for field in DROPPED_FIELDS.split(' ') {
        set(&mut found, field, container.host(field).clone());
    }
    // Docker's default is twice the memory, or -1 on a host that cannot limit swap.
    let (memory, swap) = (container.host("Memory").as_u64(), container.host("MemorySwap").as_u64());
    if swap != memory.map(|bytes| bytes.saturating_mul(2)) {
        set(&mut found, "MemorySwap", json!(swap));
    }
    entries(&found).map(|(field, _)| field.clone()).collect()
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
    let name = text(container.config("Image"));
    let tags = items(&container.image["RepoTags"]);
    if name.contains('@') || tags.iter().any(|tag| super::drift::is_same_image(text(tag), name)) {
        return name.to_owned();
    }
    format!(
        "localhost/imported:{:.12}",
        text(&container.json["Image"]).trim_start_matches("sha256:")
    )
}

/// A name that an env file cannot have, such as `Logging:Level`, goes to the service instead.
fn env_file(container: &Container, service: &mut Value) -> String {
    let (inherited, mut file) = (environment(&container.image), String::new());
    for (name, value) in environment(&container.json) {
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
    let image = &container.image["Config"];
    let is_own = |field: &str| *container.config(field) != image[field];
    for (field, key) in CONFIG_KEYS.into_iter().filter(|(field, _)| is_own(field)) {
        set(service, key, container.config(field).clone());
    }
    if is_own("Entrypoint") {
        service["entrypoint"] = items(container.config("Entrypoint")).into();
    }
    if is_own("Entrypoint") || is_own("Cmd") {
        service["command"] = items(container.config("Cmd")).into();
    }
    if let Some(seconds) = container.config("StopTimeout").as_u64() {
        service["stop_grace_period"] = format!("{seconds}s").into();
    }
    for (name, value) in entries(container.config("Labels")) {
        if image["Labels"][name] != *value && !name.starts_with("com.docker.compose.") {
            service["labels"][name] = value.clone();
        }
    }
    if is_own("Healthcheck") {
        let (check, mut keys) = (container.config("Healthcheck"), json!({}));
        set(&mut keys, "test", check["Test"].clone());
        set(&mut keys, "retries", check["Retries"].clone());
        let times = [
            ("Interval", "interval"),
            ("Timeout", "timeout"),
            ("StartPeriod", "start_period"),
            ("StartInterval", "start_interval"),
        ];
        for (field, key) in times {
            if let Some(nanos) = check[field].as_i64().filter(|nanos| *nanos > 0) {
                keys[key] = stead_model::duration::format(stead_model::Nanos(nanos)).into();
            }
        }
        set(service, "healthcheck", keys);
    }
}

fn host(container: &Container, service: &mut Value) {
    for (field, key) in HOST_KEYS {
        set(service, key, container.host(field).clone());
    }
    let policy = container.host("RestartPolicy");
    match (text(&policy["Name"]), policy["MaximumRetryCount"].as_u64()) {
        ("" | "no", _) => {}
        (name, Some(count @ 1..)) => service["restart"] = format!("{name}:{count}").into(),
        (name, _) => service["restart"] = name.into(),
    }
    if let Some(nanos) = container.host("NanoCpus").as_f64().filter(|nanos| *nanos > 0.0) {
        service["cpus"] = json!(nanos / 1e9);
    }
    if *container.host("ShmSize") != DEFAULT_SHM_BYTES {
        set(service, "shm_size", container.host("ShmSize").clone());
    }
    if !text(container.host("Runtime")).contains("runc") {
        set(service, "runtime", container.host("Runtime").clone());
    }
    for limit in items(container.host("Ulimits")) {
        service["ulimits"][text(&limit["Name"])] =
            json!({ "soft": limit["Soft"], "hard": limit["Hard"] });
    }
    let fields = ["PathOnHost", "PathInContainer", "CgroupPermissions"];
    let device = |it: &Value| fields.map(|field| text(&it[field])).join(":");
    let (cdi, gpus): (Vec<&Value>, Vec<&Value>) =
        items(container.host("DeviceRequests")).iter().partition(|it| it["Driver"] == "cdi");
    let cdi = cdi.into_iter().flat_map(|it| items(&it["DeviceIDs"])).map(|it| text(it).to_owned());
    set(
        service,
        "devices",
        items(container.host("Devices")).iter().map(device).chain(cdi).collect(),
    );
    let gpu = |request: &Value| {
        let mut gpu = json!({});
        set(&mut gpu, "driver", request["Driver"].clone());
        set(&mut gpu, "count", request["Count"].clone());
        set(&mut gpu, "device_ids", request["DeviceIDs"].clone());
        set(&mut gpu, "capabilities", request["Capabilities"][0].clone());
        gpu
    };
    set(service, "gpus", gpus.into_iter().map(gpu).collect());
    let log = container.host("LogConfig");
    if !matches!(text(&log["Type"]), "" | "json-file") || entries(&log["Config"]).next().is_some() {
        service["logging"] = json!({ "driver": log["Type"], "options": log["Config"] });
    }
}

/// Adds the shared namespaces and the dependencies.
fn relations(container: &Container, all: &[Container], service: &mut Value) {
    for (field, key) in [("NetworkMode", "network_mode"), ("PidMode", "pid"), ("IpcMode", "ipc")] {
        let mode = container.host(field);
        if let Some(owner) = all.iter().find(|it| it.is_target_of(mode)) {
            service[key] = format!("service:{}", owner.service()).into();
        } else if matches!(text(mode), "host" | "none") || text(mode).starts_with("container:") {
            service[key] = mode.clone();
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
    let is_generated = |name: &str| name.len() == 12 && container.id().starts_with(name);
    if !is_generated(text(container.config("Hostname"))) && container.host("UTSMode") != "host" {
        set(service, "hostname", container.config("Hostname").clone());
    }
    set(service, "ports", ports(container).into());
    for (name, endpoint) in container.networks() {
        let mut member = json!({});
        let aliases = items(&endpoint["Aliases"]).iter().map(text);
        let implied = [container.name(), container.service()];
        set(
            &mut member,
            "aliases",
            aliases.filter(|it| !is_generated(it) && !implied.contains(it)).collect(),
        );
        set(&mut member, "ipv4_address", endpoint["IPAMConfig"]["IPv4Address"].clone());
        set(&mut member, "ipv6_address", endpoint["IPAMConfig"]["IPv6Address"].clone());
        let (network, declared) = (docker.network(name), &mut root["networks"][name]);
        declared["name"] = name.as_str().into();
        set(declared, "internal", network["Internal"].clone());
        let is_bridge = matches!(text(&network["Driver"]), "" | "bridge");
        if !is_bridge {
            declared["driver"] = network["Driver"].clone();
            set(declared, "driver_opts", network["Options"].clone());
        }
        if network["Driver"] == "macvlan" && !container.is_service() {
            // The LAN's router may identify the container by it.
            set(&mut member, "mac_address", endpoint["MacAddress"].clone());
        }
        if !is_bridge || member["ipv4_address"].is_string() || member["ipv6_address"].is_string() {
            set(declared, "enable_ipv6", network["EnableIPv6"].clone());
            declared["ipam"]["config"] =
                items(&network["IPAM"]["Config"]).iter().map(pool).collect();
        }
        service["networks"][name] = member;
    }
}

fn pool(config: &Value) -> Value {
    let mut keys = json!({});
    for (field, key) in [("Subnet", "subnet"), ("Gateway", "gateway"), ("IPRange", "ip_range")] {
        set(&mut keys, key, config[field].clone());
    }
    keys
}

fn ports(container: &Container) -> Vec<String> {
    let (bound, mut ports) = (container.host("PortBindings"), Vec::new());
    for (port, bindings) in entries(bound) {
        for binding in items(bindings) {
            let pair = format!("{}:{}", text(&binding["HostPort"]), port.trim_end_matches("/tcp"));
            ports.push(match text(&binding["HostIp"]) {
                "" | "0.0.0.0" | "::" => pair.trim_start_matches(':').to_owned(),
                address if address.contains(':') => format!("[{address}]:{pair}"),
                address => format!("{address}:{pair}"),
            });
        }
    }
    if *container.host("PublishAllPorts") == true {
        let exposed = entries(container.config("ExposedPorts")).map(|(port, _)| port);
        ports.extend(exposed.filter(|port| bound[*port].is_null()).cloned());
    }
    ports.dedup();
    ports
}

fn mounts(container: &Container, docker: &Inventory, service: &mut Value, root: &mut Value) {
    let mut list = Vec::new();
    for mount in container.mounts() {
        let (name, target) = (text(&mount["Name"]), &mount["Destination"]);
        let mut entry = json!({ "type": mount["Type"] });
        if mount["Type"] != "volume" {
            set(&mut entry, "source", mount["Source"].clone());
        } else if !is_anonymous(name) || docker.users(name).count() > 1 {
            entry["source"] = name.into();
            root["volumes"][name]["name"] = name.into();
            set(&mut root["volumes"][name], "driver_opts", docker.volume(name)["Options"].clone());
        }
        entry["target"] = target.clone();
        set(&mut entry, "read_only", (mount["RW"] == false).into());
        if !matches!(text(&mount["Propagation"]), "" | "rprivate") {
            entry["bind"]["propagation"] = mount["Propagation"].clone();
        }
        for given in items(container.host("Mounts")).iter().filter(|it| it["Target"] == *target) {
            for (kind, key, value) in [
                ("volume", "subpath", &given["VolumeOptions"]["Subpath"]),
                ("volume", "nocopy", &given["VolumeOptions"]["NoCopy"]),
                ("tmpfs", "size", &given["TmpfsOptions"]["SizeBytes"]),
                ("tmpfs", "mode", &given["TmpfsOptions"]["Mode"]),
            ] {
                if !value.is_null() {
                    entry[kind][key] = value.clone();
                }
            }
        }
        list.push(entry);
    }
    list.sort_by(|a, b| text(&a["target"]).cmp(text(&b["target"])));
    set(service, "volumes", list.into());
    let tmpfs = entries(container.host("Tmpfs")).map(|(path, options)| {
        format!("{path}:{}", text(options)).trim_end_matches(':').to_owned()
    });
    set(service, "tmpfs", tmpfs.collect());
}
