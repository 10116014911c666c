//! The `job outdated` command.

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_view::{ImageStatus, ImageUpdates, short_image};

use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output::{row, table};
use crate::output_format::OutputFormat;
use crate::{format, resolve};

/// List the tasks for which a newer image is available
///
/// Queries the registries for all jobs, including those without automatic updates, and pulls
/// nothing. `stead job upgrade` applies an update.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Job ID or ID prefix [default: all jobs]
    job: Option<String>,
    /// Also list the images that are current, and the latest updates
    #[arg(long)]
    all: bool,
    /// Show the results of the last check, without querying the registries
    #[arg(long)]
    cached: bool,
    #[command(flatten)]
    format: OutputFormat,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    const CONTEXT: &str = "Error checking for newer images";
    let client = connection.client();
    let job = match &args.job {
        Some(prefix) => Some(resolve::job(&client, prefix).await?),
        None => None,
    };
    let id = job.as_ref().map_or("", |job| job.id.as_str());
    let mut query: Vec<(&str, &str)> = job.iter().flat_map(resolve::JobRef::query).collect();
    let response: Value = if args.cached {
        query.push(("job", id));
        client.call(v1::updates().json().query(&query), CONTEXT).await?
    } else {
        let call = v1::check_updates().json().query(&query).body(&json!({ "JobID": id }));
        client.call(call, CONTEXT).await?
    };
    let minor_tags = response["MinorTags"].clone();
    args.format.print(response, |updates: ImageUpdates| describe(&updates, &minor_tags, args.all))
}

fn job_name(namespace: &str, id: &str) -> String {
    if namespace == "default" { id.to_owned() } else { format!("{namespace}/{id}") }
}

fn describe(updates: &ImageUpdates, minor_tags: &Value, shows_all: bool) -> String {
    let is_shown = |it: &&ImageStatus| {
        shows_all || it.status != ImageStatus::CURRENT || !it.newest_tag.is_empty()
    };
    let mut rows = vec![row(["Job", "Task", "Image", "Available", "Newest Tag", "Mode", "Status"])];
    let mut notes = Vec::new();
    for it in updates.images.iter().filter(is_shown) {
        let job = job_name(&it.namespace, &it.job_id);
        let available = match it.available.rsplit_once(':') {
            Some((_, tag)) => short_image(&format!("{tag}@{}", it.available_digest)),
            None => String::new(),
        };
        let minor = minor_tags[&it.image].as_str().filter(|_| !it.newest_tag.is_empty());
        let newest = minor
            .map_or_else(|| it.newest_tag.clone(), |tag| format!("{tag}, then {}", it.newest_tag));
        let (available, newest) = (format::or_none(&available), format::or_none(&newest));
        rows.push(row([&job, &it.task, &it.image, &available, &newest, &it.mode, &it.status]));
        if it.apply_after > it.checked_at {
            let time = format::time(it.apply_after.0);
            notes.push(format!("{job}, {}: {} (from {time})", it.task, it.explanation));
        } else if !it.explanation.is_empty() {
            notes.push(format!("{job}, {}: {}", it.task, it.explanation));
        }
    }
    let mut parts = vec![match (updates.images.len(), rows.len()) {
        (0, _) => "No running job has an image from a registry".to_owned(),
        (_, 1) => "All images are current".to_owned(),
        _ => table(&rows),
    }];
    parts.extend((!notes.is_empty()).then(|| notes.join("\n")));
    if shows_all && !updates.history.is_empty() {
        let mut rows = vec![row(["Job", "Started", "Status", "Description"])];
        for run in &updates.history {
            let (job, time) =
                (job_name(&run.namespace, &run.job_id), format::time(run.started_at.0));
            rows.push(row([&job, &time, &run.status, &run.explanation]));
        }
        parts.push(format!("Latest Updates\n{}", table(&rows)));
    }
    parts.join("\n\n")
}
