//! The status lines of the networks and volumes that an `up` adds.

use std::collections::BTreeSet;

use stead_api_client::v1;
use stead_compose::Project;
use stead_compose::deploy::Plan;

use super::launch::Submitted;
use crate::client::Client;
use crate::resolve::JobRef;

/// Returns the names of the project's own networks that the matching services are in.
fn networks(project: &Project, matches: impl Fn(&str) -> bool) -> BTreeSet<&str> {
    let services = project.services.iter().filter(|it| matches(&it.name));
    let used = services.flat_map(|it| it.networks.keys()).filter_map(|it| project.networks.get(it));
    used.filter(|it| !it.external).map(|it| it.name.as_str()).collect()
}

/// Returns the declared volumes that the project's node lacks, or `None` if that is unknown.
pub(super) async fn missing_volumes(
    client: &Client,
    job: &JobRef,
    project: &Project,
    plan: &Plan,
) -> Option<BTreeSet<String>> {
    let node = plan.options.node.as_ref().filter(|_| !project.volumes.is_empty())?;
    let listed = client.find(v1::host_volumes().namespace(&job.namespace)).await?;
    let mut names: BTreeSet<String> = project.volumes.values().map(|it| it.name.clone()).collect();
    for stub in listed.iter().filter(|stub| stub.node_id.as_str() == node) {
        names.remove(&stub.name);
    }
    Some(names)
}

/// Reports the networks that get their first container.
pub(super) fn report_networks(up: &Submitted<'_>) {
    let existing: BTreeSet<&str> = up.before.iter().map(|it| it.service.as_str()).collect();
    let old = networks(&up.project, |name| existing.contains(name));
    let new = networks(&up.project, |name| up.plan.targets().contains_key(name));
    for name in new.difference(&old) {
        up.files.report_creation("Network", name);
    }
}

/// Reports the volumes that the node has created since the submission.
pub(super) async fn report_volumes(up: &Submitted<'_>) {
    if !up.missing_volumes.is_empty()
        && let Some(left) = missing_volumes(&up.client, &up.job, &up.project, &up.plan).await
    {
        for name in up.missing_volumes.difference(&left) {
            up.files.report_creation("Volume", name);
        }
    }
}
