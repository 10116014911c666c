//! The creation of a host volume.

use maud::{Markup, html};
use serde_json::{Value, json};
use stead_api::size;
use stead_api_client::v1;
use stead_model::acl::{Capability, Permission};
use stead_model::host_volume::{self, ACCESS_MODES, MKDIR_PLUGIN, NAMED_PLUGIN};
use stead_model::reason::Refusal;
use stead_view::NodeStub;
use stead_view::status::NodeStatus;

use super::host_url;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Action, Icon, dialog, field, format, open_dialog};
use crate::pages::cluster;
use crate::params::Params;
use crate::response::Outcome;

/// Returns the button with its dialog.
pub(super) async fn button(cx: &Context, nodes: &[NodeStub]) -> Result<Markup> {
    let mut namespaces = cluster::namespaces(cx).await?;
    namespaces.retain(|it| cx.allows(Permission::In(it, &[Capability::HostVolumeCreate])));
    let ready: Vec<&NodeStub> =
        nodes.iter().filter(|node| node.status() == NodeStatus::Ready).collect();
    let text = |name: &str, placeholder: &str| {
        html! {
            input name=(name) placeholder=(placeholder) required[name == "name"] maxlength="255"
                autocomplete="off" autocapitalize="off" spellcheck="false";
        }
    };
    let kind = html! {
        select name="plugin" {
            option value=(NAMED_PLUGIN) { "Named volume, as in Docker" }
            option value=(MKDIR_PLUGIN) { "Dynamic host volume, as in Nomad" }
        }
    };
    let node = html! {
        select name="node" {
            option value="" { "Any node" }
            @for node in &ready { option value=(node.id) { (cluster::name(&node.name)) } }
        }
    };
    let fields = html! {
        (field("Name", &text("name", "photos"), ""))
        (field("Kind", &kind, "A volume block mounts both kinds. A container's mount option reaches only named volumes."))
        @if let [only] = namespaces.as_slice() { input type="hidden" name="namespace" value=(only); } @else {
            (field("Namespace", &cluster::namespace_select(&namespaces, "default"), ""))
        }
        @if ready.len() > 1 { (field("Node", &node, "Jobs that mount the volume run on its node.")) }
        .cluster-fields {
            (field("Size limit", &text("limit", "None"), "For example 10GiB. Needs quotas."))
            (field("Owner", &text("owner", "root"), "For example 1000:1000."))
        }
    };
    Ok(html! {
        (open_dialog("create", Icon::PLUS, "Create a volume", !namespaces.is_empty()))
        (dialog("create", "Create a volume", &fields, &Action::new("Create volume", "/ui/volumes/create")))
    })
}

fn specification(form: &Params) -> Result<Value> {
    let limit = match form.get("limit").trim() {
        "" => 0,
        text => size::parse(text).ok_or_else(|| {
            UiError::invalid(
                "Invalid size limit: expected a whole number with a unit, such as 500MiB or 10GB.",
            )
        })?,
    };
    let mut parameters = serde_json::Map::new();
    let owner = form.get("owner").trim();
    for (key, id) in
        ["uid", "gid"].into_iter().zip(owner.splitn(2, ':')).filter(|_| !owner.is_empty())
    {
        let id: u32 = id.parse().map_err(|_| {
            UiError::invalid(
                "Invalid owner: expected a numeric user ID, or user and group as in 1000:1000.",
            )
        })?;
        parameters.insert(key.to_owned(), id.to_string().into());
    }
    Ok(json!({
        "Name": form.required("name")?,
        "Namespace": form.required("namespace")?,
        "PluginID": form.required("plugin")?,
        "NodeID": form.get("node"),
        "RequestedCapacityMaxBytes": limit,
        "RequestedCapabilities": ACCESS_MODES.map(host_volume::Capability::file_system),
        "Parameters": parameters,
    }))
}

pub(super) async fn create(cx: &Context) -> Result<Outcome> {
    let namespace = cx.form.required("namespace")?;
    let body = json!({ "Volume": specification(&cx.form)? });
    let call = v1::create_host_volume().namespace(namespace).body(&body);
    let created = cx.api.call(call).await.map_err(|error| {
        if error.refusal() == Some(Refusal::VolumeNameTaken) {
            error.hint("A node can have each name only once. Choose another name.")
        } else {
            error
        }
    })?;

    let message = format!("Created the volume. {}", format::capitalize(&created.warnings));
    Ok(Outcome::done(message.trim()).then_go(host_url(namespace, &created.volume.id)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_and_the_owner_are_optional_and_checked() {
        let spec = |fields: &str| {
            specification(
                &Params::parse(format!("name=a&namespace=b&plugin=local&{fields}").as_bytes())
                    .unwrap(),
            )
        };
        assert_eq!(spec("").unwrap()["Parameters"], json!({}));
        let full = spec("limit=2+KiB&owner=7:8").unwrap();
        assert_eq!(full["RequestedCapacityMaxBytes"], 2048);
        assert_eq!(full["Parameters"], json!({ "uid": "7", "gid": "8" }));
        assert!(["limit=big", "owner=www", "owner=1:2:3"].iter().all(|it| spec(it).is_err()));
    }
}
