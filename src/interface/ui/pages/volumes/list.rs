//! The list of all volumes and CSI plugins.

use std::collections::BTreeMap;

use maud::{Markup, html};
use stead_api_client::v1;
use stead_model::acl::Acl;
use stead_model::csi::VolumeStub;
use stead_model::host_volume::{HostVolumeStub, NAMED_PLUGIN, VolumeState, named_key};
use stead_sys::sort::Order as _;
use stead_view::NodeStub;
use stead_view::status::NodeStatus;

use super::users::{self, Mount};
use super::{create, csi, csi_url, host, host_url, static_url, trash};
use crate::context::Context;
use crate::error::Result;
use crate::html::{
    Icon, Page, Section, empty, format, link_button, paginate, search_box, status, table,
};
use crate::pages::cluster;

/// Maximum number of nodes whose allocations are read for one page of the list.
const MAX_NODES: usize = 8;

/// A volume of any kind.
#[derive(Debug, Default)]
struct Row {
    name: String,
    namespace: String,
    url: String,
    kind: String,
    /// Empty for a CSI volume.
    node_id: String,
    /// The key in the node's `HostVolumes`.
    key: String,
    status: &'static str,
    /// Whether the node can measure the volume.
    has_usage: bool,
    /// Number of a CSI volume's claims.
    claims: usize,
}

fn rows(nodes: &[NodeStub], dynamic: &[HostVolumeStub], external: &[VolumeStub]) -> Vec<Row> {
    let mut rows = Vec::new();
    for node in nodes {
        for (key, _) in node.host_volumes.iter().filter(|(_, volume)| volume.id.is_empty()) {
            rows.push(Row {
                name: key.clone(),
                url: static_url(&node.id, key),
                kind: "Host directory".to_owned(),
                node_id: node.id.clone(),
                key: key.clone(),
                status: if node.status() == NodeStatus::Ready { "ready" } else { "unavailable" },
                ..Row::default()
            });
        }
    }
    rows.extend(dynamic.iter().map(|it| Row {
        name: it.name.clone(),
        namespace: it.namespace.clone(),
        url: host_url(&it.namespace, &it.id),
        kind: host::kind(&it.plugin_id),
        node_id: it.node_id.to_string(),
        key: if it.plugin_id == NAMED_PLUGIN {
            named_key(&it.namespace, &it.name)
        } else {
            it.name.clone()
        },
        status: it.state.as_str(),
        has_usage: it.state == VolumeState::Ready,
        claims: 0,
    }));
    rows.extend(external.iter().map(|it| Row {
        name: it.id.clone(),
        namespace: it.namespace.clone(),
        url: csi_url(&it.namespace, &it.id),
        kind: format!("CSI volume of {}", cluster::name(&it.plugin_id)),
        status: if it.schedulable { "ready" } else { "unavailable" },
        claims: it.current_readers + it.current_writers,
        ..Row::default()
    }));
    rows.order_by(|a, b| (a.status == "ready", &a.name).cmp(&(b.status == "ready", &b.name)));
    rows
}

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let nodes = cluster::nodes(cx).await?;
    let dynamic = cx.api.optional(v1::host_volumes().namespace("*")).await?.unwrap_or_default();
    let call = v1::volumes().with("type", "csi").namespace("*");
    let external = cx.api.optional(call).await?.unwrap_or_default();
    let plugins = cx.api.optional(v1::plugins().with("type", "csi")).await?.unwrap_or_default();
    let mut rows = rows(&nodes, &dynamic, &external);
    let is_empty = rows.is_empty();
    rows.retain(|row| {
        let node = nodes.iter().find(|node| node.id == row.node_id).map(|node| &node.name);
        cluster::is_match(cx, [&row.name, &row.namespace, &row.kind].into_iter().chain(node))
    });
    let (shown, pager) = paginate(cx, &rows);
    let used: Vec<&NodeStub> = nodes
        .iter()
        .filter(|node| shown.iter().any(|row| row.node_id == node.id))
        .take(MAX_NODES)
        .collect();
    let mut mounts = BTreeMap::new();
    for node in used {
        if let Some(found) = users::of_node(cx, &node.id, &node.host_volumes).await {
            mounts.insert(node.id.as_str(), found);
        }
    }
    let head = html! {
        th { "Volume" } th { "Status" } th.optional { "Used by" } th.optional { "Node" } th.number { "Size" }
    };
    let body = html! { @for it in shown { (row(it, &nodes, mounts.get(it.node_id.as_str()).map(Vec::as_slice))) } };
    let title =
        if cx.acl == Acl::Everything { "No volumes yet" } else { "No volumes that you can see" };
    let help = html! {
        p { "A container's files are deleted with it. A volume keeps data across restarts and updates. "
            "A named volume is created when a job first mounts it." }
    };
    let create = create::button(cx, &nodes).await?;
    let has_trash = cx.api.may(v1::trash()).await;
    Ok(Page::new(Section::VOLUMES, "Volumes")
        .subtitle(html! { span { "Storage that outlives your apps" } })
        .actions(html! { @if has_trash { (link_button(Icon::TRASH, "Trash", trash::URL)) } (create) })
        .body(html! {
            @if is_empty { (empty(Icon::VOLUMES, title, &help)) } @else {
                form.toolbar data-filter { (search_box(cx, "Search volumes")) }
                @if shown.is_empty() { (cluster::no_match("volumes")) } @else { (table("Volumes", &head, &body)) (pager) }
            }
            (csi::plugins_card(&plugins))
        }))
}

fn row(row: &Row, nodes: &[NodeStub], mounts: Option<&[Mount]>) -> Markup {
    let own = mounts.into_iter().flatten().filter(|mount| mount.key == row.key);
    let jobs: Vec<(&str, &str)> =
        own.map(|it| (it.namespace.as_str(), it.job_id.as_str())).collect();
    html! {
        tr id=(row.url) {
            td.cluster-name {
                a.row-link href=(row.url) { (cluster::name(&row.name)) } (cluster::namespace_tag(&row.namespace))
                small { (row.kind) }
            }
            td { (status(row.status)) }
            td.optional.cluster-name {
                @if !jobs.is_empty() {
                    (cluster::job_links(jobs))
                } @else if row.claims > 0 {
                    (format::count(row.claims, "allocation"))
                } @else if mounts.is_some() || row.node_id.is_empty() {
                    span.muted { "Not mounted" }
                } @else {
                    (format::none())
                }
            }
            td.optional.cluster-name { @if row.node_id.is_empty() { (format::none()) } @else { (cluster::node_link(nodes, &row.node_id)) } }
            td.number {
                @if row.has_usage {
                    (cluster::lazy(&format!("{}/usage", row.url), &format!("{}/usage?brief=1", row.url), &html! { span.muted { "…" } }))
                } @else {
                    (format::none())
                }
            }
        }
    }
}
