//! The volume sections of `node status` and `alloc status`.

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

/// Returns the element of a JSON list that has this `Name`, or null.
fn named<'a>(list: &'a Value, name: &str) -> &'a Value {
    list.as_array().into_iter().flatten().find(|one| one["Name"] == name).unwrap_or(&Value::Null)
}

/// Formats one table for each type of volume that a task mounts.
pub(crate) fn of_task(job: &Value, alloc: &Allocation, task: &str) -> Vec<String> {
    let group = named(&job["TaskGroups"], &alloc.task_group);
    let mounts: Vec<VolumeMount> =
        decode(named(&group["Tasks"], task)["VolumeMounts"].clone()).unwrap_or_default();
    let index = alloc.name.rsplit_once('[').and_then(|(_, n)| n.strip_suffix(']')?.parse().ok());
    let section = |(title, is_csi): (&str, bool)| {
        let mut rows = vec![row(["ID", "Read Only", "Source", "Destination"])];
        for mount in &mounts {
            let request: VolumeRequest = decode(group["Volumes"][&mount.volume].clone()).ok()?;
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
