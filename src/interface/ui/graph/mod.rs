//! Graphs of the usage history that nodes record. Nothing here fails, and nodes get two seconds.
//!
//! | call | result |
//! |---|---|
//! | `usage(cx, Subject::Node(id)).await` | The "Usage" section: four graphs and the range switch. |
//! | `usage(cx, Subject::Alloc(&alloc)).await` | The same, with a series per task. |
//! | `usage(cx, Subject::Job { namespace, id, nodes, is_app }).await` | The same across allocations, including replaced ones. |
//! | `recent(cx, &node_ids).await` | The last hour of the nodes and their jobs: `.node(id)` and `.job(namespace, id)` return `Trends`. |
//! | `sparkline("CPU", &trends.cpu)` | A small graph that fills its container's width. |
//! | `cpu(mhz)`, `bytes(bytes)` | The text for a `Trend`'s `latest` or `limit`. |

mod card;
mod chart;
mod fetch;
mod path;
mod recent;
mod scale;

use std::collections::BTreeSet;

use chart::Charts;
use fetch::Missing;
use maud::{Markup, html};
pub(crate) use recent::{Recent, Trend, Trends, recent};
use scale::Unit;
use stead_api_client::{Call, v1};
use stead_view::Allocation;
use stead_view::status::ClientStatus;

use crate::context::Context;
use crate::html::{Icon, empty, format, segments};

const NANOS_PER_SEC: i64 = 1_000_000_000;
/// Query field that selects one of [`RANGES`].
const RANGE_PARAM: &str = "range";

/// A period that the user can select.
struct Range {
    /// Value in the page's query and in the API's. Both default to one hour.
    value: &'static str,
    label: &'static str,
    words: &'static str,
}

const RANGES: [Range; 3] = [
    Range { value: "", label: "1 h", words: "the last hour" },
    Range { value: "6h", label: "6 h", words: "the last 6 hours" },
    Range { value: "24h", label: "24 h", words: "the last 24 hours" },
];

/// The owner of a usage section.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Subject<'a> {
    /// A node, by ID.
    Node(&'a str),
    /// An allocation, in full or as a list stub.
    Alloc(&'a Allocation),
    /// A job. `nodes` are the node IDs of its allocations, including stopped ones, in any order and
    /// with duplicates. An app has only the graphs of CPU and memory.
    Job { namespace: &'a str, id: &'a str, nodes: &'a [&'a str], is_app: bool },
}

impl Subject<'_> {
    /// Returns the API path for each node.
    fn calls(self) -> Vec<Call<stead_view::UsageHistory>> {
        match self {
            Self::Node(id) => vec![v1::node_history().given(&[("node_id", id)])],
            Self::Alloc(alloc) => vec![v1::alloc_history(&alloc.id)],
            Self::Job { namespace, id, nodes, .. } => {
                let call = v1::job_history(id).namespace(namespace);
                let nodes: BTreeSet<_> = nodes.iter().filter(|node| !node.is_empty()).collect();
                nodes.into_iter().map(|node| call.clone().with("node_id", node)).collect()
            }
        }
    }
}

fn unix_seconds(cx: &Context) -> i64 {
    cx.now / NANOS_PER_SEC
}

/// Returns the "Usage" section. The query field `range` selects the period.
pub(crate) async fn usage(cx: &Context, subject: Subject<'_>) -> Markup {
    let range = RANGES.iter().find(|range| range.value == cx.query.get(RANGE_PARAM));
    let range = range.unwrap_or(&RANGES[0]);
    // With one end for all nodes, their steps line up even if their clocks differ.
    let end = unix_seconds(cx).to_string();
    let window = [(RANGE_PARAM, range.value), ("end", end.as_str())];
    let calls = subject.calls().into_iter().map(|call| call.given(&window)).collect();
    let responses = fetch::all(cx, calls).await;
    let nodes = responses.len();
    let missing: Vec<Missing> =
        responses.iter().filter_map(|one| one.as_ref().err().copied()).collect();
    let histories: Vec<_> = responses.into_iter().flatten().collect();
    let charts = Charts::new(&histories, matches!(subject, Subject::Node(_)));
    // A longer range is the user's choice, and is shown in full.
    let charts = if range.value.is_empty() { charts.map(Charts::zoomed) } else { charts };
    let charts = match (charts, subject) {
        (Some(charts), Subject::Job { nodes, is_app: true, .. }) => {
            Some(charts.for_app(core_mhz(cx, nodes).await))
        }
        (charts, _) => charts,
    };
    let reason = missing.iter().min().copied();
    html! {
        section.stack #usage aria-labelledby="usage-title" {
            .section-title {
                h2 #usage-title { "Usage" }
                @if !histories.is_empty() {
                    (segments(cx, RANGE_PARAM, &RANGES.map(|range| (range.value, range.label))))
                }
            }
            @match (&charts, reason) {
                (Some(charts), _) => {
                    (card::cards(charts, range))
                    @if !missing.is_empty() {
                        p.muted { "The graphs are incomplete: " (missing.len()) " of " (format::count(nodes, "node")) " returned no history." }
                    }
                }
                (None, Some(reason)) => { .card { (unavailable(reason)) } }
                (None, None) => { .card { (no_points(subject, range)) } }
            }
        }
    }
}

/// Returns the speed of one core of the first node, if the caller may read that node.
pub(crate) async fn core_mhz(cx: &Context, nodes: &[&str]) -> Option<f64> {
    let node = cx.api.unwatched().call(v1::node(nodes.first()?)).await.ok()?;
    let number = |name: &str| node.attributes.get(name)?.parse::<f64>().ok();
    Some(number("cpu.totalcompute")? / number("cpu.numcores")?).filter(|it| it.is_normal())
}

fn no_points(subject: Subject<'_>, range: &Range) -> Markup {
    let is_expected = match subject {
        Subject::Node(_) => true,
        Subject::Alloc(alloc) => {
            matches!(alloc.client_status(), ClientStatus::Running | ClientStatus::Pending)
        }
        Subject::Job { .. } => false,
    };
    if is_expected {
        let text = html! { p { "The first points appear within half a minute of the start." } };
        return empty(Icon::CLOCK, "No usage yet", &text);
    }
    let text = "The first points appear within half a minute of the start. A program that runs \
                for only a few seconds may leave none.";
    empty(Icon::CLOCK, &format!("No usage in {}", range.words), &html! { p { (text) } })
}

fn unavailable(reason: Missing) -> Markup {
    let (icon, title, text) = match reason {
        Missing::Denied => {
            (Icon::LOCK, "Your role cannot read this usage", html! { "It needs the role Viewer." })
        }
        Missing::Disabled => (
            Icon::INFO,
            "Usage history is turned off",
            html! { "To record it, remove " code { "client.usage_history.enabled" } " from the node's configuration and restart its agent." },
        ),
        Missing::Unsupported => (
            Icon::INFO,
            "The node's agent is too old for graphs",
            html! { "Upgrade it to record usage. Its apps keep running during the upgrade." },
        ),
        Missing::Unreachable => (
            Icon::ALERT,
            "The node did not respond",
            html! { "The history is stored on the node. The graphs return when the node does." },
        ),
    };
    empty(icon, title, &html! { p { (text) } })
}

/// Returns a small graph of the last hour. `label` names the quantity for screen readers.
pub(crate) fn sparkline(label: &str, trend: &Trend) -> Markup {
    // The last step has usually just begun, and has no sample yet.
    let points = trend.points.strip_suffix(&[None]).unwrap_or(&trend.points);
    let points = &points[chart::empty_start(points)..];
    let peak = chart::highest(points.iter().copied()).unwrap_or(0.0);
    // A share of the limit keeps the noise of an idle task flat.
    let top = (peak * 1.2).max(trend.limit.unwrap_or(0.0) * 0.05).max(1.0);
    let shape = path::Shape::new(points, top);
    html! {
        svg.sparkline viewBox=(path::view_box(points.len())) preserveAspectRatio="none" role="img"
            aria-label={ (label) " in the last hour" } {
            path.graph-grid d={ "M0 " (path::y(0.0, top)) "h" (path::width(points.len())) } {}
            path.graph-area d=(shape.area) {}
            path.graph-line d=(shape.line) {}
        }
    }
}

/// Formats a CPU amount in MHz.
pub(crate) fn cpu(mhz: f64) -> String {
    Unit::Megahertz.format(mhz)
}

/// Formats a fraction as a percentage.
pub(crate) fn percent(fraction: f64) -> String {
    Unit::Percent.format(100.0 * fraction)
}

/// Formats a number of bytes.
pub(crate) fn bytes(bytes: f64) -> String {
    Unit::Bytes.format(bytes)
}
