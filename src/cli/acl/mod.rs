//! The `acl` commands.

mod bootstrap;
mod policy;
mod role;
mod rotate;
mod token;

use super::connection::Connection;
use super::exit::Outcome;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    Bootstrap(bootstrap::Args),
    /// Manage ACL policies
    #[command(subcommand)]
    Policy(policy::Command),
    /// Manage ACL roles (named sets of policies)
    #[command(subcommand)]
    Role(role::Command),
    /// Rotate the token in each server's management.token file
    Rotate,
    /// Manage ACL tokens
    #[command(subcommand)]
    Token(token::Command),
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Bootstrap(args) => bootstrap::run(args, connection).await,
        Command::Policy(command) => policy::run(command, connection).await,
        Command::Role(command) => role::run(command, connection).await,
        Command::Rotate => rotate::run(connection).await,
        Command::Token(command) => token::run(command, connection).await,
    }
}
