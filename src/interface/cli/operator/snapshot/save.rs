//! The `operator snapshot save` command.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;
use stead_api_client::v1;
use stead_model::Timestamp;
use stead_sys::clock;

use super::{client, open, passphrase, read_failure, redact};
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::request::failed;

/// Save a snapshot of the cluster state
///
/// The snapshot contains jobs, allocations, variables and all other server state. Variables stay
/// encrypted. With a passphrase, the snapshot can be restored on any cluster. Without one,
/// restoring it requires `key-encryption.key` from this server's data directory.
///
/// Example:
///
///   stead operator snapshot save -passphrase-file ~/.passphrase backup.snap
#[derive(Debug, Default, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// File to create; must not exist [default: stead-state-DATE-TIME.snap]
    file: Option<PathBuf>,
    /// File containing the passphrase [default: the value of `STEAD_SNAPSHOT_PASSPHRASE`]
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Remove keys and secrets, as `snapshot redact` does; the snapshot cannot be restored
    #[arg(long, conflicts_with = "passphrase_file")]
    redact: bool,
    /// Allow a snapshot from a non-leader, such as when the cluster has no leader
    #[arg(long)]
    stale: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let passphrase = passphrase(args.passphrase_file.as_ref())?.filter(|_| !args.redact);
    let has_passphrase = passphrase.is_some();
    let client = client(connection, passphrase);
    let path = args.file.clone().unwrap_or_else(default_file_name);
    save(&client, &path, &args).await?;
    output::line(format!("State file written to {}", path.display()));
    if is_from_nomad(&path) {
        output::note("note: this is a Nomad snapshot, which only Nomad can restore");
        if has_passphrase {
            output::warning("the passphrase was not used, because Nomad does not support one");
        }
        return Ok(0);
    }
    if args.redact {
        output::note(redact::NOTE);
    } else if !has_passphrase {
        output::note(
            "note: without a passphrase, restoring this snapshot requires \
             `server/key-encryption.key` from the server's data directory\n\
             hint: back up that file too, or save with -passphrase-file",
        );
    }
    if !args.redact && !args.stale {
        crate::node::data::note_snapshot(&connection.client()).await;
    }
    Ok(0)
}

fn default_file_name() -> PathBuf {
    let now = clock::unix_nanos();
    let date = Timestamp(now).rfc3339();
    let date = date.get(..10).unwrap_or_default().replace('-', "");
    format!("stead-state-{date}-{}.snap", now / 1_000_000_000).into()
}

/// Whether the file has Nomad's format: a gzipped tar archive that starts with `meta.json`.
fn is_from_nomad(path: &Path) -> bool {
    let Ok(file) = File::open(path) else { return false };
    let mut name = [0; 10];
    GzDecoder::new(file).read_exact(&mut name).is_ok() && name == *b"meta.json\0"
}

/// Verifies that every row can be read back, or the gzip checksum of a Nomad snapshot.
fn verify(path: &Path) -> Result<(), Failure> {
    if is_from_nomad(path) {
        return File::open(path)
            .and_then(|file| io::copy(&mut GzDecoder::new(file), &mut io::sink()))
            .map(drop)
            .map_err(|error| read_failure(path)(&error));
    }
    for row in open(path)? {
        row.map_err(|error| read_failure(path)(&error))?;
    }
    Ok(())
}

/// Downloads to a `.part` file, verifies it and renames it, so that `path` is never incomplete.
pub(super) async fn save(client: &Client, path: &Path, args: &Args) -> Result<(), Failure> {
    let context = "Error saving snapshot";
    let write_failure = |error: io::Error| {
        Failure::with_context(&format!("{context} to {}", path.display()), &error)
    };
    if path.exists() {
        return Err(Failure::new(format!("{context}: {} already exists", path.display())));
    }
    let query: &[(&str, &str)] = if args.stale { &[("stale", "true")] } else { &[] };
    let sent = client.open(v1::snapshot().query(query));
    let mut chunks = sent.await.map_err(failed(context))?;
    let mut name = path.as_os_str().to_owned();
    name.push(".part");
    let part = PathBuf::from(name);
    let mut options = std::fs::OpenOptions::new();
    let options = options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(&part).map_err(write_failure)?;
    let written = async {
        while let Some(chunk) = chunks.next().await.map_err(failed(context))? {
            file.write_all(&chunk).map_err(write_failure)?;
        }
        file.sync_all().map_err(write_failure)?;
        if args.redact {
            redact::rewrite(&part)?;
        }
        verify(&part)?;
        std::fs::rename(&part, path).map_err(write_failure)
    }
    .await;
    if written.is_err() {
        std::fs::remove_file(&part).unwrap_or_default();
    }
    written
}
