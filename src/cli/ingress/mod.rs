//! The `ingress` commands, for the built-in reverse proxy. Nomad has no equivalent.

mod status;

use super::connection::Connection;
use super::exit::Outcome;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    Status(status::Args),
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Status(args) => status::run(args, connection).await,
    }
}
