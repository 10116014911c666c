//! A node's header, and its Overview and Attributes tabs.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use stead_api_client::v1;
use stead_model::exposure::FIREWALL_ATTRIBUTE;
use stead_view::status::NodeStatus;
use stead_view::{Allocation, Capacity, HostStats, Node};

use super::{actions, megahertz, share, state_badge};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::graph::{self, Subject, Trend, Trends};
use crate::html::{
    Icon, Page, Section, Tab, Tone, card, card_with, command, copy, empty, facts, format, meter,
    notice, search_box, segments, stat,
};
use crate::link;
use crate::pages::allocations::{self, Within};
use crate::pages::cluster;
use crate::pages::jobs::placement::prose;

const UUID_LEN: usize = 36;
const NANOS_PER_SEC: i64 = 1_000_000_000;
/// Maximum number of attributes, and of metadata keys, that are shown.
const MAX_PAIRS: usize = 500;

/// Reads the node whose ID, ID prefix or name is in the first wildcard.
pub(super) async fn read(cx: &Context) -> Result<Node> {
    let mut id = cx.param(0).to_owned();
    if id.len() != UUID_LEN {
        let nodes = cx.api.call(v1::nodes()).await?;
        let mut found =
            nodes.into_iter().filter(|node| node.name == id || node.id.starts_with(&id));
        let (Some(node), None) = (found.next(), found.next()) else {
            return Err(UiError::not_found("No single node has this ID or name."));
        };
        id = node.id;
    }
    cx.api.call(v1::node(&id)).await
}

/// Returns the node, and its page without a body.
pub(super) async fn frame(cx: &Context, tab: &'static str) -> Result<(Node, Page)> {
    let node = read(cx).await?;
    let url = link::node(&node.id);
    let tabs = vec![
        Tab::new("Overview", url.clone()),
        Tab::new("Capabilities", format!("{url}/capabilities")),
        Tab::new("Attributes", format!("{url}/attributes")),
    ];
    let system = format!("{} {}", attribute(&node, "os.name"), attribute(&node, "os.version"));
    let page = Page::new(Section::NODES, &node.name)
        .badges(state_badge(
            &node.status,
            node.drain_strategy.is_some(),
            &node.scheduling_eligibility,
        ))
        .subtitle(html! {
            span { (format::capitalize(&cluster::name(system.trim()))) }
            span { (format::count(node.node_resources.cpu.total_cpu_cores, "core")) }
            span { (format::mebibytes(node.node_resources.memory.memory_mb)) " of memory" }
            span { (cluster::name(&node.datacenter)) }
        })
        .actions(actions::buttons(cx, &node).await?)
        .tabs(tabs, tab);
    Ok((node, page))
}

fn attribute<'a>(node: &'a Node, name: &str) -> &'a str {
    node.attributes.get(name).map_or("", String::as_str)
}

/// Returns the current usage of the node's host, or `None` if the node does not respond.
pub(super) async fn host_stats(cx: &Context, node: &Node) -> Option<HostStats> {
    if node.status() != NodeStatus::Ready {
        return None;
    }
    cluster::from_node(cx, v1::host_stats().given(&[("node_id", &node.id)])).await.ok()
}

pub(super) async fn overview(cx: &Context) -> Result<Page> {
    let (node, page) = frame(cx, "Overview").await?;
    let allocs = cx.api.call(v1::node_allocs(&node.id).with("own_group", "true")).await?;
    let usage = async {
        if node.status() == NodeStatus::Ready {
            graph::usage(cx, Subject::Node(&node.id)).await
        } else {
            Markup::default()
        }
    };
    let ready: Vec<&str> =
        (node.status() == NodeStatus::Ready).then_some(node.id.as_str()).into_iter().collect();
    let (host, usage, recent) =
        futures::join!(host_stats(cx, &node), Box::pin(usage), Box::pin(graph::recent(cx, &ready)));
    let shows_all = cx.query.get("allocations") == "all";
    let shown: Vec<&Allocation> =
        allocs.iter().filter(|it| shows_all || !it.has_exited()).collect();
    let table = if shown.is_empty() {
        let help = html! { p { "Apps start here while the node is ready and eligible." } };
        empty(Icon::JOBS, "Nothing runs on this node", &help)
    } else {
        allocations::table(cx, &shown, Within::Node)
    };
    let switch = segments(cx, "allocations", &[("", "Current"), ("all", "All")]);
    Ok(page.body(html! {
        (problems(cx, &node))
        (actions::drain_notice(cx, &node, &allocs))
        (resources(&node, recent.node(&node.id), host.as_ref(), &allocs))
        (usage)
        (apps(&allocs))
        details #allocations.settings-more open[shows_all] { summary { "Advanced" } (card_with("Allocations", &switch, &table)) }
        .columns { (details(&node, host.as_ref())) (events(cx, &node)) }
    }))
}

fn apps(allocs: &[Allocation]) -> Markup {
    let running = allocs.iter().filter(|it| !it.has_exited());
    let apps: BTreeSet<_> = running.map(|it| (&it.job_id, &it.namespace)).collect();
    let links = html! {
        p.inline {
            @for (id, namespace) in &apps { a.tag href=(link::job(namespace, id)) { (format::truncate(id, 40)) } }
            @if apps.is_empty() { "None" }
        }
    };
    card("Apps", &links)
}

fn problems(cx: &Context, node: &Node) -> Markup {
    let since = format::ago(node.status_updated_at.saturating_mul(NANOS_PER_SEC), cx.now);
    let offline = html! {
        p {
            "It missed its heartbeats " (since) ". Its apps start on other nodes, unless their data is on this one. "
            "Check that the host is on and reaches the servers, then read the agent's log there:"
        }
        (command("journalctl -u stead -n 50"))
    };
    let firewall = attribute(node, FIREWALL_ATTRIBUTE);
    html! {
        @if matches!(node.status(), NodeStatus::Down | NodeStatus::Disconnected) {
            (notice(Tone::of(&node.status), "The servers have lost contact with this node", &offline))
        } @else if !firewall.is_empty() {
            (notice(Tone::Warning, "A firewall on this host affects apps", &html! {
                p {
                    (prose(&format::capitalize(firewall))) ". "
                    a href=(link::with_query("/ui/doctor", &[("node", &node.id)])) { "Doctor shows the fix." }
                }
            }))
        }
    }
}

/// Returns the part of each resource that allocations have reserved, and its usage.
fn resources(
    node: &Node,
    trends: Option<&Trends>,
    host: Option<&HostStats>,
    allocs: &[Allocation],
) -> Markup {
    let capacity = Capacity::of_node(&node.node_resources, &node.reserved_resources);
    let (reserved, _) = Capacity::reserved_by(allocs);
    // The history's figures match the graphs. The host's own are for a node without a history.
    let recorded = |trend: Option<&Trend>, text: fn(f64) -> String| {
        let trend = trend?;
        Some((trend.ratio()?, format!("{} of {}", text(trend.latest?), text(trend.limit?))))
    };
    let bytes = |used: u64, total: u64| {
        (format::ratio(used, total), format!("{} of {}", format::bytes(used), format::bytes(total)))
    };
    let total_mhz = node.node_resources.cpu.cpu_shares;
    let cpu = recorded(trends.map(|it| &it.cpu), format::megahertz).or_else(|| {
        let used = host?.cpu_ticks_consumed;
        Some((
            used * share(1, total_mhz),
            format!("{} of {}", format::megahertz(used), megahertz(total_mhz)),
        ))
    });
    let memory = recorded(trends.map(|it| &it.memory), graph::bytes)
        .or_else(|| host.map(|it| bytes(it.memory.used, it.memory.total)));
    let disk = host.map(|it| &it.alloc_dir_stats).map(|it| bytes(it.used, it.used + it.available));
    let held = |part: i64, whole: i64, text: fn(i64) -> String| {
        (share(part, whole), format!("{} of {}", text(part), text(whole)))
    };
    html! {
        .stats.node-resources {
            (resource("CPU", &held(reserved.cpu_mhz, capacity.cpu_mhz, megahertz), cpu.as_ref()))
            (resource("Memory", &held(reserved.memory_mib, capacity.memory_mib, format::mebibytes), memory.as_ref()))
            (resource("Disk", &held(reserved.disk_mib, capacity.disk_mib, format::mebibytes), disk.as_ref()))
        }
    }
}

/// `reserved` and `used` are a ratio and its description.
fn resource(name: &str, reserved: &(f64, String), used: Option<&(f64, String)>) -> Markup {
    let bar = |label: &str, (ratio, text): &(f64, String)| {
        html! { .node-bar { span { (label) } span { (text) } (meter(&format!("{name}: {label}"), *ratio)) } }
    };
    let bars = html! { (bar("Reserved by apps", reserved)) @if let Some(used) = used { (bar("In use", used)) } };
    stat(&format!("{name} reserved"), &format::percent(reserved.0), &bars)
}

fn details(node: &Node, host: Option<&HostStats>) -> Markup {
    let text = |value: &str| html! { (format::truncate(value, 200)) };
    let uptime = host.map(|host| format::duration(host.uptime.saturating_mul(NANOS_PER_SEC)));
    let rows = [
        ("ID", html! { span.inline { (cluster::mono(&node.id)) (copy(&node.id)) } }),
        ("Address", cluster::mono(attribute(node, "unique.network.ip-address"))),
        ("Node pool", text(&node.node_pool)),
        ("Class", text(&node.node_class)),
        ("Processor", text(attribute(node, "cpu.modelname"))),
        ("Architecture", text(attribute(node, "cpu.arch"))),
        ("Kernel", text(attribute(node, "kernel.version"))),
        ("stead version", text(attribute(node, "stead.version"))),
        ("Uptime", text(&uptime.unwrap_or_default())),
    ];
    card("Details", &facts(&rows))
}

fn events(cx: &Context, node: &Node) -> Markup {
    let list = html! {
        ul.rows.node-events {
            @for event in node.events.iter().rev() {
                li {
                    div {
                        p { (prose(&event.message)) }
                        @for (key, value) in event.details.iter().take(8) {
                            small.muted { (cluster::name(key)) ": " (format::truncate(value, 300)) }
                        }
                    }
                    span.muted { (format::ago(event.timestamp.0, cx.now)) }
                }
            }
            @if node.events.is_empty() { li.muted { "No events." } }
        }
    };
    card("Recent events", &list)
}

pub(super) async fn attributes(cx: &Context) -> Result<Page> {
    let (node, page) = frame(cx, "Attributes").await?;
    let pairs = |title: &str, prefix: &str, values: &BTreeMap<String, String>| {
        let found: Vec<_> =
            values.iter().filter(|(key, value)| cluster::is_match(cx, [*key, *value])).collect();
        let list = html! {
            dl.rows.cluster-pairs {
                @for (key, value) in found.iter().take(MAX_PAIRS) {
                    div { dt.mono { (format::truncate(key, 200)) } dd.mono { (format::truncate(value, 1_000)) } }
                }
            }
            @if found.len() > MAX_PAIRS { p.muted { "Search to see the other " (found.len() - MAX_PAIRS) "." } }
        };
        let usage = html! { small.muted { "In a constraint: " code { "${" (prefix) ".<name>}" } } };
        html! { @if !found.is_empty() { (card_with(title, &usage, &list)) } }
    };
    let cards = html! { (pairs("Metadata", "meta", &node.meta)) (pairs("Attributes", "attr", &node.attributes)) };
    Ok(page.body(html! {
        form.toolbar data-filter { (search_box(cx, "Search attributes")) }
        @if cards.0.is_empty() { (cluster::no_match("attributes")) } @else { (cards) }
    }))
}
