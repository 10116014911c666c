//! The `server` commands.

mod join;
mod members;

use super::connection::Connection;
use super::exit::Outcome;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    ForceLeave(join::ForceLeave),
    Join(join::Join),
    Members(members::Args),
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::ForceLeave(args) => join::force_leave(args, connection).await,
        Command::Join(args) => join::join(args, connection).await,
        Command::Members(args) => members::run(args, connection).await,
    }
}
