//! Runs a task's dump command, and stores its output in a file.

use std::io;
use std::path::Path;

use stead_client::volume::access::RunningTask;
use stead_driver::{ExecEvent, ExecRequest};
use stead_sys::error;
use tokio::io::{AsyncWriteExt as _, BufWriter};

use crate::local::copier::check_space;
use crate::options::{DUMP_META, DUMP_TIMEOUT_META, Dump};

/// Bytes between checks of the free space.
const CHECK_BYTES: u64 = 8 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// Writes the output to `path`. The error output is discarded, because it may hold secrets.
pub(super) async fn run(
    task: &RunningTask,
    dump: &Dump,
    path: &Path,
    on_progress: impl Fn(u64, u64) + Send,
) -> io::Result<()> {
    let work = async move {
        let mut options = tokio::fs::OpenOptions::new();
        let file = options.write(true).create_new(true).mode(0o600).open(path).await?;
        let mut file = BufWriter::with_capacity(BUFFER_BYTES, file);
        let command = vec!["/bin/sh".to_owned(), "-c".to_owned(), dump.command.clone()];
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
                Some(ExecEvent::Exited(0)) if written > 0 => return file.flush().await,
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
