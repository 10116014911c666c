//! The `operator` commands.

mod api;
mod autopilot;
mod debug;
mod grow;
mod join_token;
mod keyring;
mod metrics;
pub(crate) mod new_server;
mod offline;
mod raft;
mod redact;
mod region;
mod scheduler;
mod snapshot;

use super::connection::Connection;
use super::exit::Outcome;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    Api(api::Args),
    /// Show server health and manage its thresholds
    #[command(subcommand)]
    Autopilot(autopilot::Command),
    ClientState(offline::ClientStateArgs),
    Debug(debug::Args),
    Grow(grow::Grow),
    JoinToken(join_token::Args),
    Metrics(metrics::Args),
    /// Inspect and repair the Raft cluster
    #[command(subcommand)]
    Raft(raft::Command),
    /// Inspect and remove federated regions
    #[command(subcommand)]
    Region(region::Command),
    /// Manage the root encryption keys
    #[command(subcommand)]
    Root(keyring::Root),
    /// Show or change the scheduler configuration
    #[command(subcommand)]
    Scheduler(scheduler::Command),
    Shrink(grow::Shrink),
    /// Save, restore and inspect snapshots of the cluster state
    #[command(subcommand)]
    Snapshot(snapshot::Command),
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Api(args) => api::run(args, connection).await,
        Command::Autopilot(command) => autopilot::run(command, connection).await,
        Command::ClientState(args) => offline::client_state(&args),
        Command::Debug(args) => debug::run(args, connection).await,
        Command::Grow(args) => grow::grow(args, connection).await,
        Command::Shrink(args) => grow::shrink(args, connection).await,
        Command::JoinToken(args) => join_token::run(args, connection).await,
        Command::Metrics(args) => metrics::run(args, connection).await,
        Command::Raft(command) => raft::run(command, connection).await,
        Command::Region(command) => region::run(command, connection).await,
        Command::Root(command) => keyring::run(command, connection).await,
        Command::Scheduler(command) => scheduler::run(command, connection).await,
        Command::Snapshot(command) => snapshot::run(command, connection).await,
    }
}
