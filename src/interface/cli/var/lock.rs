//! The `var lock` command, which runs a child process under a distributed lock.

use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use stead_api::variable::{Lock, Variable};
use stead_api_client::v1;
use stead_model::Items;
use stead_model::variable::trim_path;
use tokio::process::Child;
use tokio::signal::unix::{SignalKind, signal};

use super::put::read_spec;
use crate::client::{Client, ClientError};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::request::failed;

/// Run a command while holding a variable's lock
///
/// Waits for the lock, renews it while the command runs, and releases it afterwards. Exits with the
/// command's exit code. If the lock cannot be renewed in time, the command is terminated, because
/// another process may have acquired the lock.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Variable path, or @FILE with a variable specification; the variable is created if it does
    /// not exist
    path: String,
    /// Time after which the lock expires unless renewed, such as 30s [default: 15s]
    #[arg(long, value_name = "DURATION", default_value = "")]
    ttl: String,
    /// Time after the lock expires during which it cannot be acquired [default: 15s]
    #[arg(long, value_name = "DURATION", default_value = "")]
    delay: String,
    /// Fail immediately if the lock is held, instead of waiting
    #[arg(long)]
    early_return: bool,
    /// Run the command with $SHELL, or /bin/sh if that is unset [default: true]
    #[arg(long, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    shell: Option<bool>,
    /// Command to run, and its arguments; may be preceded by @FILE with a variable specification
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

/// Wait time of the blocking query on a held lock. It is short because lock expiry does not wake
/// the query.
const LOCK_POLL_WAIT: &str = "2s";
/// Time that the command has to exit after SIGTERM when the lock is lost.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn run(mut args: Args, connection: &Connection) -> Outcome {
    let mut spec = Variable::default();
    if args.path.starts_with('@') {
        spec = read_spec(&args.path, None)?;
        args.path.clone_from(&spec.path);
    } else if args.command.len() > 1 && args.command[0].starts_with('@') {
        spec = read_spec(&args.command.remove(0), None)?;
    }
    let spec_value = spec.lock.unwrap_or_default();
    let or =
        |flag: &String, spec_value: String| if flag.is_empty() { spec_value } else { flag.clone() };
    let (ttl, lock_delay) = (or(&args.ttl, spec_value.ttl), or(&args.delay, spec_value.lock_delay));
    let wanted = Lock { ttl, lock_delay, ..Lock::default() };
    let (ttl, _) =
        wanted.times().map_err(|error| Failure::with_context("Error acquiring lock", &error))?;
    let (client, path) = (connection.client(), trim_path(&args.path).to_owned());
    let mut holder = Holder { client, path, lock: wanted, items: spec.items };
    let mut seen = "0".to_owned();
    while !holder.change("lock-acquire").await.map_err(failed("Error acquiring lock"))? {
        if args.early_return {
            let text = format!("The lock on variable \"{}\" is held by another process", args.path);
            return Err(Failure::new(text));
        }
        // The first query returns immediately, with the index to block on.
        let poll = [("index", seen.as_str()), ("wait", LOCK_POLL_WAIT)];
        let poll = holder.client.respond(&v1::variable(&holder.path).query(&poll)).await;
        seen = poll.map_err(failed("Error waiting for the lock"))?.index.to_string();
    }
    let outcome = match start(&args) {
        Ok(child) => hold(&mut holder, child, ttl.to_std() / 3).await,
        Err(failure) => Err(failure),
    };
    if let Err(error) = holder.change("lock-release").await {
        // The lock expires after its TTL.
        output::note(failed("warning: failed to release the lock")(error).text);
    }
    outcome
}

/// State for acquiring, renewing and releasing one lock.
struct Holder {
    client: Client,
    path: String,
    lock: Lock,
    /// Items to write when acquiring the lock. `None` leaves the variable's items unchanged.
    items: Option<Items>,
}

impl Holder {
    /// Sends a lock operation. Returns false if another process holds the lock.
    async fn change(&mut self, operation: &str) -> Result<bool, ClientError> {
        let items = self.items.clone().filter(|_| operation == "lock-acquire");
        let wanted = Variable { lock: Some(self.lock.clone()), items, ..Variable::default() };
        // Serializing a `Variable` cannot fail.

        let call = v1::put_variable(&self.path).with(operation, "").body(&wanted);
        match self.client.respond(&call).await {
            Ok(response) => {
                self.lock = response.json::<Variable>()?.lock.unwrap_or_default();
                Ok(true)
            }
            Err(ClientError::Status { status: 409, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

fn start(args: &Args) -> Result<Child, Failure> {
    let shell = std::env::var("SHELL").ok().filter(|shell| !shell.is_empty());
    let shell = shell.unwrap_or_else(|| "/bin/sh".to_owned());
    let words = match args.shell {
        Some(false) => args.command.clone(),
        Some(true) | None => vec![shell, "-c".to_owned(), args.command.join(" ")],
    };
    let (program, rest) =
        words.split_first().ok_or_else(|| Failure::new("missing command to run"))?;
    let mut command = stead_sys::command::command(program);
    command.args(rest).envs(std::env::vars_os()).stdin(Stdio::inherit());
    let started = tokio::process::Command::from(command).kill_on_drop(true).spawn();
    started.map_err(|error| Failure::with_context(&format!("failed to run {program}"), &error))
}

/// Renews the lock until the command exits. `every` is a third of the TTL, so two consecutive
/// renewals may fail.
async fn hold(holder: &mut Holder, mut child: Child, every: Duration) -> Outcome {
    let listen = |kind| {
        signal(kind)
            .map_err(|error| Failure::with_context("failed to install a signal handler", &error))
    };
    let (mut terminate, mut interrupt) =
        (listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?);
    let mut renewal = tokio::time::interval(every);
    let mut failures = 0;
    loop {
        tokio::select! {
            biased;
            outcome = child.wait() => {
                return outcome.map(code).map_err(|error| Failure::with_context("failed to wait for the command", &error));
            }
            _ = terminate.recv() => send_signal(&child, Signal::SIGTERM),
            // The terminal sends SIGINT to the child as well.
            _ = interrupt.recv() => {}
            // A renewal that times out is retried on the next tick.
            _ = renewal.tick() => {
                match tokio::time::timeout(every, holder.change("lock-renew")).await {
                    Ok(Ok(true)) => failures = 0,
                    Ok(Ok(false)) => failures = 3,
                    Ok(Err(_)) | Err(_) => failures += 1,
                }
                if failures > 2 {
                    send_signal(&child, Signal::SIGTERM);
                    drop(tokio::time::timeout(KILL_TIMEOUT, child.wait()).await);
                    return Err(Failure::new("The lock was lost, so the command was terminated"));
                }
            }
        }
    }
}

fn send_signal(child: &Child, signal: Signal) {
    if let Some(pid) = child.id().and_then(|pid| i32::try_from(pid).ok()) {
        // The child may have just exited.
        kill(Pid::from_raw(pid), signal).unwrap_or_default();
    }
}

fn code(status: ExitStatus) -> u8 {
    use std::os::unix::process::ExitStatusExt as _;
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
}
