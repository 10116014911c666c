//! Resolves the `client` block of the agent configuration. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use stead_api::size;
use stead_client::ClientConfig;
use stead_client::artifact::Limits;
use stead_client::config::{
    DnsConfig, DockerApiConfig, HostNetwork, HostVolume, Overrides, Reserved,
};
use stead_client::discovery::dns::Domain;
use stead_client::history;
use stead_image::{RegistryConfig, RegistrySources};
use stead_model::Nanos;
use stead_network::NetworkConfig;
use stead_network::ipam::Subnet4;
use stead_sys::address;
use stead_sys::http_client::HttpClientConfig;

use super::error::{ConfigError, Result};
use super::options::Options;
use super::plugin::Plugins;
use super::settings::Settings;

/// Resolved settings of the client.
#[derive(Debug, Clone)]
pub struct ClientRole {
    /// Node settings.
    pub node: ClientConfig,
    /// Task driver settings.
    pub drivers: stead_driver::Settings,
    /// Image registry settings.
    pub registry: RegistryConfig,
    /// Registry mirrors and the credential helper.
    pub registry_sources: RegistrySources,
    /// RPC addresses (`host:port`) of the servers to join. Empty if only the local server is used.
    pub servers: Vec<String>,
}

impl ClientRole {
    /// Completes `node`, which already holds the agent-wide settings.
    pub(super) fn resolve(node: ClientConfig, s: &Settings, options: &Options) -> Result<Self> {
        let o = options;
        let node_pool = s.text_or(o.node_pool.as_ref(), "client.node_pool", &node.node_pool);
        if node_pool == "all" {
            let text =
                "`all` is reserved for the union of all pools and cannot be assigned to a node";
            return Err(s.invalid("client.node_pool", text));
        }
        let (min_dynamic_port, max_dynamic_port) = dynamic_ports(s, &node)?;
        let cgroup_parent = s.text("client.cgroup_parent").unwrap_or(node.cgroup_parent);
        let interface = o.network_interface.as_ref();
        let plugins = Plugins::new(s, o.dev);
        let http_config = http_config(s);
        let node = ClientConfig {
            node_pool,
            node_class: s.text_or(o.node_class.as_ref(), "client.node_class", ""),
            meta: meta(s, o)?,
            network_interface: s.text_or(interface, "client.network_interface", ""),
            overrides: overrides(s)?,
            reserved: reserved(s)?,
            min_dynamic_port,
            max_dynamic_port,
            max_kill_timeout: s
                .duration("client.max_kill_timeout")?
                .unwrap_or(node.max_kill_timeout),
            // Normalize to an absolute path below the cgroup root.
            cgroup_parent: format!("/{}", cgroup_parent.trim_start_matches('/')),
            gc_max_allocs: s.number_or("client.gc_max_allocs", node.gc_max_allocs)?,
            network: node.network.map(|network| bridge(network, s, o.dev)).transpose()?,
            has_configured_subnet: s.text("client.bridge_network_subnet").is_some(),
            cni: super::cni::resolve(s)?,
            devices: super::devices::resolve(s)?,
            dns: dns(s)?,
            usage_history: usage_history(s)?,
            docker_api: docker_api(s),
            lists_unhealthy: s.flag("client.list_unhealthy_services").unwrap_or_default(),
            service_discovery: s
                .flag("client.nomad_service_discovery")
                .unwrap_or(node.service_discovery),
            gc_volumes_on_node_gc: s.flag("client.gc_volumes_on_node_gc") == Some(true),
            node_max_allocs: s.number_or("client.node_max_allocs", node.node_max_allocs)?,
            gc_disk_usage: s.number_or("client.gc_disk_usage_threshold", node.gc_disk_usage)?,
            allows_exec: s.flag("client.disable_remote_exec") != Some(true),
            denied_functions: s.list_or("client.template.function_denylist", node.denied_functions),
            host_networks: host_networks(s)?,
            host_volumes: host_volumes(s)?,
            shared_volumes: shared_volumes(s).collect(),
            dynamic_volumes: super::host_volumes::resolve(s, node.dynamic_volumes)?,
            host_env: host_env(s, node.host_env),
            artifacts: artifacts(s, node.artifacts)?,
            web: http_config.clone(),
            image_delay: plugins.image_delay(node.image_delay)?,
            ..node
        };
        let registry = RegistryConfig {
            insecure: s.list("client.insecure_registries"),
            docker_config: plugins.auth("config").map(PathBuf::from),
            way: http_config,
        };
        // The profile would stop containers that mount filesystems or write to `/sys`.
        let drivers = stead_driver::Settings {
            apparmor: node.safe_defaults,
            allow_runtimes: super::devices::allow_runtimes(s)?,
            safe_defaults: node.safe_defaults,
            ..plugins.drivers(node.safe_defaults)
        };
        let registry_sources = super::registries::sources(s, &plugins)?;
        Ok(Self { node, drivers, registry, registry_sources, servers: servers(s, o)? })
    }
}

fn dynamic_ports(s: &Settings, node: &ClientConfig) -> Result<(u16, u16)> {
    let min_dynamic_port = s.number_or("client.min_dynamic_port", node.min_dynamic_port)?;
    let max_dynamic_port = s.number_or("client.max_dynamic_port", node.max_dynamic_port)?;
    if min_dynamic_port == 0 || min_dynamic_port > max_dynamic_port {
        let text = "expected a port from 1 to max_dynamic_port";
        return Err(s.invalid("client.min_dynamic_port", text));
    }
    Ok((min_dynamic_port, max_dynamic_port))
}

/// Resolves the proxy and CA settings of pulls and downloads.
fn http_config(s: &Settings) -> HttpClientConfig {
    HttpClientConfig {
        ca_certificates: s
            .list("client.registry_ca_files")
            .into_iter()
            .map(PathBuf::from)
            .collect(),
        proxy: s.text("client.registry_proxy"),
        no_proxy: s.text("client.registry_no_proxy"),
    }
}

/// Resolves the `host_network` blocks, which select addresses for ports by interface or CIDR range.
fn host_networks(s: &Settings) -> Result<BTreeMap<String, HostNetwork>> {
    let mut networks = BTreeMap::new();
    for name in s.blocks("client.host_network") {
        let path = |key: &str| format!("client.host_network.{name}.{key}");
        let text = |key: &str| s.text(&path(key)).unwrap_or_default();
        let network = HostNetwork {
            cidr: text("cidr"),
            interface: text("interface"),
            reserved_ports: text("reserved_ports"),
        };
        if let Some(unrecognized) =
            network.cidr.split(',').map(str::trim).find(|range| !is_cidr(range))
        {
            let reason = format!(
                "invalid range `{unrecognized}`: expected CIDR notation such as 192.168.1.0/24"
            );
            return Err(s.invalid(&path("cidr"), &reason));
        }
        networks.insert(name, network);
    }
    Ok(networks)
}

/// Resolves the `host_volume` blocks, which expose host directories to jobs by name.
fn host_volumes(s: &Settings) -> Result<BTreeMap<String, HostVolume>> {
    let volume = |name: String| {
        let setting = |key: &str| format!("client.host_volume.{name}.{key}");
        let path = PathBuf::from(s.text(&setting("path")).unwrap_or_default());
        s.reject(!path.is_absolute(), &setting("path"), "expected an absolute path")?;
        let read_only = s.flag(&setting("read_only")).unwrap_or_default();
        Ok((name, HostVolume { path, read_only }))
    };
    s.blocks("client.host_volume").into_iter().map(volume).collect()
}

/// Returns the names of the host volumes that are marked as shared.
fn shared_volumes(s: &Settings) -> impl Iterator<Item = String> {
    let names = s.blocks("client.host_volume").into_iter();
    names.filter(move |name| s.flag(&format!("client.host_volume.{name}.shared")) == Some(true))
}

fn artifacts(s: &Settings, default: Limits) -> Result<Limits> {
    // As in Nomad, 0 means unlimited.
    let limit = |number: u64| if number == 0 { u64::MAX } else { number };
    let size = |path: &str, default: u64| {
        let Some(text) = s.text(path) else { return Ok(default) };
        let size = size::parse(&text).map(limit);
        size.ok_or_else(|| s.invalid(path, "expected a size such as 100GB"))
    };
    let read_timeout = s.duration("client.artifact.http_read_timeout")?;
    let files = s.number("client.artifact.decompression_file_count_limit")?;
    Ok(Limits {
        fetched: size("client.artifact.http_max_size", default.fetched)?,
        unpacked: size("client.artifact.decompression_size_limit", default.unpacked)?,
        files: files.map_or(default.files, limit),
        patience: match read_timeout.map(Nanos::to_std) {
            None => default.patience,
            Some(Duration::ZERO) => Duration::MAX,
            Some(read_timeout) => read_timeout,
        },
    })
}

fn is_cidr(text: &str) -> bool {
    let parsed = text.split_once('/').and_then(|(address, bits)| {
        Some((address.parse::<std::net::IpAddr>().ok()?, bits.parse::<u8>().ok()?))
    });
    text.is_empty() || parsed.is_some_and(|(ip, bits)| bits <= if ip.is_ipv4() { 32 } else { 128 })
}

/// Returns the agent's environment without the variables in `env.denylist`, for tasks to inherit.
fn host_env(s: &Settings, mut all: BTreeMap<String, String>) -> BTreeMap<String, String> {
    let denied = s.text("client.options.env.denylist").unwrap_or_default();
    let denied: Vec<&str> = denied.split(',').map(str::trim).collect();
    all.retain(|name, _| !denied.contains(&name.as_str()));
    all
}

/// Returns a warning for each client option and plugin setting that has no effect.
pub(super) fn unknown_options(s: &Settings) -> Vec<String> {
    const KNOWN: [&str; 7] = [
        "allow_open_http",
        "driver.allowlist",
        "driver.denylist",
        "driver.raw_exec.enable",
        "env.denylist",
        "user.checked_drivers",
        "user.denylist",
    ];
    let all = s.strings_below("client.options");
    let unrecognized = all.into_keys().filter(|name| !KNOWN.contains(&name.as_str()));
    let mut unrecognized: Vec<String> =
        unrecognized.map(|name| format!("`client.options.\"{name}\"` has no effect")).collect();
    unrecognized.extend(Plugins::new(s, false).unknown());
    unrecognized
}

fn meta(s: &Settings, options: &Options) -> Result<BTreeMap<String, String>> {
    let mut meta = s.strings_below("client.meta");
    meta.extend(crate::vault::paths(s)?);
    for pair in &options.meta {
        let Some((key, value)) = pair.split_once('=') else {
            return Err(ConfigError::Settled(format!("invalid -meta {pair}: expected key=value")));
        };
        meta.insert(key.to_owned(), value.to_owned());
    }
    Ok(meta)
}

fn overrides(s: &Settings) -> Result<Overrides> {
    let number = |path| s.number(path).map(Option::unwrap_or_default);
    Ok(Overrides {
        cpu_total_compute: number("client.cpu_total_compute")?,
        memory_total_mb: number("client.memory_total_mb")?,
        disk_total_mb: number("client.disk_total_mb")?,
        disk_free_mb: number("client.disk_free_mb")?,
    })
}

fn reserved(s: &Settings) -> Result<Reserved> {
    let number = |path| s.number(path).map(Option::unwrap_or_default);
    let ports = "client.reserved.reserved_ports";
    ranges(s, ports, u16::MAX)?;
    Ok(Reserved {
        cpu: number("client.reserved.cpu")?,
        cores: ranges(s, "client.reserved.cores", 4095)?.into_iter().flatten().collect(),
        memory: number("client.reserved.memory")?,
        disk: number("client.reserved.disk")?,
        ports: s.text(ports).unwrap_or_default(),
    })
}

/// Parses a list such as `22,8000-9000` into ranges of numbers up to `max`.
fn ranges(s: &Settings, path: &str, max: u16) -> Result<Vec<RangeInclusive<u16>>> {
    let text = s.text(path).unwrap_or_default();
    let range = |part| super::lenient::range::<u16>(part).filter(|it| *it.end() <= max);
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let parts = parts.map(|part| {
        let text = format!(
            "invalid range `{part}`: expected a number or range up to {max}, such as 3 or 0-1"
        );
        range(part).ok_or_else(|| s.invalid(path, &text))
    });
    parts.collect()
}

fn bridge(mut network: NetworkConfig, s: &Settings, is_dev: bool) -> Result<NetworkConfig> {
    if is_dev {
        // Use a separate bridge, because tasks of a stopped regular agent may still be on the
        // default one.
        (network.bridge, network.settings.subnet_v4) = ("stead-dev0".to_owned(), Subnet4::TRIAL);
    }
    if let Some(name) = s.text("client.bridge_network_name") {
        network.bridge = name;
    }
    if let Some(subnet) = subnet(s, "client.bridge_network_subnet")? {
        network.settings.subnet_v4 = subnet;
    }
    network.settings.subnet_v6 = subnet(s, "client.bridge_network_subnet_ipv6")?;
    Ok(network)
}

/// Resolves the `dns` block, a stead extension for service discovery over DNS.
fn dns(s: &Settings) -> Result<Option<DnsConfig>> {
    if s.flag("client.dns.enabled") == Some(false) {
        return Ok(None);
    }
    let domain = s.text("client.dns.domain").unwrap_or_else(|| "stead".to_owned());
    let domain = Domain::parse(&domain).ok_or_else(|| {
        s.invalid("client.dns.domain", "expected a domain such as `stead` or `home.arpa`")
    })?;
    Ok(Some(DnsConfig { domain, port: s.number_or("client.dns.port", 4653)? }))
}

fn docker_api(s: &Settings) -> Option<DockerApiConfig> {
    let node_wide_namespaces = s.list("client.docker_api.node_wide_namespaces");
    let is_enabled = s.flag("client.docker_api.enabled") == Some(true);
    is_enabled.then_some(DockerApiConfig { node_wide_namespaces })
}

fn usage_history(s: &Settings) -> Result<Option<Duration>> {
    const INTERVAL: &str = "client.usage_history.interval";
    let interval = s.duration(INTERVAL)?.map_or(history::DEFAULT_INTERVAL, Nanos::to_std);
    if interval.is_zero() || interval.subsec_nanos() > 0 || interval > history::MAX_INTERVAL {
        return Err(s.invalid(INTERVAL, "expected whole seconds from 1s to 5m"));
    }
    Ok(Some(interval).filter(|_| s.flag("client.usage_history.enabled") != Some(false)))
}

fn subnet<T: FromStr<Err: ToString>>(s: &Settings, path: &str) -> Result<Option<T>> {
    let parsed = s.text(path).map(|text| text.parse());
    parsed.transpose().map_err(|error: T::Err| s.invalid(path, &error.to_string()))
}

/// Returns the server addresses from files and flags.
fn servers(s: &Settings, options: &Options) -> Result<Vec<String>> {
    let mut servers = s.servers(&[
        "client.servers",
        "client.server_join.retry_join",
        "client.server_join.start_join",
    ])?;
    servers.extend(
        options.servers.iter().chain(&options.join).map(|server| address::server_rpc_addr(server)),
    );
    Ok(servers)
}

/// Returns the directory for state that must not survive a reboot. A custom data directory gets its
/// own, so that agents on one host do not interfere.
pub(super) fn runtime_dir(data_dir: &Path) -> PathBuf {
    use std::hash::{DefaultHasher, Hash as _, Hasher as _};
    if data_dir == Path::new(super::DATA_DIR) {
        return PathBuf::from("/run/stead");
    }
    let mut hasher = DefaultHasher::new();
    data_dir.hash(&mut hasher);
    PathBuf::from(format!("/run/stead-{:08x}", hasher.finish() & 0xffff_ffff))
}
