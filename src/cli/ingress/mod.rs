//! The `ingress` commands, for the built-in reverse proxy. Nomad has no equivalent.

mod logs;
mod status;

use super::connection::Connection;
use super::exit::Outcome;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    Logs(logs::Args),
    Status(status::Args),
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Logs(args) => logs::run(args, connection).await,
        Command::Status(args) => status::run(args, connection).await,
    }
}
