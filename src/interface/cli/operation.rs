//! The `operation` commands, for restores, image updates and moves. Nomad has no equivalent.

use serde_json::json;
use stead_api_client::v1;
use stead_view::DataOperation;

use super::connection::Connection;
use super::exit::Outcome;
use super::format;
use super::output::{self, row, table};
use super::output_format::OutputFormat;
use super::request::decode;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Cancel an operation, which then undoes its changes
    ///
    /// If the undo itself is stuck, this abandons it: the jobs are unlocked and stay stopped, and
    /// all copies of the data are kept.
    Cancel {
        /// Operation ID or ID prefix
        id: String,
    },
    /// List the unfinished operations, and the jobs and volumes that they lock
    List {
        #[command(flatten)]
        format: OutputFormat,
    },
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Cancel { id } => {
            let (query, context) = ([("id", id.as_str())], "Error cancelling the operation");
            let call = v1::cancel_operation().query(&query).body(&json!({})).json();
            let body = client.call(call, context).await?;
            let DataOperation { id, kind, phase, .. } = decode(body)?;
            output::line(format!("Cancelled {kind} {id:.8}, which is now {phase}"));
        }
        Command::List { format } => {
            let all = client.call(v1::operations().json(), "Error listing operations").await?;
            format.print(all, |all: Vec<DataOperation>| list(&all))?;
        }
    }
    Ok(0)
}

fn list(operations: &[DataOperation]) -> String {
    if operations.is_empty() {
        return "No restore, image update or move is in progress".to_owned();
    }
    let mut rows = vec![row(["ID", "Kind", "Jobs", "Volumes", "Deadline", "Phase"])];
    for it in operations {
        let phase = match (it.stuck, it.error.as_str()) {
            (_, "") => it.phase.clone(),
            (true, error) => format!("{}; stuck: {error}", it.phase),
            (false, error) => format!("{}; retrying: {error}", it.phase),
        };
        let (jobs, volumes) = (it.jobs.join(","), it.volumes.join(","));
        let deadline = format::time(it.deadline.saturating_mul(1_000_000_000));
        rows.push(row([&format::id(&it.id, false), &it.kind, &jobs, &volumes, &deadline, &phase]));
    }
    table(&rows)
}
