//! The `volume` commands, for dynamic host volumes and CSI volumes.

mod claim;
mod create;
mod csi_status;
mod errors;
mod host_status;
mod init;
pub(super) mod mounts;
mod remove;
pub(super) mod resolve;
mod snapshot;
pub(super) mod status;

use std::collections::BTreeMap;

use super::client::Client;
use super::connection::Connection;
use super::exit::{Failure, Outcome};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// List and delete the claims of groups on sticky host volumes
    #[command(subcommand)]
    Claim(claim::Command),
    Create(create::CreateArgs),
    Delete(remove::DeleteArgs),
    Deregister(remove::DeregisterArgs),
    Detach(remove::DetachArgs),
    Init(init::Args),
    Move(super::moves::VolumeArgs),
    /// List and cancel moves, and delete their old copies
    #[command(subcommand)]
    Moves(super::moves::Command),
    Register(create::RegisterArgs),
    /// Create, list and delete snapshots of CSI volumes
    #[command(subcommand)]
    Snapshot(snapshot::Command),
    Status(status::Args),
}

/// The value of `-type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Kind {
    Host,
    Csi,
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Claim(command) => claim::run(command, &connection.client()).await,
        Command::Create(args) => create::create(args, connection).await,
        Command::Delete(args) => remove::delete(args, connection).await,
        Command::Deregister(args) => remove::deregister(args, &connection.client()).await,
        Command::Detach(args) => remove::detach(args, &connection.client()).await,
        Command::Init(args) => init::run(args),
        Command::Move(args) => super::moves::volume(args, &connection.client()).await,
        Command::Moves(command) => super::moves::run(command, &connection.client()).await,
        Command::Register(args) => create::register(args, connection).await,
        Command::Snapshot(command) => snapshot::run(command, connection).await,
        Command::Status(args) => status::run(args, &connection.client()).await,
    }
}

/// Parses the values of a repeated `key=value` flag. The error does not quote a value, which may be
/// a secret.
fn key_values<'a>(flag: &str, pairs: &'a [String]) -> Result<BTreeMap<&'a str, &'a str>, Failure> {
    let invalid = || Failure::new(format!("invalid -{flag}: expected key=value"));
    let split = |pair: &'a String| pair.split_once('=').filter(|(key, _)| !key.is_empty());
    pairs.iter().map(|pair| split(pair).ok_or_else(invalid)).collect()
}

/// Returns a client that sends the values of `-secret` in Nomad's header.
fn client_with_secrets(connection: &Connection, secrets: &[String]) -> Result<Client, Failure> {
    key_values("secret", secrets)?;
    if secrets.iter().any(|pair| pair.contains(|c: char| c == ',' || c.is_control())) {
        let text = "invalid -secret: the API cannot carry a comma or a control character here";
        return Err(Failure::new(text).hint("pass one -secret for each key"));
    }
    if !secrets.is_empty() {
        connection.warn_if_unencrypted("the secret");
    }
    Ok(connection.client().with_header("X-Nomad-CSI-Secrets", secrets.join(",")))
}
