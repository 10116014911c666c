//! The `backup list` command, and the tables of backups and their items.

use serde_json::json;
use stead_api_client::v1;
use stead_view::{Backup, BackupItem};

use super::target::TargetFlag;
use super::{time, time_and_age};
use crate::client::Client;
use crate::exit::{Failure, Outcome};
use crate::format::{bytes, or_none};
use crate::output::{pairs, row, table};
use crate::output_format::OutputFormat;
use crate::request::decode;

/// List the backups, or the contents of one
#[derive(Debug, clap::Args)]
pub struct Args {
    /// ID of a backup, or a prefix
    #[arg(value_name = "backup")]
    backup: Option<String>,
    #[command(flatten)]
    target: TargetFlag,
    #[command(flatten)]
    format: OutputFormat,
}

pub async fn run(args: &Args, client: &Client) -> Outcome {
    let query = args.target.query(client).await?;
    let response =
        client.call(v1::backups().query(&query).json(), "Error listing the backups").await?;
    let Some(prefix) = &args.backup else {
        return args.format.print(response, |all: Vec<Backup>| {
            if all.is_empty() { "No backups found".to_owned() } else { backups(&all) }
        });
    };
    let mut found: Vec<Backup> = decode(response)?;
    found.retain(|backup| backup.id.starts_with(prefix.as_str()));
    match found.as_slice() {
        [] => Err(Failure::new(format!("No backup with prefix or ID {prefix:?} found"))
            .hint("run `stead backup list`")),
        [backup] => args.format.print(json!(backup), |backup: Backup| describe(&backup)),
        _ => Err(Failure::new(format!("Prefix matched multiple backups\n\n{}", backups(&found)))),
    }
}

fn status(backup: &Backup) -> &'static str {
    if backup.items.iter().any(|it| it.reason.starts_with("it has expired")) {
        return "last copies";
    }
    if backup.complete { "complete" } else { "partial" }
}

/// Formats a table of backups, or nothing if there are none.
pub fn backups(all: &[Backup]) -> String {
    let line = |it: &Backup| {
        row([&it.id, &time(it.time), status(it), &bytes(it.size_bytes), &bytes(it.added_bytes)])
    };
    with_header(&["ID", "Time", "Status", "Size", "Added"], all.iter().map(line))
}

fn describe(backup: &Backup) -> String {
    let summary = pairs(&[
        ("ID", backup.id.clone()),
        ("Time", time_and_age(backup.time)),
        ("Status", status(backup).to_owned()),
        ("Size", bytes(backup.size_bytes)),
        ("Added", bytes(backup.added_bytes)),
    ]);
    let items = &backup.items;
    with_sections(summary, [("Saved", saved_items(items)), ("Not Saved", missing_items(items))])
}

/// Returns the cells that identify an item.
fn identity(item: &BackupItem) -> Vec<String> {
    let name = match item.namespace.as_str() {
        "" | "default" => item.label().to_owned(),
        namespace => format!("{} ({namespace})", item.label()),
    };
    // The source of a bind mount can be a file.
    let kind =
        if item.kind == "volume" && item.name.starts_with('/') { "path" } else { &item.kind };
    row([&name, kind, &or_none(&item.node_name), &or_none(&item.jobs.join(", "))])
}

/// Formats a table of the saved items, followed by their warnings.
pub(super) fn saved_items(items: &[BackupItem]) -> String {
    let saved = || items.iter().filter(|item| item.is_saved());
    let line =
        |it: &BackupItem| [identity(it), vec![bytes(it.size_bytes), or_none(&it.method)]].concat();
    let table = with_header(&["Name", "Type", "Node", "Jobs", "Size", "Method"], saved().map(line));
    let warned = saved().filter(|item| !item.reason.is_empty());
    let warnings = warned.map(|item| format!("warning: {}: {}", item.label(), item.reason));
    std::iter::once(table).chain(warnings).collect::<Vec<_>>().join("\n")
}

/// Formats a table of the items that were skipped or failed.
pub(super) fn missing_items(items: &[BackupItem]) -> String {
    let line = |it: &BackupItem| [identity(it), row([&it.status, &it.reason])].concat();
    let rows = items.iter().filter(|item| !item.is_saved()).map(line);
    with_header(&["Name", "Type", "Node", "Jobs", "Status", "Reason"], rows)
}

/// Formats a table, or nothing if it has no rows.
pub fn with_header(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let header = header.iter().map(|cell| (*cell).to_owned()).collect();
    let rows: Vec<Vec<String>> = std::iter::once(header).chain(rows).collect();
    if rows.len() == 1 { String::new() } else { table(&rows) }
}

/// Returns `text` below the warnings of a plan.
pub fn after_warnings(warnings: &[String], text: &str) -> String {
    if warnings.is_empty() {
        text.to_owned()
    } else {
        format!("Warnings\n{}\n\n{text}", warnings.join("\n"))
    }
}

/// Appends the titled sections that are not empty.
pub fn with_sections<const N: usize>(first: String, sections: [(&str, String); N]) -> String {
    let sections = sections.into_iter().filter(|(_, text)| !text.is_empty());
    let sections = sections.map(|(title, text)| format!("{title}\n{text}"));
    std::iter::once(first).chain(sections).collect::<Vec<_>>().join("\n\n")
}
