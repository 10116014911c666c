//! ◇ `deployment …`: list, status, promote, pause, resume, fail.

pub(super) mod control;
pub(super) mod list;
pub(super) mod status;

use control::Act;

use super::connection::Connection;
use super::exit::Outcome;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Show deployments
    List(list::Args),
    /// Show a deployment
    Status(status::Args),
    /// Promote canaries
    Promote(control::PromoteArgs),
    /// Mark a deployment as failed
    Fail(control::Args),
    /// Pause a deployment
    Pause(control::Args),
    /// Resume a deployment
    Resume(control::Args),
    /// Let a blocked deployment go on
    Unblock(control::Args),
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::List(args) => list::run(args, connection).await,
        Command::Status(args) => status::run(args, connection).await,
        Command::Promote(args) => control::promote(args, connection).await,
        Command::Fail(args) => control::act(Act::Fail, args, connection).await,
        Command::Pause(args) => control::act(Act::Pause, args, connection).await,
        Command::Resume(args) => control::act(Act::Resume, args, connection).await,
        Command::Unblock(args) => control::act(Act::Unblock, args, connection).await,
    }
}
