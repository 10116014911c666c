//! Finds the volumes of a project.

use std::collections::BTreeSet;
use std::path::PathBuf;

use stead_compose::convert::{Options, anonymous_volumes};
use stead_compose::stored;
use stead_http::node_api::NodeApiResult;
use stead_model::host_volume::HostVolume;
use stead_model::job_meta;

use crate::Record;

/// Replicas of each service whose volumes are looked up after its job is gone.
const MIN_REPLICAS: u64 = 64;

/// Returns the named volumes of the project's namespace on one node, or on all.
pub(crate) fn on_node(record: &Record, node: Option<&str>) -> Vec<HostVolume> {
    let state = record.store.0.state();
    let all = state.host_volumes(&record.key.namespace).filter(|it| it.plugin_id == "local");
    all.filter(|volume| node.is_none_or(|id| volume.node_id.as_str() == id)).collect()
}

/// Returns the existing volumes that the project mounts, except external ones. A name is unique only
/// on one node, so those of other nodes count only if the project has no job, and none on its own.
pub fn of_project(record: &Record) -> NodeApiResult<Vec<HostVolume>> {
    let Some(entry) = record.current() else { return Ok(Vec::new()) };
    let (job, mut names) = (record.job(), BTreeSet::new());
    if let Some(job) = &job {
        names = stead_inventory::volume_names(job);
        let external = job.task_groups.iter().filter_map(|it| job_meta::external_volumes(it).text);
        for name in external.flat_map(|list| list.split(' ')) {
            names.remove(name);
        }
    } else {
        let definition = record.definition(entry)?;
        let project =
            stored::load(&record.key.id, &definition).map(|it| it.project).unwrap_or_default();
        let directory = definition.settings.directory.map(PathBuf::from);
        let converted =
            stead_compose::convert(&project, &Options { directory, ..Options::default() });
        let declared = converted.unwrap_or_default().volumes.into_iter();
        names.extend(declared.filter(|(_, is_external)| !is_external).map(|(name, _)| name));
        for service in &project.services {
            names.extend(
                (0..MIN_REPLICAS).flat_map(|it| anonymous_volumes(&project.name, service, it)),
            );
        }
    }
    let mut found = on_node(record, None);
    found.retain(|volume| names.contains(&volume.name));
    if let Some(node) = &record.head.node
        && (job.is_some() || found.iter().any(|volume| volume.node_id.as_str() == node))
    {
        found.retain(|volume| volume.node_id.as_str() == node);
    }
    Ok(found)
}
