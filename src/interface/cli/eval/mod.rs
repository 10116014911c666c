//! The `eval` commands.

mod delete;
mod list;
pub(super) mod status;

use super::connection::Connection;
use super::exit::Outcome;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    Delete(delete::Args),
    List(list::Args),
    Status(status::Args),
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Delete(args) => delete::run(args, connection).await,
        Command::List(args) => list::run(args, connection).await,
        Command::Status(args) => status::run(args, connection).await,
    }
}
