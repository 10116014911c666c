//! ◇ `operator snapshot save`: the servers' state in a file.

use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use http::Method;
use stead_model::Timestamp;
use stead_sys::clock;

use super::{client, open, passphrase, unusable};
use crate::cli::client::{Client, whole};
use crate::cli::connection::{Connection, failed};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::output;

/// Save the servers' state to a file
///
/// Jobs, allocations, variables, all that the servers know. What variables hold stays sealed: with a passphrase the file can be
/// restored anywhere; without one, only where `key-encryption.key` of this server's data directory is too.
///
///   stead operator snapshot save -passphrase-file ~/.passphrase backup.snap
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(in crate::cli) struct Args {
    /// The file, which must not be there yet [default: stead-state-DATE-TIME.snap]
    file: Option<PathBuf>,
    /// A file with the passphrase; without it that of $`STEAD_SNAPSHOT_PASSPHRASE`
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Also from a server that has no leader
    #[arg(long)]
    stale: bool,
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    let passphrase = passphrase(args.passphrase_file.as_ref())?;
    let has_passphrase = passphrase.is_some();
    let client = client(connection, passphrase);
    let path = args.file.unwrap_or_else(usual_name);
    save(&client, &path, args.stale).await?;
    output::line(format!("State file written to {}", path.display()));
    if !has_passphrase {
        output::note(
            "note: its variables can be opened only with the file `server/key-encryption.key` of the server's data directory; \
             keep that too, or save with -passphrase-file",
        );
    }
    Ok(0)
}

fn usual_name() -> PathBuf {
    let now = clock::unix_nanos();
    let date = Timestamp(now).rfc3339();
    let date = date.get(..10).unwrap_or_default().replace('-', "");
    format!("stead-state-{date}-{}.snap", now / 1_000_000_000).into()
}

/// Writes it under another name first: what bears the name is whole.
async fn save(client: &Client, path: &Path, stale: bool) -> Result<(), Failure> {
    let what = "Error saving snapshot";
    let unwritten =
        |error: std::io::Error| Failure::of(&format!("{what} to {}", path.display()), &error);
    if path.exists() {
        return Err(Failure::new(format!("{what}: {} is there already", path.display())));
    }
    let query: &[(&str, &str)] = if stale { &[("stale", "true")] } else { &[] };
    let sent =
        client.exchange(Method::GET, "/v1/operator/snapshot", query, whole(Vec::new().into()));
    let mut pieces = sent.await.map_err(failed(what))?;
    let mut name = path.as_os_str().to_owned();
    name.push(".part");
    let part = PathBuf::from(name);
    let mut options = std::fs::OpenOptions::new();
    let options = options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(&part).map_err(unwritten)?;
    let written = async {
        while let Some(piece) = pieces.next().await.map_err(failed(what))? {
            file.write_all(&piece).map_err(unwritten)?;
        }
        file.sync_all().map_err(unwritten)?;
        // A backup that cannot be read is none.
        for row in open(&part)? {
            row.map_err(|error| unusable(&part)(&error))?;
        }
        std::fs::rename(&part, path).map_err(unwritten)
    }
    .await;
    if written.is_err() {
        std::fs::remove_file(&part).unwrap_or_default();
    }
    written
}
