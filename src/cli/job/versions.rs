//! The `job history`, `job revert`, `job start` and `job tag` commands.

use http::Method;
use serde_json::{Value, json};
use stead_api::diff::text::Color;
use stead_api::diff::{self, JobDiff};

use crate::cli::client::{Client, escape};
use crate::cli::connection::{Connection, failed, put};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::{self, is_true, list, number, text};
use crate::cli::monitor::MonitorArgs;
use crate::cli::output::{self, pairs};
use crate::cli::output_format::OutputFormat;
use crate::cli::resolve;

/// The base that each job version is diffed against.
#[derive(Clone, Copy)]
enum Diffs<'a> {
    None,
    /// The preceding version.
    ToPrevious,
    /// One fixed version, selected by a query parameter and its value.
    To(&'static str, &'a str),
}

/// Fetches a job's versions, newest first, and the requested diffs.
async fn versions(
    client: &Client,
    (namespace, id): (&str, &str),
    diffs: Diffs<'_>,
) -> Result<Value, Failure> {
    let path = format!("/v1/job/{}/versions", escape(id));
    let (diffs, base) = match diffs {
        Diffs::None => ("false", ("diff_tag", "")),
        Diffs::ToPrevious => ("true", ("diff_tag", "")),
        Diffs::To(parameter, wanted) => ("true", (parameter, wanted)),
    };
    let query = [("namespace", namespace), ("diffs", diffs), base];
    client.get_json(&path, &query).await.map_err(failed("Error retrieving job versions"))
}

/// List the versions of a job
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct HistoryArgs {
    /// Job ID or ID prefix
    job: String,
    /// Diff each version against its predecessor
    #[arg(short = 'p')]
    diffs: bool,
    /// Diff each version against this version
    #[arg(long, value_name = "VERSION", conflicts_with = "diff_tag")]
    diff_version: Option<String>,
    /// Diff each version against the version with this tag
    #[arg(long, value_name = "TAG")]
    diff_tag: Option<String>,
    /// Print the full job definition of each version
    #[arg(long, conflicts_with_all = ["json", "t"])]
    full: bool,
    /// Job version to show [default: all versions]
    #[arg(long, value_name = "VERSION")]
    version: Option<i64>,
    #[command(flatten)]
    form: OutputFormat,
}

pub(in crate::cli) async fn history(args: HistoryArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let (namespace, id) = resolve::job(&client, &args.job).await?;
    let diffs = match (&args.diff_version, &args.diff_tag) {
        (Some(version), _) => Diffs::To("diff_version", version),
        (None, Some(tag)) => Diffs::To("diff_tag", tag),
        (None, None) if args.diffs => Diffs::ToPrevious,
        (None, None) => Diffs::None,
    };
    let found = versions(&client, (&namespace, &id), diffs).await?;
    let wanted =
        |job: &&Value| args.version.is_none_or(|version| number(job, "Version") == version);
    if !list(&found, "Versions").iter().any(|job| wanted(&job)) {
        let text = "Error printing job history for non-existing job or job version";
        return Err(Failure::new(text));
    }
    let jobs: Vec<&Value> = list(&found, "Versions").iter().filter(wanted).collect();
    if let Some(text) = args.form.render(&json!(jobs))? {
        output::line(text);
        return Ok(0);
    }
    let color = if connection.colors() { Color::On } else { Color::Off };
    let mut sections = Vec::new();
    for (at, job) in list(&found, "Versions").iter().enumerate().filter(|(_, job)| wanted(job)) {
        let mut rows = vec![
            ("Version", number(job, "Version").to_string()),
            ("Stable", is_true(job, "Stable").to_string()),
            ("Submit Date", format::time(number(job, "SubmitTime"))),
        ];
        let (tag, mut blocks) = (&job["VersionTag"], Vec::new());
        if !tag.is_null() {
            rows.push(("Tag Name", text(tag, "Name").to_owned()));
            rows.push(("Tag Description", text(tag, "Description").to_owned()));
        }
        if let Some(diff) = list(&found, "Diffs").get(at) {
            // A diff that cannot be decoded is omitted, because the agent may run a different
            // version.
            let diff: JobDiff = serde_json::from_value(diff.clone()).unwrap_or_default();
            rows.push(("Diff", String::new()));
            blocks.push(diff::text::job(&diff, color, false));
        }
        if args.full {
            rows.push(("Job", String::new()));
            blocks.push(format::json(job));
        }
        sections.push(with_blocks(&pairs(&rows), &blocks));
    }
    output::line(sections.join("\n\n"));
    Ok(0)
}

/// Inserts each block after the corresponding one of the last `blocks.len()` lines of `head`.
fn with_blocks(head: &str, blocks: &[String]) -> String {
    let lines: Vec<&str> = head.lines().collect();
    let (plain, headings) = lines.split_at(lines.len().saturating_sub(blocks.len()));
    let blocks = headings.iter().zip(blocks).map(|(heading, block)| format!("{heading}\n{block}"));
    plain.iter().map(|line| (*line).to_owned()).chain(blocks).collect::<Vec<_>>().join("\n")
}

/// Revert a job to an earlier version
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct RevertArgs {
    /// Job ID or ID prefix
    job: String,
    /// Version number or tag to revert to
    #[arg(value_name = "version|tag")]
    version: String,
    #[command(flatten)]
    follow: MonitorArgs,
}

pub(in crate::cli) async fn revert(args: RevertArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let (namespace, id) = resolve::job(&client, &args.job).await?;
    let version = if let Ok(version) = args.version.parse() {
        version
    } else {
        let found = versions(&client, (&namespace, &id), Diffs::None).await?;
        let tagged = |job: &&Value| text(&job["VersionTag"], "Name") == args.version;
        let version = list(&found, "Versions").iter().find(tagged);
        version.map(|job| number(job, "Version")).ok_or_else(|| {
            Failure::new(format!("No version of job \"{id}\" has the tag \"{}\"", args.version))
        })?
    };
    revert_to(&client, (&namespace, &id), version, args.follow).await
}

async fn revert_to(
    client: &Client,
    (namespace, id): (&str, &str),
    version: i64,
    follow: MonitorArgs,
) -> Outcome {
    let path = format!("/v1/job/{}/revert", escape(id));
    let body = json!({ "JobID": id, "JobVersion": version });
    let query = [("namespace", namespace)];
    let response = put(client, &path, &query, &body, "Error reverting job").await?;
    follow.monitor_response(client, &response).await
}

/// Start stopped jobs
///
/// Resubmits the most recent version of each job that was not stopped.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct StartArgs {
    /// Job IDs or ID prefixes
    #[arg(required = true)]
    jobs: Vec<String>,
    #[command(flatten)]
    follow: MonitorArgs,
}

pub(in crate::cli) async fn start(args: StartArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let mut code = 0;
    for job in &args.jobs {
        let (namespace, id) = resolve::job(&client, job).await?;
        let found = versions(&client, (&namespace, &id), Diffs::None).await?;
        let versions = list(&found, "Versions");
        if !versions.first().is_some_and(|job| is_true(job, "Stop")) {
            return Err(Failure::new(format!("Job \"{id}\" is not stopped")));
        }
        let last = versions.iter().find(|job| !is_true(job, "Stop")).ok_or_else(|| {
            Failure::new(format!("Job \"{id}\" has no running version left in its history\nhint: submit it again with `stead job run`"))
        })?;
        if args.follow.detach {
            output::line("Job start successful");
        }
        let version = number(last, "Version");
        code = code.max(revert_to(&client, (&namespace, &id), version, args.follow).await?);
    }
    Ok(code)
}

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum Tag {
    /// Tag a job version
    Apply(TagArgs),
    /// Remove a tag from a job version
    Unset(UntagArgs),
}

/// Tag a job version
///
/// Tagged versions are never garbage-collected.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct TagArgs {
    /// Job ID or ID prefix
    job: String,
    /// Tag name
    #[arg(long)]
    name: String,
    /// Job version to tag [default: the latest]
    #[arg(long)]
    version: Option<i64>,
    /// Description of the tag
    #[arg(long, default_value = "")]
    description: String,
}

/// Remove a tag from a job version
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct UntagArgs {
    /// Job ID or ID prefix
    job: String,
    /// Tag name
    #[arg(long)]
    name: String,
}

const TAG_ERROR: &str = "Error tagging job version";

pub(in crate::cli) async fn tag(command: Tag, connection: &Connection) -> Outcome {
    let client = connection.client();
    let path =
        |id: &str, name: &str| format!("/v1/job/{}/versions/{}/tag", escape(id), escape(name));
    match command {
        Tag::Apply(args) => {
            let (namespace, id) = resolve::job(&client, &args.job).await?;
            let query = [("namespace", namespace.as_str())];
            let version = if let Some(version) = args.version {
                version
            } else {
                let job = format!("/v1/job/{}", escape(&id));
                let job: Value = client.get_json(&job, &query).await.map_err(failed(TAG_ERROR))?;
                number(&job, "Version")
            };
            let body = json!({ "Version": version, "Description": args.description });
            put(&client, &path(&id, &args.name), &query, &body, TAG_ERROR).await?;
            output::line(format!("Job version {version} tagged with name \"{}\"", args.name));
        }
        Tag::Unset(args) => {
            let (namespace, id) = resolve::job(&client, &args.job).await?;
            let query = [("namespace", namespace.as_str())];
            let sent = client.send(Method::DELETE, &path(&id, &args.name), &query, None).await;
            sent.map_err(failed(TAG_ERROR))?;
            output::line(format!("Tag \"{}\" removed from job \"{id}\"", args.name));
        }
    }
    Ok(0)
}
