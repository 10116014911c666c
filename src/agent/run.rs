//! Agent lifecycle: resolves the configuration, starts the agent, handles signals and shuts down.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use stead_client::fingerprint;
use stead_driver::become_subreaper;
use stead_sys::tasks::{self, Stop};
use stead_sys::{open_files, remove_tree};
use stead_template::InterfaceAddress;
use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::build::{self, Fate};
use super::cluster::SERVERS;
use super::config::{self, Config, Machine, Options};
use super::{dev_cleanup, logging, notify};

/// Time each subsystem has to stop.
const GRACE: Duration = Duration::from_secs(5);
/// Minimum open file limit.
const LEAST_FILES: u64 = 1024;

/// Runs an agent until it receives a termination signal.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let mut config = settle(options)?;
    if options.end_tasks {
        leave_foreign_addresses(&mut config);
    }
    logging::begin(&config);
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    let most = open_files::raise_limit().context("failed to raise the open file limit")?;
    // An agent that runs out of descriptors would mistake running tasks for dead ones.
    anyhow::ensure!(
        most >= LEAST_FILES,
        "the open file limit is {most}, but the agent needs at least {LEAST_FILES}; hint: \
         raise it with `ulimit -n`, or `LimitNOFILE` in the systemd unit"
    );
    // Must precede the first thread. The task of a crashed shim is reparented to this process.
    become_subreaper().context("failed to become a child subreaper")?;
    let ephemeral = config.ephemeral.then(|| config.data_dir.clone());
    let runtime = tasks::runtime().context("failed to start the async runtime")?;
    if ephemeral.as_ref().is_some_and(|own| end_left(own, options, &runtime) == Left::Interrupted) {
        return Ok(());
    }
    let result = runtime.block_on(live(config, options.end_tasks));
    let result = if options.end_tasks {
        result.context("failed to stop the tasks of this node (its agent must not be running)")
    } else {
        result
    };
    tasks::shut_down(runtime, GRACE);
    // The agent's own error takes precedence. An agent that failed to start may have created no
    // directory.
    result.and(ephemeral.map_or(Ok(()), |dir| {
        remove_tree::remove(&dir).with_context(|| format!("failed to remove {}", dir.display()))
    }))
}

/// Result of cleaning up after killed `-dev` agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Left {
    /// Everything was removed, or the failures were logged.
    Settled,
    /// A termination signal arrived during the cleanup.
    Interrupted,
}

/// Stops the tasks and removes the directories of killed `-dev` agents.
fn end_left(own: &Path, options: &Options, runtime: &Runtime) -> Left {
    for dir in dev_cleanup::beside(own) {
        tracing::info!(dir = %dir.display(), "stopping the tasks of a killed -dev agent");
        let left = Options { data_dir: Some(dir.clone()), ..options.clone() };
        let ended = settle(&left).and_then(|config| {
            // Use ephemeral ports, so that early API requests do not reach the cleanup agent.
            let config = Config { http_port: 0, rpc_port: 0, ..config };
            runtime.block_on(live(config, true))
        });
        match ended.and_then(|()| Ok(remove_tree::remove(&dir)?)) {
            Err(error) if error.is::<Interrupted>() => return Left::Interrupted,
            Err(error) => tracing::warn!(error = %format!("{error:#}"), "failed to clean up after a killed -dev agent"),
            Ok(()) => {}
        }
    }
    Left::Settled
}

/// A termination signal arrived while tasks were being stopped.
#[derive(Debug, thiserror::Error)]
#[error("interrupted before all tasks stopped; hint: run the command again")]
struct Interrupted;

/// Summary of a valid configuration.
#[derive(Debug, Clone)]
pub struct Checked {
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
pub fn check(options: &Options) -> anyhow::Result<Checked> {
    let config = settle(options)?;
    build::check_certificates(&config)?;
    let (obstacles, around) = (foreign_addresses(&config), look_around(&config));
    let Config { mut warnings, http_port, rpc_port, data_dir, .. } = config;
    warnings.extend(around);
    Ok(Checked { warnings, obstacles, ports: [http_port, rpc_port], data_dir })
}

/// Returns an error message for each bind address that this host does not have, such as after an IP
/// change.
fn foreign_addresses(config: &Config) -> Vec<String> {
    let wanted: BTreeSet<IpAddr> =
        config.http_bind.iter().copied().chain(build::rpc_address(config)).collect();
    let told = |address| {
        format!(
            "this host has no address {address} to listen on; hint: change `bind_addr` or \
             `addresses`"
        )
    };
    wanted.into_iter().filter(|address| is_foreign(*address)).map(told).collect()
}

/// Drops unavailable bind addresses, so that an agent can still stop its tasks after an IP change.
fn leave_foreign_addresses(config: &mut Config) {
    config.http_bind.retain(|address| !is_foreign(*address));
    if is_foreign(config.rpc_bind) {
        config.rpc_bind = Ipv4Addr::LOCALHOST.into();
    }
}

fn is_foreign(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0))
        .is_err_and(|error| error.kind() == std::io::ErrorKind::AddrNotAvailable)
}

/// Returns warnings for settings that conflict with the current state of the host.
fn look_around(config: &Config) -> Vec<String> {
    let Some(node) = config.client.as_ref().map(|client| &client.node) else { return Vec::new() };
    let missing = node.host_volumes.iter().filter(|(_, volume)| !volume.path.exists());
    let mut found: Vec<String> = missing
        .map(|(name, volume)| {
            format!("`host_volume \"{name}\"`: {} does not exist", volume.path.display())
        })
        .collect();
    let Some(network) = &node.network else { return found };
    let subnet = network.settings.subnet_v4;
    let is_in_it = |address: &InterfaceAddress| match address.address {
        IpAddr::V4(ip) => {
            address.interface != network.bridge && subnet.overlaps(ip, address.prefix)
        }
        IpAddr::V6(_) => false,
    };
    found.extend(fingerprint::addresses().iter().filter(|one| is_in_it(one)).map(|one| {
        format!(
            "interface `{}` has address {} in {subnet}, so bridge networking is unavailable; \
             hint: set a different `client {{ bridge_network_subnet }}`",
            one.interface, one.address
        )
    }));
    found
}

fn settle(options: &Options) -> anyhow::Result<Config> {
    let files = config::read::read(&options.config)?;
    let hostname = nix::unistd::gethostname().context("failed to read the hostname")?;
    // Skip variables that are not valid UTF-8.
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect();
    let machine = Machine {
        hostname: hostname.to_string_lossy().into_owned(),
        temporary: dev_cleanup::own(),
        environment,
        is_root: nix::unistd::geteuid().is_root(),
        addresses: LazyCell::new(fingerprint::addresses),
        knows_servers: |data| data.join(SERVERS).exists(),
    };
    let mut config = config::settle(&files, options, &machine)?;
    config.warnings.extend(build::ending_certificates(&config));
    Ok(config)
}

/// SIGHUP listener. The signal means a closed terminal or a reload request.
struct Hangup(Option<Signal>);

impl Hangup {
    /// Leaves SIGHUP ignored if it already is, as under `nohup`.
    fn listen() -> anyhow::Result<Self> {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
        if ignored.is_some_and(|mask| mask & 1 == 1) {
            return Ok(Self(None));
        }
        Ok(Self(Some(signal(SignalKind::hangup()).context("failed to listen for SIGHUP")?)))
    }

    async fn heard(&mut self) {
        match &mut self.0 {
            Some(signal) => {
                signal.recv().await;
            }
            None => std::future::pending().await,
        }
    }
}

async fn live(config: Config, end_tasks: bool) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("failed to listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("failed to listen for SIGINT")?;
    let mut hangup = Hangup::listen()?;
    let stop = Stop::new();
    let has_run = config.client.as_ref().is_some_and(|client| client.node.state_dir.exists());
    if end_tasks && !has_run {
        tracing::info!("no tasks have run on this node");
        return Ok(());
    }
    let is_kept = !config.ephemeral;
    let begun = async {
        tokio::select! {
            built = Box::pin(build::build(config, &stop)) => built.map(Some),
            _ = terminate.recv() => Ok(None),
            _ = interrupt.recv() => Ok(None),
        }
    };
    let Some(mut built) = begun.await? else {
        // A partial startup looks like a crash, which the next agent recovers from.
        tracing::info!("interrupted during startup");
        stop.cancel();
        return Ok(());
    };
    if end_tasks {
        tracing::info!("stopping all tasks on this node");
        built.decide(Fate::Ends);
        return tokio::select! {
            // Only a signal cancels the shutdown. The next run resumes it.
            () = built.shutdown(GRACE) => Ok(()),
            _ = terminate.recv() => Err(Interrupted.into()),
            _ = interrupt.recv() => Err(Interrupted.into()),
        };
    }
    tracing::info!(http = %built.http_address, "stead is running");
    notify::tell("READY=1");
    notify::watch(&built.tasks);
    let reason = loop {
        tokio::select! {
            _ = terminate.recv() => break "SIGTERM",
            _ = interrupt.recv() => break "SIGINT",
            () = hangup.heard() => {
                if !is_kept {
                    // The terminal of a `-dev` agent was closed.
                    break "SIGHUP";
                }
                tracing::info!("received SIGHUP: certificates reload automatically, other settings require a \
                 restart");
            }
        }
    };
    notify::tell("STOPPING=1");
    let ends = if !is_kept {
        "all tasks stop too"
    } else if notify::machine_stops().await {
        built.decide(Fate::Pauses);
        "tasks stop now and restart when the host boots"
    } else {
        "tasks keep running"
    };
    tracing::info!(reason, "stead is shutting down; {ends}");
    tokio::select! {
        () = built.shutdown(GRACE) => {}
        _ = terminate.recv() => tracing::warn!("received a second signal; exiting immediately"),
        _ = interrupt.recv() => tracing::warn!("received a second signal; exiting immediately"),
    }
    Ok(())
}
