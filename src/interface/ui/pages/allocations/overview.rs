//! The main page of an allocation.

use std::time::Duration;

use maud::{Markup, html};
use serde_json::Value;
use stead_api_client::{Route, v1};
use stead_sys::sort::Order as _;
use stead_view::status::CheckStatus;
use stead_view::{Allocation, CheckResults};

use super::addresses::{self, Addresses};
use super::{events, frame, from_node, problem, tasks, volumes};
use crate::context::Context;
use crate::error::Result;
use crate::graph::{self, Subject};
use crate::html::{Page, Tone, badge, card, copy, facts, format};
use crate::{api, link};

const NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// Usage and checks have no blocking queries.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
const MAX_CHECKS: usize = 50;
const MAX_CHECK_OUTPUT_CHARS: usize = 600;

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let json = frame::read(cx).await?;
    let job = decode_job(&json["Job"]);
    let network = api::decode::<v1::AllocNetwork>(json.clone())?.network_status;
    let own_address = network.map(|it| it.address).unwrap_or_default();
    let alloc: Allocation = api::decode(json)?;
    let group = job.as_ref().and_then(|job| job.group(&alloc.task_group));
    let (stats, checks, problem, usage) = tokio::join!(
        measure(cx, &alloc, v1::alloc_stats),
        measure(cx, &alloc, v1::alloc_checks),
        problem::notice(cx, &alloc, group),
        graph::usage(cx, Subject::Alloc(&alloc)),
    );
    let ports = Addresses::load(cx, std::slice::from_ref(&alloc)).await.of_group(&alloc, group);
    let may_control = cx.api.may(v1::restart_alloc(&alloc.id)).await;
    let body = html! {
        (problem)
        #alloc-main.split {
            .stack {
                (tasks::list(cx, &alloc, group, &stats, may_control))
                (check_list(cx, &checks))
                (events::timeline(cx, &alloc))
            }
            .stack {
                @if !ports.is_empty() { (card("Ports", &addresses::list(&ports))) }
                @if let Some(group) = group { (volumes::list(&alloc, group)) }
                (details(cx, &alloc, &own_address))
            }
        }
        (usage)
    };
    let page = frame::header(cx, &alloc, "Overview").await.body(body);
    Ok(if alloc.is_running() { page.refresh(REFRESH_INTERVAL) } else { page })
}

fn decode_job(json: &Value) -> Option<stead_model::Job> {
    // The priority is not shown.
    Some(stead_api::job::Job::decode(json.clone()).ok()?.0.canonical(50))
}

/// Reads a resource of a running allocation from its node. Returns the default on any failure.
async fn measure<T>(cx: &Context, alloc: &Allocation, route: Route<T>) -> T
where
    T: serde::de::DeserializeOwned + Default,
{
    if !alloc.is_running() {
        return T::default();
    }
    from_node(NODE_TIMEOUT, cx.api.unwatched().call(route(&alloc.id))).await.unwrap_or_default()
}

fn check_list(cx: &Context, checks: &CheckResults) -> Markup {
    if checks.is_empty() {
        return Markup::default();
    }
    let mut checks: Vec<_> = checks.values().collect();
    checks.order_by_key(|&check| {
        (check.status() != CheckStatus::Failure, &check.service, &check.check)
    });
    let rows = html! {
        ul.rows {
            @for check in checks.into_iter().take(MAX_CHECKS) {
                @let (tone, label) = match check.status() {
                    CheckStatus::Success => (Tone::Good, "Passing"),
                    CheckStatus::Failure => (Tone::Bad, "Failing"),
                    _ => (Tone::Info, "Pending"),
                };
                // An unnamed check has a generated name, which only repeats the service's.
                @let is_named = !check.check.starts_with("service: ");
                li.alloc-check id={ "check-" (check.id) } {
                    .alloc-line {
                        strong { (format::truncate(if is_named { &check.check } else { &check.service }, 80)) }
                        (badge(tone, label))
                        small.muted.end {
                            @if is_named { "Service " (format::truncate(&check.service, 80)) " · " }
                            (format::ago(check.timestamp.saturating_mul(1_000_000_000), cx.now))
                        }
                    }
                    @if !check.output.trim().is_empty() {
                        p.mono.prewrap.muted { (format::truncate(check.output.trim(), MAX_CHECK_OUTPUT_CHARS)) }
                    }
                }
            }
        }
    };
    card("Health checks", &rows)
}

fn details(cx: &Context, alloc: &Allocation, own_address: &str) -> Markup {
    let related = |section: &str, id: &str| {
        html! {
            @if !id.is_empty() {
                a.mono href={ "/ui/" (section) "/" (link::escape(id)) } { (format::short_id(id)) }
            }
        }
    };
    let health = match alloc.deployment_status.healthy {
        _ if alloc.deployment_id.is_empty() => "",
        Some(true) => " · healthy",
        Some(false) => " · unhealthy",
        None => "",
    };
    let rows = [
        (
            "ID",
            html! { span.inline { span.mono { (format::short_id(&alloc.id)) } (copy(&alloc.id)) } },
        ),
        ("Group", html! { (format::truncate(&alloc.task_group, 120)) }),
        ("Namespace", html! { @if alloc.namespace != "default" { (alloc.namespace) } }),
        (
            "Own address",
            html! { @if alloc.is_active() && !own_address.is_empty() { span.mono { (own_address) } } },
        ),
        ("Deployment", html! { (related("deployments", &alloc.deployment_id)) (health) }),
        ("Evaluation", related("evaluations", &alloc.eval_id)),
        ("Replaces", related("allocations", &alloc.previous_allocation)),
        ("Replaced by", related("allocations", &alloc.next_allocation)),
        ("Changed", format::ago(alloc.modify_time, cx.now)),
    ];
    card("Details", &facts(&rows))
}
