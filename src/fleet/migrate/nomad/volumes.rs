//! Plans the registration of Nomad's CSI volumes. Their data stays at the storage provider.

use serde_json::{Value, json};

use super::{Servers, qualified};
use crate::api::{self, ApiError, items, segment, text};
use crate::plan::{self, Current, Object, Plan, Write};

const VOLUME: &str = "CSI volume";
pub(crate) const LIST: &str = "/v1/volumes?type=csi&namespace=*";
/// The fields that select the storage and the access to it.
const COMPARED: [&str; 5] =
    ["ExternalID", "PluginID", "Context", "Parameters", "RequestedCapabilities"];
const OTHERS: [&str; 10] = [
    "ID",
    "Name",
    "Namespace",
    "Capacity",
    "RequestedCapacityMin",
    "RequestedCapacityMax",
    "RequestedTopologies",
    "CloneID",
    "SnapshotID",
    "ControllerRequired",
];

pub(super) async fn plan(servers: Servers<'_>, plan: &mut Plan) -> Result<(), ApiError> {
    for stub in plan.listed(VOLUME, servers.nomad.list(LIST).await)? {
        let (namespace, id) = (text(&stub["Namespace"]), text(&stub["ID"]));
        let target = format!("/v1/volume/csi/{}?namespace={}", segment(id), segment(namespace));
        let read =
            futures::future::try_join(servers.nomad.get(&target), servers.stead.get(&target));
        let (name, found) = (qualified(namespace, id), api::reached(read.await)?);
        let has_flags = |volume: &Value| !items(&volume["MountOptions"]["MountFlags"]).is_empty();
        if found.as_ref().is_ok_and(|(source, current)| has_flags(source) && !has_flags(current)) {
            let reason = "Nomad does not reveal them; hint: start the plugin, and run `stead volume \
                          register` with the volume's file before its job starts";
            plan.fail("CSI mount flags", name.clone(), reason.to_owned());
        }
        plan.add(VOLUME, name, found.map(|(source, current)| compare(&target, &source, &current)));
    }
    Ok(())
}

fn compare(target: &str, source: &Value, current: &Value) -> Option<Object> {
    let mut volume = source.as_object()?.clone();
    volume.retain(|key, _| COMPARED.contains(&key.as_str()) || OTHERS.contains(&key.as_str()));
    let mut volume = Value::Object(volume);
    // Nomad lists a null for each node without a topology.
    volume["Topologies"] =
        items(&source["Topologies"]).iter().filter(|it| it.is_object()).cloned().collect();
    volume["MountOptions"] = json!({ "FSType": text(&source["MountOptions"]["FSType"]) });
    let is_equal = COMPARED.into_iter().all(|field| plan::is_same(&source[field], &current[field]));
    Some(Object {
        current: Current::of(current, is_equal),
        writes: vec![Write::json(format!("{target}&import=true"), &json!({ "Volumes": [volume] }))],
        protection: Some(
            "stead has a different one; hint: run `stead volume deregister`, and pass -overwrite",
        ),
        ..Object::default()
    })
}
