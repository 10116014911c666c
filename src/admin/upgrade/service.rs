//! Controls the systemd service, with shorter timeouts than systemd's for an agent that hangs.

use std::ffi::OsStr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use stead_sys::clock;
use stead_sys::command::command;
use tokio::time::timeout;

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which an agent that has already failed is killed.
const STOP_GRACE: Duration = Duration::from_secs(2);

/// Treatment of an agent that does not exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    /// Leave it to systemd, because the agent may drain its node.
    Wait,
    Kill,
}

/// Returns the output of a program. It receives no signal from the terminal.
pub(crate) async fn output(program: impl AsRef<OsStr>, words: &[&str]) -> anyhow::Result<String> {
    let mut child = tokio::process::Command::from(command(program));
    let output = child.args(words).process_group(0).kill_on_drop(true).output().await?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}", stderr.lines().next().unwrap_or("no message"));
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns whether the service runs or should run, and is not masked.
pub(crate) async fn is_wanted() -> bool {
    let unit = std::fs::metadata("/etc/systemd/system/stead.service");
    !unit.is_ok_and(|file| file.len() == 0)
        && (output("systemctl", &["is-active", "--quiet", "stead"]).await.is_ok()
            || output("systemctl", &["is-enabled", "--quiet", "stead"]).await.is_ok())
}

pub(crate) async fn main_pid() -> Option<i32> {
    let text = output("systemctl", &["show", "-p", "MainPID", "--value", "stead"]).await.ok()?;
    text.parse::<i32>().ok().filter(|pid| *pid > 0)
}

/// Runs `stop` or `restart`. `limit` counts from the exit of the current agent.
pub(crate) async fn control(verb: &str, stop: Stop, limit: Duration) -> anyhow::Result<()> {
    let (old, words) = (main_pid().await, [verb, "stead"]);
    let mut job = Box::pin(output("systemctl", &words));
    let requested = clock::monotonic();
    let mut exited = requested;
    loop {
        if let Ok(result) = timeout(POLL_INTERVAL, &mut job).await {
            return result.map(drop).with_context(|| format!("failed to {verb} the agent"));
        }
        ensure!(exited.elapsed() < limit, "the agent did not {verb} in {} s", limit.as_secs());
        if let Some(pid) = main_pid().await.filter(|pid| Some(*pid) == old) {
            exited = clock::monotonic();
            if stop == Stop::Kill && requested.elapsed() >= STOP_GRACE {
                // The agent may have exited meanwhile.
                kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap_or_default();
            }
        }
    }
}
