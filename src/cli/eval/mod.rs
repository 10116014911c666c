//! The `eval` commands.

mod delete;
mod list;
pub(super) mod status;

use super::connection::Connection;
use super::exit::Outcome;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Delete evaluations
    Delete(delete::Args),
    /// List evaluations, newest first
    List(list::Args),
    /// Show the status of an evaluation
    Status(status::Args),
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Delete(args) => delete::run(args, connection).await,
        Command::List(args) => list::run(args, connection).await,
        Command::Status(args) => status::run(args, connection).await,
    }
}
