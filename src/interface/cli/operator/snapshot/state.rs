//! The `operator snapshot state` command, which needs no agent.

use std::path::PathBuf;

use serde_json::{Map, Value, json};
use stead_api::filter::{FieldType, Filter};

use super::{open, read_failure};
use crate::exit::{Failure, Outcome};
use crate::operator::offline::add_row;
use crate::{format, output};

/// Print the contents of a snapshot file as JSON
///
/// Variables and token secrets stay encrypted. No agent is needed.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Snapshot file
    file: PathBuf,
    /// Filter expression that each object must match; an object without a field does not match
    #[arg(long)]
    filter: Option<String>,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let mut snapshot = open(&args.file)?;
    let mut state = Map::new();
    for row in snapshot.by_ref() {
        let row = row.map_err(|error| read_failure(&args.file)(&error))?;
        let value: Value =
            serde_json::from_str(row.2.get()).map_err(|error| read_failure(&args.file)(&error))?;
        let is_match = args.filter.as_deref().map_or(Ok(true), |filter| matches(filter, &value))?;
        add_row(&mut state, &row.0, is_match.then_some(value));
    }
    state.insert("SnapshotMeta".to_owned(), json!(snapshot.manifest));
    output::line(format::json(&Value::Object(state)));
    Ok(0)
}

/// Parses the filter for each row, because its evaluation budget is meant for one page of a list.
fn matches(filter: &str, row: &Value) -> Result<bool, Failure> {
    let filter = Filter::parse(filter)
        .map_err(|error| Failure::new(format!("invalid filter expression: {error}")))?;
    Ok(filter.matches(row, &FieldType::Noun).unwrap_or(false))
}
