//! ◇ `operator snapshot restore`: a file in the place of the servers' state.

use std::path::PathBuf;

use http::Method;
use tokio_util::io::ReaderStream;

use super::{client, open, passphrase, unusable};
use crate::cli::client::{ClientError, streamed};
use crate::cli::connection::{self, Connection};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::output;

/// So much of it is read at once.
const PIECE: usize = 256 * 1024;

/// Put a snapshot in the place of the servers' state
///
/// All that the servers know now is gone then, on every server. What runs and is in the snapshot goes on; what is not in it is
/// stopped; what does not run is started. A snapshot that is damaged, or whose keys cannot be opened, changes nothing.
///
///   stead operator snapshot restore -passphrase-file ~/.passphrase backup.snap
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(in crate::cli) struct Args {
    /// The snapshot
    file: PathBuf,
    /// A file with the passphrase it was saved with, or `key-encryption.key` of the server that saved it; without it the
    /// passphrase of $`STEAD_SNAPSHOT_PASSPHRASE`
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    // What is no snapshot need not be sent.
    drop(open(&args.file)?);
    let client = client(connection, passphrase(args.passphrase_file.as_ref())?);
    let file = tokio::fs::File::open(&args.file).await;
    let file = file.map_err(|error| unusable(&args.file)(&error))?;
    let body = streamed(ReaderStream::with_capacity(file, PIECE));
    let what = "Error restoring snapshot";
    let restored = async {
        let sent = client.exchange(Method::PUT, "/v1/operator/snapshot", &[], body).await;
        let mut pieces = sent?;
        while pieces.next().await?.is_some() {}
        Ok(())
    };
    restored.await.map_err(|error| match error {
        ClientError::Status { body, .. } if !body.is_empty() => {
            Failure::new(format!("{what}: {body}"))
        }
        error => connection::failed(what)(error),
    })?;
    output::line("Snapshot Restored");
    output::note(
        "Jobs that are newer than the snapshot end now. What another cluster than that of the snapshot started goes on: `stead node status -self` names it.",
    );
    Ok(0)
}
