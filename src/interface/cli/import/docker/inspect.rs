//! The responses of Docker's API. The `json` of an object has the settings that are only copied.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use stead_api_client::views;

type Strings = BTreeMap<String, String>;

views! { "PascalCase"
    /// The output of `docker inspect` for a container and for its image.
    struct Container {
        id: String, name: String, created: String, image_id as "Image": String, state: State,
        config: Config, host as "HostConfig": HostConfig, mounts: Vec<Mount>,
        network_settings: NetworkSettings, size_rw: i64,
        #[serde(skip)] image: Image,
        #[serde(skip)] json: Value,
    }
    struct State { running: bool, pid: u32, started_at: String, health: Health }
    struct Health { status: String }
    struct Image {
        id: String, repo_tags: Vec<String>, repo_digests: Vec<String>, size: i64, config: Config,
        #[serde(skip)] json: Value,
    }
    struct Config {
        image: String, hostname: String, user: String, env: Vec<String>, cmd: Vec<String>,
        entrypoint: Vec<String>, labels: Strings, stop_timeout: Option<i64>, healthcheck: Check,
        exposed_ports: Map<String, Value>, volumes: Map<String, Value>,
    }
    struct Check {
        test: Vec<String>, retries: i64, interval: i64, timeout: i64, start_period: i64,
        start_interval: i64,
    }
    struct HostConfig {
        network_mode: String, pid_mode: String, ipc_mode: String, uts_mode: String,
        port_bindings: BTreeMap<String, Option<Vec<Binding>>>, publish_all_ports: bool,
        links: Vec<String>, auto_remove: bool, restart_policy: RestartPolicy, runtime: String,
        memory: i64, memory_swap: i64, nano_cpus: f64, shm_size: i64, ulimits: Vec<Ulimit>,
        devices: Vec<Device>, device_requests: Vec<DeviceRequest>, log_config: LogConfig,
        mounts: Vec<MountRequest>, tmpfs: Strings,
    }
    struct Binding { host_ip: String, host_port: String }
    #[derive(serde::Serialize)]
    struct RestartPolicy { name: String, maximum_retry_count: i64 }
    struct Ulimit { name: String, soft: i64, hard: i64 }
    struct Device { path_on_host: String, path_in_container: String, cgroup_permissions: String }
    struct DeviceRequest {
        driver: String, count: i64, device_ids: Vec<String>, capabilities: Vec<Vec<String>>,
    }
    struct LogConfig { driver as "Type": String, config: Option<Strings> }

    struct Mount {
        kind as "Type": String, name: String, source: String, destination: String, rw: bool,
        propagation: String,
    }
    struct MountRequest { target: String, volume_options: Options, tmpfs_options: Options }
    struct Options { subpath: Value, no_copy: Value, size_bytes: Value, mode: Value }
    struct Volumes { volumes: Vec<Volume> }
    struct Volume {
        name: String, driver: String, mountpoint: String, labels: Strings, options: Strings,
    }

    struct NetworkSettings {
        networks: BTreeMap<String, Endpoint>, ports: BTreeMap<String, Option<Vec<Binding>>>,
    }
    struct Endpoint { aliases: Vec<String>, ipam_config: Addresses, mac_address: String }
    struct Addresses { ipv4_address: String, ipv6_address: String }
    struct Network {
        name: String, driver: String, internal: bool, enable_ipv6: bool, options: Strings,
        ipam: Ipam,
        #[serde(skip)] json: Value,
    }
    struct Ipam { config: Vec<Pool> }
    struct Pool { subnet: String, gateway: String, ip_range: String, auxiliary_addresses: Strings }

    /// A container in their list, or a layer in the history of an image.
    struct Listed { id: String, size: i64, labels: Strings }
    struct Info { security_options: Vec<String>, docker_root_dir: String }
    struct Change { path: String, kind: u64 }
    struct Top { titles: Vec<String>, processes: Vec<Vec<String>> }
    struct PathStat { link_target: String }
    struct Rejection { message: Option<String> }
}
