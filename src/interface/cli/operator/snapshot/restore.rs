//! The `operator snapshot restore` command.

use std::path::{Path, PathBuf};

use stead_api_client::v1;
use stead_compose::calls;
use stead_sys::clock;
use tokio_util::io::ReaderStream;

use super::{client, open, passphrase, read_failure, risks, save};
use crate::client::{Client, streamed};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::request::failed;

/// Read buffer size for uploading the snapshot.
const CHUNK_BYTES: usize = 256 * 1024;

/// Replace the cluster state with a snapshot
///
/// The current state is discarded on every server. Running allocations that are in the snapshot
/// keep running, others are stopped, and missing ones are started. Nothing changes if the snapshot
/// is corrupt, its keys cannot be decrypted, or it would separate a job from data that has moved.
/// An empty server restores a snapshot without a passphrase even if its key is lost, without the secrets.
/// Volumes keep their data, so a job whose image is older in the snapshot stays stopped.
///
/// Example:
///
///   stead operator snapshot restore -passphrase-file ~/.passphrase backup.snap
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// Snapshot file
    file: PathBuf,
    /// File containing the snapshot's passphrase, or the `key-encryption.key` of the server that
    /// saved it [default: the value of `STEAD_SNAPSHOT_PASSPHRASE`]
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    // Check the header locally before uploading.
    if super::redact::is_redacted(&open(&args.file)?.manifest) {
        let text = format!("{} is redacted, so it has no keys or secrets", args.file.display());
        return Err(Failure::new(text).hint("restore a snapshot that was saved without -redact"));
    }
    let client = client(connection, passphrase(args.passphrase_file.as_ref())?);
    let file = tokio::fs::File::open(&args.file).await;
    let file = file.map_err(|error| read_failure(&args.file)(&error))?;
    Box::pin(keep_projects(&connection.client(), &args.file)).await;
    let stopped = Box::pin(risks::report(&connection.client(), &args.file)).await?;
    let body = if stopped.is_empty() {
        streamed(ReaderStream::with_capacity(file, CHUNK_BYTES))
    } else {
        let changed = std::io::Cursor::new(risks::with_stopped(&args.file, &stopped)?);
        streamed(ReaderStream::with_capacity(changed, CHUNK_BYTES))
    };
    let context = "Error restoring snapshot";
    let restored = async {
        let sent = client.upload(&v1::restore_snapshot(), body).await;
        let mut chunks = sent?;
        let mut body = Vec::new();
        while let Some(chunk) = chunks.next().await? {
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    };
    let missing = restored.await.map_err(failed(context))?;
    output::line("Snapshot Restored");
    if !missing.is_empty() {
        output::warning(format!(
            "without the snapshot's key, these were not restored, and the jobs that need them wait:\n{}\n\
             hint: set new values, or restore again with `-passphrase-file key-encryption.key`",
            String::from_utf8_lossy(&missing)
        ));
    }
    for key in &stopped {
        output::warning(format!(
            "job {} stays stopped, because its data is newer than its code",
            key.id
        ));
    }
    output::note(
        "Jobs that are newer than the snapshot are being stopped. Tasks started by a \
         different cluster keep running; `stead node status -self` lists them.",
    );
    crate::node::data::note_snapshot(&connection.client()).await;
    let users = client.find(v1::users()).await.unwrap_or_default();
    if !users.is_empty() {
        output::warning(
            "users, roles and passwords are as in the snapshot, so a person who was removed since \
             can log in again; hint: check `stead user list`",
        );
    }
    Ok(0)
}

/// Saves the current state if it has projects, whose volumes outlast their passwords otherwise.
/// A state that cannot be saved must not prevent its own repair.
async fn keep_projects(client: &Client, snapshot: &Path) {
    let projects = client.find(calls::projects().namespace("*")).await.unwrap_or_default();
    if projects.is_empty() {
        return;
    }
    let name = format!("stead-replaced-{}.snap", clock::unix_nanos() / 1_000_000);
    for path in [snapshot.with_file_name(&name), PathBuf::from(&name)] {
        if save::save(client, &path, &save::Args::default()).await.is_ok() {
            output::note(format!(
                "Saved the current state to {}\n\
                 hint: it has the files and passwords of newer projects, whose volumes stay; \
                 restore it on this cluster to get them back",
                path.display()
            ));
            return;
        }
    }
    output::warning(
        "failed to save the current state, so project files and passwords that are newer than the \
         snapshot are not kept",
    );
}
