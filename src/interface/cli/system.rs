//! The `system` commands: `gc` and `reconcile summaries`.

use stead_api_client::v1;

use super::connection::Connection;
use super::exit::Outcome;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Garbage-collect finished jobs, evaluations and allocations, and down nodes
    Gc,
    /// Recompute derived state
    #[command(subcommand)]
    Reconcile(Reconcile),
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum Reconcile {
    /// Recompute the allocation counts of all job summaries
    Summaries,
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    let (call, context) = match command {
        Command::Gc => (v1::collect_garbage(), "Error running system garbage-collection"),
        Command::Reconcile(Reconcile::Summaries) => {
            (v1::reconcile_summaries(), "Error running system summary reconciliation")
        }
    };
    connection.client().call(call, context).await?;
    Ok(0)
}
