//! Finds and removes the containers of `compose run`. Each is a batch job beside its project.

use http::Method;
use serde_json::{Value, json};
use stead_compose::deploy::{self, one_off};
use stead_model::Job;
use stead_model::bind_mount::items;
use stead_model::container::{Container, State};
use stead_model::project::{ONE_OFF_META, PROJECT_META};
use stead_view::Allocation;
use stead_view::status::ClientStatus;

use super::api::failure;
use super::project::ProjectArgs;
use super::stack;
use crate::client::{Client, ClientError, escape};
use crate::exit::Failure;
use crate::request::{failed, put, watch};
use crate::resolve::JobRef;

/// Returns the IDs of the project's one-off jobs, each with its `meta`.
async fn jobs(client: &Client, project: &JobRef) -> Result<Vec<(JobRef, Value)>, Failure> {
    let prefix = one_off::job_prefix(&project.id);
    let query = [project.query()[0], ("prefix", &prefix), ("meta", "true")];
    let stubs: Vec<Value> = match client.get_json("/v1/jobs", &query).await {
        Err(ClientError::Status { status: 403, .. }) => Vec::new(),
        result => result.map_err(failed("Error listing jobs"))?,
    };
    let own = stubs.into_iter().filter(|stub| stub["Meta"][PROJECT_META] == project.id);
    let found =
        own.filter_map(|stub| Some((beside(project, stub["ID"].as_str()?), stub["Meta"].clone())));
    Ok(found.collect())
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
    for (job, meta) in jobs(client, project).await? {
        // Its `run` may remove it meanwhile.
        let containers = stack::containers(client, &job, &mut 0).await;
        let Some(stored) = stack::read_job(client, &job).await? else { continue };
        let is_gone = |it: &Container| it.state == State::Exited && meta[ONE_OFF_META] == "remove";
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
    let path = format!("/v1/client/allocation/{}/signal", escape(&container.alloc_id));
    let body = json!({ "Task": container.service, "Signal": name });
    put(client, &path, &[], &body, "Error sending the signal").await.map(drop)
}

async fn deregister(client: &Client, job: &JobRef, purge: &str) -> Result<(), Failure> {
    match client
        .send(Method::DELETE, &job.path(""), &[job.query()[0], ("purge", purge)], None)
        .await
    {
        Ok(_) | Err(ClientError::Status { status: 404, .. }) => Ok(()),
        Err(error) => Err(failed("Error removing the container")(error)),
    }
}

/// Stops a one-off job, and deletes it with its variables and files.
pub(super) async fn remove(client: &Client, job: &JobRef) -> Result<(), Failure> {
    deregister(client, job, "false").await?;
    let (path, mut index) = (job.path("/allocations"), 0);
    let is_over =
        |it: &Allocation| it.has_exited() || it.client_status() == ClientStatus::Disconnected;
    let allocs = loop {
        let allocs: Vec<Allocation> =
            watch(client, &path, &job.query(), &mut index, "Error removing the container").await?;
        if allocs.iter().all(is_over) {
            break allocs;
        }
    };
    for alloc in allocs {
        let path = format!("/v1/client/allocation/{}/gc", escape(&alloc.id));
        // After a failure, the node's garbage collection deletes the files.
        drop(client.send(Method::PUT, &path, &[], None).await);
    }
    deploy::remove_variables(client, &job.namespace, &job.id).await.map_err(failure)?;
    deregister(client, job, "true").await
}

/// Removes all one-off containers of a project.
pub(super) async fn remove_all(
    client: &Client,
    project: &JobRef,
    files: &ProjectArgs,
) -> Result<(), Failure> {
    let jobs = jobs(client, project).await?;
    for batch in jobs.chunks(files.parallel()) {
        let removals = batch.iter().map(async |(job, meta)| {
            let name = meta[stead_model::container::NAME_META].as_str().unwrap_or(&job.id);
            files.status("Container", name, "Removing");
            if !files.is_dry_run() {
                remove(client, job).await?;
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
