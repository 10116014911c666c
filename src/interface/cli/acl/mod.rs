//! The `acl` commands.

mod auth_config;
pub(super) mod auth_method;
mod binding_rule;
mod bootstrap;
mod policy;
mod role;
mod rotate;
pub(super) mod token;

use super::connection::Connection;
use super::exit::Outcome;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Manage auth methods (login with OIDC or a JWT)
    #[command(subcommand)]
    AuthMethod(auth_method::Command),
    /// Manage binding rules (the access that a login grants)
    #[command(subcommand)]
    BindingRule(binding_rule::Command),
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
        Command::AuthMethod(command) => auth_method::run(command, connection).await,
        Command::BindingRule(command) => binding_rule::run(command, connection).await,
        Command::Bootstrap(args) => bootstrap::run(args, connection).await,
        Command::Policy(command) => policy::run(command, connection).await,
        Command::Role(command) => role::run(command, connection).await,
        Command::Rotate => rotate::run(connection).await,
        Command::Token(command) => token::run(command, connection).await,
    }
}
