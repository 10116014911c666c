//! The commands that print projects.

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_compose::calls;
use stead_compose::record::{Source, Summary, Version};
use stead_view::JobReport;

use super::Record;
use crate::client::Client;
use crate::exit::{Failure, Outcome};
use crate::format;
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Print only the text of this file, such as compose.yaml
    #[arg(value_name = "file")]
    file: Option<String>,
    /// Number of the version [default: the current one]
    #[arg(long = "version", value_name = "N")]
    number: Option<u64>,
    #[command(flatten)]
    format: OutputFormat,
}

/// Prints `json` if the flags select it, and otherwise `text`.
pub(super) fn print(format: &OutputFormat, json: &Value, text: String) -> Outcome {
    output::line(format.render(json)?.unwrap_or(text));
    Ok(0)
}

pub(crate) fn describe_source(source: &Source) -> String {
    match source {
        Source::Pasted => "a stored file".to_owned(),
        Source::Catalog { entry, .. } => format!("the catalog entry {entry}"),
        Source::Directory { path } => path.clone(),
        Source::Git { url, branch, commit, .. } => format!("{url} ({branch}, {commit:.8})"),
    }
}

async fn reports(client: &Client) -> Vec<JobReport> {
    client.find(v1::job_reports()).await.unwrap_or_default()
}

fn state(summary: &Summary, jobs: &[JobReport]) -> &'static str {
    let job = jobs.iter().find(|it| it.id == summary.name && it.namespace == summary.namespace);
    if summary.is_stopped {
        "stopped"
    } else if job.is_some_and(|it| it.count("sleeping") > 0) {
        "sleeping"
    } else {
        "started"
    }
}

fn time(version: &Version) -> String {
    format::time(version.time.saturating_mul(1_000_000_000))
}

pub(super) async fn list(client: &Client, format: &OutputFormat) -> Outcome {
    let context = "Error listing projects";
    let json = client.call(calls::projects().json(), context).await?;
    let all: Vec<Summary> = stead_sys::json::from_value(json.clone())
        .map_err(|it| Failure::with_context(context, &it))?;
    let jobs = reports(client).await;
    let mut rows = vec![row(["Name", "Namespace", "State", "Version", "Source"])];
    rows.extend(all.iter().map(|it| {
        row([
            &it.name,
            &it.namespace,
            state(it, &jobs),
            &it.version.number.to_string(),
            &describe_source(&it.source),
        ])
    }));
    print(format, &json, if all.is_empty() { "No projects".to_owned() } else { table(&rows) })
}

pub(super) async fn history(record: Record<'_>, format: &OutputFormat) -> Outcome {
    let all = record.send(calls::project_versions).await?;
    let mut rows = vec![row(["Version", "Time", "Author", "Note"])];
    rows.extend(
        all.iter().map(|it| row([&it.number.to_string(), &time(it), &it.author, &it.note])),
    );
    print(format, &json!(all), table(&rows))
}

pub(super) async fn one(record: Record<'_>, args: &Args) -> Outcome {
    let number = args.number.map(|it| it.to_string());
    let view = record.view(number.as_deref().map(|it| ("version", it)).as_slice()).await?;
    let (summary, definition) = (&view.summary, &view.definition);
    for notice in &view.notices {
        output::note(format!("warning: {notice}"));
    }
    let files = joined(definition.files.0.keys());
    if let Some(name) = &args.file {
        let missing = || {
            Failure::new(format!("The project has no file {name}")).hint(format!("it has {files}"))
        };
        let text = definition.files.0.get(name).ok_or_else(missing)?;
        if view.is_redacted {
            output::note("warning: the text is masked, because the token cannot read its secrets");
        }
        output::document(text.strip_suffix('\n').unwrap_or(text));
        return Ok(0);
    }
    let jobs = reports(record.client).await;
    let text = output::pairs(&[
        ("Name", summary.name.clone()),
        ("State", state(summary, &jobs).to_owned()),
        ("Source", describe_source(&definition.source)),
        ("Version", format!("{} of {}", summary.version.number, time(&summary.version))),
        ("Services", joined(view.services.keys())),
        ("Files", files),
        ("Values", joined(definition.values.0.keys())),
        ("Domains", joined(definition.domains.iter())),
        ("Public Ports", joined(definition.public.iter())),
    ]);
    print(&args.format, &json!(view), text)
}

fn joined<'a>(names: impl Iterator<Item = &'a String>) -> String {
    format::or_none(&names.map(String::as_str).collect::<Vec<_>>().join(", "))
}
