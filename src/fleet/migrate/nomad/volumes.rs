//! Plans the registration of Nomad's CSI volumes. Their data stays at the storage provider.

use serde_json::{Value, json};
use stead_api_client::{Call, v1};

use super::{Servers, qualified};
use crate::api::{self, Result, items, text};
use crate::plan::{self, Current, Object, Plan};
use crate::source::nomad::Stub;

const VOLUME: &str = "CSI volume";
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

pub(super) async fn plan(servers: Servers<'_>, plan: &mut Plan) -> Result<()> {
    let list = v1::volumes().with("type", "csi").namespace("*");
    for Stub { namespace, id, .. } in plan.listed(VOLUME, servers.nomad.stubs(list).await)? {
        let at = || v1::csi_volume(&id).namespace(&namespace).json();
        let read = futures::future::try_join(servers.nomad.get(at()), servers.stead.get(at()));
        let (name, found) = (qualified(&namespace, &id), api::reached(read.await)?);
        let has_flags = |volume: &Value| !items(&volume["MountOptions"]["MountFlags"]).is_empty();
        if found.as_ref().is_ok_and(|(source, current)| has_flags(source) && !has_flags(current)) {
            let reason = "Nomad does not reveal them; hint: start the plugin, and run `stead volume \
                          register` with the volume's file before its job starts";
            plan.fail("CSI mount flags", name.clone(), reason.to_owned());
        }
        plan.add(VOLUME, name, found.map(|(source, current)| compare(at(), &source, &current)));
    }
    Ok(())
}

fn compare(route: Call, source: &Value, current: &Value) -> Option<Object> {
    let mut volume = source.as_object()?.clone();
    volume.retain(|key, _| COMPARED.contains(&key.as_str()) || OTHERS.contains(&key.as_str()));
    let mut volume = Value::Object(volume);
    // Nomad lists a null for each node without a topology.
    volume["Topologies"] =
        items(&source["Topologies"]).iter().filter(|it| it.is_object()).cloned().collect();
    volume["MountOptions"] = json!({ "FSType": text(&source["MountOptions"]["FSType"]) });
    let is_equal = COMPARED.into_iter().all(|field| plan::is_same(&source[field], &current[field]));
    let write = route.with("import", "true").body(&json!({ "Volumes": [volume] }));
    Some(Object {
        protection: Some(
            "stead has a different one; hint: run `stead volume deregister`, and pass -overwrite",
        ),
        ..Object::new(Current::of(current, is_equal), &write)
    })
}
