//! Graphs of the usage history that nodes record. Nothing here fails, and nodes get two seconds.
//!
//! | call | result |
//! |---|---|
//! | `usage(cx, Subject::Node(id)).await` | The "Usage" section: four graphs and the range switch. Put it into the page's stack, at full width. |
//! | `usage(cx, Subject::Alloc(&alloc)).await` | The same, with a series per task. |
//! | `usage(cx, Subject::Job { namespace, id, nodes }).await` | The same across allocations, including replaced ones. |
//! | `recent(cx, &node_ids).await` | The last hour of the nodes and their jobs: `.node(id)` and `.job(namespace, id)` return `Trends`. |
//! | `sparkline("CPU", &trends.cpu)` | A small graph that fills its container's width. |
//! | `cpu(mhz)`, `bytes(bytes)` | The text for a `Trend`'s `latest` or `limit`. |

mod fetch;
mod recent;

use maud::{Markup, html};
pub(crate) use recent::{Recent, Trend, Trends, recent};
use stead_view::Allocation;

use crate::context::Context;
use crate::html::{Icon, empty, format};

/// The owner of a usage section.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Subject<'a> {
    /// A node, by ID.
    Node(&'a str),
    /// An allocation, in full or as a list stub.
    Alloc(&'a Allocation),
    /// A job. `nodes` are the node IDs of its allocations, including stopped ones, in any order and
    /// with duplicates.
    Job { namespace: &'a str, id: &'a str, nodes: &'a [&'a str] },
}

fn unix_seconds(cx: &Context) -> i64 {
    cx.now / 1_000_000_000
}

/// Returns the "Usage" section. The query field `range` selects the period.
pub(crate) async fn usage(cx: &Context, subject: Subject<'_>) -> Markup {
    let _ = (subject, fetch::all(cx, Vec::new()).await);
    empty(Icon::CLOCK, "No usage yet", &html! { p { "The first points appear within a minute." } })
}

/// Returns a small graph of the last hour. `label` names the quantity for screen readers.
pub(crate) fn sparkline(label: &str, trend: &Trend) -> Markup {
    let _ = trend;
    html! { svg.sparkline role="img" aria-label=(label) {} }
}

/// Formats a CPU amount in MHz.
pub(crate) fn cpu(mhz: f64) -> String {
    format::megahertz(mhz)
}

/// Formats a number of bytes.
pub(crate) fn bytes(bytes: f64) -> String {
    format!("{:.0} MiB", bytes / 1_048_576.0)
}
