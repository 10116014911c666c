//! Runs the checks of `stead doctor` for `/v1/agent/doctor`.
//!
//! The checks load every database and call other programs, so they run in a child process of the
//! agent's executable. The child reads a [`Request`] from stdin, and prints the findings as JSON.
//! `setup::doctor::main` is its entry point.

use std::io::{self, Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::OnceLock;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use stead_config::Options;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_sys::command::command;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::blocking;
use tokio::sync::Semaphore;

/// First argument of the child process.
pub const VERB: &str = "__doctor";
/// Time limit of the child process. A caller waits this long in total, including for its turn.
pub(crate) const TIMEOUT_SECS: u32 = 60;
const MAX_OUTPUT_BYTES: u64 = 1024 * 1024;

/// The flags of this process. Unset if another program embeds the agent.
static OPTIONS: OnceLock<Options> = OnceLock::new();
static ONE_AT_A_TIME: Semaphore = Semaphore::const_new(1);

/// The agent to check.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    pub options: Options,
    /// See [`super::flag_settings`].
    pub flag_settings: Option<String>,
    pub pid: i32,
    /// The directory in use, whatever the configuration files contain now.
    pub data_dir: PathBuf,
}

/// Enables the checks for the agent that was started with `options`.
pub(super) fn enable(options: &Options) {
    OPTIONS.get_or_init(|| options.clone());
}

/// Returns the flags of this process, unless another program embeds the agent.
pub(super) fn options() -> Option<Options> {
    OPTIONS.get().cloned()
}

/// Returns the findings. If the caller is cancelled, the child still completes and cleans up.
pub(super) async fn findings(data_dir: PathBuf) -> NodeApiResult<Value> {
    let failed = |kind, cause: &dyn std::fmt::Display| NodeApiError {
        kind,
        text: format!("failed to run the checks: {cause}; hint: run `stead doctor` on the host"),
    };
    let options = OPTIONS.get().cloned();
    let options = options.ok_or_else(|| failed(ErrorKind::Internal, &"not a stead process"))?;
    let flag_settings = super::flag_settings::get();
    let request = Request { options, flag_settings, pid: nix::unistd::getpid().as_raw(), data_dir };
    let run = async {
        let permit = ONE_AT_A_TIME.acquire().await.map_err(io::Error::other)?;
        blocking(move || {
            let _permit = permit;
            run_child(&request)
        })
        .await
    };
    match tokio::time::timeout(Duration::from_secs(TIMEOUT_SECS.into()), run).await {
        Ok(result) => result.map_err(|error| failed(ErrorKind::Internal, &error)),
        Err(_) => Err(failed(ErrorKind::Unavailable, &format!("no result in {TIMEOUT_SECS} s"))),
    }
}

fn run_child(request: &Request) -> io::Result<Value> {
    let input = serde_json::to_vec(request)?;
    // The configuration can depend on the environment and the working directory.
    let mut child = command("/proc/self/exe")
        .arg0("stead-doctor")
        .arg(VERB)
        .envs(std::env::vars_os())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let sent = child.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(&input));
    let mut output = Vec::new();
    let stdout = child.stdout.take();
    let read = stdout.map_or(Ok(0), |it| it.take(MAX_OUTPUT_BYTES).read_to_end(&mut output));
    let status = child.wait()?;
    if !status.success() {
        return Err(io::Error::other(format!("the process failed with {status}")));
    }
    sent.and(read)?;
    Ok(stead_sys::json::from_slice(&output)?)
}
