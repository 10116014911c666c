//! Agent lifecycle: resolves the configuration, starts the agent, handles signals and shuts down.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use stead_client::fingerprint;
use stead_client::volume::host::teardown;
use stead_config::last_config::{self, Fallback};
use stead_config::{Config, HostFacts, Options};
use stead_driver::become_subreaper;
use stead_routes::extensions::SettingsExtensions;
use stead_sys::tasks::{self, CancellationToken};
use stead_sys::{open_files, remove_tree};
use stead_template::InterfaceAddress;
use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::build::{self, ShutdownMode};
use super::cluster::SERVERS_FILE;
use super::data_check::{self, FileProblem};
use super::late_address::{self, LateAddresses};
use super::reload::Reloader;
use super::{
    data_disks, dev_cleanup, doctor, logging, machine, notify, safe_defaults, shutdown_drain,
};

#[doc(hidden)]
pub use crate::compat::agent_run::*;

/// Time each subsystem has to stop.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);
/// Minimum open file limit.
const MIN_OPEN_FILES: u64 = 1024;

/// Runs an agent until it receives a termination signal.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let files = stead_config::read::read(&options.config)?;
    let config = if options.end_tasks {
        config_for_end_tasks(&files, options)?
    } else {
        Some(resolve_config(&files, options)?)
    };
    let Some(mut config) = config else { return Ok(()) };
    // Only `-end-tasks` gets here with invalid files. It must not serve unprotected routes.
    let extensions = stead_config::ingress_extensions(&files, &config.ingress);
    config.ingress.enabled &= extensions.is_ok();
    let mut extensions = extensions.unwrap_or_default();
    config.warnings.extend(load_tls_files(&mut extensions));
    let extensions = stead_config::Extensions::new(&files, extensions);
    if !options.end_tasks && data_disks::wait(&config, options)? {
        return run(options);
    }
    logging::init(&config);
    stead_driver::hide_from_tasks(stead_config::private_paths(&files, options, &config));
    doctor::enable(options);
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    let limit = open_files::raise_limit().context("failed to raise the open file limit")?;
    // An agent that runs out of descriptors would mistake running tasks for dead ones.
    anyhow::ensure!(
        limit >= MIN_OPEN_FILES,
        "the open file limit is {limit}, but the agent needs at least {MIN_OPEN_FILES}; hint: \
         raise it with `ulimit -n`, or `LimitNOFILE` in the systemd unit"
    );
    // Must precede the first thread. The task of a crashed shim is reparented to this process.
    become_subreaper().context("failed to become a child subreaper")?;
    let ephemeral = config.ephemeral.then(|| config.data_dir.clone());
    let runtime = tasks::runtime().context("failed to start the async runtime")?;
    if ephemeral.as_ref().is_some_and(|dev_dir| {
        clean_up_dev_agents(dev_dir, options, &runtime) == CleanupOutcome::Interrupted
    }) {
        return Ok(());
    }
    let on_start = move |config: &Config, reloader: &Reloader| {
        if let Err(error) = last_config::save(&config.data_dir, options, &files) {
            tracing::debug!(%error, "failed to store a copy of the configuration");
        }
        reloader.enable(config, options, files);
    };
    let result = runtime.block_on(run_until_signal(
        config,
        extensions,
        options,
        options.end_tasks,
        on_start,
    ));
    let result = if options.end_tasks {
        result.context("failed to stop the tasks of this node (its agent must not be running)")
    } else {
        result
    };
    tasks::shut_down(runtime, SHUTDOWN_GRACE);
    if let Err(error) = stead_driver::service::release_helpers() {
        // systemd creates no scope during a host shutdown.
        tracing::debug!(%error, "failed to move the helper processes out of the service");
    }
    // The agent's own error takes precedence. An agent that failed to start may have created no
    // directory.
    result.and(ephemeral.map_or(Ok(()), |dir| {
        remove_dev_dir(&dir).with_context(|| format!("failed to remove {}", dir.display()))
    }))
}

/// Removes the temporary data directory of a `-dev` agent, with its volumes.
fn remove_dev_dir(dir: &Path) -> std::io::Result<()> {
    if let Some(warning) = teardown::deletion_warning(dir) {
        tracing::warn!("{warning}; hint: pass -data-dir to keep them");
    }
    teardown::unmount_all(dir)?;
    remove_tree::remove(dir)
}

/// Result of cleaning up after killed `-dev` agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CleanupOutcome {
    /// Everything was removed, or the failures were logged.
    Done,
    /// A termination signal arrived during the cleanup.
    Interrupted,
}

/// Stops the tasks and removes the directories of killed `-dev` agents.
fn clean_up_dev_agents(dev_dir: &Path, options: &Options, runtime: &Runtime) -> CleanupOutcome {
    for dir in dev_cleanup::abandoned_dirs(dev_dir) {
        tracing::info!(dir = %dir.display(), "stopping the tasks of a killed -dev agent");
        let dev_options = Options { data_dir: Some(dir.clone()), ..options.clone() };
        let stopped = load_config(&dev_options).and_then(|config| {
            // Use ephemeral ports, so that early API requests do not reach the cleanup agent.
            let mut config = Config { http_port: 0, rpc_port: 0, ..config };
            config.ingress.enabled = false;
            let extensions = stead_config::Extensions::default();
            runtime.block_on(run_until_signal(config, extensions, &dev_options, true, |_, _| ()))
        });
        match stopped.and_then(|()| Ok(remove_dev_dir(&dir)?)) {
            Err(error) if error.is::<Interrupted>() => return CleanupOutcome::Interrupted,
            Err(error) => {
                tracing::warn!(error = %format!("{error:#}"), "failed to clean up after a killed -dev agent");
            }
            Ok(()) => {}
        }
    }
    CleanupOutcome::Done
}

/// A termination signal arrived while tasks were being stopped.
#[derive(Debug, thiserror::Error)]
#[error("interrupted before all tasks stopped; hint: run the command again")]
struct Interrupted;

/// Summary of a valid configuration.
#[derive(Debug, Clone)]
pub struct ConfigReport {
    /// Warnings for the operator.
    pub warnings: Vec<String>,
    /// Problems that would prevent startup on this host, but not necessarily on another.
    pub obstacles: Vec<String>,
    /// HTTP port and RPC port.
    pub ports: [u16; 2],
    /// Data directory.
    pub data_dir: PathBuf,
}

/// Validates the configuration without starting an agent.
pub fn check(options: &Options) -> anyhow::Result<ConfigReport> {
    let files = stead_config::read::read(&options.config)?;
    let config = resolve_config(&files, options)?;
    // `systemctl reload` runs this check, and shows only a failure.
    let problems = load_tls_files(&mut stead_config::ingress_extensions(&files, &config.ingress)?);
    anyhow::ensure!(problems.is_empty(), "{}", problems.join("\n"));
    check_config(&config)
}

/// Reads the ingress's CAs and revocation lists, and returns their problems.
pub(super) fn load_tls_files(extensions: &mut SettingsExtensions) -> Vec<String> {
    stead_config::read::tls_files(extensions);
    stead_proxy::tls_problems(&extensions.tls_options)
}

/// Checks a resolved configuration against this host.
pub(crate) fn check_config(config: &Config) -> anyhow::Result<ConfigReport> {
    build::check_certificates(config)?;
    Ok(ConfigReport {
        warnings: config.warnings.iter().cloned().chain(host_warnings(config)).collect(),
        obstacles: unavailable_addresses(config),
        ports: [config.http_port, config.rpc_port],
        data_dir: config.data_dir.clone(),
    })
}

/// Returns the bind addresses that this host does not have.
fn missing_addresses(config: &Config) -> impl Iterator<Item = IpAddr> + use<> {
    let wanted: BTreeSet<IpAddr> =
        config.http_bind.iter().copied().chain(build::rpc_address(config)).collect();
    wanted.into_iter().filter(|address| is_unavailable(*address))
}

/// Returns an error message for each missing bind address that the agent has never used.
fn unavailable_addresses(config: &Config) -> Vec<String> {
    let message = |address| {
        format!(
            "this host has no address {address} to listen on; hint: change `bind_addr` or \
             `addresses`"
        )
    };
    let is_unknown = |address: &IpAddr| !late_address::was_used(&config.data_dir, *address);
    missing_addresses(config).filter(is_unknown).map(message).collect()
}

/// Drops unavailable bind addresses, so that an agent can still stop its tasks after an IP change.
fn drop_unavailable_addresses(config: &mut Config) {
    config.http_bind.retain(|address| !is_unavailable(*address));
    if is_unavailable(config.rpc_bind) {
        config.rpc_bind = Ipv4Addr::LOCALHOST.into();
    }
}

pub(super) fn is_unavailable(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0))
        .is_err_and(|error| error.kind() == std::io::ErrorKind::AddrNotAvailable)
}

/// Returns warnings for settings that conflict with the current state of the host.
fn host_warnings(config: &Config) -> Vec<String> {
    let Some(node) = config.client.as_ref().map(|client| &client.node) else { return Vec::new() };
    let missing = node.host_volumes.iter().filter(|(_, volume)| !volume.path.exists());
    let mut found: Vec<String> = missing
        .map(|(name, volume)| {
            format!("`host_volume \"{name}\"`: {} does not exist", volume.path.display())
        })
        .collect();
    found.extend(config.client.iter().flat_map(|client| client.drivers.host_warnings()));
    found.extend(fingerprint::AddressSelection::of(node).warnings());
    let Some(network) = &node.network else { return found };
    let subnet = network.settings.subnet_v4;
    let overlaps_subnet = |address: &InterfaceAddress| match address.address {
        IpAddr::V4(ip) => {
            address.interface != network.bridge && subnet.overlaps(ip, address.prefix)
        }
        IpAddr::V6(_) => false,
    };
    found.extend(fingerprint::addresses().iter().filter(|one| overlaps_subnet(one)).map(|one| {
        format!(
            "interface `{}` has address {} in {subnet}, so bridge networking is unavailable; \
             hint: set a different `client {{ bridge_network_subnet }}`",
            one.interface, one.address
        )
    }));
    found
}

/// Checks the databases and key files of the configured agent, which may be running.
pub(crate) fn check_data(config: &Config) -> Vec<FileProblem> {
    data_check::check_all(config)
}

/// Resolves the configuration for `-end-tasks`, from the last working files if `files` are invalid.
/// Returns `None` if they are invalid and no agent has run.
pub(crate) fn config_for_end_tasks(
    files: &[(String, String)],
    options: &Options,
) -> anyhow::Result<Option<Config>> {
    let mut config = match resolve_config(files, options) {
        Ok(config) => config,
        Err(error) => match last_config::fallback(options, files) {
            Fallback::Files(last) => {
                let mut config = resolve_config(&last, options)?;
                config.warnings.push(format!("using the last working configuration: {error:#}"));
                config
            }
            Fallback::Unused => return Ok(None),
            Fallback::None => return Err(error),
        },
    };
    drop_unavailable_addresses(&mut config);
    if data_disks::obstacle(&config).is_some() {
        // The log file may be on the missing disk.
        config.process.log_file = None;
        if config.client.as_ref().is_some_and(|client| client.node.state_dir.exists()) {
            data_disks::ensure_mounted(&config)?;
        }
    }
    Ok(Some(config))
}

/// Reads and resolves the configuration.
pub(crate) fn load_config(options: &Options) -> anyhow::Result<Config> {
    resolve_config(&stead_config::read::read(&options.config)?, options)
}

/// Like [`load_config`], for the agent in another process, whose `-dev` directory is its own.
pub(crate) fn load_config_of(agent: &doctor::Request) -> anyhow::Result<Config> {
    if let Some(settings) = &agent.flag_settings {
        super::flag_settings::set(settings.clone());
    }
    let files = stead_config::read::read(&agent.options.config)?;
    resolve_config_in(&files, &agent.options, agent.data_dir.clone())
}

fn resolve_config(files: &[(String, String)], options: &Options) -> anyhow::Result<Config> {
    resolve_config_in(files, options, dev_cleanup::dev_dir())
}

pub(super) fn resolve_config_in(
    files: &[(String, String)],
    options: &Options,
    dev_dir: PathBuf,
) -> anyhow::Result<Config> {
    let hostname = nix::unistd::gethostname().context("failed to read the hostname")?;
    // Skip variables that are not valid UTF-8.
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect();
    let machine = HostFacts {
        hostname: hostname.to_string_lossy().into_owned(),
        temporary: dev_dir,
        environment,
        is_root: nix::unistd::geteuid().is_root(),
        addresses: LazyCell::new(fingerprint::addresses),
        knows_servers: |data| data.join(SERVERS_FILE).exists(),
    };
    let mut config = stead_config::resolve_with_history(
        &super::flag_settings::after(files),
        options,
        &machine,
        safe_defaults::is_upgraded,
        late_address::last_used,
    )?;
    let late =
        missing_addresses(&config).filter(|ip| late_address::was_used(&config.data_dir, *ip));
    let late: Vec<String> = late.map(late_address::warning).collect();
    config.warnings.extend(late);
    config.warnings.extend(build::certificate_expiry_warnings(&config));
    Ok(config)
}

/// SIGHUP listener. The signal means a closed terminal or a reload request.
struct Hangup(Option<Signal>);

impl Hangup {
    /// If the signal would stop the agent, it stays ignored if it already is, as under `nohup`.
    fn listen(stops_agent: bool) -> anyhow::Result<Self> {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
        if stops_agent && ignored.is_some_and(|mask| mask & 1 == 1) {
            return Ok(Self(None));
        }
        Ok(Self(Some(signal(SignalKind::hangup()).context("failed to listen for SIGHUP")?)))
    }

    async fn recv(&mut self) {
        match &mut self.0 {
            Some(signal) => {
                signal.recv().await;
            }
            None => std::future::pending().await,
        }
    }
}

/// Announces the shutdown, decides whether the tasks keep running, and stops the agent.
async fn shut_down(mut agent: build::Agent, is_persistent: bool, reason: &str) {
    notify::send("STOPPING=1");
    let extension = notify::spawn_stop_extension(&agent.tasks);
    if let Ok(moves) = agent.features.find::<stead_moves::feature::Moves>() {
        moves.leave().await;
    }
    let is_drained = is_persistent && shutdown_drain::run(&agent.reloader, reason).await;
    let effect = if !is_persistent {
        "all tasks stop too"
    } else if notify::is_host_shutting_down().await {
        agent.decide(ShutdownMode::Pauses);
        extension.disarm();
        "tasks stop now and restart when the host boots"
    } else if is_drained {
        drop(extension);
        "the node was drained"
    } else {
        drop(extension);
        "tasks keep running"
    };
    tracing::info!(reason, "stead is shutting down; {effect}");
    agent.shutdown(SHUTDOWN_GRACE).await;
}

/// Restarts the agent in this process, so that it binds and advertises the host's new addresses.
async fn restart(agent: build::Agent) -> anyhow::Result<()> {
    tracing::info!("stead is restarting because its addresses changed; tasks keep running");
    agent.shutdown(SHUTDOWN_GRACE).await;
    Err(late_address::restart()).context("failed to restart the agent")
}

/// Stops the tasks and the agent of a machine that the servers have refused. Its data stays.
async fn withdraw(mut agent: build::Agent, data_dir: &Path, reason: &str) -> anyhow::Result<()> {
    tracing::error!(reason, "stopping all tasks, because this node runs on another machine");
    agent.decide(ShutdownMode::Pauses);
    Box::pin(agent.shutdown(SHUTDOWN_GRACE)).await;
    // Stored last: after a crash, the next agent must start in order to stop the remaining tasks.
    Err(machine::record_refusal(data_dir, reason))
}

/// Handles `-end-tasks` if that needs no agent or permits none. Returns whether it did.
async fn end_tasks_without_agent(config: &Config) -> anyhow::Result<bool> {
    let has_run = config.client.as_ref().is_some_and(|client| client.node.state_dir.exists());
    // A restore stops all tasks before it begins.
    if !has_run || super::recovery::ensure_complete(&config.data_dir).is_err() {
        tracing::info!("no tasks have run on this node");
        return Ok(true);
    }
    if machine::obstacle(config).is_none() {
        return Ok(false);
    }
    machine::stop_tasks(config).await.map(|()| true)
}

/// Starts the agent and runs it. `on_start` is called unless the agent only stops its tasks.
async fn run_until_signal(
    config: Config,
    extensions: stead_config::Extensions,
    options: &Options,
    end_tasks: bool,
    on_start: impl FnOnce(&Config, &Reloader),
) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("failed to listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("failed to listen for SIGINT")?;
    let mut hangup = Hangup::listen(config.ephemeral)?;
    let stop = CancellationToken::new();
    if end_tasks && end_tasks_without_agent(&config).await? {
        return Ok(());
    }
    let is_persistent = !config.ephemeral;
    let startup = async {
        tokio::select! {
            agent = Box::pin(build::build_extended(config.clone(), extensions, &stop)) => {
                agent.map(Some).map_err(|error| data_check::explain(error, &config))
            }
            _ = terminate.recv() => Ok(None),
            _ = interrupt.recv() => Ok(None),
        }
    };
    let Some(mut agent) = startup.await? else {
        // A partial startup looks like a crash, which the next agent recovers from.
        tracing::info!("interrupted during startup");
        stop.cancel();
        return Ok(());
    };
    if end_tasks {
        tracing::info!("stopping all tasks on this node");
        agent.decide(ShutdownMode::Ends);
        return tokio::select! {
            // Only a signal cancels the shutdown. The next run resumes it.
            () = agent.shutdown(SHUTDOWN_GRACE) => Ok(()),
            _ = terminate.recv() => Err(Interrupted.into()),
            _ = interrupt.recv() => Err(Interrupted.into()),
        };
    }
    data_disks::record(&config, options);
    tracing::info!(http = %agent.http_address, "stead is running");
    notify::send("READY=1");
    on_start(&config, &agent.reloader);
    shutdown_drain::spawn_undo(&agent.reloader, &agent.tasks);
    let addresses = LateAddresses::track(&config);
    let mut moved = Box::pin(addresses.changed(|| load_config(options).ok()));
    let (data_dir, registration) = (config.data_dir.clone(), agent.registration.clone());
    drop(config);
    notify::spawn_watchdog(&agent.tasks);
    stead_sys::heap::spawn_trimmer(&agent.tasks);
    let reloader = Arc::clone(&agent.reloader);
    let reason = loop {
        tokio::select! {
            _ = terminate.recv() => break "SIGTERM",
            _ = interrupt.recv() => break "SIGINT",
            () = &mut moved => return restart(agent).await,
            () = reloader.restart.notified() => return restart(agent).await,
            reason = registration.rejected() => return withdraw(agent, &data_dir, &reason).await,
            () = hangup.recv() => {
                if !is_persistent {
                    // The terminal of a `-dev` agent was closed.
                    break "SIGHUP";
                }
                // The reloader logs the result.
                drop(Arc::clone(&agent.reloader).reload().await);
            }
        }
    };
    drop(reloader);
    tokio::select! {
        () = Box::pin(shut_down(agent, is_persistent, reason)) => {}
        _ = terminate.recv() => tracing::warn!("received a second signal; exiting immediately"),
        _ = interrupt.recv() => tracing::warn!("received a second signal; exiting immediately"),
    }
    Ok(())
}
