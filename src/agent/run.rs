//! ◇ From flags to a running agent to its end.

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

/// How long each part has to end.
const GRACE: Duration = Duration::from_secs(5);
/// Files that an agent must be allowed to open.
const LEAST_FILES: u64 = 1024;

/// Runs an agent until it is told to stop.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let mut config = settle(options)?;
    if options.end_tasks {
        leave_foreign_addresses(&mut config);
    }
    logging::begin(&config);
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    let most = open_files::raise_limit().context("raise the number of open files")?;
    // With hardly any it would take tasks that run for dead.
    anyhow::ensure!(
        most >= LEAST_FILES,
        "the agent may open only {most} files and needs {LEAST_FILES}: raise the limit with `ulimit -n`, or `LimitNOFILE` in its unit"
    );
    // Before any thread exists: a shim that dies leaves its task to this process.
    become_subreaper().context("become the reaper of tasks whose shim dies")?;
    let ephemeral = config.ephemeral.then(|| config.data_dir.clone());
    let runtime = tasks::runtime().context("start the runtime")?;
    if ephemeral.as_ref().is_some_and(|own| end_left(own, options, &runtime) == Left::Interrupted) {
        return Ok(());
    }
    let result = runtime.block_on(live(config, options.end_tasks));
    let result = if options.end_tasks {
        result.context("end the tasks of this node, whose agent must not run meanwhile")
    } else {
        result
    };
    tasks::shut_down(runtime, GRACE);
    // Why the agent ended comes first; one that refused to start has made nothing.
    result.and(ephemeral.map_or(Ok(()), |dir| {
        remove_tree::remove(&dir).with_context(|| format!("remove {}", dir.display()))
    }))
}

/// What became of what killed agents had left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Left {
    /// It is gone, or was told of.
    Settled,
    /// This process was told to end meanwhile.
    Interrupted,
}

/// Ends what agents that keep nothing left beside `own` when they were killed.
fn end_left(own: &Path, options: &Options, runtime: &Runtime) -> Left {
    for dir in dev_cleanup::beside(own) {
        tracing::info!(dir = %dir.display(), "an agent that keeps nothing was killed; what it ran ends now");
        let left = Options { data_dir: Some(dir.clone()), ..options.clone() };
        let ended = settle(&left).and_then(|config| {
            // Whoever asks for the API means the agent that comes.
            let config = Config { http_port: 0, rpc_port: 0, ..config };
            runtime.block_on(live(config, true))
        });
        match ended.and_then(|()| Ok(remove_tree::remove(&dir)?)) {
            Err(error) if error.is::<Interrupted>() => return Left::Interrupted,
            Err(error) => tracing::warn!(error = %format!("{error:#}"), "something of it is left"),
            Ok(()) => {}
        }
    }
    Left::Settled
}

/// Told to end while it ended tasks.
#[derive(Debug, thiserror::Error)]
#[error("told to end before all tasks have; run it again")]
struct Interrupted;

/// What an agent would be with a configuration that is good.
#[derive(Debug, Clone)]
pub struct Checked {
    /// What its owner should know.
    pub warnings: Vec<String>,
    /// What would keep it from starting on this machine, though not on another.
    pub obstacles: Vec<String>,
    /// The ports of its API and of other agents.
    pub ports: [u16; 2],
    /// Where its data is.
    pub data_dir: PathBuf,
}

/// Whether an agent would start with this configuration.
pub fn check(options: &Options) -> anyhow::Result<Checked> {
    let config = settle(options)?;
    build::check_certificates(&config)?;
    let (obstacles, around) = (foreign_addresses(&config), look_around(&config));
    let Config { mut warnings, http_port, rpc_port, data_dir, .. } = config;
    warnings.extend(around);
    Ok(Checked { warnings, obstacles, ports: [http_port, rpc_port], data_dir })
}

/// The addresses to listen on that this machine does not have, as after a move.
fn foreign_addresses(config: &Config) -> Vec<String> {
    let wanted: BTreeSet<IpAddr> =
        config.http_bind.iter().copied().chain(build::rpc_address(config)).collect();
    let told = |address| {
        format!(
            "this machine has no address {address} to listen on; change `bind_addr` or `addresses`"
        )
    };
    wanted.into_iter().filter(|address| is_foreign(*address)).map(told).collect()
}

/// An agent that cannot start after a move must still be able to end its tasks.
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

/// What of the configuration does not fit this machine as it is now.
fn look_around(config: &Config) -> Vec<String> {
    let Some(node) = config.client.as_ref().map(|client| &client.node) else { return Vec::new() };
    let missing = node.host_volumes.iter().filter(|(_, volume)| !volume.path.exists());
    let mut found: Vec<String> = missing
        .map(|(name, volume)| {
            format!("`host_volume \"{name}\"`: there is no {}", volume.path.display())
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
            "link `{}` has {} in {subnet}, so no group gets a network of its own: set another `client {{ bridge_network_subnet }}`",
            one.interface, one.address
        )
    }));
    found
}

fn settle(options: &Options) -> anyhow::Result<Config> {
    let files = config::read::read(&options.config)?;
    let hostname = nix::unistd::gethostname().context("find out the host's name")?;
    // Text that is no UTF-8 is left out.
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

/// SIGHUP: a terminal was closed, or somebody wants the configuration to be read again.
struct Hangup(Option<Signal>);

impl Hangup {
    /// Under `nohup` it is ignored, and stays so.
    fn listen() -> anyhow::Result<Self> {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
        if ignored.is_some_and(|mask| mask & 1 == 1) {
            return Ok(Self(None));
        }
        Ok(Self(Some(signal(SignalKind::hangup()).context("listen for SIGHUP")?)))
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
    let mut terminate = signal(SignalKind::terminate()).context("listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("listen for SIGINT")?;
    let mut hangup = Hangup::listen()?;
    let stop = Stop::new();
    let has_run = config.client.as_ref().is_some_and(|client| client.node.state_dir.exists());
    if end_tasks && !has_run {
        tracing::info!("nothing has run on this node");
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
        // What was begun is as after a kill, which the next agent expects.
        tracing::info!("told to end before it was ready");
        stop.cancel();
        return Ok(());
    };
    if end_tasks {
        tracing::info!("what runs on this node ends now");
        built.decide(Fate::Ends);
        return tokio::select! {
            // Dropped only when the process is told to end; the next one goes on with it.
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
                    // The terminal of one that is only tried was closed.
                    break "SIGHUP";
                }
                tracing::info!("told to reload: new certificates are in use already, other settings need a restart");
            }
        }
    };
    notify::tell("STOPPING=1");
    let ends = if !is_kept {
        "all that it runs ends too"
    } else if notify::machine_stops().await {
        built.decide(Fate::Pauses);
        "what it runs is stopped, and runs again when the machine does"
    } else {
        "what it runs goes on"
    };
    tracing::info!(reason, "stead stops; {ends}");
    tokio::select! {
        () = built.shutdown(GRACE) => {}
        _ = terminate.recv() => tracing::warn!("told again: ending at once"),
        _ = interrupt.recv() => tracing::warn!("told again: ending at once"),
    }
    Ok(())
}
