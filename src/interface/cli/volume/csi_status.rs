//! Formats CSI volumes, as the cluster and as the storage providers report them.

use std::collections::BTreeSet;

use stead_api_client::v1;
use stead_model::csi::{PluginStub, Volume, VolumeStub};
use stead_model::volume::MountOptions;
use stead_sys::sort::Order as _;

use crate::client::Client;
use crate::exit::{Failure, Outcome};
use crate::format::{self, or_none};
use crate::output::{self, pairs, row, table};
use crate::plugin;

/// Maximum number of pages of external volumes that are requested from one plugin.
const MAX_PAGES: usize = 1000;

pub(super) fn print_list(mut volumes: Vec<VolumeStub>) {
    output::line("Container Storage Interface");
    if volumes.is_empty() {
        return output::note("No CSI volumes");
    }
    volumes.order_by(|a, b| a.id.cmp(&b.id));
    output::line(list_table(&volumes));
}

pub(super) fn list_table(volumes: &[VolumeStub]) -> String {
    let mut rows =
        vec![row(["ID", "Name", "Namespace", "Plugin ID", "Schedulable", "Access Mode"])];
    rows.extend(volumes.iter().map(|volume| {
        row([
            &volume.id,
            &or_none(&volume.name),
            &volume.namespace,
            &volume.plugin_id,
            &volume.schedulable.to_string(),
            &or_none(volume.access_mode.as_str()),
        ])
    }));
    table(&rows)
}

/// Prints the volumes that each healthy controller lists. Continues after a plugin fails.
pub(super) async fn print_external(client: &Client) -> Outcome {
    let mut code = 0;
    for PluginStub { id, controllers_healthy, .. } in plugin::list(client).await? {
        if controllers_healthy > 0
            && let Err(failure) = print_external_of(client, &id).await
        {
            output::note(failure.text);
            code = failure.code;
        }
    }
    Ok(code)
}

async fn print_external_of(client: &Client, plugin_id: &str) -> Result<(), Failure> {
    let controllers = plugin::fetch(client, plugin_id).await?.controllers.into_values();
    if !controllers.filter_map(|one| one.controller_info).any(|info| info.supports_list_volumes) {
        return Ok(());
    }
    let context = format!("Error querying CSI external volumes for plugin \"{plugin_id}\"");
    let mut rows = vec![row(["External ID", "Condition", "Nodes"])];
    let (mut token, mut seen) = (String::new(), BTreeSet::new());
    loop {
        let query = [("plugin_id", plugin_id), ("per_page", "30"), ("next_token", token.as_str())];
        let page = client.call(v1::external_volumes().query(&query), &context).await?;
        rows.extend(page.volumes.iter().map(|one| {
            let abnormal = format!("Abnormal ({})", one.status);
            let nodes = or_none(&one.published_external_node_ids.join(","));
            row([&one.external_id, if one.is_abnormal { abnormal.as_str() } else { "OK" }, &nodes])
        }));
        token = page.next_token;
        if token.is_empty() || seen.len() == MAX_PAGES || !seen.insert(token.clone()) {
            break;
        }
    }
    output::line(format!("\nExternal Volumes of Plugin \"{plugin_id}\"\n{}", table(&rows)));
    if token.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!("{context}: the plugin repeats a page or has more than {MAX_PAGES}")))
}

/// Formats mount options. The servers redact the flags.
fn mount_options(options: Option<&MountOptions>) -> String {
    let Some(MountOptions { fs_type, mount_flags }) = options else { return or_none("") };
    let parts = [("fs_type", fs_type.clone()), ("flags", mount_flags.join(", "))];
    let given = parts.iter().filter(|(_, value)| !value.is_empty());
    or_none(&given.map(|(key, value)| format!("{key}: {value}")).collect::<Vec<_>>().join(" "))
}

/// Returns the summary of a volume, and the sections that `-short` omits.
pub(super) fn detail(volume: &Volume, verbose: bool) -> (String, Vec<String>) {
    let mut rows = vec![
        ("ID", volume.id.clone()),
        ("Name", or_none(&volume.name)),
        ("Namespace", volume.namespace.clone()),
        ("External ID", or_none(&volume.external_id)),
        ("Plugin ID", volume.plugin_id.clone()),
        ("Provider", or_none(&volume.provider)),
        ("Version", or_none(&volume.provider_version)),
        ("Capacity", format::bytes(volume.capacity.unsigned_abs())),
        ("Schedulable", volume.schedulable.to_string()),
        ("Controllers Healthy", volume.controllers_healthy.to_string()),
        ("Controllers Expected", volume.controllers_expected.to_string()),
        ("Nodes Healthy", volume.nodes_healthy.to_string()),
        ("Nodes Expected", volume.nodes_expected.to_string()),
        ("Access Mode", or_none(volume.access_mode.as_str())),
        ("Attachment Mode", or_none(volume.attachment_mode.as_str())),
        ("Mount Options", mount_options(volume.mount_options.as_ref())),
    ];
    if volume.node_expansion_pending {
        rows.push(("Pending", "expansion of the file system on a node".to_owned()));
    }
    if volume.deleting {
        rows.push(("Pending", "deletion".to_owned()));
    }
    rows.extend(volume.problems().into_iter().map(|problem| ("Problem", problem)));

    let mut sections = Vec::new();
    if !volume.topologies.is_empty() {
        let mut rows = vec![row(["Topology", "Segments"])];
        let numbered = volume.topologies.iter().enumerate();
        rows.extend(numbered.map(|(at, one)| vec![format!("{at:02}"), plugin::segments(one)]));
        sections.push(format!("Topologies\n{}", table(&rows)));
    }
    let mut modes = vec![row(["Access Mode", "Attachment Mode"])];
    let capabilities = volume.requested_capabilities.iter();
    modes.extend(capabilities.map(|c| row([c.access_mode.as_str(), c.attachment_mode.as_str()])));
    sections.push(format!("Capabilities\n{}", table(&modes)));
    if !volume.attachments.is_empty() {
        let mut rows = vec![row(["Node ID", "External Node ID", "State"])];
        rows.extend(volume.attachments.iter().map(|(node, one)| {
            row([&format::id(node.as_str(), verbose), &one.external_node_id, one.state.as_str()])
        }));
        sections.push(format!("Attachments\n{}", table(&rows)));
    }
    (pairs(&rows), sections)
}
