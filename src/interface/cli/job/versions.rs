//! The `job history`, `job revert`, `job start` and `job tag` commands.

use serde_json::{Value, json};
use stead_api::diff::text::Color;
use stead_api::diff::{self, JobDiff};
use stead_api_client::v1;
use stead_model::container::Container;
use stead_model::reason::Refusal;
use stead_view::{Job, JobVersions};

use super::no_change::{self, command};
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::format;
use crate::monitor::MonitorArgs;
use crate::output::{self, pairs};
use crate::output_format::OutputFormat;
use crate::request::decode_versions;
use crate::resolve::{self, JobRef};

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
async fn versions(client: &Client, job: &JobRef, diffs: Diffs<'_>) -> Result<JobVersions, Failure> {
    let (diffs, base) = match diffs {
        Diffs::None => ("false", ("diff_tag", "")),
        Diffs::ToPrevious => ("true", ("diff_tag", "")),
        Diffs::To(parameter, value) => ("true", (parameter, value)),
    };
    let query = [("namespace", job.namespace.as_str()), ("diffs", diffs), base];
    client.call(v1::job_versions(&job.id).query(&query), "Error retrieving job versions").await
}

/// List the versions of a job
#[derive(Debug, clap::Args)]
pub(crate) struct HistoryArgs {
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
    format: OutputFormat,
}

pub(crate) async fn history(args: HistoryArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let job = resolve::job(&client, &args.job).await?;
    let diffs = match (&args.diff_version, &args.diff_tag) {
        (Some(version), _) => Diffs::To("diff_version", version),
        (None, Some(tag)) => Diffs::To("diff_tag", tag),
        (None, None) if args.diffs => Diffs::ToPrevious,
        (None, None) => Diffs::None,
    };
    let history = versions(&client, &job, diffs).await?;
    let mut selected: Vec<(usize, Job)> =
        decode_versions(&history)?.into_iter().enumerate().collect();
    selected.retain(|(_, job)| args.version.is_none_or(|version| job.version == version));
    if selected.is_empty() {
        return Err(Failure::new("Error printing job history for non-existing job or job version"));
    }
    let json: Value =
        selected.iter().map(|(position, _)| history.versions[*position].clone()).collect();
    if let Some(text) = args.format.render(&json)? {
        output::line(text);
        return Ok(0);
    }
    let color = if connection.colors() { Color::On } else { Color::Off };
    let mut sections = Vec::new();
    for (position, job) in selected {
        let mut rows = vec![
            ("Version", job.version.to_string()),
            ("Stable", job.stable.to_string()),
            ("Submit Date", format::time(job.submit_time)),
        ];
        if let Some(tag) = job.version_tag {
            rows.extend([("Tag Name", tag.name), ("Tag Description", tag.description)]);
        }
        let mut blocks = Vec::new();
        if let Some(diff) = history.diffs.get(position) {
            // A diff that cannot be decoded is omitted, because the agent may run a different
            // version.
            let diff: JobDiff = stead_sys::json::from_value(diff.clone()).unwrap_or_default();
            rows.push(("Diff", String::new()));
            blocks.push(diff::text::job(&diff, color, false));
        }
        if args.full {
            rows.push(("Job", String::new()));
            blocks.push(format::json(&history.versions[position]));
        }
        sections.push(with_blocks(&pairs(&rows), &blocks));
    }
    output::colored(sections.join("\n\n"));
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
pub(crate) struct RevertArgs {
    /// Job ID or ID prefix
    job: String,
    /// Version number or tag to revert to
    #[arg(value_name = "version|tag")]
    version: String,
    #[command(flatten)]
    monitor: MonitorArgs,
}

pub(crate) async fn revert(args: RevertArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let job = resolve::job(&client, &args.job).await?;
    let version = if let Ok(version) = args.version.parse() {
        version
    } else {
        let name = &args.version;
        let history = decode_versions(&versions(&client, &job, Diffs::None).await?)?;
        let tagged = history
            .iter()
            .find(|job| job.version_tag.as_ref().is_some_and(|tag| tag.name == *name));
        let missing =
            || Failure::new(format!("No version of job \"{}\" has the tag \"{name}\"", job.id));
        tagged.ok_or_else(missing)?.version
    };
    revert_to(&client, &job, version, false, args.monitor).await
}

async fn revert_to(
    client: &Client,
    job: &JobRef,
    version: i64,
    start: bool,
    monitor: MonitorArgs,
) -> Outcome {
    let body = json!({ "JobID": job.id, "JobVersion": version, "Start": start });
    let call = job.at(v1::revert_job).body(&body);
    let result = client.call(call, "Error reverting job").await.map_err(|failure| {
        let refusal = Refusal::of(&failure.text);
        if !matches!(refusal, Some(Refusal::CurrentVersion | Refusal::NotFound)) {
            return failure;
        }
        failure.hint(format!("{} lists the versions", command("history", job)))
    })?;
    if !result.warnings.is_empty() {
        output::note(format!("warning: {}", result.warnings));
    }
    if result.is_unchanged() {
        let subject = format!("Version {version} is the same as the current one");
        no_change::report(client, job, &result.eval_id, &subject).await;
    }
    monitor.follow(client, &result).await
}

/// Start stopped jobs
///
/// Resubmits the most recent version of each job that was not stopped, or the imported one. Also
/// starts the stopped containers of a Compose project.
#[derive(Debug, clap::Args)]
pub(crate) struct StartArgs {
    /// Job IDs or ID prefixes
    #[arg(required = true)]
    jobs: Vec<String>,
    #[command(flatten)]
    monitor: MonitorArgs,
}

pub(crate) async fn start(args: StartArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let mut code = 0;
    for prefix in &args.jobs {
        let job = resolve::job(&client, prefix).await?;
        let history = versions(&client, &job, Diffs::None).await?;
        let decoded = decode_versions(&history)?;
        let containers = client.find(job.at(v1::job_containers)).await.unwrap_or_default();
        let is_held = containers.iter().any(Container::needs_start);
        let Some(current) = decoded.first().filter(|latest| latest.stop || is_held) else {
            return Err(Failure::new(format!("Job \"{}\" is not stopped", job.id)).hint(format!(
                "restart its tasks with {}, or try a failed job again with `stead job run`",
                command("restart", &job)
            )));
        };
        if args.monitor.detach {
            output::line("Job start successful");
        }
        if let Some(version) = history.version_to_resume() {
            code = code.max(revert_to(&client, &job, version, true, args.monitor).await?);
            continue;
        }
        let version = current.version.to_string();
        let query = [("namespace", job.namespace.as_str()), ("version", &version)];
        let submission = client.find(v1::job_submission(&job.id).query(&query).json()).await;
        let body = history.start_request(submission.as_ref());
        let result = client.call(job.at(v1::update_job).body(&body), "Error starting job").await?;
        if !result.warnings.is_empty() {
            output::note(format!("Job Warnings:\n{}\n", result.warnings));
        }
        code = code.max(args.monitor.follow(&client, &result).await?);
    }
    Ok(code)
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Tag {
    Apply(TagArgs),
    Unset(UntagArgs),
}

/// Tag a job version
///
/// Tagged versions are never garbage-collected.
#[derive(Debug, clap::Args)]
pub(crate) struct TagArgs {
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
pub(crate) struct UntagArgs {
    /// Job ID or ID prefix
    job: String,
    /// Tag name
    #[arg(long)]
    name: String,
}

const TAG_ERROR: &str = "Error tagging job version";

pub(crate) async fn tag(command: Tag, connection: &Connection) -> Outcome {
    let client = connection.client();

    match command {
        Tag::Apply(args) => {
            let job = resolve::job(&client, &args.job).await?;
            let version = match args.version {
                Some(version) => version,
                None => client.call(job.at(v1::job), TAG_ERROR).await?.version,
            };
            let body = json!({ "Version": version, "Description": args.description });
            let call = v1::tag_version(&job.id, &args.name).query(&job.query());
            client.call(call.body(&body), TAG_ERROR).await?;
            output::line(format!("Job version {version} tagged with name \"{}\"", args.name));
        }
        Tag::Unset(args) => {
            let job = resolve::job(&client, &args.job).await?;
            let call = v1::untag_version(&job.id, &args.name).query(&job.query());
            client.call(call, TAG_ERROR).await?;
            output::line(format!("Tag \"{}\" removed from job \"{}\"", args.name, job.id));
        }
    }
    Ok(0)
}
