//! Plans a change of a project, applies it, and reports the result.

use serde_json::json;
use stead_api_client::Route;
use stead_compose::calls;
use stead_compose::record::{Applied, Edit, Effect, Line, Preview, Problem, Subject};

use super::{Record, show, wait};
use crate::exit::{Failure, Outcome};
use crate::format;
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Waiting {
    /// Return without waiting for the services
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    pub(super) format: OutputFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Flags {
    /// Print the plan without applying it
    #[arg(long)]
    dry_run: bool,
    /// Confirm a plan that removes a service or a login, or stops mounting a volume
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    pub(super) waiting: Waiting,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Delete {
    /// Also delete the project's volumes; their data goes to the trash for 7 days
    #[arg(long)]
    volumes: bool,
    /// Do not ask for a confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    format: OutputFormat,
}

pub(super) async fn save(record: Record<'_>, mut edit: Edit, flags: &Flags) -> Outcome {
    let (plan, format) = (record.plan(&edit).await?, &flags.waiting.format);
    report("warning", &plan.warnings);
    report("error", &plan.errors);
    if !plan.errors.is_empty() {
        return Err(Failure::new("Nothing was changed"));
    }
    let text = describe(&record.job.id, &plan);
    if flags.dry_run {
        return show::print(
            format,
            &json!(plan),
            format!("{text}\nNothing was changed, because of -dry-run"),
        );
    }
    if format.is_given() {
        output::note(text);
    } else {
        output::line(text);
    }
    let removes = |it: &Line| {
        it.effect == Effect::Delete
            && matches!(it.subject, Subject::Service | Subject::Volume | Subject::Login)
    };
    if plan.lines.iter().any(removes) && !flags.yes {
        confirm("Apply this plan? [y/N]")?;
    }
    edit.expected_version.get_or_insert(plan.version);
    let mut applied = record.save(&edit).await?;
    applied.warnings.retain(|it| !plan.warnings.contains(it));
    finish(record, &applied, false, &flags.waiting).await
}

/// Starts or restarts a project.
pub(super) async fn run(record: Record<'_>, route: Route<Applied>, waiting: &Waiting) -> Outcome {
    finish(record, &record.send(route).await?, false, waiting).await
}

pub(super) async fn stop(record: Record<'_>, waiting: &Waiting) -> Outcome {
    finish(record, &record.send(calls::stop_project).await?, true, waiting).await
}

/// Starts a stopped project, and waits for its services.
pub(crate) async fn start(record: Record<'_>) -> Outcome {
    run(record, calls::start_project, &Waiting::default()).await
}

pub(super) async fn delete(record: Record<'_>, args: &Delete) -> Outcome {
    let name = record.view(&[]).await?.summary.name;
    let (volumes, effect) = if args.volumes {
        ("trash", "move its volumes to the trash")
    } else {
        ("keep", "keep its volumes")
    };
    if !args.yes {
        confirm(&format!("Delete project \"{name}\", and {effect}? [y/N]"))?;
    }
    let applied = record.delete(volumes).await?;
    report("warning", &applied.warnings);
    let rest = if args.volumes {
        "; `stead trash list` shows the data of its volumes, which stays for 7 days"
    } else {
        ""
    };
    show::print(&args.format, &json!(applied), format!("Deleted project \"{name}\"{rest}"))
}

fn confirm(prompt: &str) -> Result<(), Failure> {
    output::confirm(prompt)?.then_some(()).ok_or_else(|| Failure::new("Nothing was changed"))
}

async fn finish(record: Record<'_>, applied: &Applied, stops: bool, waiting: &Waiting) -> Outcome {
    report("warning", &applied.warnings);
    let diversion = waiting.format.is_given().then(output::divert);
    let state = match (waiting.detach, stops) {
        (true, true) => "stopping",
        (true, false) => "starting",
        (false, true) => wait::stopped(record).await.map(|()| "stopped")?,
        (false, false) => Box::pin(wait::up(record, applied)).await.map(|()| "up")?,
    };
    drop(diversion);
    let text = format!("Project \"{}\" is {state}, at version {}", record.job.id, applied.version);
    show::print(&waiting.format, &json!(applied), text)
}

fn report(level: &str, problems: &[Problem]) {
    for Problem { file, line, column, message, hint } in problems {
        let at = if file.is_empty() { String::new() } else { format!("{file}:{line}:{column}: ") };
        output::note(format!("{at}{level}: {message}"));
        if let Some(hint) = hint {
            output::note(format!("hint: {hint}"));
        }
    }
}

fn describe(name: &str, plan: &Preview) -> String {
    let rows = plan.lines.iter().map(|it| {
        row(["", &format::scalar(&json!(it.subject)), &it.name, &format::scalar(&json!(it.effect))])
    });
    let node = plan.node_name.as_ref().map(|it| format!(" on node {it}")).unwrap_or_default();
    format!("Project \"{name}\"{node}\n{}", table(&rows.collect::<Vec<_>>()))
}
