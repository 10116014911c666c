//! The `operator snapshot` commands, and the passphrase handling that they share.

mod inspect;
mod redact;
mod restore;
mod risks;
mod save;
mod state;

use std::fs::File;
use std::path::{Path, PathBuf};

use stead_api::snapshot::Snapshot;
use stead_sys::{error, text_file};

use crate::client::Client;
use crate::connection::{Connection, env};
use crate::exit::{Failure, Outcome};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    Inspect(inspect::Args),
    Redact(redact::Args),
    Restore(restore::Args),
    Save(save::Args),
    State(state::Args),
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Inspect(args) => inspect::run(&args),
        Command::Redact(args) => redact::run(&args),
        Command::Restore(args) => restore::run(args, connection).await,
        Command::Save(args) => save::run(args, connection).await,
        Command::State(args) => state::run(&args),
    }
}

/// Opens a local snapshot file.
fn open(path: &Path) -> Result<Snapshot<File>, Failure> {
    let file = File::open(path).map_err(|error| read_failure(path)(&error))?;
    Snapshot::open(file).map_err(|error| read_failure(path)(&error))
}

fn read_failure(path: &Path) -> impl Fn(&(dyn std::error::Error + 'static)) -> Failure + '_ {
    move |error| {
        Failure::new(format!("failed to read snapshot {}: {}", path.display(), error::chain(error)))
    }
}

/// Reads the passphrase from `file`, or from `STEAD_SNAPSHOT_PASSPHRASE` if there is no file.
fn passphrase(file: Option<&PathBuf>) -> Result<Option<String>, Failure> {
    let Some(file) = file else { return Ok(env("SNAPSHOT_PASSPHRASE")) };
    let context = format!("Error reading {}", file.display());
    let text = text_file::read(file).map_err(|error| Failure::with_context(&context, &error))?;
    // HTTP drops the spaces around a header value, so they were never part of a passphrase.
    let text = text.trim_matches(['\n', ' ', '\t']);
    if text.is_empty() || text.contains(char::is_control) {
        return Err(Failure::new(format!(
            "{context}: expected a single non-empty line containing the passphrase"
        )));
    }
    Ok(Some(text.to_owned()))
}

/// Returns a client that sends the passphrase with each request.
fn client(connection: &Connection, passphrase: Option<String>) -> Client {
    if passphrase.is_some() {
        connection.warn_if_unencrypted("the passphrase");
    }
    connection.client().with_header("X-Stead-Passphrase", passphrase.unwrap_or_default())
}
