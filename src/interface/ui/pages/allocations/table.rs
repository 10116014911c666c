//! The table of allocations on the pages of jobs, deployments and nodes.

use std::borrow::Borrow;
use std::cmp::Reverse;

use maud::{Markup, html};
use stead_sys::sort::Order as _;
use stead_view::Allocation;

use super::health;
use crate::context::Context;
use crate::html::{self, Icon, format, paginate};
use crate::link;

/// The object whose allocations are listed. Its column is left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Within {
    Job,
    Node,
}

/// Returns a paginated table of list stubs or full allocations, with the active ones first. It can
/// be the body of a card. The caller shows the empty state.
pub(crate) fn table<A: Borrow<Allocation>>(cx: &Context, allocs: &[A], within: Within) -> Markup {
    let mut allocs: Vec<&Allocation> = allocs.iter().map(Borrow::borrow).collect();
    allocs.order_by_key(|&alloc| {
        // A shorter name sorts first, so that `[2]` precedes `[10]`.
        let name = (&alloc.job_id, &alloc.task_group, alloc.name.len(), &alloc.name);
        (!alloc.is_active(), alloc.is_active().then_some(name), Reverse(alloc.create_index))
    });
    let (shown, pager) = paginate(cx, &allocs);
    let head = html! {
        th { "Allocation" }
        th { "Status" }
        th.optional { @if within == Within::Job { "Node" } @else { "Job" } }
        th.number.optional { "Version" }
        th.number.optional { "Restarts" }
        th.optional { "Created" }
        th.end { span.visually-hidden { "Links" } }
    };
    let rows = html! { @for alloc in shown { (row(cx, alloc, within)) } };
    html! { (html::table("Allocations", &head, &rows)) (pager) }
}

fn row(cx: &Context, alloc: &Allocation, within: Within) -> Markup {
    let (url, short_id) = (link::alloc(&alloc.id), format::short_id(&alloc.id));
    let restarts: u64 = alloc.task_states.values().map(|task| task.restarts).sum();
    let shortcut = |icon: Icon, label: &str, tab: &str| {
        html! {
            a.button.quiet.small href={ (url) "/" (tab) } title=(label)
                aria-label={ (label) " of " (short_id) } { (icon) }
        }
    };
    html! {
        tr id={ "alloc-" (alloc.id) } {
            td.alloc-name {
                a.row-link href=(url) { (format::truncate(name(alloc, within), 80)) }
                small.mono { (short_id) }
            }
            td {
                span.inline { (health::badges(alloc)) }
                @if let Some(cause) = health::cause(alloc) {
                    small.alloc-cause {
                        @if alloc.task_states.len() > 1 { (format::truncate(cause.task, 40)) ": " }
                        (format::truncate(&cause.text(), 160))
                    }
                }
            }
            td.optional.alloc-name {
                @if within == Within::Job {
                    a href=(link::node(&alloc.node_id)) { (format::truncate(&alloc.node_name, 60)) }
                } @else {
                    a href=(link::job(&alloc.namespace, &alloc.job_id)) { (format::truncate(&alloc.job_id, 60)) }
                }
            }
            td.number.optional { (alloc.version()) }
            td.number.optional.muted[restarts == 0] { (restarts) }
            td.optional.muted { (format::ago(alloc.create_time, cx.now)) }
            td.end {
                .buttons {
                    @if alloc.is_running() { (shortcut(Icon::TERMINAL, "Terminal", "terminal")) }
                    (shortcut(Icon::LOGS, "Logs", "logs"))
                }
            }
        }
    }
}

/// Returns `group[index]`, after the job's name if the page does not show that.
fn name(alloc: &Allocation, within: Within) -> &str {
    match within {
        Within::Job => alloc.instance(),
        Within::Node => &alloc.name,
    }
}
