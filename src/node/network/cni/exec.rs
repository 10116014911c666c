//! Runs one plugin, with a deadline and bounded output.
//!
//! A plugin outlives an agent that stops or is killed, because an interrupted one can lose an
//! address. The next agent waits for it with [`await_orphans`].

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::{Pid, getpgid, getsid};
use stead_sys::command::command;
use stead_sys::tasks::blocking;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Child;

use super::error::CniError;
use super::result;

const MAX_STDOUT_BYTES: u64 = 1 << 20;
/// Retained start of the standard error. The rest is discarded.
const MAX_STDERR_BYTES: u64 = 4 << 10;
/// Processes that are not children of this one, or were not, have to be polled.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_EXIT_POLLS: usize = 40;

/// One run of a plugin.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) plugin: &'a str,
    pub(super) path: &'a Path,
    pub(super) command: &'static str,
    pub(super) env: &'a [(&'static str, String)],
    pub(super) input: &'a [u8],
    pub(super) timeout: Duration,
}

/// Output of a plugin that succeeded.
#[derive(Debug)]
pub(super) struct Output {
    pub(super) stdout: Vec<u8>,
    pub(super) stderr: Vec<u8>,
}

pub(super) async fn run(call: Call<'_>) -> Result<Output, CniError> {
    let plugin = || call.plugin.to_owned();
    let failed =
        |cause: String| CniError::Plugin { plugin: plugin(), command: call.command, cause };
    let mut program = command(call.path);
    program.envs(call.env.iter().cloned()).current_dir("/").process_group(0);
    program.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let spawned = tokio::process::Command::from(program).spawn();
    let mut child =
        spawned.map_err(|error| failed(format!("cannot run {}: {error}", call.path.display())))?;
    let group = child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw);
    let exchanged = tokio::time::timeout(call.timeout, exchange(&mut child, call.input)).await;
    let error = match exchanged {
        Ok(Ok((status, output))) if status.success() => return Ok(output),
        Ok(Ok((status, output))) => {
            let reason = result::failure(&output.stdout, &output.stderr);
            return Err(failed(match reason {
                Some(reason) if status.code() == Some(1) => reason,
                Some(reason) => format!("{reason} ({status})"),
                None => status.to_string(),
            }));
        }
        Ok(Err(error)) => failed(error.to_string()),
        Err(_) => {
            let seconds = call.timeout.as_secs();
            CniError::Timeout { plugin: plugin(), command: call.command, seconds, hint: "" }
        }
    };
    if let Some(group) = group {
        kill_group(&mut child, group).await;
    }
    Err(error)
}

async fn exchange(
    child: &mut Child,
    input: &[u8],
) -> io::Result<(std::process::ExitStatus, Output)> {
    let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let (Some(mut stdin), Some(mut stdout), Some(mut stderr)) = (stdin, stdout, stderr) else {
        return Err(io::Error::other("its pipes are missing"));
    };
    let write = async move {
        // A plugin need not read its input.
        stdin.write_all(input).await.unwrap_or_default();
        Ok::<_, io::Error>(())
    };
    let read = async {
        let bytes = read_up_to(&mut stdout, MAX_STDOUT_BYTES + 1).await?;
        if bytes.len() as u64 > MAX_STDOUT_BYTES {
            return Err(io::Error::other("its output is longer than 1 MiB"));
        }
        Ok(bytes)
    };
    let log = async {
        let bytes = read_up_to(&mut stderr, MAX_STDERR_BYTES).await?;
        tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await.map(|_| bytes)
    };
    let ((), stdout, stderr) = tokio::try_join!(write, read, log)?;
    Ok((child.wait().await?, Output { stdout, stderr }))
}

async fn read_up_to(stream: &mut (impl AsyncRead + Unpin), limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    stream.take(limit).read_to_end(&mut bytes).await.map(|_| bytes)
}

/// Kills a plugin with the programs that it started. The agent inherits those, so it reaps them.
async fn kill_group(child: &mut Child, group: Pid) {
    killpg(group, Signal::SIGKILL).unwrap_or_default();
    for _ in 0..MAX_EXIT_POLLS {
        if !matches!(child.try_wait(), Ok(None)) {
            let members = Pid::from_raw(-group.as_raw());
            match waitpid(members, Some(WaitPidFlag::WNOHANG)) {
                Ok(status) if status.pid().is_some() => continue,
                Ok(_) => {}
                Err(_) => return,
            }
        }
        tokio::time::sleep(EXIT_POLL_INTERVAL).await;
    }
}

/// Waits briefly for the plugins that a previous agent started for an allocation, then kills them.
/// An ADD that finished after the next DEL would leak its address.
pub(super) async fn await_orphans(alloc_id: &str) {
    let variable = format!("CNI_CONTAINERID={alloc_id}");
    let found = blocking(move || {
        let entries = std::fs::read_dir("/proc")?.flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let orphans = pids.map(Pid::from_raw).filter(|pid| is_plugin(*pid, &variable));
        Ok((orphans.collect::<Vec<_>>(), variable))
    });
    let Ok((mut orphans, variable)) = found.await else { return };
    for _ in 0..MAX_EXIT_POLLS {
        orphans.retain(|pid| is_plugin(*pid, &variable));
        if orphans.is_empty() {
            return;
        }
        tokio::time::sleep(EXIT_POLL_INTERVAL).await;
    }
    for group in orphans.into_iter().filter(|pid| is_plugin(*pid, &variable)) {
        tracing::warn!(pid = %group, "killing a CNI plugin that a previous agent started");
        killpg(group, Signal::SIGKILL).unwrap_or_default();
    }
}

/// A plugin leads its process group but not its session, unlike a daemon that it has started.
fn is_plugin(pid: Pid, variable: &str) -> bool {
    getpgid(Some(pid)) == Ok(pid)
        && getsid(Some(pid)) != Ok(pid)
        && std::fs::read(format!("/proc/{pid}/environ"))
            .is_ok_and(|all| all.split(|byte| *byte == 0).any(|one| one == variable.as_bytes()))
}
