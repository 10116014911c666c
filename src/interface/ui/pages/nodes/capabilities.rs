//! A node's Capabilities tab: its devices, drivers, host volumes and networks.

use maud::{Markup, html};
use serde_json::Value;
use stead_api_client::v1;
use stead_model::device::{Instance, attribute_text};
use stead_model::node::{HostVolumeInfo, NodeDevice};
use stead_sys::sort::Order as _;
use stead_view::devices::Stat;
use stead_view::{Allocation, Node};

use super::{detail, share};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Page, Tone, badge, card, format, meter, table};
use crate::pages::jobs::placement::prose;
use crate::pages::{cluster, volumes};
use crate::{api, link};

/// Maximum number of rows in each table.
const MAX_ROWS: usize = 200;

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let (node, page) = detail::frame(cx, "Capabilities").await?;
    let mut devices_card = Markup::default();
    if !node.node_resources.devices.is_empty() {
        let allocs = cx.api.call(v1::node_allocs(&node.id).with("own_group", "true")).await?;
        let stats = detail::host_stats(cx, &node).await.unwrap_or_default().device_stats;
        devices_card = devices(&node.node_resources.devices, &stats, &allocs);
    }
    Ok(page.body(html! {
        (devices_card)
        .split { .stack { (networks(&node)) (host_volumes(&node)) } (drivers(&node)) }
    }))
}

fn devices(groups: &[NodeDevice], stats: &Value, allocs: &[Allocation]) -> Markup {
    let instances =
        groups.iter().flat_map(|group| group.parsed_instances().map(move |it| (group, it)));
    let rows = html! {
        @for (group, instance) in instances.take(MAX_ROWS) { (device(group, &instance, stats, allocs)) }
    };
    let head = html! { th { "Device" } th { "Status" } th { "Usage" } th.optional { "Used by" } };
    card("Devices", &table("Devices", &head, &rows))
}

fn device(group: &NodeDevice, instance: &Instance, stats: &Value, allocs: &[Allocation]) -> Markup {
    let (summary, named) = Stat::of_instance(stats, &instance.id);
    let holds = |alloc: &&Allocation| {
        let mut held = alloc.allocated_resources.tasks.values().flat_map(|task| &task.devices);
        !alloc.has_exited() && held.any(|device| device.device_ids.contains(&instance.id))
    };
    let users: Vec<(&str, &str)> =
        allocs.iter().filter(holds).map(|it| (it.namespace.as_str(), it.job_id.as_str())).collect();
    let product = group.attributes.get("product").and_then(attribute_text);
    // A USB device's numeric IDs are in its name.
    let described =
        group.attributes.iter().filter(|(name, _)| !name.ends_with("_id") && *name != "product");
    let attributes = described.filter_map(|(name, value)| {
        Some(format!("{}: {}", name.replace('_', " "), attribute_text(value)?))
    });
    let figures = (named.iter())
        .filter(|(_, value)| value.text() != summary.text())
        .filter_map(|(name, value)| Some(format!("{name}: {}", value.text()?)));
    html! {
        tr {
            td.cluster-name {
                strong { @if let Some(product) = &product { (cluster::name(product)) } @else { (cluster::name(&group.full_name())) } }
                small.mono { @if product.is_some() { (cluster::name(&group.full_name())) " · " } (cluster::name(&instance.id)) }
                small { (format::truncate(&attributes.collect::<Vec<_>>().join(" · "), 300)) }
            }
            td {
                @if instance.healthy { (badge(Tone::Good, "Healthy")) } @else {
                    (badge(Tone::Bad, "Unhealthy")) small { (prose(&instance.health_description)) }
                }
            }
            td {
                .node-usage {
                    @if let Some(text) = summary.text() { span { (cluster::name(&text)) } } @else { (format::none()) }
                    @if let (Some(used), Some(total)) = (summary.used, summary.total) {
                        (meter("Device usage", share(used, total)))
                    }
                    div { @for figure in figures.take(12) { small { (cluster::name(&figure)) } } }
                }
            }
            td.optional {
                @if users.is_empty() { span.muted { "Free" } } @else { (cluster::job_links(users)) }
                small { @if instance.shared { "Shared" } @else { "Exclusive" } }
            }
        }
    }
}

fn drivers(node: &Node) -> Markup {
    let mut drivers: Vec<_> = node.drivers.iter().take(MAX_ROWS).collect();
    drivers.order_by_key(|(_, driver)| !driver.detected);
    let list = html! {
        ul.rows.cluster-list {
            @for (name, driver) in drivers {
                li {
                    div {
                        strong { (cluster::name(name)) }
                        @if !driver.healthy { p.muted { (prose(&format::capitalize(&driver.health_description))) } }
                    }
                    @match (driver.detected, driver.healthy) {
                        (true, true) => { (badge(Tone::Good, "Healthy")) }
                        (true, false) => { (badge(Tone::Bad, "Unhealthy")) }
                        (false, _) => { (badge(Tone::Neutral, "Not available")) }
                    }
                }
            }
        }
    };
    card("Drivers", &list)
}

fn host_volumes(node: &Node) -> Markup {
    let rows = html! {
        @for (key, json) in node.host_volumes.iter().take(MAX_ROWS) {
            @let volume: HostVolumeInfo = api::decode(json.clone()).unwrap_or_default();
            @let url = if volume.id.is_empty() { volumes::static_url(&node.id, key) } else { volumes::host_url("*", &volume.id) };
            tr {
                td.node-volume { a.row-link href=(url) { (cluster::name(&volume.name)) } }
                td.optional.cluster-name { (cluster::mono(&volume.path)) }
                td.nowrap { @if volume.read_only { "Read-only" } @else { "Read and write" } }
            }
        }
    };
    let head = html! { th { "Volume" } th.optional { "Path on the host" } th { "Access" } };
    html! {
        @if !node.host_volumes.is_empty() { (card("Host volumes", &table("Host volumes", &head, &rows))) }
        @if node.host_volumes.len() > MAX_ROWS {
            p { a href=(link::with_query("/ui/volumes", &[("q", &node.name)])) { "Show all volumes of this node" } }
        }
    }
}

fn networks(node: &Node) -> Markup {
    let interfaces = node.node_resources.node_networks.iter();
    let addresses =
        interfaces.flat_map(|interface| interface.addresses.iter().map(move |it| (interface, it)));
    let rows = html! {
        @for (interface, address) in addresses.take(MAX_ROWS) {
            tr {
                td.cluster-name { strong { (cluster::name(&address.alias)) } }
                td.cluster-name { (cluster::mono(&address.address)) }
                td { (cluster::name(&interface.device)) }
                td.optional.cluster-name {
                    @if address.reserved_ports.is_empty() { (format::none()) } @else { (cluster::mono(&address.reserved_ports)) }
                }
            }
        }
    };
    let head = html! { th { "Host network" } th { "Address" } th { "Interface" } th.optional { "Reserved ports" } };
    html! { @if !rows.0.is_empty() { (card("Networks", &table("Networks", &head, &rows))) } }
}
