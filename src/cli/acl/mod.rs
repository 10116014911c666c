//! ◇ `acl …`: the first token, policies, roles, tokens.

mod bootstrap;
mod policy;
mod role;
mod rotate;
mod token;

use super::connection::Connection;
use super::exit::Outcome;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Make the first management token
    Bootstrap(bootstrap::Args),
    /// Work with policies: what may be done
    #[command(subcommand)]
    Policy(policy::Command),
    /// Work with roles: policies under one name
    #[command(subcommand)]
    Role(role::Command),
    /// Replace the token in the servers' file management.token
    Rotate,
    /// Work with tokens: who may do it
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
