//! The `app` commands for an app that comes from a job file. Each runs a `job` or `alloc` command.

use stead_compose::record::{Source, Summary};
use stead_model::{Job, job_meta};

use super::installed::App;
use crate::exit::{Failure, Outcome};
use crate::project::{Delete, Waiting};

/// Describes a job as an app.
pub(super) fn summary(job: &Job) -> Summary {
    let mut summary = Summary {
        namespace: job.namespace.clone(),
        name: job.id.clone(),
        is_stopped: job.stop,
        ..Summary::default()
    };
    (summary.version.number, summary.version.time) =
        (job.version, job.submit_time.0 / 1_000_000_000);
    if let Some(repository) = job_meta::git(job).text.map(str::to_owned) {
        summary.source = Source::Git {
            repository,
            url: String::new(),
            branch: String::new(),
            commit: String::new(),
        };
    }
    summary
}

pub(super) fn describe_source(job: &Job) -> String {
    job_meta::git(job)
        .text
        .map_or_else(|| "job file".to_owned(), |it| format!("job file in repository {it}"))
}

/// Returns the error of a command that would edit a Compose project.
pub(super) fn refusal(app: &App<'_>) -> Failure {
    let name = &app.job.id;
    Failure::new(format!("App \"{name}\" comes from a job file, which has its settings"))
.hint(format!("edit the file and run `stead job run`; `stead var get nomad/jobs/{name}` shows its secrets"))
}

pub(super) async fn control(
    app: &App<'_>,
    verb: &str,
    tasks: &[String],
    waiting: &Waiting,
) -> Outcome {
    let name = app.job.id.as_str();
    if tasks.is_empty() {
        let flag = if waiting.detach && verb != "restart" { "--detach" } else { "--" };
        return app.delegate(&["job", verb, flag, name]).await;
    }
    if verb != "restart" {
        return Err(Failure::new(format!("The tasks of a job file {verb} together"))
            .hint("`stead job scale` changes the count of a group"));
    }
    let mut code = 0;
    for task in tasks {
        code = code.max(app.delegate(&["job", verb, "--task", task, "--", name]).await?);
    }
    Ok(code)
}

pub(super) async fn delete(app: &App<'_>, args: &Delete) -> Outcome {
    let name = app.job.id.as_str();
    if args.volumes {
        return Err(Failure::new("The volumes of a job file do not belong to it alone")
            .hint("omit -volumes; to move one to the trash, use `stead volume delete`"));
    }
    if !args.yes {
        crate::change::confirm(&format!(
            "Delete the job \"{name}\" and its history? Its volumes stay. [y/N]"
        ))?;
    }
    app.delegate(&["job", "stop", "--purge", "--", name]).await
}
