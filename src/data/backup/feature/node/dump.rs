//! Runs a task's dump command, and stores its output in a file.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use stead_client::sleep::Awake;
use stead_client::volume::access::RunningTask;
use stead_driver::{ExecEvent, ExecRequest};
use stead_model::{Allocation, JobKey, sleep};
use stead_sys::backoff::Backoff;
use stead_sys::{clock, error};
use tokio::io::{AsyncWriteExt as _, BufWriter};

use super::Local;
use super::survey::with_timeout;
use crate::local::copier::check_space;
use crate::local::paths;
use crate::options::{self, DUMP_META, DUMP_TIMEOUT_META, Dump};
use crate::verdict::dumps;

/// Bytes between checks of the free space.
const CHECK_BYTES: u64 = 8 << 20;
const BUFFER_BYTES: usize = 256 << 10;
/// Size up to which the output is checked for being an empty archive. `tar` pads to this size.
const MAX_EMPTY_BYTES: u64 = 10 << 10;
/// Smallest dump that can replace a volume of more than [`SMALL_VOLUME_BYTES`].
const MIN_REPLACING_BYTES: u64 = 128;
const SMALL_VOLUME_BYTES: u64 = 1 << 20;
const SMALL_VOLUME_ENTRIES: usize = 1000;
/// The magic numbers of gzip, zstd, bzip2, xz and lz4, each with the size of an empty stream.
const EMPTY_STREAMS: [(&[u8], usize); 5] = [
    (b"\x1f\x8b", 20),
    (b"\x28\xb5\x2f\xfd", 13),
    (b"BZh", 14),
    (b"\xfd7zXZ", 32),
    (b"\x04\x22\x4d\x18", 15),
];
/// Exit code of [`shell_command`] if no shell can report the failures within a pipeline.
const NO_PIPEFAIL: i32 = 213;
/// Time in which a database that has no health check may still be starting after its sleep.
const READY_TIMEOUT: Duration = Duration::from_mins(1);
const READY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));

/// Wakes the jobs that have a dump on this node. They stay awake until the result is dropped.
pub(super) async fn wake_jobs(local: &Local<'_>) -> Vec<Awake> {
    let allocs = local.client.sleepy_allocs();
    let jobs: BTreeSet<JobKey> =
        allocs.iter().filter(|it| has_dump(it)).map(|it| it.job_key()).collect();
    let guards: Vec<Awake> = jobs.iter().map(|job| local.client.keep_awake(job)).collect();
    for job in &jobs {
        local.phase(format!("waking {}", job.id))(0, 0);
        // As for a stopped job, the backup then saves the volumes instead, or fails.
        if let Err(error) = local.cx.wake_job(job).await {
            tracing::warn!(job = %job.id, %error, "failed to wake a job for its dump");
        }
    }
    guards
}

fn has_dump(alloc: &Allocation) -> bool {
    alloc.job.as_deref().zip(alloc.group()).is_some_and(|(job, group)| {
        group.tasks.iter().any(|task| dumps::declared(job, group, task, 0).is_some())
    })
}

/// Like [`run`], and retries for a task that may just have woken.
pub(super) async fn run_when_ready(
    local: &Local<'_>,
    task: &RunningTask,
    dump: &Dump,
    path: &Path,
    on_progress: impl Fn(u64, u64) + Send + Sync,
) -> io::Result<()> {
    let command =
        tokio::time::timeout(READY_TIMEOUT, local.client.fill_secrets(task, &dump.command));
    let command =
        command.await.map_err(|_| io::Error::other("failed to read the task's secrets"))?;
    let dump =
        &Dump { command: crate::loader::of_kind(&command).unwrap_or(command), ..dump.clone() };
    let may_have_slept = task.alloc.job.as_deref().and_then(sleep::Settings::of).is_some();
    let (started, mut retries) = (clock::monotonic(), 0);
    loop {
        let result = run(task, dump, path, &on_progress).await;
        let may_retry =
            may_have_slept && task.handle.is_alive() && started.elapsed() < READY_TIMEOUT;
        if result.is_ok() || !may_retry || tokio::fs::remove_file(path).await.is_err() {
            return result;
        }
        tokio::time::sleep(READY_BACKOFF.delay(retries)).await;
        retries += 1;
    }
}

/// Returns the names and paths of the volumes that the task's dump replaces.
pub(super) fn covered(running: &RunningTask) -> Vec<String> {
    let task = running.alloc.group().and_then(|group| group.task(&running.name));
    let found = running.alloc.job.as_deref().zip(task);
    found.map(|(job, task)| options::dump_covers(job, task)).unwrap_or_default()
}

/// Returns the arguments that run `command` such that the failure of any part is its result.
fn shell_command(command: &str) -> Vec<String> {
    if !command.replace("||", "").contains('|') {
        return ["/bin/sh", "-ec", command].map(str::to_owned).into();
    }
    // dash before 0.5.13 has no `pipefail`.
    let script = format!(
        "for shell in /bin/sh bash 'busybox sh'; do \
         $shell -o pipefail -c : 2>/dev/null && exec $shell -o pipefail -ec \"$1\"; \
         done; exit {NO_PIPEFAIL}"
    );
    ["/bin/sh", "-c", &script, "sh", command].map(str::to_owned).into()
}

/// Returns whether `output` is blank, or the compressed form of nothing. A script that ignores the
/// failures in its own pipeline writes that.
fn is_empty(output: &[u8]) -> bool {
    output.iter().all(|byte| *byte == 0 || byte.is_ascii_whitespace())
        || EMPTY_STREAMS
            .iter()
            .any(|(magic, size)| output.starts_with(magic) && output.len() <= *size)
}

/// Returns whether the `size` bytes at `path` can be a dump of the task's data.
async fn is_plausible(task: &RunningTask, path: &Path, size: u64) -> io::Result<bool> {
    if size <= MAX_EMPTY_BYTES && is_empty(&tokio::fs::read(path).await?) {
        return Ok(false);
    }
    if size >= MIN_REPLACING_BYTES || covered(task).is_empty() {
        return Ok(true);
    }
    let is_small = |source: &Path| {
        paths::is_within(&source.canonicalize()?, SMALL_VOLUME_ENTRIES, SMALL_VOLUME_BYTES)
    };
    let handle = task.handle.clone();
    with_timeout(move || {
        let mut written = handle.host_mounts()?.into_iter().filter(|mount| !mount.read_only);
        written.try_fold(true, |all, mount| Ok(all && is_small(&mount.source)?))
    })
    .await
}

/// Writes the output to `path`. The error output is discarded, because it may hold secrets.
async fn run(
    task: &RunningTask,
    dump: &Dump,
    path: &Path,
    on_progress: impl Fn(u64, u64) + Send,
) -> io::Result<()> {
    let work = async move {
        let mut options = tokio::fs::OpenOptions::new();
        let file = options.write(true).create_new(true).mode(0o600).open(path).await?;
        let mut file = BufWriter::with_capacity(BUFFER_BYTES, file);
        let command = shell_command(&dump.command);
        let started = task.handle.exec(&ExecRequest { command, ..ExecRequest::default() }).await;
        let mut session = started.map_err(|cause| {
            let cause = error::chain(&cause).replace(&dump.command, "…");
            io::Error::other(format!("failed to start the dump command: {cause}"))
        })?;
        // An error means that the command has already exited.
        drop(session.input.close().await);
        let (mut written, mut checked) = (0, 0);
        let outcome = loop {
            match session.output.next().await {
                Some(ExecEvent::Stdout(bytes)) => {
                    file.write_all(&bytes).await?;
                    written += bytes.len() as u64;
                }
                Some(ExecEvent::Stderr(_)) => {}
                Some(ExecEvent::Exited(0)) if written > 0 => {
                    file.flush().await?;
                    if is_plausible(task, path, written).await? {
                        return Ok(());
                    }
                    break format!("wrote {written} bytes, which cannot hold the task's data");
                }
                Some(ExecEvent::Exited(NO_PIPEFAIL)) => {
                    return Err(io::Error::other(
                        "the dump command has a `|`, but the image has no shell with `pipefail` to \
                         report its failure; hint: remove the pipe, since backups are compressed",
                    ));
                }
                Some(ExecEvent::Exited(0)) => {
                    break "wrote nothing to its standard output".to_owned();
                }
                Some(ExecEvent::Exited(code)) => break format!("exited with code {code}"),
                None => break "was interrupted".to_owned(),
            }
            if written - checked >= CHECK_BYTES {
                checked = written;
                on_progress(written, 0);
                check_space(path.parent().unwrap_or(path), 0)?;
            }
        };
        Err(io::Error::other(format!(
            "the dump command {outcome}; hint: to see its errors, run the command in `{DUMP_META}` \
             with `stead alloc exec`"
        )))
    };
    tokio::time::timeout(dump.timeout, work).await.unwrap_or_else(|_| {
        Err(io::Error::other(format!(
            "the dump command timed out after {} s; hint: raise `{DUMP_TIMEOUT_META}`",
            dump.timeout.as_secs()
        )))
    })
}
