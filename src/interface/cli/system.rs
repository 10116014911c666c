//! The `system` commands: `gc` and `reconcile summaries`.

use http::Method;

use super::connection::Connection;
use super::exit::Outcome;
use super::request::failed;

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
    let (path, context) = match command {
        Command::Gc => ("/v1/system/gc", "Error running system garbage-collection"),
        Command::Reconcile(Reconcile::Summaries) => {
            ("/v1/system/reconcile/summaries", "Error running system summary reconciliation")
        }
    };
    connection.client().send(Method::PUT, path, &[], None).await.map_err(failed(context))?;
    Ok(0)
}
