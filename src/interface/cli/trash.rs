//! The `trash` commands. Nomad has no equivalent.

use std::path::Path;

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_backup::trashed::has_id;
use stead_view::{TrashEntry, TrashList, trash_notice};

use super::backup::list::{with_header, with_sections};
use super::backup::{NANOS_PER_SEC, operation};
use super::client::Client;
use super::exit::{Failure, Outcome};
use super::format;
use super::output::{self, row, table};
use super::output_format::OutputFormat;
use super::request::decode;

const ID_BYTES: usize = 8;
const CD_HINT: &str = "run `cd \"$PWD\"` to enter the current one";

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Delete entries of the trash permanently
    Empty {
        /// IDs of the entries, or of the operation that created them [default: all]
        #[arg(value_name = "id")]
        ids: Vec<String>,
        /// Do not ask for a confirmation
        #[arg(short, long)]
        yes: bool,
        #[command(flatten)]
        format: OutputFormat,
    },
    /// List the data that was replaced or deleted in the last 7 days
    List {
        /// Also show the path of each entry on its node
        #[arg(long)]
        verbose: bool,
        #[command(flatten)]
        format: OutputFormat,
    },
    /// Put entries of the trash back
    ///
    /// Stops the jobs that use the volume, replaces its data and starts them again. The current data
    /// goes to the trash. A deleted volume is created again. The old copy of a moved volume and the
    /// data of a removed allocation become a new volume.
    Restore {
        /// IDs of entries on one node, or of the operation that created them
        #[arg(value_name = "id", required = true)]
        ids: Vec<String>,
        /// Do not ask for a confirmation
        #[arg(short, long)]
        yes: bool,
        /// Return without waiting for the result
        #[arg(long)]
        detach: bool,
        #[command(flatten)]
        format: OutputFormat,
    },
}

pub(super) async fn run(command: Command, client: &Client) -> Outcome {
    match command {
        Command::List { verbose, format } => {
            let response = client.call(v1::trash().json(), "Error listing the trash").await?;
            let in_use = decode::<v1::CopiesInUse>(response.clone())?.in_use;
            let listed: TrashList = decode(response)?;
            let line = |it: &TrashEntry| {
                row([
                    &it.name,
                    &it.node_name,
                    &format::bytes(it.size_bytes),
                    &it.cause,
                    &it.location,
                ])
            };
            let others =
                with_header(&["Data", "Node", "Size", "Cause", "Path"], in_use.iter().map(line));
            for error in &listed.errors {
                output::note(format!("warning: the list is incomplete: {error}"));
            }
            format.print(json!(listed.entries), |all: Vec<TrashEntry>| {
                with_sections(describe(&all, verbose), [("Copies in Use", others.clone())])
            })
        }
        Command::Restore { ids, yes, detach, format } => {
            // A leader of version 0.3.0 has no plan. The restore itself reports any other error.
            let plan = client.call(v1::plan_trash_restore().with("id", &ids.join(",")), "").await;
            for warning in plan.unwrap_or_default() {
                let prefix = if warning.starts_with("risk: ") { "" } else { "warning: " };
                output::note(format!("{prefix}{warning}"));
            }
            if !yes {
                confirm(client, &ids, "Put this data back, and restart the jobs that use it?")
                    .await?;
            }
            let (ids, context) = (ids.join(","), "Error putting the data back");
            let started =
                client.call(v1::restore_trash().with("id", ids.as_str()), context).await?;
            operation::finish(client, started, detach, &format).await
        }
        Command::Empty { ids, yes, format } => {
            if !yes {
                confirm(client, &ids, "Delete this data permanently?").await?;
            }
            empty(client, &ids, &format).await
        }
    }
}

/// Prints the notice about the entries in the response to a volume's deletion.
pub(crate) fn print_notice(response: &Value) {
    let deleted: v1::Trashed = decode(response.clone()).unwrap_or_default();
    if let Some(entries) = deleted.trash.filter(|it| !it.is_empty()) {
        output::line(trash_notice(&entries));
    }
}

async fn list(client: &Client) -> Result<TrashList, Failure> {
    client.call(v1::trash(), "Error listing the trash").await
}

/// Shows the entries with these IDs, or all, and fails unless the user agrees.
async fn confirm(client: &Client, ids: &[String], question: &str) -> Result<(), Failure> {
    let TrashList { mut entries, .. } = list(client).await?;
    entries.retain(|entry| ids.is_empty() || ids.iter().any(|id| has_id(entry, id)));
    if let Some(id) = ids.iter().find(|id| entries.iter().all(|entry| !has_id(entry, id))) {
        return Err(
            Failure::new(format!("The trash has no entry `{id}`")).hint("run `stead trash list`")
        );
    }
    let prompt = format!("{}\n{question} [y/N]", describe(&entries, false));
    if entries.is_empty() || output::confirm(&prompt)? {
        return Ok(());
    }
    Err(Failure::new("Nothing was changed"))
}

async fn empty(client: &Client, ids: &[String], format: &OutputFormat) -> Outcome {
    let (joined, context) = (ids.join(","), "Error emptying the trash");
    let query = [if ids.is_empty() { ("all", "true") } else { ("id", joined.as_str()) }];
    let TrashList { entries, errors } =
        client.call(v1::empty_trash().query(&query), context).await?;
    format.print(json!(entries), |all: Vec<TrashEntry>| {
        let size = format::bytes(all.iter().map(|it| it.size_bytes).fold(0, u64::saturating_add));
        let noun = if all.len() == 1 { "entry" } else { "entries" };
        format!("Deleted {} {noun} with {size}", all.len())
    })?;
    if errors.is_empty() {
        Ok(0)
    } else {
        Err(Failure::new(format!("{context}: {}", errors.join("\n"))))
    }
}

fn describe(entries: &[TrashEntry], verbose: bool) -> String {
    if entries.is_empty() {
        return "The trash is empty".to_owned();
    }
    let time = |seconds: i64| format::time(seconds.saturating_mul(NANOS_PER_SEC));
    let mut rows = vec![row(["ID", "Data", "Node", "Size", "Cause", "Created", "Expires", "Path"])];
    for it in entries {
        let (size, created, expires) =
            (format::bytes(it.size_bytes), time(it.created), time(it.expires));
        rows.push(row([
            &it.id,
            &it.name,
            &it.node_name,
            &size,
            &it.cause,
            &created,
            &expires,
            &it.location,
        ]));
    }
    for row in rows.iter_mut().filter(|_| !verbose) {
        row.pop();
    }
    table(&rows)
}

/// Returns whether `path` is in an entry of the trash on this host.
fn contains(path: &Path) -> bool {
    path.ancestors().zip(path.ancestors().skip(1)).any(|(entry, dir)| {
        let name = entry.file_name().unwrap_or_default().as_encoded_bytes();
        // Only root can see the record.
        let has_record = || entry.with_extension("json").try_exists().unwrap_or(true);
        name.len() == ID_BYTES
            && name.iter().all(u8::is_ascii_hexdigit)
            && (dir.ends_with(".stead-backup") || (dir.ends_with("trash") && has_record()))
    })
}

/// Fails for a path in the trash. A shell follows its directory there when that is replaced.
pub(crate) fn check_outside(path: &Path) -> Result<(), Failure> {
    if !contains(path) {
        return Ok(());
    }
    let path = path.display();
    Err(Failure::new(format!(
        "{path} is in the trash, because it was replaced or deleted; {CD_HINT}"
    )))
}

/// Prints a warning if the working directory is in the trash, or was deleted.
pub(crate) fn warn_if_directory_replaced() {
    if std::env::current_dir().ok().is_none_or(|dir| contains(&dir)) {
        output::note(format!("warning: the working directory was replaced; {CD_HINT}"));
    }
}
