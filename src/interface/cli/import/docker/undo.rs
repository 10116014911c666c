//! Returns the projects of an unfinished import to Docker. Every step can be repeated.

use std::time::Duration;

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_compose::deploy::networks;
use tokio::time::Instant;

use super::journal::{Journal, Original, Phase};
use super::{Context, POLL_INTERVAL, Result, traefik, volumes};
use crate::exit::Failure;
use crate::{output, trash};

/// Time for a container to become healthy, after which those that depend on it start anyway.
const HEALTH_TIMEOUT: Duration = Duration::from_mins(2);
/// Time for the ingress to release the ports of a container.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) async fn run(cx: &Context<'_>, journal: &mut Journal) -> Result<()> {
    output::line(format!("Returning {} to Docker", journal.names()));
    // This comes first, because the disk may be full.
    cx.remove_staging_dir();
    if journal.phase >= Phase::Creating {
        // Docker starts only after stead has stopped, because they share the bind mounts.
        for project in journal.projects.iter().rev() {
            cx.compose(&["-p", &project.name, "down"].map(str::to_owned)).await?;
        }
        // Until now the projects could still write. A full disk must not keep Docker stopped.
        drop(journal.enter(cx, Phase::Failed));
    }
    let mut errors = Vec::new();
    if let Some(path) = &journal.ingress_file {
        errors.extend(traefik::configure(cx, path, None).await.err().map(|it| it.text));
    }
    for name in &journal.defined_networks {
        // It stays if another job has joined it.
        drop(networks::remove(&cx.stead, &cx.namespace, name).await);
    }
    for (name, network) in &journal.networks {
        errors.extend(restore_network(cx, journal, name, network).await.err().map(|it| it.text));
    }
    for original in journal.containers.iter().filter(|it| it.stopped_run.is_some()) {
        let error = restart(cx, original).await.err();
        errors.extend(error.map(|it| format!("failed to start {}: {}", original.name, it.text)));
    }
    errors.extend(restore_volumes(cx, journal).await.err().map(|it| it.text));
    if errors.is_empty() { Journal::remove(cx) } else { Err(Failure::new(errors.join("\n"))) }
}

async fn restore_network(
    cx: &Context<'_>,
    journal: &Journal,
    name: &str,
    network: &Value,
) -> Result<()> {
    let path = format!("/networks/{name}");
    let current: Value = cx.docker.get(&path).await?;
    if current["Id"] == network["Id"] {
        return Ok(());
    }
    if current.is_null() {
        let fields =
            ["Name", "Driver", "IPAM", "Internal", "Attachable", "EnableIPv6", "Options", "Labels"];
        let body = fields.into_iter().map(|field| (field, network[field].clone())).collect();
        cx.docker.post("/networks/create", &body).await?;
    }
    // The containers refer to the old network by its ID.
    for original in &journal.containers {
        let Some(endpoint) = original.endpoints.get(name) else { continue };
        if cx.docker.container(&original.id).await?.is_some_and(|it| !it.is_running()) {
            let body = json!({ "Container": original.id, "EndpointConfig": endpoint });
            // This fails if an earlier run has disconnected it.
            drop(cx.docker.post(&format!("{path}/disconnect"), &body).await);
            cx.docker.post(&format!("{path}/connect"), &body).await?;
        }
    }
    Ok(())
}

async fn restart(cx: &Context<'_>, original: &Original) -> Result<()> {
    let Some(current) = cx.docker.container(&original.id).await? else {
        output::note(format!("warning: Docker no longer has {}", original.name));
        return Ok(());
    };
    let path = format!("/containers/{}", original.id);
    if Some(&*current.state.started_at) == original.stopped_run.as_deref() {
        // The stop of a killed import may still be in progress.
        cx.docker.post(&format!("{path}/stop"), &Value::Null).await?;
    }
    if let Some(policy) = &original.policy {
        cx.docker.post(&format!("{path}/update"), &json!({ "RestartPolicy": policy })).await?;
    }
    if !original.was_running {
        return Ok(());
    }
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    while let Err(failure) = cx.docker.post(&format!("{path}/start"), &Value::Null).await {
        if Instant::now() > deadline {
            return Err(failure);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    output::line(format!("Started {} in Docker", original.name));
    let healthy = async {
        while original.is_awaited
            && let Ok(Some(current)) = cx.docker.container(&original.id).await
            && current.state.health.status == "starting"
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(HEALTH_TIMEOUT, healthy).await.unwrap_or_default();
    Ok(())
}

/// Moves the copies to the trash, and puts back the volumes that they have replaced.
async fn restore_volumes(cx: &Context<'_>, journal: &mut Journal) -> Result<()> {
    if journal.phase >= Phase::Installing {
        volumes::record(cx, |all| all.retain(|dir, _| !journal.moved.contains_key(dir)))?;
        for (_, id) in
            cx.volumes().await?.iter().filter(|(name, _)| journal.volumes.contains(*name))
        {
            let deleted = cx.stead.call(v1::delete_host_volume(id), "Error deleting a copy");
            trash::print_notice(&deleted.await?);
        }
        journal.enter(cx, Phase::Copying)?;
    }
    let ids = std::mem::take(&mut journal.trash);
    if !ids.is_empty() {
        let hint = format!("`stead trash restore {}`", ids.join(" "));
        let format = crate::output_format::OutputFormat::default();
        let restore = trash::Command::Restore { ids, yes: true, detach: false, format };
        if !matches!(trash::run(restore, &cx.stead).await, Ok(0)) {
            output::note(format!(
                "warning: failed to put stead's earlier volumes back\nhint: run {hint}"
            ));
        }
        journal.save(cx)?;
    }
    Ok(())
}
