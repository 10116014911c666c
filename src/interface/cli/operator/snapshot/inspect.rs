//! The `operator snapshot inspect` command, which needs no agent.

use std::path::PathBuf;

use serde_json::json;
use stead_api::size;
use stead_model::snapshot::TableSize;

use super::{open, read_failure};
use crate::exit::Outcome;
use crate::format;
use crate::output::{self, pairs, row, table};

/// Show a summary of a snapshot file
///
/// Reads and verifies the whole file locally. No agent is needed.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Snapshot file
    file: PathBuf,
    /// Print the summary as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let mut snapshot = open(&args.file)?;
    for row in snapshot.by_ref() {
        row.map_err(|error| read_failure(&args.file)(&error))?;
    }
    let manifest = snapshot.manifest;
    if args.json {
        output::line(format::json(&json!(manifest)));
        return Ok(0);
    }
    let keys = match &manifest.keyring.under_passphrase {
        Some(_) => "encrypted with the snapshot's passphrase",
        None if super::redact::is_redacted(&manifest) => "removed; the snapshot cannot be restored",
        None => "encrypted with `key-encryption.key` of the server that saved the snapshot",
    };
    let stamp = manifest.created.0 / 1_000_000;
    let size = manifest.tables.values().map(|table| table.bytes).sum();
    output::line(pairs(&[
        ("Created", format::time(manifest.created.0)),
        ("ID", format!("{}-{}-{stamp}", manifest.term, manifest.index)),
        ("Size", size::binary(size)),
        ("Cluster", format::or_none(&manifest.cluster_id)),
        ("Index", manifest.index.to_string()),
        ("Term", manifest.term.to_string()),
        ("Version", manifest.version),
        ("Keys", keys.to_owned()),
    ]));
    let mut rows = vec![row(["Type", "Count", "Size"])];
    let mut total = TableSize::default();
    for (name, size) in &manifest.tables {
        rows.push(row([name, &size.rows.to_string(), &size::binary(size.bytes)]));
        total.rows += size.rows;
        total.bytes += size.bytes;
    }
    rows.push(row(["Total", &total.rows.to_string(), &size::binary(total.bytes)]));
    output::line(format!("\n{}", table(&rows)));
    Ok(0)
}
