//! Agent configuration: resolves files and flags into a validated [`Config`].
//!
//! Files use Nomad's blocks, in HCL or JSON (detected from the content). Later files override
//! earlier ones setting by setting, and flags override files. An unknown setting is an error with
//! its location; a known but unimplemented one is a warning. Only `read`, which loads the files,
//! `last_config` and `admin_socket` do I/O.
//!
//! Pure: no I/O, clock or randomness.

mod address_template;
mod addresses;
pub mod admin_socket;
pub mod autoscaler;
mod block;
mod changes;
pub mod client;
mod cni;
mod consul;
mod devices;
pub mod error;
mod extensions;
#[doc(hidden)]
pub mod flat;
mod hcl1_compat;
pub mod host_volumes;
mod ingress;
mod ingress_acme;
mod ingress_extensions;
mod ingress_front;
mod ingress_middlewares;
mod ingress_services;
mod ingress_tls;
mod ingress_udp;
#[doc(hidden)]
pub mod last_config;
mod legacy;
mod lenient;
pub mod machine;
pub mod mesh;
mod options;
mod plugin;
mod plugin_settings;
mod ports;
mod private_paths;
mod process;
pub mod read;
mod registries;
#[doc(hidden)]
pub mod safe_defaults;
mod schema;
mod search;
pub mod server;
mod settings;
#[doc(hidden)]
pub mod shared;
mod syntax;
mod task_limits;
mod template;
mod ui;
mod vault;

#[cfg(test)]
mod documented;
#[cfg(test)]
mod nomad_files;
#[cfg(test)]
mod tests;

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

pub use changes::changed_settings;
pub use client::ClientRole;
pub use error::ConfigError;
pub use extensions::Extensions;
pub use ingress_extensions::{ingress_extensions, route_settings};
pub use options::Options;
pub use private_paths::private_paths;
pub use process::ProcessConfig;
pub use process::{LogFileConfig, ShutdownDrain};
pub use server::ServerRole;
use settings::Settings;
use stead_api::acl::TokenTtlBounds;
use stead_client::ClientConfig;
use stead_client::volume::host::HostVolumeSettings;
use stead_http::{Acl, Telemetry};
use stead_network::NetworkConfig;
use stead_template::InterfaceAddress;
pub use syntax::SourceLocation;
pub use ui::UiConfig;
pub use vault::VaultConfig;

pub use stead_cluster::federation::ReplicationConfig;
pub use stead_cluster::pki::tls::TlsFiles;

/// Default data directory.
pub const DATA_DIR: &str = "/var/lib/stead";
/// Default port of the HTTP API.
pub const HTTP_PORT: u16 = 4646;

const UPGRADED_WARNING: &str = "this data directory keeps the defaults of stead 0.1.0, under which \
    every port of every job answers on the public address; hint: set `safe_defaults = true` in the \
    agent configuration, after reading docs/guides/upgrade.md";

/// Resolved configuration of an agent.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct Config {
    /// Region name.
    pub region: String,
    /// Datacenter name.
    pub datacenter: String,
    /// Node name. Defaults to the hostname.
    pub name: String,
    /// Data directory, as an absolute path.
    pub data_dir: PathBuf,
    /// Whether the data directory is temporary and is removed on shutdown.
    pub ephemeral: bool,
    /// Bind addresses of the HTTP API. Never empty.
    pub http_bind: Vec<IpAddr>,
    /// Port of the HTTP API; 0 selects a free port.
    pub http_port: u16,
    /// Advertised `host:port` of the HTTP API.
    pub http_advertise: String,
    /// Advertised `host:port` of the RPC listener.
    pub rpc_advertise: String,
    /// Bind address of the RPC listener.
    pub rpc_bind: IpAddr,
    /// Port of the RPC listener.
    pub rpc_port: u16,
    /// Certificates for mutual TLS between agents. `None` disables RPC with other agents.
    pub tls: Option<TlsFiles>,
    /// ACL settings, if ACLs are enabled.
    pub acl: Option<Acl>,
    /// Settings of the replication between regions.
    pub replication: ReplicationConfig,
    /// TLS files of the HTTP API, if HTTPS is enabled.
    pub https: Option<HttpsFiles>,
    /// Join token that is exchanged for the agent's first certificate.
    pub join_token: Option<String>,
    /// Settings of the web UI.
    pub ui: UiConfig,
    /// The `ingress` block.
    pub ingress: stead_routes::Settings,
    /// The `autoscaler` block.
    pub autoscaler: autoscaler::AutoscalerConfig,
    /// The `mesh` block.
    pub mesh: mesh::MeshConfig,
    /// The `consul` block.
    pub consul: stead_consul::ConsulConfig,
    /// The `vault` block.
    pub vault: VaultConfig,
    /// Selection of the published metrics.
    pub telemetry: Telemetry,
    /// Whether other hosts can read the metrics without a token.
    pub has_public_metrics: bool,
    /// Log level: `trace`, `debug`, `info`, `warn`, `error` or `off`.
    pub log_level: String,
    /// Whether logs are written as JSON.
    pub log_json: bool,
    /// Settings of fuzzy search.
    pub search: stead_http::SearchLimits,
    /// Log outputs, options of the HTTP listeners, and the drain on shutdown.
    pub process: ProcessConfig,
    /// Number of versions retained per job while this agent is the leader.
    pub tracked_versions: usize,
    /// Server settings, if the agent runs a server.
    pub server: Option<ServerRole>,
    /// Client settings, if the agent runs a client.
    pub client: Option<ClientRole>,
    /// Whether the safe defaults apply, or the more permissive ones of 0.1.0.
    pub safe_defaults: bool,
    /// Warnings to print at startup.
    pub warnings: Vec<String>,
}

impl Config {
    /// Returns the advertised URL of the HTTP API.
    pub fn http_url(&self) -> String {
        let scheme = if self.https.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.http_advertise)
    }
}

/// PEM files for the HTTPS API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpsFiles {
    /// Server certificate.
    pub cert: PathBuf,
    /// Private key of the certificate.
    pub key: PathBuf,
    /// CA that client certificates must chain to. `None` disables client verification.
    pub clients: Option<PathBuf>,
}

/// Host properties that defaults depend on.
#[derive(Debug)]
pub struct HostFacts {
    /// Hostname, which is the default node name.
    pub hostname: String,
    /// Temporary data directory for `-dev`.
    pub temporary: PathBuf,
    /// Environment of the agent process.
    pub environment: BTreeMap<String, String>,
    /// Whether the agent runs as root and can therefore create networks.
    pub is_root: bool,
    /// Interface addresses. Lazy, because listing them takes milliseconds on a host with many
    /// containers and few configurations need them.
    pub addresses: LazyCell<Vec<InterfaceAddress>>,
    /// Returns whether the given data directory holds a persisted server list.
    pub knows_servers: fn(&Path) -> bool,
}

/// Merges `files` (name and content, in order of precedence) and `options`, and validates the
/// result. The ingress is disabled if it is safe only with [`ingress_extensions()`].
pub fn resolve(
    files: &[(String, String)],
    options: &Options,
    host_facts: &HostFacts,
) -> Result<Config, ConfigError> {
    let mut config = resolve_with_history(files, options, host_facts, |_| false, |_| Vec::new())?;
    if config.ingress.enabled && ingress_extensions(files, &config.ingress)?.restricts_access() {
        config.ingress.enabled = false;
        let text = "the ingress is off, because `Config` cannot hold its access restrictions; hint: \
                    use `resolve_with_history`, `ingress_extensions` and `build_extended`";
        config.warnings.push(text.to_owned());
    }
    Ok(config)
}

/// Like [`resolve`], but a data directory for which `is_upgraded` returns true keeps the defaults
/// of 0.1.0, and an address template that matches nothing on the host is tried
/// on the `last_used` addresses of the data directory. The caller must apply [`ingress_extensions()`].
pub fn resolve_with_history(
    files: &[(String, String)],
    options: &Options,
    host_facts: &HostFacts,
    is_upgraded: fn(&Path) -> bool,
    last_used: fn(&Path) -> Vec<InterfaceAddress>,
) -> Result<Config, ConfigError> {
    let settings = changes::merge(files)?;
    ConfigResolver { settings, options, host_facts, is_upgraded, last_used }.config()
}

struct ConfigResolver<'a> {
    settings: Settings,
    options: &'a Options,
    host_facts: &'a HostFacts,
    is_upgraded: fn(&Path) -> bool,
    last_used: fn(&Path) -> Vec<InterfaceAddress>,
}

impl ConfigResolver<'_> {
    fn config(mut self) -> Result<Config, ConfigError> {
        let (s, o) = (&self.settings, self.options);
        let configured_dir = o.data_dir.clone().or_else(|| s.text("data_dir").map(PathBuf::from));
        let ephemeral = o.dev && configured_dir.is_none();
        let data_dir = self.data_dir(configured_dir)?;
        let bind = self.address("bind_addr", o.bind.as_ref())?;
        let bind = bind.unwrap_or_else(|| "127.0.0.1".to_owned());
        let http_bind = self.addresses("addresses.http", &bind)?;
        let rpc_bind = self.addresses("addresses.rpc", &bind)?[0];
        let http_port = s.number_or("ports.http", HTTP_PORT)?;
        let rpc_port = s.number_or("ports.rpc", 4647)?;
        let datacenter = s.text_or(o.datacenter.as_ref(), "datacenter", "dc1");
        if datacenter.is_empty() || datacenter.contains(['*', '\0']) {
            return Err(s.invalid("datacenter", "expected a non-empty name without `*`"));
        }
        let mut warnings = s.warnings.clone();
        let acl = self.acl()?;
        if acl.is_none() {
            self.check_binds(&http_bind, &mut warnings)?;
        }
        let mut config = Config {
            region: s.text_or(o.region.as_ref(), "region", "global"),
            datacenter,
            name: s.text_or(o.node.as_ref(), "name", &self.host_facts.hostname),
            ephemeral,
            http_advertise: self.advertise("advertise.http", http_bind[0], http_port)?,
            rpc_advertise: self.advertise("advertise.rpc", rpc_bind, rpc_port)?,
            http_bind,
            http_port,
            rpc_bind,
            rpc_port,
            telemetry: self.telemetry()?,
            has_public_metrics: false,
            log_level: process::log_level(s, o)?,
            process: ProcessConfig::default(),
            tracked_versions: stead_state::version_limit::VersionLimit::DEFAULT,
            log_json: o.log_json || s.flag("log_json").unwrap_or(false),
            acl,
            replication: server::replication(s),
            tls: self.tls(&data_dir)?,
            https: self.https()?,
            join_token: o.join_token.clone(),
            ui: UiConfig::resolve(s, &mut warnings),
            ingress: ingress::resolve(s)?,
            autoscaler: autoscaler::resolve(s)?,
            mesh: mesh::resolve(s)?,
            consul: consul::resolve(s, &self.host_facts.environment, &mut warnings),
            search: search::resolve(s, &mut warnings),
            vault: vault::resolve(s, &mut warnings),
            server: None,
            client: None,
            safe_defaults: self.safe_defaults(&data_dir, &mut warnings),
            data_dir,
            warnings,
        };
        config.ingress.enabled = s.flag("ingress.enabled").unwrap_or(config.safe_defaults);
        config.ingress.acme = ingress_acme::resolve(s, o.dev)?;
        ingress_extensions::resolve(s, &config.ingress)?;
        config.warnings.extend(ingress_front::warnings(s));
        self.resolve_public_metrics(&mut config);
        if config.safe_defaults {
            legacy::translate(&mut self.settings);
        }
        self.add_roles(&mut config)?;
        config.warnings.extend(consul::dns_warning(&self.settings, &config));
        lenient::resolve(&mut config, &self.settings, self.options);
        Ok(config)
    }

    /// Returns the configured data directory or its default. Fails if the path is relative.
    fn data_dir(&self, configured: Option<PathBuf>) -> Result<PathBuf, ConfigError> {
        let data_dir = match configured {
            Some(dir) => dir,
            None if self.options.dev => self.host_facts.temporary.clone(),
            None => PathBuf::from(DATA_DIR),
        };
        if let Some(dir) = self.options.data_dir.as_ref().filter(|dir| !dir.is_absolute()) {
            let text = format!("invalid -data-dir {}: expected an absolute path", dir.display());
            return Err(ConfigError::Settled(text));
        }
        self.settings.reject(!data_dir.is_absolute(), "data_dir", "expected an absolute path")?;
        Ok(data_dir)
    }

    /// Resolves `safe_defaults`. Warns if it is off only because the data directory is upgraded.
    fn safe_defaults(&self, data_dir: &Path, warnings: &mut Vec<String>) -> bool {
        self.settings.flag("safe_defaults").unwrap_or_else(|| {
            let is_upgraded = (self.is_upgraded)(data_dir);
            warnings.extend(is_upgraded.then(|| UPGRADED_WARNING.to_owned()));
            !is_upgraded
        })
    }

    /// Resolves `telemetry.public_metrics`. Warns if other hosts can read the metrics only because
    /// `safe_defaults` is off.
    fn resolve_public_metrics(&self, config: &mut Config) {
        let explicit = self.settings.flag("telemetry.public_metrics");
        config.has_public_metrics = explicit.unwrap_or(!config.safe_defaults);
        let is_reachable = config.http_bind.iter().any(|address| !address.is_loopback());
        if explicit.is_none() && config.has_public_metrics && is_reachable && config.acl.is_some() {
            let text = "other hosts can read /v1/metrics without a token; hint: set \
                `safe_defaults = true`, or `telemetry { public_metrics = true }` to keep this";
            config.warnings.push(text.to_owned());
        }
    }

    fn add_roles(&self, config: &mut Config) -> Result<(), ConfigError> {
        let (s, o) = (&self.settings, self.options);
        let (is_server, mut is_client) = self.roles();
        if o.dev && is_server && !is_client && config.safe_defaults {
            let text = "-dev always runs a client; hint: start the agent without -dev";
            config.warnings.push(s.invalid("client.enabled", text).to_string());
            is_client = true;
        }
        if !is_server && !is_client {
            let text = "neither server nor client is enabled\nhint: add `server { enabled = true }`, `client { enabled = true }` or both";
            return Err(s.conflict(&["server.enabled", "client.enabled"], text));
        }
        if is_client {
            let mut client = ClientRole::resolve(self.node(config), s, o)?;
            config.warnings.extend(ports::resolve(
                &mut client,
                s,
                &config.rpc_advertise,
                self.host_facts,
            )?);
            let environment = &self.host_facts.environment;
            config.warnings.extend(registries::ignore_proxy_variables(&mut client, environment));
            let has_known_servers = || (self.host_facts.knows_servers)(&config.data_dir);
            if !is_server && client.servers.is_empty() && !has_known_servers() {
                return Err(s.conflict(&["client.enabled"], &consul::missing_servers(s)));
            }
            if !is_server && config.tls.is_none() {
                return Err(s.conflict(&["tls.rpc"], "a client-only agent needs mutual TLS to connect to its servers\nhint: remove `tls { rpc = false }`",
                ));
            }
            config.warnings.extend(client::unknown_options(s));
            config.client = Some(client);
        }
        if is_server {
            let mut server = ServerRole::resolve(s, o)?;
            config.warnings.extend(server.ignore_join(s, o));
            server.check(s, config)?;
            let routable_addr = config.rpc_advertise.parse::<std::net::SocketAddr>();
            let is_standalone = server.bootstrap_expect == 1 && server.join.is_empty();
            if !is_standalone
                && config.rpc_bind.is_unspecified()
                && routable_addr.is_ok_and(|address| address.ip().is_loopback())
            {
                // Peers would persist the loopback address and dial themselves.
                return Err(s.invalid(
                    "advertise.rpc",
                    "this host has no routable address to advertise yet",
                ));
            }
            config.warnings.extend(server.warnings(is_client || config.tls.is_some()));
            if server::raft_multiplier(s).is_err() {
                let text = "`server.raft_multiplier` is ignored: expected a number from 1 to 10";
                config.warnings.push(text.to_owned());
            }
            config.server = Some(server);
        }
        Ok(())
    }

    /// Returns the part of the client configuration that derives from agent-wide settings.
    fn node(&self, config: &Config) -> ClientConfig {
        let (s, o) = (&self.settings, self.options);
        let dir = |flag: &Option<PathBuf>, path: &str, name: &str| {
            let explicit = flag.clone().or_else(|| s.text(path).map(PathBuf::from));
            explicit.unwrap_or_else(|| config.data_dir.join(name))
        };
        let network = || NetworkConfig::new(client::runtime_dir(&config.data_dir));
        ClientConfig {
            name: config.name.clone(),
            region: config.region.clone(),
            datacenter: config.datacenter.clone(),
            http_addr: config.http_advertise.clone(),
            host_env: self.host_facts.environment.clone(),
            safe_defaults: config.safe_defaults,
            consul: config.consul.clone(),
            vault: config.vault.node.clone(),
            has_local_server: self.roles().0,
            network: self.host_facts.is_root.then(network),
            dynamic_volumes: HostVolumeSettings::in_dir(&config.data_dir),
            ..ClientConfig::new(
                dir(&o.state_dir, "client.state_dir", "client"),
                dir(&o.alloc_dir, "client.alloc_dir", "alloc"),
            )
        }
    }

    /// Resolves the files for mutual TLS. As in Nomad, `tls { rpc = true }` takes three files; if
    /// none is set, stead generates them.
    fn tls(&self, data_dir: &Path) -> Result<Option<TlsFiles>, ConfigError> {
        let s = &self.settings;
        // A client-only agent connects to remote servers, which require a certificate.
        let (is_server, _) = self.roles();
        if !s.flag("tls.rpc").unwrap_or(!is_server || !self.options.join.is_empty()) {
            return Ok(None);
        }
        let is_set = |file: &str| s.text(&format!("tls.{file}")).is_some();
        // A certificate without a CA is meant for the HTTPS API only.
        let is_for_agents = is_set("cert_file") || is_set("key_file");
        if !is_set("ca_file") && (s.flag("tls.http") == Some(true) || !is_for_agents) {
            return Ok(Some(TlsFiles::own(&data_dir.join("tls"))));
        }
        let file = |path| s.file_for("tls.rpc", path);
        let (ca, cert) = (file("tls.ca_file")?, file("tls.cert_file")?);
        Ok(Some(TlsFiles { ca, cert, key: file("tls.key_file")?, is_own: false }))
    }

    /// Resolves `tls { http = true }`. As in Nomad, HTTPS uses the same files as RPC.
    fn https(&self) -> Result<Option<HttpsFiles>, ConfigError> {
        let s = &self.settings;
        if s.flag("tls.http") != Some(true) {
            return Ok(None);
        }
        let file = |path| s.file_for("tls.http", path);
        let verifies_clients = s.flag("tls.verify_https_client") == Some(true);
        let clients = verifies_clients.then(|| file("tls.ca_file")).transpose()?;
        Ok(Some(HttpsFiles { cert: file("tls.cert_file")?, key: file("tls.key_file")?, clients }))
    }

    /// Returns whether the server and the client are enabled. If neither is configured both are,
    /// because a single host is the common case.
    fn roles(&self) -> (bool, bool) {
        let (s, o) = (&self.settings, self.options);
        let server = s.flag("server.enabled").or_else(|| o.server.then_some(true));
        let client = s.flag("client.enabled").or_else(|| o.client.then_some(true));
        match (server, client) {
            (None, None) => (true, true),
            _ if o.dev => (server.unwrap_or(true), client.unwrap_or(true)),
            (server, client) => (server.unwrap_or(false), client.unwrap_or(false)),
        }
    }

    /// Resolves the `telemetry` block. Unlike in Nomad, all metrics are published by default,
    /// because they are collected only when scraped.
    fn telemetry(&self) -> Result<Telemetry, ConfigError> {
        let (s, filter) = (&self.settings, "telemetry.prefix_filter");
        let is_set = |path: &str, default: bool| s.flag(path).unwrap_or(default);
        let mut filters = Vec::new();
        let publishes = [
            ("telemetry.publish_node_metrics", "nomad.client.host"),
            ("telemetry.publish_allocation_metrics", "nomad.client.allocs"),
        ];
        let hidden = publishes.iter().filter(|(path, _)| !is_set(path, true));
        filters.extend(hidden.map(|(_, prefix)| ((*prefix).to_owned(), false)));
        for rule in s.list(filter) {
            let allowed = rule.strip_prefix('+').map(|prefix| (prefix.to_owned(), true));
            let named = allowed.or_else(|| Some((rule.strip_prefix('-')?.to_owned(), false)));
            let invalid = || {
                s.invalid(
                    filter,
                    &format!("invalid filter `{rule}`: starts with neither `+` nor `-`"),
                )
            };
            filters.push(named.ok_or_else(invalid)?);
        }
        let by_name = is_set("telemetry.use_node_name", false);
        let name = s.text_or(self.options.node.as_ref(), "name", &self.host_facts.hostname);
        let host = if by_name { name } else { self.host_facts.hostname.clone() };
        Ok(Telemetry {
            host: (!is_set("telemetry.disable_hostname", false)).then_some(host),
            has_prometheus: is_set("telemetry.prometheus_metrics", true),
            filters,
            tells_others: is_set("telemetry.filter_default", true),
        })
    }

    /// Resolves the ACL settings. ACLs are enabled by default, except with `-dev`.
    fn acl(&self) -> Result<Option<Acl>, ConfigError> {
        let (s, o) = (&self.settings, self.options);
        if !o.acl_enabled && !s.flag("acl.enabled").unwrap_or(!o.dev) {
            return Ok(None);
        }
        let default = TokenTtlBounds::default();
        let lifetime = TokenTtlBounds {
            min: s.duration("acl.token_min_expiration_ttl")?.unwrap_or(default.min),
            max: s.duration("acl.token_max_expiration_ttl")?.unwrap_or(default.max),
        };
        Ok(Some(Acl { lifetime }))
    }

    /// Rejects a non-loopback bind without ACLs, because API access is equivalent to root on the
    /// host. With `-dev` or `allow_open_http` it is only a warning.
    fn check_binds(&self, binds: &[IpAddr], warnings: &mut Vec<String>) -> Result<(), ConfigError> {
        let Some(exposed) = binds.iter().find(|ip| !ip.is_loopback()) else { return Ok(()) };
        let allowed =
            self.settings.text("client.options.allow_open_http").as_deref() == Some("true");
        if self.options.dev || allowed {
            warnings.push(format!(
                "the HTTP API listens on {exposed} without access control: any client that can \
                 connect has root access to this host"
            ));
            return Ok(());
        }
        Err(self.settings.conflict(&["addresses.http", "bind_addr", "acl.enabled"], &format!(
            "refusing to bind the HTTP API to {exposed} without access control: any client that can connect would have root access to this host\nhint: require tokens with\n  acl {{ enabled = true }}\nor use `bind_addr` for RPC only by adding\n  addresses {{ http = \"127.0.0.1\" }}"
        )))
    }
}
