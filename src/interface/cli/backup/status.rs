//! The `backup status` command.

use stead_api_client::v1;
use stead_sys::clock;
use stead_view::{BackupOperation, BackupOverview, BackupStatus, BackupTarget};

use super::target::TargetFlag;
use super::{NANOS_PER_SEC, list, time, time_and_age};
use crate::client::Client;
use crate::exit::Outcome;
use crate::format;
use crate::output::{pairs, row, table};
use crate::output_format::OutputFormat;
use crate::request::decode;

/// Number of operations that are shown without `-verbose`.
const RECENT_OPERATIONS: usize = 5;

/// Show the state of backups: problems, what is covered and recent operations
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Exit with 2 if backups are not set up or have a problem
    #[arg(long)]
    exit_code: bool,
    /// Show all recorded operations
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    target: TargetFlag,
    #[command(flatten)]
    format: OutputFormat,
}

pub(super) async fn run(args: &Args, client: &Client) -> Outcome {
    let call = v1::backup_status().query(&args.target.query(client).await?).json();
    let response = client.call(call, "Error reading the backup status").await?;
    let (status, now): (BackupStatus, _) =
        (decode(response.clone())?, clock::unix_nanos() / NANOS_PER_SEC);
    let count = if args.verbose { usize::MAX } else { RECENT_OPERATIONS };
    args.format.print(response, |it: BackupOverview| describe(&it, count, now))?;
    let is_healthy = status.configured && status.problems(now).is_empty();
    Ok(if args.exit_code && !is_healthy { 2 } else { 0 })
}

fn describe(overview: &BackupOverview, operations: usize, now: i64) -> String {
    let status = &overview.status;
    if !status.configured {
        return "Backups are not set up\nhint: run `stead backup init <target>`".to_owned();
    }
    let (config, problems) = (&status.config, status.problems(now));
    let health = match problems.first() {
        Some(problem) => format!("{} {}", problem.subject, problem.predicate),
        None if status.last_success.is_none() => "no backup yet".to_owned(),
        None => "healthy".to_owned(),
    };
    let ended = |operation: Option<&BackupOperation>| {
        let text = |it: &BackupOperation| format!("{}, {}", time_and_age(it.finished), it.status);
        operation.map_or_else(|| "never".to_owned(), text)
    };
    let mut rows = vec![
        ("Status", health),
        ("Target", config.target.clone()),
        ("Schedule", format!("{} ({})", config.schedule, config.time_zone)),
        ("Retention", config.retention()),
        ("Last Backup", ended(status.last_run.as_ref())),
    ];
    if status.last_run.as_ref().is_some_and(|run| !run.succeeded()) {
        let success = status.last_success.as_ref().map(|it| time_and_age(it.finished));
        rows.push(("Last Success", success.unwrap_or_else(|| "never".to_owned())));
    }
    rows.extend([
        ("Next Backup", time_and_age(status.next_run)),
        ("Last Check", ended(status.last_check.as_ref())),
        ("Next Check", time_and_age(status.next_check)),
    ]);
    rows.extend(status.running.iter().map(|running| ("Running", in_progress(running))));
    let problems = problems.iter().map(|it| format!("{}\n  hint: {}", it.text(), it.hint));
    let sections = [
        ("Problems", problems.collect::<Vec<_>>().join("\n")),
        ("Warnings", status.warnings.join("\n")),
        ("Targets", targets(&overview.targets)),
        ("Covered", list::saved_items(&status.items)),
        ("Not Covered", list::missing_items(&status.items)),
        ("Operations", history(&status.history, operations)),
    ];
    list::with_sections(pairs(&rows), sections)
}

/// Formats a table of the targets, unless the summary already describes the only one.
fn targets(all: &[BackupTarget]) -> String {
    let line = |it: &BackupTarget| {
        let success = it.last_success.as_ref().map(|it| time(it.finished));
        let mode = if it.append_only { " (append-only)" } else { "" };
        let (success, url) = (success.as_deref().unwrap_or("never"), &it.config.target);
        row([&it.name, &it.health, success, &it.config.retention(), &format!("{url}{mode}")])
    };
    let shown = all.iter().filter(|it| all.len() > 1 || it.append_only);
    list::with_header(&["Name", "Status", "Last Success", "Retention", "URL"], shown.map(line))
}

fn in_progress(operation: &BackupOperation) -> String {
    let text = format!("{} {}: {}", operation.kind, operation.id, operation.phase);
    match operation.total_bytes {
        0 => text,
        total => {
            format!("{text}, {} of {}", format::bytes(operation.done_bytes), format::bytes(total))
        }
    }
}

fn history(operations: &[BackupOperation], count: usize) -> String {
    if operations.is_empty() {
        return String::new();
    }
    let mut rows = vec![row(["ID", "Type", "Started", "Duration", "Status", "Result"])];
    for it in operations.iter().take(count) {
        let duration = format::span(it.finished.saturating_sub(it.started));
        let result = if it.error.is_empty() { &it.summary } else { &it.error };
        rows.push(row([&it.id, &it.kind, &time(it.started), &duration, &it.status, result]));
    }
    table(&rows)
}
