//! A project as it runs: each service is a task of the project's job.

use stead_compose::convert::Options;
use stead_model::project::PROJECT_META;
use stead_view::{Allocation, Job};

use crate::client::{Client, ClientError};
use crate::exit::Failure;
use crate::request::{decode, failed};
use crate::resolve::JobRef;

/// Reads the project's job. Fails if the job is not a project.
pub(super) async fn find(client: &Client, job: &JobRef) -> Result<Option<Job>, Failure> {
    let stored: Job = match client.get_json(&job.path(""), &job.query()).await {
        Err(ClientError::Status { status: 404, .. }) => return Ok(None),
        result => decode(result.map_err(failed("Error reading the project"))?)?,
    };
    if !stored.meta.contains_key(PROJECT_META) {
        return Err(Failure::new(format!("Job \"{}\" is not a Compose project", job.id))
            .hint("manage it with `stead job`, or select another project with -p"));
    }
    Ok(Some(stored))
}

/// Like [`find`], but fails unless the project exists and has all `wanted` services.
pub(super) async fn require(
    client: &Client,
    job: &JobRef,
    wanted: &[String],
) -> Result<Job, Failure> {
    let Some(stored) = find(client, job).await? else {
        return Err(Failure::new(format!("Project \"{}\" is not running", job.id))
            .hint("start it with `stead compose up`"));
    };
    check_services(&stored, wanted)?;
    Ok(stored)
}

/// Fails unless the project has all `wanted` services.
pub(super) fn check_services(stored: &Job, wanted: &[String]) -> Result<(), Failure> {
    let known: Vec<&str> = services(stored).map(String::as_str).collect();
    match wanted.iter().find(|name| !known.contains(&name.as_str())) {
        Some(name) => {
            Err(Failure::new(format!("Project \"{}\" has no service \"{name}\"", stored.id))
                .hint(format!("its services are {}", known.join(", "))))
        }
        None => Ok(()),
    }
}

/// Returns the flags that select the domains and public ports of `options`, if it has any.
pub(super) fn exposure_flags(options: &Options) -> Option<String> {
    let domains = options.domains.iter().map(|domain| format!("-domain {domain}"));
    let public = options.public.iter().map(|ports| format!("-public {ports}"));
    Some(domains.chain(public).collect::<Vec<_>>().join(" ")).filter(|flags| !flags.is_empty())
}

/// Returns the names of the services.
pub(super) fn services(stored: &Job) -> impl Iterator<Item = &String> {
    stored.task_groups.iter().flat_map(|group| &group.tasks).map(|task| &task.name)
}

/// Returns the name of a service's instance, which counts from 1 as in Compose: `web-1`.
pub(super) fn instance_name(alloc: &Allocation, task: &str) -> String {
    let index = alloc.name.rsplit('[').next().and_then(|rest| rest.strip_suffix(']'));
    let index: u64 = index.and_then(|index| index.parse().ok()).unwrap_or(0);
    format!("{task}-{}", index.saturating_add(1))
}
