//! Downloads the artifacts of a task before its first start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_model::Allocation;
use stead_model::task::TaskArtifact;

use super::event::Happening;
use super::handle::Order;
use super::interpolate::Names;
use super::prepare::{self, Attached, Place, PrepareError};
use crate::artifact::Target;
use crate::context::Site;
use crate::template::paths;

/// Downloads the artifacts that are not in `fetched`, and reports each completed one to the runner.
pub(super) async fn fetch(
    site: &Site,
    alloc: &Allocation,
    task: &str,
    attached: &Attached,
    fetched: &BTreeSet<usize>,
    tell: impl Fn(Order),
) -> Result<(), PrepareError> {
    let task = Place::find(alloc, task)?.task;
    let missing = task.artifacts.iter().enumerate().filter(|(at, _)| !fetched.contains(at));
    let missing: Vec<_> = missing.collect();
    if missing.is_empty() {
        return Ok(());
    }
    prepare::check_secrets(task, &attached.given)?;
    let (environment, dirs) = prepare::surroundings(site, alloc, &task.name, attached)?;
    let node = Arc::clone(&site.node.borrow());
    let names = Names { node: &node, region: &site.settings.region, env: &environment };
    // Secrets are not interpolated into the source URL, which appears in task events.
    let with_secrets = Names { env: &attached.given.among(&environment), ..names };
    tell(Order::Tell(Happening::Downloading));
    for (at, artifact) in missing {
        let artifact = fill(artifact, names, with_secrets);
        let place = paths::of(&artifact.relative_dest, &dirs);
        let mut path = place.path;
        if artifact.relative_dest.ends_with('/') {
            path.push("");
        }
        let user = names.fill(&task.user);
        let owner = if artifact.chown && !user.is_empty() {
            // As in Nomad, the user is looked up on the host, even for a container.
            Some(stead_driver::owner(&user).ok_or(PrepareError::UnknownUser(user))?)
        } else {
            None
        };
        // The secrets directory is a tmpfs and is lost on reboot, so such artifacts are always
        // downloaded again.
        let is_kept = !path.starts_with("secrets") || place.base != dirs.task;
        let target = Target { base: place.base, path, owner };
        let fetched = site.artifacts.fetch(&artifact, target).await;
        if let Some(note) = fetched.map_err(PrepareError::Artifact)? {
            let message = format!("{}: {note}", artifact.relative_dest);
            tell(Order::Tell(Happening::Source { source: "Downloading Artifacts", message }));
        }
        if is_kept {
            tell(Order::Fetched(at));
        }
    }
    Ok(())
}

fn fill(artifact: &TaskArtifact, names: Names<'_>, with_secrets: Names<'_>) -> TaskArtifact {
    let each = |texts: &BTreeMap<String, String>| {
        texts.iter().map(|(name, text)| (name.clone(), with_secrets.fill(text))).collect()
    };
    TaskArtifact {
        getter_source: names.fill(&artifact.getter_source),
        getter_options: each(&artifact.getter_options),
        getter_headers: each(&artifact.getter_headers),
        relative_dest: names.fill(&artifact.relative_dest),
        ..artifact.clone()
    }
}
