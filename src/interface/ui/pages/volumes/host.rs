//! The pages of host volumes, their usage and their deletion.

use std::time::Duration;

use axum::http::request::Parts;
use axum::response::Response;
use maud::{Markup, html};
use serde_json::Value;
use stead_api_client::v1;
use stead_model::host_volume::{HostVolume, MKDIR_PLUGIN, NAMED_PLUGIN, VolumeState, WRITER};
use stead_sys::escape::HclString;
use stead_view::Allocation;
use stead_view::status::NodeStatus;

use super::{Deletion, check_typed_name, host_url, mount_card, users, users_card};
use crate::api;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Page, Section, Tone, card, command, facts, format, meter, notice, stat, status};
use crate::pages::{cluster, data};
use crate::response::Outcome;

/// Time that a node has to measure a volume.
const USAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Describes a dynamic volume by its plugin.
pub(super) fn kind(plugin_id: &str) -> String {
    match plugin_id {
        NAMED_PLUGIN => "Named volume".to_owned(),
        MKDIR_PLUGIN => "Dynamic host volume".to_owned(),
        "" => "Registered directory".to_owned(),
        plugin => format!("Volume of the plugin {}", cluster::name(plugin)),
    }
}

/// Returns the volume in the first wildcard, and the allocations that mount it.
async fn read(cx: &Context) -> Result<(HostVolume, Vec<Allocation>)> {
    let (namespace, id) = cx.namespaced();
    let mut json = cx.api.call(v1::host_volume(id).namespace(namespace).json()).await?;
    let allocs =
        cluster::allocations(json.get_mut("Allocations").map(Value::take).unwrap_or_default());
    Ok((api::decode(json)?, allocs))
}

pub(super) async fn dynamic(cx: &Context) -> Result<Page> {
    let (volume, allocs) = read(cx).await?;
    let node = cluster::node_link(&cluster::nodes(cx).await?, volume.node_id.as_str());
    let url = host_url(&volume.namespace, &volume.id);
    let deletion = Deletion {
        name: &volume.name,
        url: url.clone(),
        consequence: if volume.plugin_id.is_empty() {
            "Jobs can no longer mount it. The directory and its data stay on the node."
        } else {
            "Its data goes to the trash for 7 days, unless you delete it at once."
        },
        options: html! {
            label.check { input type="checkbox" name="even_if_used"; "Delete it even if a stopped job mounts it" }
            @if !volume.plugin_id.is_empty() {
                label.check { input type="checkbox" name="no_trash"; "Delete the data at once. This cannot be undone." }
            }
            @if volume.state == VolumeState::Unavailable {
                label.check { input type="checkbox" name="force"; "If the node is unreachable, delete only the record. Its jobs then start elsewhere with an empty volume." }
            }
        },
        is_in_use: !allocs.is_empty(),
        is_allowed: cx
            .api
            .may(v1::delete_host_volume(&volume.id).namespace(&volume.namespace))
            .await,
    };
    let modes: Vec<&str> =
        volume.requested_capabilities.iter().map(|it| it.access_mode.as_str()).collect();
    let details = [
        ("Node", node.clone()),
        ("Path on the host", cluster::mono(&volume.host_path)),
        (
            "Access modes",
            html! { .inline { @for mode in &modes { span.tag { (cluster::name(mode)) } } } },
        ),
        ("Created", format::time(volume.create_time.0)),
        ("ID", cluster::mono(&volume.id)),
    ];
    let unavailable = html! {
        p { "Its node " (node) " is down, or the directory is missing. Jobs that mount it wait, and never start on an empty copy." }
    };
    let browse = data::browse_button(
        cx,
        &volume.namespace,
        &volume.name,
        &volume.node_key(),
        volume.node_id.as_str(),
    );
    let placeholder = html! { .stats { (stat("Used", "…", &html! { "Measuring" })) } };
    Ok(Page::new(Section::VOLUMES, &volume.name)
        .badges(html! { (status(volume.state.as_str())) (cluster::namespace_tag(&volume.namespace)) })
        .subtitle(html! { span { (kind(&volume.plugin_id)) " on " (node) } })
        .actions(html! { (browse) (deletion.render()) })
        .body(html! {
            @match volume.state {
                VolumeState::Ready => { (cluster::lazy("usage", &format!("{url}/usage"), &placeholder)) }
                VolumeState::Unavailable => { (notice(Tone::Bad, "The volume is unavailable", &unavailable)) }
                VolumeState::Pending => {}
            }
            @if volume.requested_capacity_max_bytes > 0 && volume.capacity_bytes == 0 {
                (notice(Tone::Warning, "The size limit is not enforced", &html! {
                    p { "A limit needs quotas on the node's file system: btrfs, or XFS or ext4 mounted with " code { "prjquota" } "." }
                }))
            }
            (users_card(cx, &allocs))
            .columns { (card("Details", &facts(&details))) (how_to_mount(&volume)) }
        }))
}

fn how_to_mount(volume: &HostVolume) -> Markup {
    if volume.is_named() {
        let source = HclString(&volume.name);
        let text = format!(
            "# In a container's config\nmount {{\n  type   = \"volume\"\n  source = {source}\n  target = \"/data\"\n}}"
        );
        return card("Mount it in a job", &command(&text));
    }
    let modes = &volume.requested_capabilities;
    let required = modes.first().filter(|_| modes.iter().all(|it| it.access_mode != WRITER));
    let settings = required.map(|it| {
        let (access, attachment) = (HclString(&it.access_mode), HclString(&it.attachment_mode));
        format!("\n  access_mode     = {access}\n  attachment_mode = {attachment}\n")
    });
    mount_card("host", &volume.name, &settings.unwrap_or_default())
}

/// Measures a volume. With `brief`, the result fits a table cell.
pub(super) async fn usage(cx: Context, _: Parts) -> Result<Response> {
    let (namespace, id) = cx.namespaced();
    let measured =
        tokio::time::timeout(USAGE_TIMEOUT, cx.api.call(v1::volume_usage(id).namespace(namespace)))
            .await;
    let is_brief = cx.query.flag("brief");
    let Ok(Ok(usage)) = measured else {
        return Ok(cluster::fragment(html! {
            @if is_brief { span.muted { "Unknown" } } @else { p.muted { "The node did not report the volume's size." } }
        }));
    };
    let bound = if usage.partial { "≥ " } else { "" };
    let (used, limit) =
        (format!("{bound}{}", format::bytes(usage.used_bytes)), format::bytes(usage.limit_bytes));
    let is_limited = usage.limit_bytes > 0;
    let bar = meter("Space in use", format::ratio(usage.used_bytes, usage.limit_bytes));
    Ok(cluster::fragment(html! {
        @if is_brief {
            (used) @if is_limited { span.muted { " of " (limit) } (bar) }
        } @else {
            .stats {
                (stat("Used", &used, &html! { @if is_limited { (bar) span { "Limited to " (limit) } } @else { "No size limit" } }))
                (stat("Free", &format::bytes(usage.available_bytes), &html! { @if is_limited { "Within the limit" } @else { "On the node's disk" } }))
                (stat("Files", &format!("{bound}{}", usage.files), &html! { "Including directories" }))
            }
        }
    }))
}

pub(super) async fn delete(cx: &Context) -> Result<Outcome> {
    let (volume, _) = read(cx).await?;
    check_typed_name(cx, &volume.name)?;
    let flag = |is_set| if is_set { "true" } else { "false" };
    let query = [
        ("force", flag(cx.form.flag("force"))),
        ("no_trash", flag(cx.form.flag("no_trash"))),
        ("if_unused", flag(!cx.form.flag("even_if_used") && !cx.form.flag("force"))),
    ];
    let call = v1::delete_host_volume(&volume.id).namespace(&volume.namespace).given(&query);
    let deleted = cx.api.call(call).await?;
    let kept = if api::decode::<v1::Trashed>(deleted)?.trash.is_some() {
        " Its data is in the trash for 7 days."
    } else {
        ""
    };
    Ok(Outcome::done(format!("Deleted the volume {}.{kept}", cluster::name(&volume.name)))
        .then_go("/ui/volumes"))
}

/// Returns the page of a `host_volume` in an agent's configuration.
pub(super) async fn configured(cx: &Context) -> Result<Page> {
    let (node_id, name) = (cx.param(0), cx.param(1));
    let nodes = cx.api.call(v1::nodes()).await?;
    let node = nodes.iter().find(|node| node.id == node_id);
    let found = node
        .and_then(|node| Some((node, node.host_volumes.get(name).filter(|it| it.id.is_empty())?)));
    let (node, volume) = found.ok_or_else(|| {
        UiError::not_found("The node does not offer this volume.")
            .hint("A node offers a host volume only while its directory exists.")
    })?;
    let mounts = users::of_node(cx, node_id, &node.host_volumes).await.unwrap_or_default();
    let mut allocs = cx.api.call(v1::node_allocs(node_id).with("own_group", "true")).await?;
    allocs.retain(|alloc| mounts.iter().any(|it| it.key == name && it.alloc_id == alloc.id));
    let node_link = cluster::node_link(&nodes, node_id);
    let details = [
        ("Node", node_link.clone()),
        ("Path on the host", cluster::mono(&volume.path)),
        ("Access", html! { @if volume.read_only { "Read-only" } @else { "Read and write" } }),
    ];
    let details = html! {
        (facts(&details))
        p.muted {
            "This volume is a " code { "host_volume" } " block in the agent's configuration. To remove it, delete the "
            "block and restart the agent. stead never deletes the directory."
        }
    };
    let settings = if volume.read_only { "\n  read_only = true\n" } else { "" };
    Ok(Page::new(Section::VOLUMES, name)
        .badges(status(if node.status() == NodeStatus::Ready { "ready" } else { "unavailable" }))
        .actions(data::browse_button(cx, "default", name, name, node_id))
        .subtitle(html! { span { "Host directory on " (node_link) } })
        .body(html! {
            (users_card(cx, &allocs))
            .columns { (card("Details", &details)) (mount_card("host", name, settings)) }
        }))
}
