//! Runs executable host volume plugins by Nomad's protocol.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill, killpg};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;
use stead_model::host_volume::{MKDIR_PLUGIN, NAMED_PLUGIN};
use stead_sys::command::command;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::plugin_output::{self, Created};
use super::record::Record;
use crate::context::ClientContext;

const FINGERPRINT_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes retained of each output stream.
const MAX_OUTPUT_BYTES: usize = 64 << 10;
/// Time to read the output after the exit. A daemon that the plugin started may keep the pipes open.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(200);
const MAX_PLUGINS: usize = 64;

/// Failure of an operation on a volume.
#[derive(Debug)]
pub(super) struct Failure {
    pub reason: String,
    /// Whether a plugin may have left a partial result that it could not clean up.
    pub needs_rollback: bool,
}

impl From<String> for Failure {
    fn from(reason: String) -> Self {
        Self { reason, needs_rollback: false }
    }
}

impl Failure {
    pub(super) fn unclean(reason: String) -> Self {
        Self { reason, needs_rollback: true }
    }
}

/// Lists the plugins in `dir`.
pub(super) fn list(dir: &Path) -> io::Result<Vec<String>> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let is_executable = |entry: &std::fs::DirEntry| {
        let meta = entry.path().metadata();
        meta.is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
    };
    let names = entries.flatten().filter(is_executable).map(|entry| entry.file_name());
    let mut ids: Vec<String> = names.filter_map(|name| name.into_string().ok()).collect();
    ids.retain(|id| is_valid_id(id) && id != MKDIR_PLUGIN && id != NAMED_PLUGIN);
    ids.sort();
    if ids.len() > MAX_PLUGINS {
        tracing::warn!(limit = MAX_PLUGINS, "too many host volume plugins; ignoring the last ones");
        ids.truncate(MAX_PLUGINS);
    }
    Ok(ids)
}

/// An ID is a file name, so it cannot lead out of the plugin directory.
fn is_valid_id(id: &str) -> bool {
    !id.is_empty() && !id.starts_with('.') && !id.contains(|c: char| c == '/' || c.is_control())
}

/// Returns the version of a plugin.
pub(super) async fn fingerprint(dir: &Path, id: &str) -> Result<String, String> {
    let output = run(dir, id, "fingerprint", &BTreeMap::new(), FINGERPRINT_TIMEOUT).await;
    plugin_output::version(&output.map_err(|failure| failure.reason)?)
        .map_err(|reason| format!("plugin `{id}`: invalid output of `fingerprint`: {reason}"))
}

pub(super) async fn create(client: &ClientContext, record: &Record) -> Result<Created, Failure> {
    let (settings, volume) = (&client.host_volumes.settings, &record.volume);
    let mut env = environment(client, record);
    env.insert("DHV_CAPACITY_MIN_BYTES", volume.requested_capacity_min_bytes.to_string());
    env.insert("DHV_CAPACITY_MAX_BYTES", volume.requested_capacity_max_bytes.to_string());
    let id = &volume.plugin_id;
    let output = run(&settings.plugin_dir, id, "create", &env, settings.plugin_timeout).await?;
    plugin_output::created(&output).map_err(|reason| {
        Failure::unclean(format!("plugin `{id}`: invalid output of `create`: {reason}"))
    })
}

pub(super) async fn delete(
    client: &ClientContext,
    record: &Record,
    timeout: Duration,
) -> Result<(), String> {
    let mut env = environment(client, record);
    env.insert("DHV_CREATED_PATH", record.volume.host_path.clone());
    let (dir, id) = (&client.host_volumes.settings.plugin_dir, &record.volume.plugin_id);
    run(dir, id, "delete", &env, timeout).await.map(drop).map_err(|failure| failure.reason)
}

fn environment(client: &ClientContext, record: &Record) -> BTreeMap<&'static str, String> {
    let (node, volume) = (client.node.borrow(), &record.volume);
    BTreeMap::from([
        ("DHV_VOLUMES_DIR", record.volumes_dir.display().to_string()),
        ("DHV_PLUGIN_DIR", client.host_volumes.settings.plugin_dir.display().to_string()),
        ("DHV_NAMESPACE", volume.namespace.clone()),
        ("DHV_VOLUME_NAME", volume.name.clone()),
        ("DHV_VOLUME_ID", volume.id.clone()),
        ("DHV_NODE_ID", node.id.to_string()),
        ("DHV_NODE_POOL", node.node_pool.clone()),
        ("DHV_PARAMETERS", serde_json::to_string(&volume.parameters).unwrap_or_default()),
    ])
}

/// Kills the plugin processes that a previous agent left working on a volume.
pub(super) fn kill_orphans(volume_id: &str) -> io::Result<()> {
    let marker = format!("DHV_VOLUME_ID={volume_id}");
    for entry in std::fs::read_dir("/proc")?.flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else {
            continue;
        };
        let environment = std::fs::read(entry.path().join("environ")).unwrap_or_default();
        if environment.split(|byte| *byte == 0).any(|variable| variable == marker.as_bytes()) {
            let _exited = kill(Pid::from_raw(pid), Signal::SIGKILL);
        }
    }
    Ok(())
}

/// Kills a process group when dropped, and reaps its members, whose parent the agent becomes.
struct GroupGuard(Option<Pid>);

impl Drop for GroupGuard {
    fn drop(&mut self) {
        let Some(group) = self.0 else { return };
        let _exited = killpg(group, Signal::SIGKILL);
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let reap = move || while waitid(Id::PGid(group), WaitPidFlag::WEXITED).is_ok() {};
            drop(runtime.spawn_blocking(reap));
        }
    }
}

/// Runs one operation and returns its standard output. Unless it succeeds, all its processes are
/// killed, also if the caller is cancelled.
async fn run(
    dir: &Path,
    id: &str,
    operation: &str,
    env: &BTreeMap<&'static str, String>,
    timeout: Duration,
) -> Result<Vec<u8>, Failure> {
    if !is_valid_id(id) {
        return Err(format!("invalid plugin ID {id:?}: expected a file name").into());
    }
    let program = dir.join(id);
    let mut plugin = command(&program);
    // As in Nomad, a plugin gets no `PATH`.
    plugin.arg(operation).env_clear().envs(env).env("DHV_OPERATION", operation);
    plugin.current_dir("/").process_group(0).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = tokio::process::Command::from(plugin)
        .spawn()
        .map_err(|error| format!("plugin `{id}`: failed to run {}: {error}", program.display()))?;
    let mut guard = GroupGuard(child.id().and_then(|id| id.try_into().ok()).map(Pid::from_raw));
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let exit = {
        let (out, err) = (child.stdout.take(), child.stderr.take());
        let mut reading = std::pin::pin!(async {
            tokio::join!(read_tail(out, &mut stdout), read_tail(err, &mut stderr));
        });
        let mut waiting = std::pin::pin!(tokio::time::timeout(timeout, child.wait()));
        tokio::select! {
            exit = &mut waiting => {
                drop(tokio::time::timeout(DRAIN_TIMEOUT, reading).await);
                exit
            }
            () = &mut reading => waiting.await,
        }
    };
    let (outcome, needs_rollback) = match exit {
        Ok(Ok(status)) if status.success() => {
            guard.0 = None;
            return Ok(stdout);
        }
        Ok(Ok(status)) => (describe(status), status.code().is_none()),
        Ok(Err(error)) => (format!("was lost: {error}"), true),
        Err(_) => (format!("timed out after {timeout:?}"), true),
    };
    let cause = plugin_output::error(&stdout, &stderr);
    let separator = if cause.is_empty() { "" } else { ": " };
    let reason = format!("plugin `{id}`: `{operation}` {outcome}{separator}{cause}");
    Err(Failure { reason, needs_rollback })
}

fn describe(status: ExitStatus) -> String {
    match (status.code(), status.signal().map(Signal::try_from)) {
        (Some(code), _) => format!("exited with code {code}"),
        (None, Some(Ok(signal))) => format!("was killed by {signal}"),
        (None, _) => "was killed by a signal".to_owned(),
    }
}

/// Reads a stream to its end, and retains its last bytes in `tail`.
async fn read_tail(stream: Option<impl AsyncRead + Unpin>, tail: &mut Vec<u8>) {
    let Some(mut stream) = stream else { return };
    let mut buffer = vec![0; 16 << 10];
    while let Ok(count @ 1..) = stream.read(&mut buffer).await {
        tail.extend_from_slice(&buffer[..count]);
        tail.drain(..tail.len().saturating_sub(MAX_OUTPUT_BYTES));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs the host's shell as the plugin, with the script in place of the operation.
    async fn shell(script: &str, timeout: Duration) -> Result<Vec<u8>, Failure> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, script).unwrap();
        run(Path::new("/bin"), "sh", file.path().to_str().unwrap(), &BTreeMap::new(), timeout).await
    }

    #[tokio::test]
    async fn output_is_bounded() {
        let output = shell("head -c 1000000 /dev/zero", Duration::from_mins(1)).await.unwrap();
        assert_eq!(output.len(), MAX_OUTPUT_BYTES);
        let failure = shell("yes", Duration::from_millis(100)).await.unwrap_err();
        assert!(failure.reason.contains("timed out") && failure.reason.len() < 1000);
    }

    #[tokio::test]
    async fn only_a_plugin_that_could_not_clean_up_is_rolled_back() {
        for (script, expected, needs_rollback) in [
            ("echo no space >&2; exit 3", "exited with code 3: no space", false),
            ("kill -KILL $$", "was killed by SIGKILL", true),
        ] {
            let failure = shell(script, Duration::from_mins(1)).await.unwrap_err();
            assert!(failure.reason.ends_with(expected), "{}", failure.reason);
            assert_eq!(failure.needs_rollback, needs_rollback);
        }
    }

    #[test]
    fn an_id_cannot_leave_the_plugin_directory() {
        assert!(
            is_valid_id("loop.sh") && !["", "..", "../a", "/bin/sh"].into_iter().any(is_valid_id)
        );
    }
}
