//! The scratch agent: a child process that restores a state snapshot into a new server directory,
//! and verifies the result. The scheduled check deletes that directory, and a restore keeps it.
//!
//! The child runs only Raft and the server, without schedulers. It has no client, listener,
//! ingress or maintenance, so the restored state starts no task, certificate order, backup, update
//! or alert. As root it also has an empty network namespace.
//!
//! It reads one line with a `Request` from stdin, prints its result as JSON, and exits early if
//! stdin closes.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use nix::sched::{CloneFlags, unshare};
use serde::{Deserialize, Serialize};
use stead_api::snapshot::Snapshot;
use stead_backup::feature::RestoredState;
use stead_config::Config;
use stead_model::acl::is_reserved_namespace;
use stead_model::{JobKey, Nanos, StoredRow};
use stead_raft::{Member, RaftConfig, Storage};
use stead_server::secrets::{KeyEncryptionKey, Keyring};
use stead_server::{DeregisterJob, Server, ServerConfig, ServerError};
use stead_state::{State, Table};
use stead_sys::command::command;
use stead_sys::tasks::{self, CancellationToken};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{mpsc, oneshot};

use super::changes::Changes;
use crate::agent::cluster;

/// First argument of the child process.
pub const VERB: &str = "__scratch-agent";
const TIMEOUT: Duration = Duration::from_mins(10);
const ELECTION_TIMEOUT: Duration = Duration::from_mins(1);
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);
/// Approximate size of the rows in one Raft entry.
const BATCH_BYTES: usize = 256 << 10;

#[derive(Serialize, Deserialize)]
struct Request {
    snapshot: PathBuf,
    passphrase: String,
    directory: PathBuf,
    member: Member,
    tracked_versions: usize,
    changes: Changes,
}

/// Deletes a directory when dropped.
struct Temporary(PathBuf);

impl Drop for Temporary {
    fn drop(&mut self) {
        // The next check deletes any leftover files.
        fs::remove_dir_all(&self.0).unwrap_or_default();
    }
}

/// Restores `snapshot` into a temporary directory in `parent`. Fails if a job is missing afterwards
/// or a variable does not decrypt. Dropping the future kills the child. Only one check at a time
/// may use `parent`.
pub(crate) async fn check_snapshot(
    snapshot: &Path,
    passphrase: &str,
    parent: &Path,
) -> anyhow::Result<RestoredState> {
    let directory = Temporary(parent.join("scratch-agent"));
    run_child(&Request {
        snapshot: snapshot.to_owned(),
        passphrase: passphrase.to_owned(),
        directory: directory.0.clone(),
        member: RaftConfig::in_memory().member,
        tracked_versions: ServerConfig::default().tracked_versions,
        changes: Changes::default(),
    })
    .await
}

/// Like [`check_snapshot`], but keeps the result in `directory`, as the `server` directory of a
/// single server with `config`, and applies `changes`. Empties `directory` first.
pub(crate) async fn restore_snapshot(
    snapshot: &Path,
    passphrase: &str,
    directory: &Path,
    config: &Config,
    changes: Changes,
) -> anyhow::Result<RestoredState> {
    run_child(&Request {
        snapshot: snapshot.to_owned(),
        passphrase: passphrase.to_owned(),
        directory: directory.to_owned(),
        member: cluster::member(config),
        tracked_versions: config.tracked_versions,
        changes,
    })
    .await
}

async fn run_child(request: &Request) -> anyhow::Result<RestoredState> {
    let mut line = serde_json::to_vec(request)?;
    line.push(b'\n');
    let mut child = command("/proc/self/exe");
    child.arg0("stead-scratch-agent").arg(VERB).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = tokio::process::Command::from(child);
    let mut child =
        child.kill_on_drop(true).spawn().context("failed to start the scratch agent")?;
    let mut stdin = child.stdin.take().context("the scratch agent has no stdin")?;
    stdin.write_all(&line).await.context("failed to write to the scratch agent")?;
    let output = tokio::time::timeout(TIMEOUT, child.wait_with_output()).await;
    let output = output.context("the scratch agent timed out")??;
    drop(stdin);
    let result: Result<RestoredState, String> = stead_sys::json::from_slice(&output.stdout)
        .with_context(|| format!("the scratch agent failed with {}", output.status))?;
    result.map_err(anyhow::Error::msg)
}

/// Entry point of the child process. Must be called before any thread exists.
pub fn main() -> ExitCode {
    // This needs privileges. Without them the process still opens no socket.
    unshare(CloneFlags::CLONE_NEWNET).unwrap_or_default();
    let result = serve().map_err(|error| format!("{error:#}"));
    let mut stdout = io::stdout();
    let written = serde_json::to_writer(&mut stdout, &result).is_ok() && stdout.flush().is_ok();
    if written { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn serve() -> anyhow::Result<RestoredState> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    // The parser's message could quote the passphrase.
    let request: Request = stead_sys::json::from_str(&line).ok().context("invalid request")?;
    let (parent_alive, parent_exited) = oneshot::channel::<()>();
    std::thread::Builder::new().name("parent".to_owned()).spawn(move || {
        io::copy(&mut io::stdin(), &mut io::sink()).unwrap_or_default();
        drop(parent_alive);
    })?;
    let runtime = tasks::runtime()?;
    let result = runtime.block_on(async {
        tokio::select! {
            result = Box::pin(restore(&request)) => result,
            _ = parent_exited => Err(anyhow::anyhow!("the parent process exited")),
        }
    });
    tasks::shut_down(runtime, SHUTDOWN_GRACE);
    result
}

async fn restore(request: &Request) -> anyhow::Result<RestoredState> {
    let read = || {
        let snapshot = Snapshot::open(File::open(&request.snapshot)?)?;
        let manifest = snapshot.manifest.clone();
        anyhow::Ok((manifest, snapshot.collect::<Result<Vec<StoredRow>, _>>()?))
    };
    let (manifest, mut rows) = read().context("failed to read the state snapshot")?;
    request.changes.edit(&mut rows).context("invalid job in the state snapshot")?;
    let mut expected = State::new();
    for StoredRow(table, key, value) in rows.iter().filter(|row| row.0 == Table::Jobs.name()) {
        let row = expected.restore_row(Table::Jobs, key, value.get());
        row.with_context(|| format!("invalid row in table {table}"))?;
    }
    // The original key-encryption key also preserves the management token.
    let key = Keyring::new(KeyEncryptionKey::in_memory())
        .unlock(&manifest.keyring, Some(&request.passphrase))
        .ok()
        .context("the recovery key does not decrypt the state snapshot")?;
    let server = start(request, Keyring::new(key)).await?;
    let restorable = server.look_through(&manifest, None, rows.iter().cloned().map(Ok))?;
    let (batches, receiver) = mpsc::channel(1);
    let (restored, ()) = tokio::join!(server.restore(restorable, receiver), send(rows, batches));
    restored.context("failed to restore the state snapshot")?;
    for job in &request.changes.stop {
        let job = JobKey::new(job.namespace.as_str(), job.id.as_str());
        server.deregister_job(&job, DeregisterJob::default()).await?;
    }
    let verified = verify(&server, &expected);
    server.shutdown(SHUTDOWN_GRACE).await;
    server.raft().shutdown().await;
    verified
}

/// Starts a single server in a new directory, and waits until it leads.
async fn start(request: &Request, keyring: Keyring) -> anyhow::Result<Server> {
    let directory = &request.directory;
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(directory);
    created.with_context(|| format!("failed to create directory {}", directory.display()))?;
    keyring.adopt(directory, &keyring.share())?;
    let (storage, member) = (Storage::Directory(directory.clone()), request.member.clone());
    let raft = stead_raft::open(RaftConfig { storage, member, ..RaftConfig::in_memory() }).await?;
    let config = ServerConfig {
        workers: 0,
        keyring,
        rotate_every: Nanos(0),
        collect_every: Nanos::from_secs(3600),
        tracked_versions: request.tracked_versions,
        directory: directory.clone(),
        ..ServerConfig::default()
    };
    let server = Server::start(raft, config, &CancellationToken::new());
    ensure!(server.wait_until_leading(ELECTION_TIMEOUT).await, "the scratch agent has no leader");
    Ok(server)
}

async fn send(rows: Vec<StoredRow>, batches: mpsc::Sender<Result<Vec<StoredRow>, ServerError>>) {
    let mut rows = rows.into_iter().peekable();
    while rows.peek().is_some() {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some(row) = rows.next_if(|_| bytes < BATCH_BYTES) {
            bytes += row.2.get().len();
            batch.push(row);
        }
        if batches.send(Ok(batch)).await.is_err() {
            return;
        }
    }
}

/// Checks that the server has the jobs of `expected`, and can decrypt every variable.
fn verify(server: &Server, expected: &State) -> anyhow::Result<RestoredState> {
    let state = server.state();
    for job in expected.jobs() {
        let key = job.key();
        ensure!(state.job(&key).is_some(), "job {key} is missing from the restored state");
    }
    let mut variables = 0;
    for sealed in state.variables() {
        server.open_variable(&state, sealed).context("failed to decrypt a restored variable")?;
        variables += usize::from(!is_reserved_namespace(&sealed.metadata.key.namespace));
    }
    Ok(RestoredState {
        jobs: expected.jobs().count(),
        variables,
        tokens: state.acl_tokens().count(),
        nodes: state.nodes().count(),
    })
}
