//! The autoscaler's policies, with the reasons for its decisions.

use std::time::Duration;

use maud::{Markup, html};
use stead_api_client::v1;
use stead_sys::sort::Order as _;
use stead_view::{AutoscalerPolicy, format_metric};

use super::cluster;
use super::jobs::placement::prose;
use crate::context::Context;
use crate::error::Result;
use crate::html::layout::digest;
use crate::html::{
    Icon, Page, Section, Tone, badge, card_with, command, empty, facts, format, notice, paginate,
    table,
};
use crate::link;
use crate::route::{Route, page};

pub(super) const ROUTES: &[Route] = &[page!("scaling", show)];

const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
const MAX_HISTORY: usize = 10;
const MAX_SERVERS: usize = 100;
const ENABLE: &str = "autoscaler {\n  enabled = true\n}";
const EXAMPLE: &str = r#"scaling {
  min = 1
  max = 5

  policy {
    check "cpu" {
      query = "avg_cpu-allocated"

      strategy "target-value" {
        target = 70
      }
    }
  }
}"#;

async fn show(cx: &Context) -> Result<Page> {
    let mut status = cx.api.call(v1::autoscaler().namespace("*")).await?;
    status.policies.order_by_key(|policy| !policy.has_error());
    let (shown, pager) = paginate(cx, &status.policies);
    let page = Page::new(Section::SCALING, "Scaling")
        .subtitle(html! { span { "Counts and servers that follow the load" } })
        .refresh(REFRESH_INTERVAL);
    Ok(page.body(html! {
        @if !status.enabled && !status.policies.is_empty() {
            (notice(Tone::Info, "The autoscaler is disabled", &html! {
                p { "Unless nomad-autoscaler runs, add this block to the configuration of each server." }
                (command(ENABLE))
            }))
        }
        @if !status.errors.is_empty() {
            (notice(Tone::Bad, "Some policy files are not applied", &html! {
                @for error in &status.errors { p.cluster-name { (prose(error)) } }
            }))
        }
        @if status.policies.is_empty() {
            (empty(Icon::SCALE, "No scaling policies", &html! {
                p.muted { "With this block in a group, the autoscaler adjusts its count to the CPU usage." }
                (command(EXAMPLE))
            }))
        } @else {
            @for policy in shown { (policy_card(policy, cx.now)) }
            (pager)
        }
    }))
}

fn sentence(text: &str) -> Markup {
    prose(&format::capitalize(text))
}

fn status_badge(policy: &AutoscalerPolicy) -> Markup {
    let tone = match policy.status.as_str() {
        _ if policy.has_error() => Tone::Bad,
        AutoscalerPolicy::STEADY => Tone::Good,
        AutoscalerPolicy::INACTIVE => Tone::Neutral,
        _ => Tone::Info,
    };
    badge(tone, &format::capitalize(&policy.status))
}

fn policy_card(policy: &AutoscalerPolicy, now: i64) -> Markup {
    // `facts` omits an empty value.
    let job = html! {
        @if !policy.job_id.is_empty() {
            a href=(link::job(&policy.namespace, &policy.job_id)) { (cluster::name(&policy.job_id)) }
        }
    };
    let count = html! {
        @if let Some(count) = policy.count { (count) ", within " } @else { "From " }
        (policy.min) " to " (policy.max)
    };
    let mut rows = vec![
        ("Decision", sentence(&policy.explanation)),
        ("Job", job),
        ("Group", html! { (cluster::name(&policy.group)) }),
        ("Count", count),
        ("Evaluated", format::ago(policy.evaluated_at.0, now)),
    ];
    if !policy.cooldown_until.is_never() {
        rows.push(("Cooldown ends", format::ago(policy.cooldown_until.0, now)));
    }
    if !policy.file.is_empty() {
        rows.push(("File", cluster::mono(&policy.file)));
    }
    rows.extend(policy.warnings.iter().map(|warning| ("Warning", prose(warning))));
    let name = match policy.namespace.as_str() {
        "" | "default" => cluster::name(&policy.name),
        namespace => format!("{} in {}", cluster::name(&policy.name), cluster::name(namespace)),
    };
    let body = html! {
        .cluster-name { (facts(&rows)) }
        (checks(policy, &name)) (servers(policy, &name)) (history(policy, &name, now))
    };
    let id = digest(&format!("{}/{}/{}", policy.file, policy.namespace, policy.name));
    html! { div id={ "policy-" (id) } { (card_with(&name, &status_badge(policy), &body)) } }
}

fn checks(policy: &AutoscalerPolicy, name: &str) -> Markup {
    let head = html! { th { "Check" } th.optional { "Value" } th { "Proposed count" } };
    let rows = html! {
        @for check in &policy.checks {
            tr {
                td.cluster-name {
                    (cluster::name(&check.name))
                    @if check.is_deciding { " " (badge(Tone::Info, "Deciding")) }
                    small.mono { (format::truncate(&check.query, 300)) }
                }
                td.optional { @if let Some(value) = check.value { (format_metric(value)) } @else { (format::none()) } }
                td.cluster-name {
                    @if let Some(count) = check.count { (count) } @else { (format::none()) }
                    small { (sentence(&check.explanation)) }
                }
            }
        }
    };
    html! { @if !policy.checks.is_empty() { (table(&format!("Checks of {name}"), &head, &rows)) } }
}

fn servers(policy: &AutoscalerPolicy, name: &str) -> Markup {
    let head = html! { th { "Server" } th { "Status" } };
    let rows = html! {
        @for server in policy.servers.iter().take(MAX_SERVERS) {
            tr {
                td.cluster-name {
                    @if server.node_id.is_empty() { (cluster::name(&server.name)) } @else {
                        a href=(link::node(&server.node_id)) { (cluster::name(&server.name)) }
                    }
                }
                td.cluster-name { (format::capitalize(&server.status)) small { (sentence(&server.explanation)) } }
            }
        }
    };
    html! { @if !policy.servers.is_empty() { (table(&format!("Servers of {name}"), &head, &rows)) } }
}

fn history(policy: &AutoscalerPolicy, name: &str, now: i64) -> Markup {
    let head = html! { th { "Change" } th { "Reason" } th.optional { "Time" } };
    let rows = html! {
        @for event in policy.history.iter().take(MAX_HISTORY) {
            tr {
                td.nowrap { (event.from) " to " (event.to) @if !event.error.is_empty() { " " (badge(Tone::Bad, "Failed")) } }
                td.cluster-name { (sentence(&event.reason)) @if !event.error.is_empty() { small { (sentence(&event.error)) } } }
                td.optional { (format::ago(event.time.0, now)) }
            }
        }
    };
    html! { @if !policy.history.is_empty() { (table(&format!("Changes of {name}"), &head, &rows)) } }
}
