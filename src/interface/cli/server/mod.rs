//! The `server` commands.

pub(crate) mod adopt;
mod join;
mod members;

use super::connection::Connection;
use super::exit::Outcome;
use super::remote::server_move;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    #[command(hide = true)]
    Adopt(adopt::Args),
    ForceLeave(join::ForceLeave),
    Join(join::Join),
    Members(members::Args),
    Move(server_move::Args),
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Adopt(args) => Box::pin(adopt::run(args, &connection.client())).await,
        Command::ForceLeave(args) => join::force_leave(args, connection).await,
        Command::Join(args) => join::join(args, connection).await,
        Command::Members(args) => members::run(args, connection).await,
        // This blocks the runtime, which has no other task.
        Command::Move(args) => server_move::run(&args, connection),
    }
}
