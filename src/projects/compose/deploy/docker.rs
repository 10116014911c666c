//! Keeps a project from starting empty, or as a second writer, beside its data in Docker.

use serde_json::json;
use stead_api_client::v1::{self, DockerData};
use stead_model::image_volume;

use super::api::{Namespace, failed_to};
use super::{Api, Change, Error, Plan};
use crate::{Diagnostic, Location, Project};

/// Fails if the plan ignores data that Docker has on the project's node. `switch` names the option
/// that skips this check. `listed` yields Docker's volumes as far as the caller can list them.
/// Returns a warning if the node cannot check.
pub async fn check_docker_data<A: Api>(
    api: &A,
    project: &Project,
    plan: &Plan,
    switch: &str,
    listed: impl Future<Output = Vec<String>>,
) -> Result<Option<Diagnostic>, Error> {
    let Some(node) = plan.options.node.as_deref() else { return Ok(None) };
    let has_change = |change| plan.changes.values().any(|it| *it == change);
    if !has_change(Change::Create) && !has_change(Change::Update) {
        return Ok(None);
    }
    let api = Namespace::new(api, plan.options.namespace.as_deref().unwrap_or("default"));
    let own = api.get(v1::host_volumes().with("node_id", node), &[403], "list the volumes");
    let own = own.await?.unwrap_or_default();
    let is_new = |name: &&String| {
        let mut declared = project.volumes.values();
        own.iter().all(|stub| stub.name != **name)
            && !declared.any(|it| it.name == **name && it.driver_opts.contains_key("device"))
    };
    let new: Vec<&String> = plan.conversion.volumes.keys().filter(is_new).collect();
    let is_first = !new.is_empty() || has_change(Change::Create);
    let (name, used) = (&project.name, plan.conversion.volumes.keys().collect::<Vec<_>>());
    if !is_first && used.is_empty() {
        return Ok(None);
    }
    let (body, mut warning) = (json!({ "Project": name, "Volumes": new, "Used": used }), None);
    let mut found = match api.send(v1::docker_data().with("node_id", node).body(&body)).await {
        // An update must stay possible while the node is unreachable.
        Err(_) if !is_first => DockerData::default(),
        // An agent of an older release lacks the route.
        Err(error) if matches!(error.status, Some(403..=405 | 501)) => {
            let message = "failed to check for data in Docker, so new volumes start empty";
            let hint =
                "if Docker has this project, upgrade the agents, and run `stead import docker`";
            warning = Some(Diagnostic::warning(&Location::default(), message).with_hint(hint));
            DockerData::default()
        }
        found => found.map_err(failed_to("check for data in Docker"))?,
    };
    if found.volumes.is_empty() && !new.is_empty() {
        found.volumes = listed.await;
        found.volumes.retain(|name| new.contains(&name));
    }
    let is_created = |service: &&String| plan.changes.get(*service) == Some(&Change::Create);
    let lacks_data = |service: &&String| {
        let of_image = image_volume::name_in_project(name, service, 0);
        let prefix = format!("{name}_{service}_");
        own.iter().all(|stub| stub.name != of_image && !stub.name.starts_with(&prefix))
    };
    if found.is_importing {
        return Err(Error::refused(
            "the import of this project or of its volumes from Docker has not finished",
            "if `stead import docker` was interrupted, run it again on the node, or with -undo",
        ));
    }
    let problem = if !found.volumes.is_empty() {
        format!("Docker has volumes that stead would create empty: {}", found.volumes.join(", "))
    } else if let Some(service) = found.anonymous.iter().filter(is_created).find(lacks_data) {
        format!("`{service}` has an anonymous volume in Docker, which stead would create empty")
    } else if let Some(service) = found.writers.iter().find(is_created) {
        format!("`{service}` runs in Docker, and both copies would write its bind mounts")
    } else {
        return Ok(warning);
    };
    let hint = format!(
        "nothing was changed. `sudo stead import docker {name}` on the node moves the project with \
         its data; {switch} starts it without"
    );
    Err(Error::refused(problem, hint))
}
