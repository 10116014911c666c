//! The volume sections of `node status` and `alloc status`.

use std::collections::BTreeMap;

use serde_json::Value;
use stead_api_client::v1;
use stead_model::csi::VolumeStub;
use stead_model::host_volume::source_name;
use stead_model::node::HostVolumeInfo;
use stead_model::volume::{VolumeMount, VolumeRequest};
use stead_view::{Allocation, Node};

use super::csi_status;
use crate::client::Client;
use crate::format::or_none;
use crate::output::{row, table};
use crate::request::decode;

stead_api_client::views! { "PascalCase"
    struct Job { task_groups: Vec<Group> }
    struct Group { name: String, tasks: Vec<Task>, volumes: BTreeMap<String, VolumeRequest> }
    struct Task { name: String, volume_mounts: Vec<VolumeMount> }
}

/// Lists the CSI volumes that are attached to a node, as far as the token may list them.
pub(crate) async fn attached(client: &Client, node: &Node) -> Vec<VolumeStub> {
    let query = [("type", "csi"), ("node_id", node.id.as_str()), ("namespace", "*")];
    client.find(v1::volumes().query(&query)).await.unwrap_or_default()
}

/// Formats the tables of `node status -verbose`, each after an empty line.
pub(crate) fn of_node(node: &Node, attached: &[VolumeStub]) -> String {
    let mut sections = Vec::new();
    if !node.host_volumes.is_empty() {
        let mut rows = vec![row(["Name", "ReadOnly", "Source", "ID"])];
        rows.extend(node.host_volumes.iter().map(|(name, json)| {
            let volume: HostVolumeInfo = decode(json.clone()).unwrap_or_default();
            row([name, &volume.read_only.to_string(), &volume.path, &or_none(&volume.id)])
        }));
        sections.push(format!("\n\nHost Volumes\n{}", table(&rows)));
    }
    if !attached.is_empty() {
        sections.push(format!("\n\nCSI Volumes\n{}", csi_status::list_table(attached)));
    }
    sections.concat()
}

/// Formats one table for each type of volume that a task mounts.
pub(crate) fn of_task(job: &Value, alloc: &Allocation, task: &str) -> Vec<String> {
    let Job { task_groups } = decode(job.clone()).unwrap_or_default();
    let group = task_groups.into_iter().find(|it| it.name == alloc.task_group).unwrap_or_default();
    let task = group.tasks.into_iter().find(|it| it.name == task).unwrap_or_default();
    let index = alloc.name.rsplit_once('[').and_then(|(_, n)| n.strip_suffix(']')?.parse().ok());
    let section = |(title, is_csi): (&str, bool)| {
        let mut rows = vec![row(["ID", "Read Only", "Source", "Destination"])];
        for mount in &task.volume_mounts {
            let request = group.volumes.get(&mount.volume).cloned().unwrap_or_default();
            if (request.kind == "csi") == is_csi {
                let is_read_only = (mount.read_only || request.read_only).to_string();
                let source = source_name(&request, index.unwrap_or(0));
                // As in Nomad, a host volume is identified by its name in the group.
                let id = if is_csi { &source } else { &mount.volume };
                rows.push(row([id, &is_read_only, &source, &mount.destination]));
            }
        }
        (rows.len() > 1).then(|| format!("{title}\n{}", table(&rows)))
    };
    [("Host Volumes:", false), ("CSI Volumes:", true)].into_iter().filter_map(section).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_task_lists_its_own_mounts_with_the_allocations_index() {
        let job = json!({ "TaskGroups": [{
            "Name": "g",
            "Volumes": {
                "a": { "Type": "host", "Source": "photos", "ReadOnly": true },
                "b": { "Type": "csi", "Source": "db", "PerAlloc": true },
            },
            "Tasks": [{ "Name": "idle" }, { "Name": "t", "VolumeMounts": [
                { "Volume": "a", "Destination": "/a" }, { "Volume": "b", "Destination": "/b" },
            ] }],
        }] });
        let alloc = decode(json!({ "Name": "j.g[2]", "TaskGroup": "g" })).unwrap();
        assert!(of_task(&job, &alloc, "idle").is_empty());
        let sections = of_task(&job, &alloc, "t");
        assert!(sections[0].ends_with("\na   true       photos  /a"), "{}", sections[0]);
        assert!(sections[1].ends_with("\ndb[2]  false      db[2]   /b"), "{}", sections[1]);
    }
}
