//! Loads a downloaded dump into the database that its task has just created on an emptied volume,
//! or into a temporary one for a test.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_client::volume::access::RunningTask;
use stead_driver::{ExecEvent, ExecRequest};
use stead_http::node_api::NodeApiResult;
use stead_sys::tasks::{blocking, cpu_bound};
use stead_sys::{clock, tree};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::destination::dump_file;
use super::journal::{self, Operation};
use super::test_restore::has_room;
use super::{Local, Repository, failed, survey, unpack};
use crate::Session;
use crate::loader::{self, Loader};
use crate::local::{copier, paths};
use crate::manifest::Item;
use crate::options::Dump;

/// Time in which a new database without a health check must accept a login.
const READY_TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The part of a dump in which roles are created.
const HEAD_BYTES: u64 = 1 << 20;
const MAX_ROLES: usize = 16;
const CHUNK_BYTES: usize = 32 << 10;
/// The part of the client's error output that is searched for the cause.
const MAX_ERROR_BYTES: usize = 64 << 10;
const NO_SPACE: &str = "the disk has no space for a second database";

/// A request about the dump of a task with this `command`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum DumpStep {
    /// Checks the format of a downloaded dump, and the space for its database in `volume`.
    Check { dump: Item, command: String, volume: PathBuf },
    /// Downloads a dump, and loads it into the database of a temporary job.
    Test { dump: Item, command: String, repository: Box<Repository>, job: String },
}

/// Returns the reason if a test was not possible.
pub(super) async fn serve(
    local: &Local<'_>,
    id: &str,
    step: DumpStep,
) -> NodeApiResult<Option<String>> {
    match step {
        DumpStep::Check { dump, mut command, volume } => {
            if let Some((task, _)) = task_of(local, &dump) {
                command = local.client.fill_secrets(&task, &command).await;
            }
            let path = dump_file(local, id, &dump).1.path;
            let checked = cpu_bound(|| check(&path, Loader::of(&command).as_ref(), &volume));
            if checked.is_err() {
                journal::remove_dir(&path.with_file_name("")).await?;
            }
            checked.map(|()| None).map_err(failed(format!("load the dump {}", dump.name)))
        }
        DumpStep::Test { dump, command, repository, job } => {
            let dir = dump_file(local, id, &dump).1.path.with_file_name("");
            let filled = async {
                while has_room(&local.dir, 0) {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            };
            let tested = tokio::select! {
                tested = Box::pin(test(local, &dump, &command, &repository, &job, &dir)) => tested,
                () = filled => Ok(Some(NO_SPACE.to_owned())),
            };
            journal::remove_dir(&dir).await.and(tested)
        }
    }
}

/// Returns whether stead can load the dump that a task has just written to `path`.
pub(super) async fn is_possible(
    local: &Local<'_>,
    task: &RunningTask,
    command: &str,
    path: &Path,
) -> bool {
    let loader = Loader::of(&local.client.fill_secrets(task, command).await);
    let Some(loader) = loader else { return false };
    cpu_bound(|| unpack::fits(&loader, path)).unwrap_or_default()
        && feed(task, &loader.guard, tokio::io::empty()).await.is_ok()
}

/// Estimates the size of the database for a dump, with its indexes and its log.
fn database_bytes(dump_bytes: u64) -> u64 {
    dump_bytes.saturating_mul(2).saturating_add(32 << 20)
}

fn check(path: &Path, loader: Option<&Loader>, volume: &Path) -> io::Result<()> {
    if loader.map(|it| unpack::fits(it, path)).transpose()? == Some(false) {
        return Err(io::Error::other(
            "it does not have the format of today's dump command; hint: set the command that wrote \
             it, or restore its file with -volume",
        ));
    }
    unpack::expand(path)?;
    let dir = volume.ancestors().find(|it| it.is_dir()).unwrap_or(volume);
    copier::check_space(dir, database_bytes(path.metadata()?.len()))
}

async fn test(
    local: &Local<'_>,
    dump: &Item,
    command: &str,
    repository: &Repository,
    job: &str,
    dir: &Path,
) -> NodeApiResult<Option<String>> {
    let skipped = |reason: &str| Ok(Some(reason.to_owned()));
    if !has_room(&local.dir, database_bytes(dump.size_bytes).saturating_add(dump.size_bytes)) {
        return skipped(NO_SPACE);
    }
    let task = local.client.running_tasks().into_iter().find(|it| it.alloc.job_id == job);
    let Some(task) = task else { return skipped("its database does not start in isolation") };
    let Some(loader) = Loader::of(&local.client.fill_secrets(&task, command).await) else {
        return skipped(loader::NOT_LOADABLE);
    };
    let action = format!("load the dump {}", dump.name);
    paths::create_private(dir).map_err(failed(&action))?;
    Session::open(&repository.options(local.cx))
        .await?
        .restore(&dump.snapshot, &dump.path, dir, |_| {})
        .await?;
    let path = dir.join(Path::new(&dump.path).file_name().unwrap_or_default());
    match cpu_bound(|| check(&path, Some(&loader), dir)) {
        Err(error) if copier::is_out_of_space(&error.to_string()) => return skipped(NO_SPACE),
        checked => checked.map_err(failed(&action))?,
    }
    match await_server(&task, &loader).await {
        Err(_) if !task.handle.is_alive() => {
            return skipped("its database does not start in isolation");
        }
        ready => ready.map_err(failed(&action))?,
    }
    send(&task, &loader, &path).await.map(|()| None).map_err(failed(action))
}

async fn await_server(task: &RunningTask, loader: &Loader) -> io::Result<()> {
    let started = clock::monotonic();
    let attempt = async || {
        for command in [&loader.probe, loader::IS_INITIALIZED, &loader.probe] {
            feed(task, command, tokio::io::empty()).await?;
        }
        Ok(())
    };
    while let Err(error) = attempt().await {
        if started.elapsed() > READY_TIMEOUT || !task.handle.is_alive() {
            return Err(error);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns the error in a client's output. Quoted text can be a row, so only names stay.
fn cause(output: &[u8]) -> String {
    let output = String::from_utf8_lossy(output);
    let mut lines = output
        .lines()
        .filter(|line| {
            ["ERROR", "FATAL", "psql:", "pg_restore:"].iter().any(|it| line.starts_with(it))
        })
        .rev();
    let line = lines.find_map(|it| Some(&it[it.find("ERROR").or_else(|| it.find("FATAL"))?..]));
    let Some(line) = line else { return String::new() };
    let is_about_name = line.ends_with("already exists") || line.ends_with("does not exist");
    let shown =
        if is_about_name { line } else { line.split(['"', '\'']).next().unwrap_or_default() };
    format!(": {:.200}", stead_sys::text::escape_controls(shown.trim_end(), &[]))
}

/// Loads the dump that the operation `id` has downloaded, and deletes its file.
pub(super) async fn run(local: &Local<'_>, id: &str, dump: &Item) -> NodeApiResult<()> {
    let (path, operation) = (dump_file(local, id, dump).1.path, Operation::load(local, id).await?);
    let loaded = load(local, dump, &path, operation.unwrap_or_default()).await;
    journal::remove_dir(&path).await?;
    // It may hold another dump.
    drop(tokio::fs::remove_dir(path.with_file_name("")).await);
    loaded.map_err(failed(format!("load the dump {}", dump.name)))
}

fn task_of(local: &Local<'_>, dump: &Item) -> Option<(RunningTask, Dump)> {
    let tasks = local.client.running_tasks();
    tasks
        .iter()
        .filter_map(survey::dump_of)
        .find(|it| it.0.is_namesake(dump))
        .map(|it| (it.1, it.2))
}

async fn load(local: &Local<'_>, dump: &Item, path: &Path, operation: Operation) -> io::Result<()> {
    let (task, options) =
        task_of(local, dump).ok_or_else(|| io::Error::other("its task is not running"))?;
    let _awake = local.client.keep_awake(&task.alloc.job_key());
    let loader = Loader::of(&local.client.fill_secrets(&task, &options.command).await);
    let loader = loader.ok_or_else(|| io::Error::other(loader::UNKNOWN))?;
    await_server(&task, &loader).await?;
    let (marker, handle) = (loader.marker(), task.handle.clone());
    let is_new = blocking(move || {
        let mounts = handle.host_mounts()?;
        let is_mounted = |path: &PathBuf| mounts.iter().any(|it| it.source.starts_with(path));
        let mut own = operation
            .entries
            .iter()
            .filter(|it| it.keep.is_empty() && it.aliases.iter().any(is_mounted));
        Ok::<_, io::Error>(
            own.any(|it| tree::Entry::root(&it.path).is_ok_and(|root| contains(&root, marker, 3))),
        )
    });
    if !is_new.await? {
        let hint = "hint: name the database's volume in `stead_backup_dump_covers`";
        return Err(io::Error::other(format!("the emptied volume has no new database; {hint}")));
    }
    send(&task, &loader, path).await
}

/// Loads a dump. One of `pg_dump` names roles without creating them, so they are added as it fails.
async fn send(task: &RunningTask, loader: &Loader, path: &Path) -> io::Result<()> {
    for _ in 0..MAX_ROLES {
        let Err(error) = send_once(task, loader, path).await else { return Ok(()) };
        let text = error.to_string();
        let role = text.strip_suffix("\" does not exist").and_then(|it| it.split_once(" role \""));
        let Some((_, role)) = role.filter(|it| !it.1.contains('"')) else { return Err(error) };
        feed(task, &loader.probe, format!("CREATE ROLE \"{role}\";").as_bytes()).await?;
    }
    send_once(task, loader, path).await
}

async fn send_once(task: &RunningTask, loader: &Loader, path: &Path) -> io::Result<()> {
    let (mut file, mut head) = (tokio::fs::File::open(path).await?, Vec::new());
    (&mut file).take(HEAD_BYTES).read_to_end(&mut head).await?;
    feed(task, &loader.command, loader.adapt(&head).as_slice().chain(file)).await
}

/// Returns whether `dir`, or a directory up to `depth` levels below it, has an entry `name`.
fn contains(dir: &tree::Entry, name: &str, depth: u8) -> bool {
    let below = |path: &Path| {
        dir.open(path).is_ok_and(|it| it.meta.is_dir() && contains(&it, name, depth - 1))
    };
    dir.names()
        .unwrap_or_default()
        .iter()
        .any(|it| it == name || (depth > 0 && below(Path::new(it))))
}

/// Runs a shell command on `input`.
async fn feed(
    task: &RunningTask,
    command: &str,
    mut input: impl AsyncRead + Send + Unpin,
) -> io::Result<()> {
    let command = ["/bin/sh", "-c", command].map(str::to_owned).into();
    let started = task.handle.exec(&ExecRequest { command, ..ExecRequest::default() }).await;
    let mut session =
        started.map_err(|_| io::Error::other("failed to start the database's client"))?;
    let write = async {
        let mut chunk = vec![0; CHUNK_BYTES];
        while let length @ 1.. = input.read(&mut chunk).await? {
            if session.input.write(&chunk[..length]).await.is_err() {
                return Ok(false);
            }
        }
        // An error means that the client has already exited.
        drop(session.input.close().await);
        Ok(true)
    };
    let read = async {
        let mut errors = Vec::new();
        while let Some(event) = session.output.next().await {
            if let ExecEvent::Stderr(bytes) = &event {
                errors.extend_from_slice(bytes);
                errors.drain(..errors.len().saturating_sub(MAX_ERROR_BYTES));
            }
            if let ExecEvent::Exited(code) = event {
                let text =
                    format!("the database's client exited with code {code}{}", cause(&errors));
                return if code == 0 { Ok(()) } else { Err(io::Error::other(text)) };
            }
        }
        Err(io::ErrorKind::Interrupted.into())
    };
    let (is_complete, ()) = tokio::try_join!(write, read)?;
    is_complete.then_some(()).ok_or_else(|| io::ErrorKind::BrokenPipe.into())
}
