//! The `node` commands.

mod act;
mod meta;
mod pool;
pub(super) mod status;

use super::connection::Connection;
use super::exit::Outcome;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// List nodes, or show the status of one node
    Status(status::Args),
    /// Enable or disable scheduling on a node
    Eligibility(act::EligibilityArgs),
    /// Start or cancel migrating all allocations off a node
    Drain(act::DrainArgs),
    /// Read or change a node's metadata
    #[command(subcommand)]
    Meta(meta::Command),
    /// Manage node pools
    #[command(subcommand)]
    Pool(pool::Command),
    /// Show or update a client's server list
    Config(meta::ConfigArgs),
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Status(args) => status::run(args, connection).await,
        Command::Eligibility(args) => act::eligibility(args, connection).await,
        Command::Drain(args) => act::drain(args, connection).await,
        Command::Meta(command) => meta::run(command, connection).await,
        Command::Pool(command) => pool::run(command, connection).await,
        Command::Config(args) => meta::config(args, connection).await,
    }
}
