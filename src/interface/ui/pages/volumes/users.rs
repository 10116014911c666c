//! Finds the host volumes that the allocations on a node mount.

use std::collections::BTreeMap;

use serde::Deserialize;
use stead_api_client::v1;
use stead_model::node::HostVolumeInfo;
use stead_model::volume_use::VolumeUse;
use stead_model::{Job, Node};
use stead_view::status::ClientStatus;

use crate::context::Context;

/// The fields of an allocation that determine its volumes.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Placed {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    task_group: String,
    client_status: String,
    job: Job,
}

/// An allocation's use of a volume.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Mount {
    /// The volume's key in the node's `HostVolumes`.
    pub(super) key: String,
    pub(super) alloc_id: String,
    pub(super) namespace: String,
    pub(super) job_id: String,
}

/// Returns the mounts of the allocations that the token can see, or `None` if they are unknown.
pub(super) async fn of_node(
    cx: &Context,
    node_id: &str,
    volumes: &BTreeMap<String, HostVolumeInfo>,
) -> Option<Vec<Mount>> {
    let allocs: Vec<Placed> =
        cx.api.call(v1::node_allocs(node_id).with("own_group", "true").read_as()).await.ok()?;
    Some(mounts(&allocs, &Node { host_volumes: volumes.clone(), ..Node::default() }))
}

fn mounts(allocs: &[Placed], node: &Node) -> Vec<Mount> {
    let mut mounts = Vec::new();
    for alloc in allocs.iter().filter(|it| {
        matches!(
            ClientStatus::of(&it.client_status),
            ClientStatus::Pending | ClientStatus::Running | ClientStatus::Disconnected
        )
    }) {
        let job = &alloc.job;
        let Some(group) = job.task_groups.iter().find(|it| it.name == alloc.task_group) else {
            continue;
        };
        let index =
            alloc.name.rsplit_once('[').and_then(|(_, it)| it.strip_suffix(']')?.parse().ok());
        for used in VolumeUse::of_instance(job, group, index.unwrap_or(0)) {
            mounts.extend(used.locate(node, &job.namespace).map(|(key, _)| Mount {
                key: key.to_owned(),
                alloc_id: alloc.id.clone(),
                namespace: job.namespace.clone(),
                job_id: job.id.clone(),
            }));
        }
    }
    mounts
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::api::decode;

    #[test]
    fn a_running_instance_mounts_the_volume_with_its_index() {
        let volumes = json!({ "v": { "Type": "host", "Source": "db", "PerAlloc": true } });
        let job = json!({ "ID": "j", "Namespace": "prod", "TaskGroups": [{ "Name": "g", "Volumes": volumes }] });
        let alloc = |name: &str, status: &str| json!({ "Name": name, "TaskGroup": "g", "ClientStatus": status, "Job": job });
        let allocs: Vec<Placed> =
            decode(json!([alloc("j.g[1]", "running"), alloc("j.g[0]", "complete")])).unwrap();
        let node: Node = decode(json!({ "HostVolumes": { "db[0]": {}, "db[1]": {} } })).unwrap();
        let found = mounts(&allocs, &node);
        assert_eq!(
            found.iter().map(|it| (it.key.as_str(), it.job_id.as_str())).collect::<Vec<_>>(),
            [("db[1]", "j")]
        );
    }
}
