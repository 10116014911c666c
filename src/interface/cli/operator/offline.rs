//! The commands that read a data directory without an agent: `operator raft logs`, `operator raft
//! state` and `operator client-state`. They change nothing, and print no secrets.

use std::path::{Path, PathBuf};

use heck::ToPascalCase as _;
use serde_json::{Map, Value, json};
use stead_raft::inspect::{InspectError, LogReader};

use super::redact::redact;
use crate::exit::{Failure, Outcome};
use crate::{format, output};

/// Print the entries of a server's Raft log as JSON
///
/// Reads the data directory without changing it, whether or not the agent is running. Secrets, job
/// files, templates and environment values are masked. The format may change between versions.
#[derive(Debug, clap::Args)]
pub(crate) struct LogsArgs {
    /// Data directory of the agent
    #[arg(value_name = "data-dir")]
    dir: PathBuf,
    /// Indent each entry instead of printing it on one line
    #[arg(long)]
    pretty: bool,
}

/// Print the state that a server's Raft log leads to, as JSON
///
/// Reads the data directory without changing it, whether or not the agent is running. Secrets, job
/// files, templates and environment values are masked. The format may change between versions.
#[derive(Debug, clap::Args)]
pub(crate) struct StateArgs {
    /// Data directory of the agent
    #[arg(value_name = "data-dir")]
    dir: PathBuf,
    /// Last log entry to apply; 0 or less counts back from the newest entry
    #[arg(long, value_name = "INDEX", default_value_t = 0, allow_negative_numbers = true)]
    last_index: i64,
}

/// Print a client's stored allocations and tasks as JSON
///
/// Reads the data directory without changing it, whether or not the agent is running. Templates,
/// credentials and environment values are masked. The format may change between versions.
#[derive(Debug, clap::Args)]
pub(crate) struct ClientStateArgs {
    /// Data directory of the agent, or its `client.state_dir`
    #[arg(value_name = "data-dir")]
    dir: PathBuf,
}

/// Returns the directory that has `file`: `dir/role` or `dir` itself.
fn locate(dir: &Path, role: &str, file: &str) -> Result<PathBuf, Failure> {
    for candidate in [dir.join(role), dir.to_owned()] {
        let path = candidate.join(file);
        match std::fs::File::open(&path) {
            Ok(_) => return Ok(candidate),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => {
                return Err(Failure::with_context(
                    &format!("failed to open {}", path.display()),
                    &error,
                )
                .hint("pass the agent's `data_dir`, and run the command as the agent's user"));
            }
        }
    }
    Err(Failure::new(format!("{} has no {role}/{file}", dir.display()))
        .hint(format!("pass the `data_dir` of a stead {role}; Nomad's files cannot be read")))
}

fn raft_failure(dir: &Path) -> impl Fn(InspectError) -> Failure + '_ {
    move |error| Failure::with_context(&format!("failed to inspect {}", dir.display()), &error)
}

pub(super) fn logs(args: &LogsArgs) -> Outcome {
    let dir = locate(&args.dir, "server", "raft.db")?;
    let log = LogReader::open(&dir).map_err(raft_failure(&dir))?;
    let mut damaged = 0_u64;
    log.entries(|entry| {
        let mut line = json!({ "Index": entry.index, "Term": entry.term, "Type": entry.kind });
        match serde_json::from_str::<Value>(&entry.body) {
            Ok(mut body) => {
                redact(&mut body);
                line["Body"] = body;
            }
            Err(error) => {
                damaged += 1;
                line["Error"] = error.to_string().into();
            }
        }
        output::line(if args.pretty { format::json(&line) } else { line.to_string() });
    })
    .map_err(raft_failure(&dir))?;
    if damaged > 0 {
        return Err(Failure::new(format!(
            "failed to decode {damaged} entries; each has an `Error`"
        )));
    }
    Ok(0)
}

pub(super) fn state(args: &StateArgs) -> Outcome {
    let dir = locate(&args.dir, "server", "raft.db")?;
    let state = LogReader::open(&dir).and_then(|log| log.replay(args.last_index));
    let state = state.map_err(raft_failure(&dir))?;
    let mut tables = Map::new();
    for row in state.stored_rows() {
        let mut value: Value = serde_json::from_str(row.2.get()).map_err(|error| {
            Failure::with_context(&format!("failed to decode row {}", row.1), &error)
        })?;
        redact(&mut value);
        add_row(&mut tables, &row.0, Some(value));
    }
    output::line(format::json(&Value::Object(tables)));
    Ok(0)
}

/// Adds a table to a dump of the state, and `row` to that table.
pub(super) fn add_row(tables: &mut Map<String, Value>, table: &str, row: Option<Value>) {
    if let Value::Array(rows) = tables.entry(table.to_pascal_case()).or_insert_with(|| json!([])) {
        rows.extend(row);
    }
}

pub(super) fn client_state(args: &ClientStateArgs) -> Outcome {
    let path = locate(&args.dir, "client", "client.db")?.join("client.db");
    let journal = stead_client::journal::inspect(&path).ok_or_else(|| {
        Failure::new(format!("failed to read {}: not a client journal, or damaged", path.display()))
            .hint("`stead doctor` checks the data directory")
    })?;
    let allocs = journal.allocs.iter().map(|(id, (row, tasks))| {
        let mut alloc = json!(row);
        alloc["tasks"] = json!(tasks);
        redact(&mut alloc);
        (id.to_string(), alloc)
    });
    let allocs: Map<String, Value> = allocs.collect();
    // A decoding error can quote the row, so only the IDs are printed.
    let damaged: Vec<String> = journal.damaged.keys().map(ToString::to_string).collect();
    output::line(format::json(&json!({ "Allocations": allocs, "Damaged": damaged })));
    Ok(0)
}
