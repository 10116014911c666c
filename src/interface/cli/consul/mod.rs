//! The `consul` commands, for the keys and external services of the built-in stand-in for Consul.

mod kv;
mod services;

use super::connection::Connection;
use super::exit::Outcome;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Read and write the keys that templates and the Consul-compatible API serve
    #[command(subcommand)]
    Kv(kv::Command),
    /// Manage external services, which run outside the cluster
    #[command(subcommand)]
    Services(services::Command),
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Kv(command) => kv::run(command, &client).await,
        Command::Services(command) => services::run(command, &client).await,
    }
}
