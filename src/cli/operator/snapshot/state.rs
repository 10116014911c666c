//! The `operator snapshot state` command, which needs no agent.

use std::path::PathBuf;

use heck::ToPascalCase as _;
use serde_json::{Map, Value, json};

use super::{open, read_failure};
use crate::cli::exit::Outcome;
use crate::cli::{format, output};

/// Print the contents of a snapshot file as JSON
///
/// Variables and token secrets stay encrypted. No agent is needed.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    /// Snapshot file
    file: PathBuf,
}

pub(in crate::cli) fn run(args: &Args) -> Outcome {
    let mut snapshot = open(&args.file)?;
    let mut state = Map::new();
    for row in snapshot.by_ref() {
        let row = row.map_err(|error| read_failure(&args.file)(&error))?;
        let value: Value =
            serde_json::from_str(row.2.get()).map_err(|error| read_failure(&args.file)(&error))?;
        let table = state.entry(row.0.to_pascal_case()).or_insert_with(|| json!([]));
        if let Value::Array(rows) = table {
            rows.push(value);
        }
    }
    state.insert("SnapshotMeta".to_owned(), json!(snapshot.manifest));
    output::line(format::json(&Value::Object(state)));
    Ok(0)
}
