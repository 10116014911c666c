//! The steps of an upgrade and of its undo, in order.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use semver::Version;
use stead_config::Config;
use stead_config::admin_socket::SOCKET;
use stead_sys::clock;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

use crate::agent::Agent;
use crate::health::Health;
use crate::options::{FORCE, Options};
use crate::service::{self, POLL_INTERVAL, Stop};
use crate::{files, snapshot};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Added to the timeouts for the time during which an interrupted upgrade is undone.
const TRIAL_MARGIN: Duration = Duration::from_mins(7);
const EXIT_REFUSED: u8 = 1;
const EXIT_UNDONE: u8 = 3;
const EXIT_UNHEALTHY: u8 = 4;

/// An upgrade that did not complete.
#[derive(Debug)]
pub struct Failed {
    /// The cause, the state of the host, and a hint.
    pub text: String,
    /// Exit code: 1 if the upgrade was refused, 3 if it was undone, and 4 if the host needs repair.
    pub code: u8,
}

/// An upgrade to the running binary. The caller holds [`files::lock`].
#[derive(Debug)]
pub struct Upgrade<'a> {
    /// Path of the service's binary.
    pub binary: &'a str,
    /// The other files that change.
    pub files: &'a [&'a str],
    /// The agent's configuration.
    pub config: &'a Config,
    /// Prints a line of progress.
    pub report: fn(String),
}

impl Upgrade<'_> {
    /// Upgrades the host; `replace` writes the new files. From the first change until it exits, the
    /// process ignores SIGHUP, SIGINT and SIGTERM. After a refusal, an upgrade that was already
    /// pending remains so.
    pub fn run(&self, replace: &dyn Fn() -> anyhow::Result<()>) -> Result<(), Failed> {
        self.run_closing(&[], replace)
    }

    /// Like [`Self::run`], but is not undone because the routes with the names in `closed` fail.
    #[doc(hidden)]
    pub fn run_closing(
        &self,
        closed: &[String],
        replace: &dyn Fn() -> anyhow::Result<()>,
    ) -> Result<(), Failed> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| refused(&anyhow::Error::from(error)))?;
        let mut attempt = Attempt {
            upgrade: self,
            options: Options::read().map_err(|error| refused(&error))?,
            agent: Agent {
                socket: self.config.data_dir.join(SOCKET),
                name: self.config.name.clone(),
            },
            previous: "unknown".to_owned(),
            before: Health::default(),
            snapshot: None,
            is_wanted: false,
            is_disturbed: false,
        };
        runtime.block_on(Box::pin(attempt.prepare())).map_err(|error| refused(&error))?;
        attempt.before.routes.retain(|name, _| !closed.contains(name));
        if let Err(error) = runtime.block_on(Box::pin(attempt.switch(replace))) {
            return Err(runtime.block_on(Box::pin(attempt.undo(&error))));
        }
        files::commit().map_err(|error| Failed {
            text: format!("failed to complete the upgrade: {error:#}\nhint: repeat the command"),
            code: EXIT_UNHEALTHY,
        })?;
        (self.report)(format!("Replaced version {} with {VERSION}", attempt.previous));
        Ok(())
    }
}

fn refused(error: &anyhow::Error) -> Failed {
    Failed { text: format!("stead was not upgraded: {error:#}"), code: EXIT_REFUSED }
}

struct Attempt<'a> {
    upgrade: &'a Upgrade<'a>,
    options: Options,
    agent: Agent,
    /// The version that an undo restores.
    previous: String,
    before: Health,
    snapshot: Option<PathBuf>,
    /// Whether the service is to be restarted.
    is_wanted: bool,
    /// Whether the previous agent may have been stopped.
    is_disturbed: bool,
}

impl Attempt<'_> {
    fn report(&self, text: impl Into<String>) {
        (self.upgrade.report)(text.into());
    }

    fn refuse_unless_forced(&self, reason: &str, remedy: &str) -> anyhow::Result<()> {
        if !self.options.is_forced {
            bail!("{reason}\nhint: {remedy}, or set {FORCE}=1 to continue anyway");
        }
        self.report(format!("warning: {reason}"));
        Ok(())
    }

    fn server_dir(&self) -> PathBuf {
        self.upgrade.config.data_dir.join("server")
    }

    /// Performs the steps that leave the installation unchanged.
    async fn prepare(&mut self) -> anyhow::Result<()> {
        if files::is_pending() {
            files::run("expire", &[])?;
        }
        self.check_version().await?;
        self.is_wanted = service::is_wanted().await;
        self.before = self.agent.health(None).await;
        if self.before.is_connected && self.is_wanted && self.wait_for_operations().await? {
            self.before = self.agent.health(None).await;
        }
        if self.before.query_error.is_some() {
            sleep(POLL_INTERVAL).await;
            self.before = self.agent.health(None).await;
        }
        if let Some(error) = self.before.query_error.as_ref().filter(|_| self.before.is_connected) {
            self.refuse_unless_forced(error, "repeat the upgrade")?;
        }
        if self.before.responds && self.upgrade.config.server.is_some() {
            match self.agent.snapshot(self.options.timeout).await {
                Ok(bytes) => self.save(Some(&bytes[..]))?,
                Err(error) => self.report(format!("The agent returned no snapshot: {error:#}")),
            }
        }
        Ok(())
    }

    async fn check_version(&mut self) -> anyhow::Result<()> {
        let query = service::output(files::previous(self.upgrade.binary), &["version"]);
        // The installed binary may be the fault that this upgrade repairs.
        let Ok(Ok(text)) = timeout(self.options.timeout, query).await else { return Ok(()) };
        let mut words = text.split_whitespace().filter_map(|word| word.strip_prefix('v'));
        let Some(installed) = words.find_map(|it| Version::parse(it).ok()) else { return Ok(()) };
        self.previous = installed.to_string();
        if installed <= Version::parse(VERSION)? {
            return Ok(());
        }
        let reason = format!(
            "{VERSION} is older than the installed {installed}, and may ignore or drop its settings"
        );
        self.refuse_unless_forced(&reason, "use a newer version")
    }

    /// Returns whether there was an operation.
    async fn wait_for_operations(&self) -> anyhow::Result<bool> {
        let (started, mut has_waited) = (clock::monotonic(), false);
        while let Some(name) = self.agent.operation().await {
            if self.options.is_forced || started.elapsed() > self.options.timeout {
                let remedy = "repeat the upgrade when it has finished";
                self.refuse_unless_forced(&format!("{name} is in progress"), remedy)?;
                break;
            }
            if !std::mem::replace(&mut has_waited, true) {
                self.report(format!("Waiting for {name} to finish"));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(has_waited)
    }

    fn save(&mut self, bytes: Option<&[u8]>) -> anyhow::Result<()> {
        let dir = self.server_dir();
        match snapshot::save(&dir, &self.previous, bytes) {
            Ok(path) => {
                self.report(format!("Saved the server's state in {}", path.display()));
                self.snapshot = Some(path);
                Ok(())
            }
            Err(error) => {
                let reason = format!("failed to save a snapshot in {}: {error}", dir.display());
                self.refuse_unless_forced(&reason, "check the disk and its free space")
            }
        }
    }

    async fn switch(&mut self, replace: &dyn Fn() -> anyhow::Result<()>) -> anyhow::Result<()> {
        for kind in [SignalKind::hangup(), SignalKind::interrupt(), SignalKind::terminate()] {
            // The handler outlives its listener.
            drop(signal(kind).context("failed to handle signals")?);
        }
        let stop = if self.before.responds { Stop::Wait } else { Stop::Kill };
        self.is_disturbed = self.is_wanted && files::has_begun();
        files::keep(&[&[self.upgrade.binary][..], self.upgrade.files].concat())?;
        self.before = files::baseline(self.before.clone())?;
        if self.snapshot.is_none() && self.upgrade.config.server.is_some() {
            self.copy_databases(stop).await?;
        }
        self.begin()?;
        replace()?;
        service::output("systemctl", &["daemon-reload"])
            .await
            .context("failed to reload systemd")?;
        if !self.is_wanted {
            return Ok(());
        }
        self.report("Restarting and verifying the agent. An interrupt does not cancel this.");
        self.is_disturbed = true;
        service::control("restart", stop, self.options.start_timeout).await?;
        self.verify(self.options.start_timeout).await
    }

    /// Saves the state of a server that returned no snapshot.
    async fn copy_databases(&mut self, stop: Stop) -> anyhow::Result<()> {
        if !snapshot::has_state(&self.server_dir()) {
            return Ok(());
        }
        if self.is_wanted {
            self.is_disturbed = true;
            service::control("stop", stop, self.options.timeout).await?;
        } else if service::main_pid().await.is_some() {
            let reason = "the databases cannot be copied while the agent runs";
            return self.refuse_unless_forced(reason, "run `sudo systemctl stop stead`");
        }
        self.save(None)
    }

    fn begin(&self) -> anyhow::Result<()> {
        let seconds = (self.options.timeout * 2 + TRIAL_MARGIN).as_secs().to_string();
        let server = self.server_dir();
        let client = self.upgrade.config.client.as_ref().map_or(&server, |it| &it.node.state_dir);
        let (server, client) = (server.to_string_lossy(), client.to_string_lossy());
        files::run("begin", &[seconds.as_str(), &*server, &*client])
    }

    /// Waits until the same agent and the same proxy have been healthy for the stable time.
    async fn verify(&self, silence_limit: Duration) -> anyhow::Result<()> {
        let (pid, started) = (service::main_pid().await, clock::monotonic());
        let (mut healthy_since, mut proxy) = (None::<Instant>, None::<u64>);
        let mut responded = started;
        loop {
            let health = self.agent.health(pid).await;
            ensure!(
                pid.is_some() && service::main_pid().await == pid,
                "the agent started, and then exited"
            );
            let current = health.proxy.as_ref().map(|it| it.pid);
            let has_restarted = proxy.is_some() && proxy != current;
            proxy = current;
            // An agent without a leader renews no fencing lease.
            if health.responds && (health.is_connected || !self.before.is_connected) {
                responded = clock::monotonic();
            }
            let restart = || has_restarted.then(|| "the ingress proxy keeps exiting".to_owned());
            if let Some(fault) = health.regression(&self.before).or_else(restart) {
                let is_hung = responded.elapsed() > silence_limit;
                if is_hung || started.elapsed() > self.options.timeout {
                    return Err(anyhow!(fault));
                }
                healthy_since = None;
            } else if healthy_since.get_or_insert_with(clock::monotonic).elapsed()
                >= self.options.stable_time
            {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn undo(&self, cause: &anyhow::Error) -> Failed {
        let previous = &self.previous;
        let reason = format!("version {VERSION} failed: {cause:#}");
        let restored = if files::is_pending() { files::undo(&reason) } else { Ok(()) };
        let (mut text, code) = if let Err(error) = restored {
            (format!("{reason}\nfailed to restore version {previous}: {error:#}"), EXIT_UNHEALTHY)
        } else if !self.is_disturbed {
            return refused(cause);
        } else if let Err(error) = self.restart_previous().await {
            let text = format!(
                "{reason}\nVersion {previous} is installed again, but is not healthy either: {error:#}"
            );
            (text, EXIT_UNHEALTHY)
        } else {
            (
                format!("{reason}\nThe upgrade was undone, and version {previous} runs again."),
                EXIT_UNDONE,
            )
        };
        if let Some(path) = &self.snapshot {
            write!(text, "\nNo data was rolled back. The earlier state is in {}", path.display())
                .unwrap_or_default();
        }
        text.push_str("\nhint: see `journalctl -u stead -e`, and docs/guides/upgrade.md");
        Failed { text, code }
    }

    async fn restart_previous(&self) -> anyhow::Result<()> {
        service::control("restart", Stop::Kill, self.options.timeout).await?;
        self.report(format!("The upgrade failed. Verifying version {}.", self.previous));
        self.verify(self.options.timeout).await
    }
}
