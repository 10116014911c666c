//! Reloads the configuration of a running agent, on SIGHUP and `PUT /v1/agent/reload`.
//!
//! Everything that can fail is loaded before anything is applied, so that an invalid file leaves
//! the running configuration whole.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use stead_client::ClientEndpoint;
use stead_cluster::pki::reload::Reloading;
use stead_cluster::pki::tls::Tls;
use stead_config::{Config, Options, ShutdownDrain};
use stead_http::ReloadReport;
use stead_routes::extensions::{ExtendedSettings, SettingsExtensions};
use stead_sys::tasks::blocking;
use tokio::sync::{Notify, watch};
use tokio_rustls::TlsAcceptor;

use super::cluster::Cluster;
use super::{logging, run};

/// Settings and blocks that every reload applies.
const RELOADED: [&str; 12] = [
    "client.drain_on_shutdown",
    "client.meta",
    "enable_syslog",
    "ingress",
    "leave_on_interrupt",
    "leave_on_terminate",
    "log_file",
    "log_level",
    "log_rotate_bytes",
    "log_rotate_duration",
    "log_rotate_max_files",
    "syslog_facility",
];

/// Settings that a reload applies unless the listeners or the source of the certificates change.
const RELOADED_TLS: [&str; 5] = [
    "tls.ca_file",
    "tls.cert_file",
    "tls.key_file",
    "tls.tls_min_version",
    "tls.verify_https_client",
];

type Files = Vec<(String, String)>;

/// The blocks that also change with the contents of the files that they name.
const TLS_OPTIONS: &str = "ingress.tls_options";

/// The parts of an agent that a reload changes.
#[derive(Debug)]
pub(crate) struct Reloader {
    pub(super) node: Option<ClientEndpoint>,
    /// The `ingress` block. Every reload notifies the receivers.
    pub(super) ingress: watch::Sender<Arc<ExtendedSettings>>,
    /// Requests a restart of the agent in its process.
    pub(super) restart: Notify,
    https: Option<Arc<Reloading<TlsAcceptor>>>,
    /// RPC's TLS, and whether the built-in CA issues its certificate.
    rpc: Option<(Tls, bool)>,
    /// Held during a reload. `None` if another program embeds the agent.
    source: Mutex<Option<Source>>,
    /// Never held across I/O.
    current: Mutex<Current>,
}

#[derive(Debug)]
struct Source {
    options: Options,
    data_dir: PathBuf,
    log_json: bool,
    started_with: Files,
    last_loaded: Files,
}

/// Reloaded settings that other parts read when they need them.
#[derive(Debug, Clone)]
pub(super) struct Current {
    pub log_level: String,
    pub drain: Option<ShutdownDrain>,
}

impl Current {
    fn of(config: &Config) -> Self {
        Self { log_level: config.log_level.clone(), drain: config.process.drain.clone() }
    }
}

/// Returns whether the setting `name` is one of `paths`, or in such a block.
fn is_among(name: &str, paths: &[&str]) -> bool {
    let mut rests = paths.iter().filter_map(|path| name.strip_prefix(*path));
    rests.any(|rest| rest.is_empty() || rest.starts_with('.'))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Reloader {
    pub(super) fn new(
        config: &Config,
        extensions: SettingsExtensions,
        node: Option<ClientEndpoint>,
        https: Option<Arc<Reloading<TlsAcceptor>>>,
        cluster: Option<&Cluster>,
    ) -> Arc<Self> {
        let rpc = cluster.map(Cluster::tls).zip(config.tls.as_ref().map(|files| files.is_own));
        let current = Mutex::new(Current::of(config));
        let ingress = watch::Sender::new(Arc::new(ExtendedSettings {
            base: config.ingress.clone(),
            extensions,
        }));
        Arc::new(Self {
            node,
            ingress,
            restart: Notify::new(),
            https,
            rpc,
            source: Mutex::new(None),
            current,
        })
    }

    /// Enables reloads of an agent that has started with `options` and `files`.
    pub(super) fn enable(&self, config: &Config, options: &Options, files: Files) {
        *lock(&self.source) = Some(Source {
            options: options.clone(),
            data_dir: config.data_dir.clone(),
            log_json: config.log_json,
            started_with: files.clone(),
            last_loaded: files,
        });
    }

    /// Returns the options, the data directory, and the current files other than `replaced`. Fails
    /// if a restart would apply an edit of the operator's that no agent has started with.
    pub(super) fn restartable(&self, replaced: &str) -> anyhow::Result<(Options, PathBuf, Files)> {
        let source = lock(&self.source);
        let Some(source) = source.as_ref() else { anyhow::bail!("the agent has not started yet") };
        let mut files = stead_config::read::read(&source.options.config)?;
        files.retain(|(name, _)| !name.ends_with(replaced));
        let mut changed = stead_config::changed_settings(&source.started_with, &files)?;
        changed.retain(|name| !is_among(name, &RELOADED) && !is_among(name, &RELOADED_TLS));
        anyhow::ensure!(
            changed.is_empty(),
            "the configuration has other changes that wait for a restart ({}); hint: restart the \
             agent first",
            changed.join(", ")
        );
        Ok((source.options.clone(), source.data_dir.clone(), files))
    }

    pub(super) fn current(&self) -> Current {
        lock(&self.current).clone()
    }

    /// Reloads and logs the result. The error is a message for the operator.
    pub(super) async fn reload(self: Arc<Self>) -> Result<ReloadReport, String> {
        let result = blocking(move || Ok(self.apply())).await;
        let report = result.unwrap_or_else(|error| Err(error.into())).map_err(|error| {
            let error = format!("{error:#}");
            tracing::error!(%error, "failed to reload the configuration; keeping the running one");
            format!("failed to reload the configuration: {error}")
        })?;
        for warning in &report.warnings {
            tracing::warn!("{warning}");
        }
        tracing::info!(changed = report.reloaded.join(","), "reloaded the configuration");
        if !report.restart_required.is_empty() {
            let settings = report.restart_required.join(",");
            tracing::warn!(settings, "changed settings take effect when the agent restarts");
        }
        Ok(report)
    }

    fn apply(&self) -> anyhow::Result<ReloadReport> {
        let mut source = lock(&self.source);
        let Some(source) = source.as_mut() else { anyhow::bail!("the agent has not started yet") };
        if let Some(node) = &self.node {
            node.reload_volume_plugins();
        }
        let files = stead_config::read::read(&source.options.config)?;
        let mut config = run::resolve_config_in(&files, &source.options, source.data_dir.clone())?;
        let mut extensions = stead_config::ingress_extensions(&files, &config.ingress)?;
        stead_driver::hide_from_tasks(stead_config::private_paths(
            &files,
            &source.options,
            &config,
        ));
        let problems = run::load_tls_files(&mut extensions);
        let has_new_files = !problems.is_empty()
            || extensions.tls_options != self.ingress.borrow().extensions.tls_options;
        config.warnings.extend(problems);
        let mut reloaded = stead_config::changed_settings(&source.last_loaded, &files)?;
        if has_new_files && !reloaded.iter().any(|name| is_among(name, &[TLS_OPTIONS])) {
            reloaded.push(TLS_OPTIONS.to_owned());
        }
        let mut restart_required = stead_config::changed_settings(&source.started_with, &files)?;
        let has_tls = self.replace_certificates(&config)?;
        config.log_json = source.log_json;
        let output_warnings = logging::reload(&config);
        config.warnings.extend(output_warnings);
        if let Some((node, role)) = self.node.as_ref().zip(config.client.as_ref()) {
            node.set_configured_meta(role.node.meta.clone());
        }
        *lock(&self.current) = Current::of(&config);
        self.ingress.send_replace(Arc::new(ExtendedSettings { base: config.ingress, extensions }));
        source.last_loaded = files;
        let is_reloaded =
            |name: &String| is_among(name, &RELOADED) || (has_tls && is_among(name, &RELOADED_TLS));
        reloaded.retain(is_reloaded);
        restart_required.retain(|name| !is_reloaded(name));
        Ok(ReloadReport { reloaded, restart_required, warnings: config.warnings })
    }

    /// Switches to the configured certificates. Returns `false`, and changes nothing, if TLS is
    /// used differently than at startup.
    fn replace_certificates(&self, config: &Config) -> anyhow::Result<bool> {
        let https = super::https::acceptor(config)?;
        let supplied = config.tls.as_ref().filter(|files| !files.is_own);
        let rpc = supplied.map(|files| Tls::load(files, &config.region, config.server.is_some()));
        let rpc = rpc.transpose()?;
        let was_own = self.rpc.as_ref().map(|(_, is_own)| *is_own);
        if self.https.is_some() != https.is_some()
            || was_own != config.tls.as_ref().map(|files| files.is_own)
        {
            return Ok(false);
        }
        if let Some((running, loaded)) = self.https.as_ref().zip(https) {
            running.replace(&loaded);
        }
        if let Some(((running, _), loaded)) = self.rpc.as_ref().zip(rpc) {
            running.replace(&loaded);
        }
        Ok(true)
    }
}
