//! Reads past log lines for `/v1/agent/monitor/export`, from the log file or from journald.

use std::fs::File;
use std::io;
use std::process::Stdio;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use stead_http::LogSource;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_sys::command::command;
use stead_sys::error::ErrorKind;
use tokio::io::AsyncReadExt as _;
use tokio::sync::Semaphore;
use tokio_util::io::ReaderStream;

/// Number of `journalctl` processes that may run at once.
static JOURNAL_READERS: Semaphore = Semaphore::const_new(8);

const CHUNK_BYTES: usize = 32 << 10;

fn internal(doing: &str, error: &io::Error) -> NodeApiError {
    NodeApiError { kind: ErrorKind::Internal, text: format!("failed to {doing}: {error}") }
}

pub(crate) fn export(
    source: &LogSource,
) -> NodeApiResult<BoxStream<'static, NodeApiResult<Bytes>>> {
    let chunks = match source {
        LogSource::File => file()?,
        LogSource::Journal { unit, since, follow } => journal(unit, since.as_secs(), *follow)?,
    };
    Ok(chunks.map(|chunk| chunk.map_err(|error| internal("read the log", &error))).boxed())
}

/// Reads the active log file up to its current end.
fn file() -> NodeApiResult<BoxStream<'static, io::Result<Bytes>>> {
    let path = super::file_path().ok_or_else(|| NodeApiError {
        kind: ErrorKind::Invalid,
        text: "this agent has no log file; hint: set `log_file`, or export from journald with \
            `-service-name stead`"
            .to_owned(),
    })?;
    let failed = |error: io::Error| internal("open the log file", &error);
    let file = super::file::open_regular(File::options().read(true), &path).map_err(failed)?;
    let length = file.metadata().map_err(failed)?.len();
    let file = tokio::fs::File::from_std(file).take(length);
    Ok(ReaderStream::with_capacity(file, CHUNK_BYTES).boxed())
}

fn journal(
    unit: &str,
    seconds: u64,
    follow: bool,
) -> NodeApiResult<BoxStream<'static, io::Result<Bytes>>> {
    let permit = JOURNAL_READERS.try_acquire().map_err(|_| NodeApiError {
        kind: ErrorKind::Busy,
        text: "too many exports from journald are running".to_owned(),
    })?;
    let failed = |error: io::Error| internal("run journalctl", &error);
    let mut journalctl = tokio::process::Command::from(command("journalctl"));
    journalctl.args(["--no-pager", &format!("--unit={unit}"), &format!("--since=-{seconds}s")]);
    journalctl.args(follow.then_some(["--follow", "--no-tail"]).into_iter().flatten());
    let mut child = journalctl.stdout(Stdio::piped()).kill_on_drop(true).spawn().map_err(failed)?;
    let stdout = child.stdout.take().ok_or_else(|| failed(io::ErrorKind::BrokenPipe.into()))?;
    let exit = futures::stream::once(async move {
        let _permit = permit;
        match child.wait().await {
            Ok(status) if status.success() => None,
            Ok(status) => Some(Err(io::Error::other(format!("journalctl failed with {status}")))),
            Err(error) => Some(Err(error)),
        }
    });
    let output = ReaderStream::with_capacity(stdout, CHUNK_BYTES);
    Ok(output.chain(exit.filter_map(std::future::ready)).boxed())
}
