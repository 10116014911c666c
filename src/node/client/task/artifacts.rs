//! Downloads the artifacts of a task before its first start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_model::Allocation;
use stead_model::task::TaskArtifact;

use super::event::TaskEventKind;
use super::handle::TaskCommand;
use super::interpolate::Interpolator;
use super::prepare::{self, PrepareError, TaskRef, TaskSandbox};
use crate::artifact::Target;
use crate::context::ClientContext;
use crate::template::paths;

/// Downloads the artifacts that are not in `fetched`, and reports each completed one to the runner.
pub(super) async fn fetch(
    client: &ClientContext,
    alloc: &Allocation,
    task: &str,
    sandbox: &TaskSandbox,
    fetched: &BTreeSet<usize>,
    send: impl Fn(TaskCommand),
) -> Result<(), PrepareError> {
    let task = TaskRef::find(alloc, task)?.task;
    let missing = task.artifacts.iter().enumerate().filter(|(at, _)| !fetched.contains(at));
    let missing: Vec<_> = missing.collect();
    if missing.is_empty() {
        return Ok(());
    }
    prepare::check_secrets(task, &sandbox.given)?;
    let (environment, dirs) = prepare::env_and_dirs(client, alloc, &task.name, sandbox)?;
    let node = Arc::clone(&client.node.borrow());
    let interpolator =
        Interpolator { node: &node, region: &client.settings.region, env: &environment };
    // Secrets are not interpolated into the source URL, which appears in task events.
    let with_secrets = Interpolator { env: &sandbox.given.among(&environment), ..interpolator };
    send(TaskCommand::Emit(TaskEventKind::Downloading));
    for (at, artifact) in missing {
        let artifact = interpolate(artifact, interpolator, with_secrets);
        let destination = paths::resolve(&artifact.relative_dest, &dirs);
        let mut path = destination.path;
        if artifact.relative_dest.ends_with('/') {
            path.push("");
        }
        let user = interpolator.fill(&task.user);
        let owner = if artifact.chown && !user.is_empty() {
            // As in Nomad, the user is looked up on the host, even for a container.
            Some(stead_driver::owner(&user).ok_or(PrepareError::UnknownUser(user))?)
        } else {
            None
        };
        // The secrets directory is a tmpfs and is lost on reboot, so such artifacts are always
        // downloaded again.
        let is_persistent = !path.starts_with("secrets") || destination.base != dirs.task;
        let target = Target { base: destination.base, path, owner };
        let fetched = client.artifacts.fetch(&artifact, target).await;
        if let Some(warning) = fetched.map_err(PrepareError::Artifact)? {
            let message = format!("{}: {warning}", artifact.relative_dest);
            send(TaskCommand::Emit(TaskEventKind::Source {
                source: "Downloading Artifacts",
                message,
            }));
        }
        if is_persistent {
            send(TaskCommand::Fetched(at));
        }
    }
    Ok(())
}

fn interpolate(
    artifact: &TaskArtifact,
    interpolator: Interpolator<'_>,
    with_secrets: Interpolator<'_>,
) -> TaskArtifact {
    let each = |texts: &BTreeMap<String, String>| {
        texts.iter().map(|(name, text)| (name.clone(), with_secrets.fill(text))).collect()
    };
    TaskArtifact {
        getter_source: interpolator.fill(&artifact.getter_source),
        getter_options: each(&artifact.getter_options),
        getter_headers: each(&artifact.getter_headers),
        relative_dest: interpolator.fill(&artifact.relative_dest),
        ..artifact.clone()
    }
}
