//! The pages of CSI volumes and plugins.

use maud::{Markup, html};
use stead_api_client::v1;
use stead_model::csi::PluginStub;

use super::{Deletion, check_typed_name, csi_url, mount_card, plugin_url, users_card};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Page, Section, Tone, badge, card, facts, format, notice, status, table};
use crate::link;
use crate::pages::allocations::{self, Within};
use crate::pages::cluster;
use crate::pages::jobs::placement::prose;
use crate::response::Outcome;

/// Maximum number of plugins, and of a plugin's instances, that are listed.
const MAX_ROWS: usize = 200;
const MAX_PROBLEMS: usize = 10;

fn plugin_badge(plugin: &PluginStub) -> Markup {
    if plugin.nodes_healthy == 0 || (plugin.controller_required && plugin.controllers_healthy == 0)
    {
        status("unavailable")
    } else if plugin.nodes_healthy < plugin.nodes_expected
        || plugin.controllers_healthy < plugin.controllers_expected
    {
        badge(Tone::Warning, "Degraded")
    } else {
        status("healthy")
    }
}

pub(super) fn plugins_card(plugins: &[PluginStub]) -> Markup {
    let head = html! { th { "Plugin" } th { "Status" } th.number.optional { "Controllers" } th.number.optional { "Nodes" } };
    let rows = html! {
        @for plugin in plugins.iter().take(MAX_ROWS) {
            tr id=(plugin_url(&plugin.id)) {
                td.cluster-name {
                    a.row-link href=(plugin_url(&plugin.id)) { (cluster::name(&plugin.id)) }
                    small { (cluster::name(&plugin.provider)) }
                }
                td { (plugin_badge(plugin)) }
                td.number.optional { (plugin.controllers_healthy) " of " (plugin.controllers_expected) }
                td.number.optional { (plugin.nodes_healthy) " of " (plugin.nodes_expected) }
            }
        }
    };
    html! { @if !plugins.is_empty() { (card("CSI plugins", &table("CSI plugins", &head, &rows))) } }
}

pub(super) async fn volume(cx: &Context) -> Result<Page> {
    let (namespace, id) = cx.namespaced();
    let mut volume = cx.api.call(v1::csi_volume(id).namespace(namespace)).await?;
    let allocs = cluster::allocations(std::mem::take(&mut volume.allocations).into());
    let nodes = cluster::nodes(cx).await?;
    let deletion = Deletion {
        name: &volume.id,
        url: csi_url(namespace, id),
        consequence: "The volume and all its data are destroyed at the storage provider. This cannot be undone.",
        options: html! { label.check { input type="checkbox" name="keep_data"; "Keep the data at the provider, and only remove the volume from the cluster" } },
        is_in_use: volume.is_in_use(),
        is_allowed: cx.api.may(v1::delete_csi_volume(id).namespace(namespace)).await,
    };
    let plugin =
        html! { a href=(plugin_url(&volume.plugin_id)) { (cluster::name(&volume.plugin_id)) } };
    let modes = &volume.requested_capabilities;
    let details = [
        (
            "Capacity",
            html! { @if volume.capacity > 0 { (format::bytes(volume.capacity.unsigned_abs())) } },
        ),
        (
            "Attached to",
            html! {
                @for (node, attachment) in volume.attachments.iter().take(MAX_ROWS) {
                    div { (cluster::node_link(&nodes, node.as_str())) span.muted { " " (attachment.state.as_str()) } }
                }
            },
        ),
        (
            "Provider",
            html! { (cluster::name(format!("{} {}", volume.provider, volume.provider_version).trim())) },
        ),
        ("ID at the provider", cluster::mono(&volume.external_id)),
        (
            "Access modes",
            html! { .inline { @for mode in modes { span.tag { (mode.access_mode.as_str()) } } } },
        ),
        ("Created", format::time(volume.create_time.0)),
    ];
    let settings = modes.first().map(|it| {
        let (access, attachment) = (it.access_mode.as_str(), it.attachment_mode.as_str());
        format!("\n  access_mode     = \"{access}\"\n  attachment_mode = \"{attachment}\"\n")
    });
    let problems = volume.problems();
    let state = if volume.deleting {
        "deleting"
    } else if volume.schedulable {
        "ready"
    } else {
        "unavailable"
    };
    Ok(Page::new(Section::VOLUMES, id)
        .badges(html! { (status(state)) (cluster::namespace_tag(namespace)) })
        .subtitle(html! { span { "CSI volume of " (plugin) } })
        .actions(deletion.render())
        .body(html! {
            @if !volume.schedulable {
                (notice(Tone::Bad, "Jobs cannot mount this volume", &html! { p { "Its plugin " (plugin) " is not running, or is not healthy." } }))
            }
            @if !problems.is_empty() {
                (notice(Tone::Warning, "The plugin reports errors", &html! {
                    @for problem in problems.iter().take(MAX_PROBLEMS) { p { (prose(&format::capitalize(problem))) } }
                }))
            }
            (users_card(cx, &allocs))
            .columns { (card("Details", &facts(&details))) (mount_card("csi", id, &settings.unwrap_or_default())) }
        }))
}

pub(super) async fn delete(cx: &Context) -> Result<Outcome> {
    let (namespace, id) = cx.namespaced();
    check_typed_name(cx, id)?;
    let (call, verb) = if cx.form.flag("keep_data") {
        (v1::deregister_csi_volume(id), "Deregistered")
    } else {
        (v1::delete_csi_volume(id), "Deleted")
    };
    cx.api.call(call.namespace(namespace)).await?;
    Ok(Outcome::done(format!("{verb} the volume {}.", cluster::name(id))).then_go("/ui/volumes"))
}

pub(super) async fn plugin(cx: &Context) -> Result<Page> {
    let mut plugin = cx.api.call(v1::plugin(cx.param(0))).await?;
    let allocs = cluster::allocations(std::mem::take(&mut plugin.allocations).into());
    let nodes = cluster::nodes(cx).await?;
    let controllers = plugin.controllers.iter().map(|instance| ("Controller", instance));
    let instances = controllers.chain(plugin.nodes.iter().map(|instance| ("Node", instance)));
    let rows = html! {
        @for (role, (node, info)) in instances.take(MAX_ROWS) {
            tr {
                td.cluster-name { (cluster::node_link(&nodes, node.as_str())) }
                td { (role) }
                td {
                    @if info.healthy { (status("healthy")) } @else { (status("unhealthy")) small { (prose(&info.health_description)) } }
                }
            }
        }
    };
    let head = html! { th { "Node" } th { "Role" } th { "Status" } };
    let none = html! { p { "The allocations of the plugin's job have not started, or do not respond on their socket." } };
    Ok(Page::new(Section::VOLUMES, &plugin.id)
        .badges(plugin_badge(&plugin.stub()))
        .subtitle(html! {
            span { "CSI plugin" }
            @if !plugin.provider.is_empty() { span { (cluster::name(&plugin.provider)) " " (cluster::name(&plugin.version)) } }
            span { a href=(link::with_query("/ui/volumes", &[("q", &format!("CSI volume of {}", plugin.id))])) { "Its volumes" } }
        })
        .body(html! {
            @if rows.0.is_empty() { (notice(Tone::Warning, "No instance is running", &none)) } @else { (card("Instances", &table("Instances", &head, &rows))) }
            @if !allocs.is_empty() { (card("Allocations", &allocations::table(cx, &allocs, Within::Node))) }
        }))
}
