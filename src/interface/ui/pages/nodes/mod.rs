//! Nodes: the list, a node's page with its tabs, draining, and the steps to add a node.

mod actions;
mod capabilities;
mod detail;
pub(super) mod join;
mod list;

use maud::Markup;

use crate::html::{Tone, badge, format, status};
use crate::link;
use crate::route::{Route, action, page, redirect};

pub(super) const ROUTES: &[Route] = &[
    page!("nodes", list::page),
    page!("nodes/add", join::page),
    action!("nodes/listen", join::listen),
    action!("nodes/join-token", join::create_token),
    page!("nodes/*", detail::overview),
    page!("nodes/*/capabilities", capabilities::page),
    page!("nodes/*/attributes", detail::attributes),
    action!("nodes/*/drain", actions::drain),
    action!("nodes/*/cancel-drain", actions::cancel_drain),
    action!("nodes/*/eligibility", actions::eligibility),
    action!("nodes/*/purge", actions::purge),
    // Nomad's paths.
    redirect!("clients", |_| "/ui/nodes".to_owned()),
    redirect!("clients/*", |cx| link::node(cx.param(0))),
    redirect!("clients/*/**", |cx| link::node(cx.param(0))),
    redirect!("topology", |_| "/ui/nodes".to_owned()),
];

/// Returns the badge of the most important of a node's status, drain and eligibility.
fn state_badge(node_status: &str, is_draining: bool, eligibility: &str) -> Markup {
    match node_status {
        "ready" if is_draining => badge(Tone::Info, "Draining"),
        "ready" if eligibility == "ineligible" => status(eligibility),
        other => status(other),
    }
}

/// Returns `part / whole` of two amounts of a resource.
fn share(part: i64, whole: i64) -> f64 {
    format::ratio(part.max(0).unsigned_abs(), whole.max(0).unsigned_abs())
}

fn megahertz(mhz: i64) -> String {
    format::megahertz(f64::from(i32::try_from(mhz).unwrap_or(i32::MAX)))
}
