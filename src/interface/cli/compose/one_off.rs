//! Finds and removes the containers of `compose run`. Each is a batch job beside its project.

use serde_json::{Value, json};
use stead_api_client::v1::{self, JobWithMeta};
use stead_compose::deploy::{self, one_off};
use stead_model::Job;
use stead_model::bind_mount::items;
use stead_model::container::{Container, State};
use stead_model::project::{ONE_OFF_META, PROJECT_META};

use super::api::{failure, optional};
use super::project::ProjectArgs;
use super::removal::exited_allocs;
use super::stack;
use crate::client::Client;
use crate::exit::Failure;
use crate::resolve::JobRef;

/// Returns the project's one-off jobs, or none if the token may not list jobs.
async fn jobs(client: &Client, project: &JobRef) -> Result<Vec<JobWithMeta>, Failure> {
    let prefix = one_off::job_prefix(&project.id);
    let call = v1::jobs_with_meta().namespace(&project.namespace).with("prefix", &prefix);
    let mut jobs = optional(client, call, 403, "Error listing jobs").await?.unwrap_or_default();
    jobs.retain(|job| job.meta.get(PROJECT_META) == Some(&project.id));
    Ok(jobs)
}

/// Returns the job `id` in the project's namespace.
pub(super) fn beside(project: &JobRef, id: &str) -> JobRef {
    JobRef { namespace: project.namespace.clone(), id: id.to_owned() }
}

/// Returns the containers with their jobs, except those from `run -rm` that have exited.
pub(super) async fn list(
    client: &Client,
    project: &JobRef,
) -> Result<Vec<(Job, Container)>, Failure> {
    let mut found = Vec::new();
    for JobWithMeta { id, meta, .. } in jobs(client, project).await? {
        let job = beside(project, &id);
        let is_removed = meta.get(ONE_OFF_META).is_some_and(|it| it == "remove");
        // Its `run` may remove it meanwhile.
        let containers = stack::containers(client, &job, &mut 0).await;
        let Some(stored) = stack::read_job(client, &job).await? else { continue };
        let is_gone = |it: &Container| it.state == State::Exited && is_removed;
        let Some(container) = containers?.pop().filter(|it| !is_gone(it)) else { continue };
        let configs = stack::tasks(&stored).filter_map(|(_, task)| task.config.as_ref());
        let words = configs.flat_map(|it| items(it, "entrypoint").iter().chain(items(it, "args")));
        let command = words.filter_map(Value::as_str).map(str::to_owned).collect();
        found.push((stored, Container { command, ..container }));
    }
    Ok(found)
}

/// Sends a signal to a container's main process.
pub(super) async fn signal(
    client: &Client,
    container: &Container,
    name: &str,
) -> Result<(), Failure> {
    let body = json!({ "Task": container.service, "Signal": name });
    let call = v1::signal_alloc(&container.alloc_id).body(&body);
    client.call(call, "Error sending the signal").await.map(drop)
}

/// Stops a one-off job, and deletes it with its variables and files.
pub(super) async fn remove(client: &Client, job: &JobRef) -> Result<(), Failure> {
    let context = "Error removing the container";
    let stop = |purge| optional(client, job.at(v1::stop_job).with("purge", purge), 404, context);
    stop("false").await?;
    for alloc in exited_allocs(client, job, |_| true, context).await? {
        // After a failure, the node's garbage collection deletes the files.
        client.find(v1::discard_alloc(&alloc.id)).await;
    }
    deploy::remove_variables(client, &job.namespace, &job.id).await.map_err(failure)?;
    stop("true").await.map(drop)
}

/// Removes all one-off containers of a project.
pub(super) async fn remove_all(
    client: &Client,
    project: &JobRef,
    files: &ProjectArgs,
) -> Result<(), Failure> {
    let jobs = jobs(client, project).await?;
    for batch in jobs.chunks(files.parallel()) {
        let removals = batch.iter().map(async |job| {
            let name = job.meta.get(stead_model::container::NAME_META).unwrap_or(&job.id);
            files.status("Container", name, "Removing");
            if !files.is_dry_run() {
                remove(client, &beside(project, &job.id)).await?;
            }
            files.status("Container", name, "Removed");
            Ok::<(), Failure>(())
        });
        futures::future::try_join_all(removals).await?;
    }
    if files.is_dry_run() {
        return Ok(());
    }
    one_off::remove_leftovers(client, &project.namespace, &project.id).await.map_err(failure)
}
