//! Plans a change of a project, applies it, and reports the result.

use serde_json::json;
use stead_api_client::Route;
use stead_compose::calls;
use stead_compose::record::{Applied, Edit, Effect, Line, Preview, Problem, Subject};
use stead_plan::api::{Plan, Request, Started};

use super::{Record, show, wait};
use crate::change::{self, Exceptions, confirm, steady};
use crate::exit::{Failure, Outcome};
use crate::format;
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Waiting {
    /// Return without waiting for the services
    #[arg(long)]
    pub(crate) detach: bool,
    #[command(flatten)]
    pub(super) format: OutputFormat,
}

#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Flags {
    /// Print the plan without applying it
    #[arg(long)]
    dry_run: bool,
    /// Confirm the risks of the plan, and the removal of a service
    #[arg(long, short)]
    yes: bool,
    /// Leave the new version in place if it fails
    #[arg(long)]
    no_rollback: bool,
    #[command(flatten)]
    pub(super) waiting: Waiting,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Delete {
    /// Also delete the app's volumes; their data goes to the trash for 7 days
    #[arg(long)]
    pub(crate) volumes: bool,
    /// Do not ask for a confirmation
    #[arg(long, short)]
    pub(crate) yes: bool,
    #[command(flatten)]
    format: OutputFormat,
}

pub(super) async fn save(record: Record<'_>, edit: Edit, flags: &Flags) -> Outcome {
    let mut request = Request { edit, keeps_failure: flags.no_rollback, ..Request::default() };
    let format = &flags.waiting.format;
    let plan = if let Some(plan) = record.review(&request).await? {
        plan
    } else {
        let preview = record.plan(&request.edit).await?;
        let updated = preview.lines.iter().filter(|it| it.effect == Effect::Update);
        Plan { restarts: updated.map(|it| it.name.clone()).collect(), preview, ..Plan::default() }
    };
    report_problems(&plan.preview)?;
    let text = describe(&record.job.id, &plan);
    if flags.dry_run {
        let mut json = json!(plan.preview);
        json["Risks"] = json!(plan.risks);
        json["Restarts"] = json!(plan.restarts);
        json["Notes"] = json!(plan.notes);
        json["Stores"] = json!(plan.stores);
        json["Access"] = json!(plan.access);
        return show::print(
            format,
            &json,
            format!("{text}\nNothing was changed, because of -dry-run"),
        );
    }
    if format.is_given() {
        output::note(text);
    } else {
        output::line(text);
    }
    request.consent = change::consent(&plan.risks, flags.yes)?;
    let is_asked = change::can_ask() && !plan.risks.is_empty();
    let removes = |it: &Line| {
        it.effect == Effect::Delete
            && (it.subject == Subject::Service
                || (!is_asked && matches!(it.subject, Subject::Volume | Subject::Login)))
    };
    if plan.preview.lines.iter().any(removes) && !flags.yes {
        confirm("Apply this plan? [y/N]")?;
    }
    request.edit.expected_version.get_or_insert(plan.preview.version);
    let started = record.propose(&request, &plan.risks).await?;
    let mut applied = match started.as_ref().and_then(|it| it.progress.applied.clone()) {
        Some(applied) => applied,
        None => record.save(&request.edit).await?,
    };
    applied.warnings.retain(|it| !plan.preview.warnings.contains(it));
    finish(record, &applied, started.as_ref(), false, &flags.waiting).await
}

/// Prints the warnings and the errors of a plan, and fails if it has an error.
pub(crate) fn report_problems(preview: &Preview) -> Result<(), Failure> {
    report("warning", &preview.warnings);
    report("error", &preview.errors);
    preview.errors.is_empty().then_some(()).ok_or_else(|| Failure::new("Nothing was changed"))
}

async fn await_up(
    record: Record<'_>,
    applied: &Applied,
    started: Option<&Started>,
) -> Result<(), Failure> {
    let Some(Started { plan, progress }) = started else { return wait::up(record, applied).await };
    let exceptions = Exceptions { broken: &plan.broken, has_grace: false };
    record.judged(progress, exceptions, wait::up(record, applied)).await?;
    if progress.is_judged { Ok(()) } else { steady::wait(record, &plan.new_code).await }
}

/// Starts or restarts a project.
pub(super) async fn run(record: Record<'_>, route: Route<Applied>, waiting: &Waiting) -> Outcome {
    finish(record, &record.send(route).await?, None, false, waiting).await
}

pub(super) async fn stop(record: Record<'_>, waiting: &Waiting) -> Outcome {
    finish(record, &record.send(calls::stop_project).await?, None, true, waiting).await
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
        confirm(&format!("Delete app \"{name}\", and {effect}? [y/N]"))?;
    }
    let applied = record.delete(volumes).await?;
    report("warning", &applied.warnings);
    let rest = if args.volumes {
        "; `stead trash list` shows the data of its volumes, which stays for 7 days"
    } else {
        ""
    };
    show::print(&args.format, &json!(applied), format!("Deleted app \"{name}\"{rest}"))
}

async fn finish(
    record: Record<'_>,
    applied: &Applied,
    started: Option<&Started>,
    stops: bool,
    waiting: &Waiting,
) -> Outcome {
    report("warning", &applied.warnings);
    let diversion = waiting.format.is_given().then(output::divert);
    let state = match (waiting.detach, stops) {
        (true, true) => "stopping",
        (true, false) => "starting",
        (false, true) => wait::stopped(record, applied).await.map(|()| "stopped")?,
        (false, false) => Box::pin(await_up(record, applied, started)).await.map(|()| "up")?,
    };
    drop(diversion);
    let text = format!("App \"{}\" is {state}, at version {}", record.job.id, applied.version);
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

pub(crate) fn describe(name: &str, plan: &Plan) -> String {
    let Plan { preview, data, stores, target, notes, .. } = plan;
    let rows = preview.lines.iter().map(|it| {
        let stays = matches!(it.effect, Effect::Update | Effect::Unchanged);
        let effect = if stays && it.subject == Subject::Service {
            plan.effect_on(&it.name, it.effect == Effect::Update).to_owned()
        } else {
            format::scalar(&json!(it.effect))
        };
        row(["", &format::scalar(&json!(it.subject)), &it.name, &effect])
    });
    // An agent of 0.4.0 lists only the names.
    let names = data.iter().filter(|_| target.is_none() && stores.is_empty());
    let copies = (stores.iter().map(|it| row(["", "data", &it.name, &it.describe()])))
        .chain(names.map(|it| row(["", "data", it, "snapshot"])));
    let changed = plan.access.iter().filter(|it| it.is_changed());
    let copies =
        copies.chain(changed.map(|it| row(["", "access", &it.after.address, &it.describe()])));
    let node = preview.node_name.as_ref().map(|it| format!(" on node {it}")).unwrap_or_default();
    let text = format!("App \"{name}\"{node}\n{}", table(&rows.chain(copies).collect::<Vec<_>>()));
    notes.iter().fold(text, |text, note| text + "\n  " + note)
}
