//! Loads a downloaded dump into the database that its task has just created on an emptied volume.

use std::io;
use std::path::Path;
use std::time::Duration;

use stead_client::volume::access::RunningTask;
use stead_driver::{ExecEvent, ExecRequest};
use stead_http::node_api::NodeApiResult;
use stead_sys::tasks::blocking;
use stead_sys::{clock, tree};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::destination::dump_file;
use super::journal::{self, Operation};
use super::{Local, failed, survey};
use crate::loader::{self, Loader};
use crate::manifest::Item;

/// Time in which a new database without a health check must accept a login.
const READY_TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The part of a dump in which roles are created.
const HEAD_BYTES: u64 = 1 << 20;
const CHUNK_BYTES: usize = 32 << 10;

/// Loads the dump that the operation `id` has downloaded, and deletes its file.
pub(super) async fn run(local: &Local<'_>, id: &str, dump: &Item) -> NodeApiResult<()> {
    let (path, operation) = (dump_file(local, id, dump).1.path, Operation::load(local, id).await?);
    let loaded = load(local, dump, &path, operation.unwrap_or_default()).await;
    journal::remove_dir(&path).await?;
    // It may hold another dump.
    drop(tokio::fs::remove_dir(path.with_file_name("")).await);
    loaded.map_err(failed(format!("load the dump {}", dump.name)))
}

async fn load(local: &Local<'_>, dump: &Item, path: &Path, operation: Operation) -> io::Result<()> {
    let found = local
        .client
        .running_tasks()
        .iter()
        .filter_map(survey::dump_of)
        .find(|it| it.0.is_namesake(dump));
    let (_, task, options) = found.ok_or_else(|| io::Error::other("its task is not running"))?;
    let _awake = local.client.keep_awake(&task.alloc.job_key());
    let loader = Loader::of(&local.client.fill_secrets(&task, &options.command).await);
    let (loader, started) =
        (loader.ok_or_else(|| io::Error::other(loader::UNKNOWN))?, clock::monotonic());
    while let Err(error) = feed(&task, &loader, tokio::io::empty()).await {
        if started.elapsed() > READY_TIMEOUT || !task.handle.is_alive() {
            return Err(error);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let (marker, handle) = (loader.marker(), task.handle.clone());
    let is_new = blocking(move || {
        let mounts = handle.host_mounts()?;
        let is_mounted =
            |path: &std::path::PathBuf| mounts.iter().any(|it| it.source.starts_with(path));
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
    let (mut file, mut head) = (tokio::fs::File::open(path).await?, Vec::new());
    (&mut file).take(HEAD_BYTES).read_to_end(&mut head).await?;
    feed(&task, &loader, loader.adapt(&head).as_slice().chain(file)).await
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

/// Runs the loader on `input`. Its output is discarded, because it can quote rows.
async fn feed(
    task: &RunningTask,
    loader: &Loader,
    mut input: impl AsyncRead + Send + Unpin,
) -> io::Result<()> {
    let command = ["/bin/sh", "-c", &loader.command].map(str::to_owned).into();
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
        while let Some(event) = session.output.next().await {
            if let ExecEvent::Exited(code) = event {
                let text = format!(
                    "the database's client exited with code {code}; hint: the database's log has the cause"
                );
                return if code == 0 { Ok(()) } else { Err(io::Error::other(text)) };
            }
        }
        Err(io::ErrorKind::Interrupted.into())
    };
    let (is_complete, ()) = tokio::try_join!(write, read)?;
    is_complete.then_some(()).ok_or_else(|| io::ErrorKind::BrokenPipe.into())
}
