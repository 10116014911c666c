//! The list of nodes, with their usage and reservations.

use std::collections::BTreeMap;

use maud::{Markup, html};
use stead_api_client::v1;
use stead_sys::sort::Order as _;
use stead_view::status::{Eligibility, NodeStatus};
use stead_view::{Allocation, Capacity, NodeStub};

use super::{megahertz, share, state_badge};
use crate::context::Context;
use crate::error::Result;
use crate::graph::{self, Trend, Trends};
use crate::html::{
    Icon, Page, Section, empty, format, link_button, meter, paginate, search_box, stat, table,
};
use crate::link;
use crate::pages::cluster;

/// Number of nodes from which the list has a search box.
const MIN_SEARCHED_NODES: usize = 6;

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let mut nodes = cx.api.call(v1::nodes().with("resources", "true")).await?;
    nodes.order_by(|a, b| {
        (a.status() == NodeStatus::Ready, &a.name).cmp(&(b.status() == NodeStatus::Ready, &b.name))
    });
    let add = link_button(Icon::PLUS, "Add a node", "/ui/nodes/add");
    let page = Page::new(Section::NODES, "Nodes")
        .subtitle(html! { span { "The hosts that run your apps" } });
    if nodes.is_empty() {
        let help = html! { p { "Apps wait until an agent with the client role joins." } .buttons { (add) } };
        return Ok(page.body(empty(Icon::NODES, "No nodes yet", &help)));
    }
    let call = v1::allocs().namespace("*").with("resources", "true").with("task_states", "false");
    let allocs = cx.api.optional(call).await?;
    let matching: Vec<&NodeStub> = (nodes.iter())
        .filter(|it| {
            cluster::is_match(cx, [&it.name, &it.id, address(it), &it.datacenter, &it.node_pool])
        })
        .collect();
    let (shown, pager) = paginate(cx, &matching);
    let ready: Vec<&str> = shown
        .iter()
        .filter(|node| node.status() == NodeStatus::Ready)
        .map(|node| node.id.as_str())
        .collect();
    let recent = graph::recent(cx, &ready).await;
    let mut by_node: BTreeMap<&str, Vec<&Allocation>> = BTreeMap::new();
    for alloc in allocs.iter().flatten() {
        by_node.entry(&alloc.node_id).or_default().push(alloc);
    }
    let reserved = |node: &NodeStub| {
        let own = by_node.get(node.id.as_str()).into_iter().flatten().copied();
        allocs.as_ref().map(|_| Capacity::reserved_by(own))
    };
    let head = html! {
        th { "Node" } th { "Status" }
        th.optional { "CPU" } th { "Memory" } th.optional { "Disk" } th.number.optional { "Services" }
    };
    let rows = html! { @for node in shown { (row(node, recent.node(&node.id), reserved(node))) } };
    Ok(page.actions(add).body(html! {
        (totals(&nodes, allocs.as_deref()))
        @if nodes.len() >= MIN_SEARCHED_NODES || !cx.query.get("q").is_empty() {
            form.toolbar data-filter { (search_box(cx, "Search nodes")) }
        }
        @if shown.is_empty() { (cluster::no_match("nodes")) } @else { (table("Nodes", &head, &rows)) (pager) }
    }))
}

/// Returns the default address of the node's ports. That of its API is usually loopback.
fn address(node: &NodeStub) -> &String {
    let mut addresses = node.node_resources.node_networks.iter().flat_map(|it| &it.addresses);
    addresses.find(|it| it.alias == "default").map_or(&node.address, |it| &it.address)
}

fn capacity(node: &NodeStub) -> Capacity {
    Capacity::of_node(&node.node_resources, &node.reserved_resources)
}

/// `allocs` is `None` if the token may not read jobs.
fn totals(nodes: &[NodeStub], allocs: Option<&[Allocation]>) -> Markup {
    let ready: Vec<&NodeStub> =
        nodes.iter().filter(|node| node.status() == NodeStatus::Ready).collect();
    let cpu: i64 = ready.iter().map(|node| capacity(node).cpu_mhz).sum();
    let memory: i64 = ready.iter().map(|node| capacity(node).memory_mib).sum();
    let open =
        ready.iter().filter(|node| node.scheduling_eligibility() == Eligibility::Eligible).count();
    let nodes_detail = match (nodes.len() - ready.len(), ready.len() - open) {
        (0, 0) => "Accepting new work".to_owned(),
        (0, closed) => format!("{closed} not accepting new work"),
        (missing, _) => format!("{missing} not connected"),
    };
    let reservation = |label: &str, part: i64, whole: i64, text: fn(i64) -> String| {
        let detail =
            html! { (meter(label, share(part, whole))) span { (text(part)) " of " (text(whole)) } };
        stat(label, &format::percent(share(part, whole)), &detail)
    };
    html! {
        .stats {
            (stat("Ready", &format!("{} of {}", ready.len(), nodes.len()), &html! { (nodes_detail) }))
            @if let Some(allocs) = allocs {
                @let (reserved, count) = Capacity::reserved_by(allocs);
                (stat("Services", &count.to_string(), &html! { "Running or starting" }))
                (reservation("CPU reserved", reserved.cpu_mhz, cpu, megahertz))
                (reservation("Memory reserved", reserved.memory_mib, memory, format::mebibytes))
            }
        }
    }
}

fn row(node: &NodeStub, trends: Option<&Trends>, reserved: Option<(Capacity, usize)>) -> Markup {
    let capacity = capacity(node);
    let part = |amount: fn(Capacity) -> i64| {
        reserved.map(|(reserved, _)| share(amount(reserved), amount(capacity)))
    };
    html! {
        tr id={ "node-" (node.id) } {
            td.cluster-name {
                a.row-link href=(link::node(&node.id)) { (cluster::name(&node.name)) }
                small {
                    (cluster::name(address(node))) " · " (cluster::name(&node.datacenter))
                    @if node.node_pool != "default" { " · " (cluster::name(&node.node_pool)) }
                }
            }
            td { (state_badge(&node.status, node.drain, &node.scheduling_eligibility)) }
            td.optional { (usage("CPU", trends.map(|it| &it.cpu), graph::cpu, part(|it| it.cpu_mhz))) }
            td { (usage("Memory", trends.map(|it| &it.memory), graph::bytes, part(|it| it.memory_mib))) }
            td.optional { (usage("Disk", trends.map(|it| &it.disk), graph::bytes, None)) }
            td.number.optional { @if let Some((_, count)) = reserved { (count) } @else { (format::none()) } }
        }
    }
}

fn usage(
    label: &str,
    trend: Option<&Trend>,
    text: fn(f64) -> String,
    reserved: Option<f64>,
) -> Markup {
    let figures = trend.and_then(|trend| Some((trend.latest?, trend.limit?, trend.ratio()?)));
    html! {
        .node-usage {
            @if let Some((used, total, ratio)) = figures {
                span { (text(used)) span.muted { " of " (text(total)) } }
                (meter(&format!("{label} in use"), ratio))
            } @else if reserved.is_none() {
                (format::none())
            }
            @if let Some(reserved) = reserved {
                small { (format::percent(reserved)) " reserved" }
            } @else if let Some((used, total, _)) = figures {
                small { (text((total - used).max(0.0))) " free" }
            }
        }
    }
}
