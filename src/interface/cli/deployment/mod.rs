//! The `deployment` commands.

pub(super) mod control;
pub(super) mod list;
pub(super) mod status;

use super::connection::Connection;
use super::exit::Outcome;
use control::DeploymentAction;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    List(list::Args),
    Status(status::Args),
    Promote(control::PromoteArgs),
    /// Mark a deployment as failed, and revert the job if it sets `auto_revert`
    Fail(control::Args),
    /// Pause a deployment
    Pause(control::Args),
    /// Resume a paused deployment
    Resume(control::Args),
    /// Unblock a blocked deployment
    Unblock(control::Args),
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::List(args) => list::run(args, connection).await,
        Command::Status(args) => status::run(args, connection).await,
        Command::Promote(args) => control::promote(args, connection).await,
        Command::Fail(args) => control::run(DeploymentAction::Fail, args, connection).await,
        Command::Pause(args) => control::run(DeploymentAction::Pause, args, connection).await,
        Command::Resume(args) => control::run(DeploymentAction::Resume, args, connection).await,
        Command::Unblock(args) => control::run(DeploymentAction::Unblock, args, connection).await,
    }
}
