//! The `history` and `undo` commands.

use clap::{Args as _, FromArgMatches as _};
use serde_json::json;
use stead_plan::api::{self, Event, Plan, Request, Undo};
use stead_plan::risk::Kind;
use stead_plan::store::Effect;

use crate::backup::restore;
use crate::compose::job_of;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::format;
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;
use crate::project::{Record, describe_plan, report_problems};

const NANOS_PER_SEC: i64 = 1_000_000_000;

/// List an app's versions and backups, and the data to which each can return
#[derive(Debug, clap::Args)]
pub(crate) struct HistoryArgs {
    /// Name of the project or job
    #[arg(value_name = "app")]
    name: String,
    #[command(flatten)]
    format: OutputFormat,
}

/// Return an app to an earlier version, with its values and its data
///
/// Shows what will be lost, and asks first. The app keeps today's domains, public ports and logins.
/// Today's data goes to the trash for 7 days, so a second undo reverses the first. Exits with 2 if it
/// has left out data that other apps use.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct UndoArgs {
    /// Name of the project or job
    #[arg(value_name = "app")]
    name: String,
    /// Version or backup in `stead history`, a time, or an age such as 36h [default: before the last
    /// change]
    #[arg(long, value_name = "VERSION|BACKUP|TIME")]
    to: Option<String>,
    /// Return only the definition, and keep today's data
    #[arg(long)]
    keep_data: bool,
    /// Also return to the earlier domains, public ports and logins
    #[arg(long)]
    old_access: bool,
    /// Print the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Confirm the plan and its risks
    #[arg(long, short)]
    yes: bool,
}

fn time(seconds: i64) -> String {
    format::time(seconds.saturating_mul(NANOS_PER_SEC))
}

pub(crate) async fn list(args: HistoryArgs, connection: &Connection) -> Outcome {
    let (client, job) = (connection.client(), job_of(&args.name, connection));
    let all = Record { client: &client, job: &job }.about(api::history()).await?;
    args.format.print(json!(all), |all: Vec<Event>| {
        let mut rows = vec![row(["Version", "When", "What", "Data"])];
        for it in &all {
            let author =
                if it.author.is_empty() { String::new() } else { format!("{}: ", it.author) };
            let what =
                format!("{author}{}{}", it.cause, if it.has_failed { " (failed)" } else { "" });
            let data =
                it.data_time.map_or_else(|| "-".to_owned(), |at| format!("as of {}", time(at)));
            rows.push(row([&it.target(), &time(it.time), &what, &data]));
        }
        table(&rows)
    })
}

pub(crate) async fn undo(args: UndoArgs, connection: &Connection) -> Outcome {
    let (client, job) = (connection.client(), job_of(&args.name, connection));
    let (record, to) = (Record { client: &client, job: &job }, args.to.clone().unwrap_or_default());
    // An ID such as 1234567d is not an age.
    let is_name =
        to.parse::<u64>().is_ok() || (to.len() > 4 && to.chars().all(|c| c.is_ascii_hexdigit()));
    let to = restore::parse_time(&to)
        .ok()
        .filter(|_| !is_name)
        .map_or(to, |it| format!("@{}", it.0 / NANOS_PER_SEC));
    let undo = Undo { to, keeps_data: args.keep_data, has_old_access: args.old_access };
    let mut request = Request { undo: Some(undo.clone()), ..Request::default() };
    let too_old = || Failure::new("The agent cannot undo changes").hint("upgrade it");
    let plan = record.review(&request).await?.ok_or_else(too_old)?;
    report_problems(&plan.preview)?;
    let target = plan.target.clone().unwrap_or_default();
    if target.version.is_none() {
        if target.cause != "backup" {
            output::note(format!("warning: {}", target.cause));
        }
        return Box::pin(restore_backup(&args, &target.backup, connection)).await;
    }
    output::line(describe(&job.id, &plan, &target));
    if args.dry_run {
        output::line("Nothing was changed, because of -dry-run");
        return Ok(0);
    }
    request.consent = super::consent(&plan.risks, args.yes)?;
    if !args.yes {
        super::confirm("Continue? [y/N]")?;
    }
    request.undo = Some(Undo { to: target.target(), ..undo });
    request.edit.expected_version = Some(plan.preview.version);
    let started = record.propose(&request, &plan.risks).await?.ok_or_else(too_old)?;
    let result = record.verdict(&started.progress).await?;
    output::line(format!("Returned {} to version {}. Result: {result}", job.id, target.target()));
    Ok(if started.plan.risks.iter().any(|it| it.kind == Kind::SharedData) { 2 } else { 0 })
}

fn describe(name: &str, plan: &Plan, target: &Event) -> String {
    let is_partial = plan.stores.iter().any(|it| matches!(it.effect, Effect::Stays(_)));
    let data = match target.data_time {
        Some(at) => format!(
            ", with {} as of {}.\nChanges to {} since then go to the trash for 7 days; -keep-data avoids that.",
            if is_partial { "a part of its data" } else { "its data" },
            time(at),
            Vec::from_iter(plan.data.clone()).join(", ")
        ),
        None => ". Its data stays as it is.".to_owned(),
    };
    let lines = if plan.preview.lines.is_empty() && plan.stores.is_empty() && plan.access.is_empty()
    {
        String::new()
    } else {
        describe_plan(name, plan) + "\n"
    };
    format!("{lines}Return {name} to version {}, \"{}\"{data}", target.target(), target.cause)
}

/// Runs `backup restore -job`.
async fn restore_backup(args: &UndoArgs, id: &str, connection: &Connection) -> Outcome {
    let switches =
        [("--yes", args.yes), ("--dry-run", args.dry_run), ("--old-access", args.old_access)];
    let words = ["restore", "--job", &args.name, "--backup", id].into_iter();
    let words = words.chain(switches.into_iter().filter(|it| it.1).map(|it| it.0));
    let matches =
        restore::Args::augment_args(clap::Command::new("restore")).try_get_matches_from(words);
    let parsed = matches.and_then(|it| restore::Args::from_arg_matches(&it));
    restore::run(&parsed.map_err(|it| Failure::new(it.to_string()))?, connection).await
}
