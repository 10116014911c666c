//! The standby copies of a job or a project, and the button that fails over to one.

use maud::{Markup, html};
use stead_api_client::v1;
use stead_model::acl::Permission;
use stead_view::{Failover, FailoverRequest, Move, Standby};

use super::backups::sentence;
use super::cluster;
use super::jobs::problem::Problem;
use super::jobs::target;
use crate::context::Context;
use crate::error::Result;
use crate::html::{Action, Tone, badge, facts, format, notice};
use crate::link;
use crate::response::Outcome;
use crate::route::{Route, action};

pub(super) const ROUTES: &[Route] = &[action!("jobs/*/failover", fail_over)];

pub(super) const TITLE: &str = "Standby copy";

/// Returns the copies of the requested job.
pub(super) async fn read(cx: &Context) -> Result<Vec<Standby>> {
    let (namespace, job) = target(cx);
    cx.api.unwatched().call(v1::standbys().given(&[("namespace", namespace), ("job", job)])).await
}

/// Returns nothing for a job without a copy.
pub(super) async fn card(cx: &Context) -> Markup {
    let copies = read(cx).await.unwrap_or_default();
    if copies.is_empty() {
        return Markup::default();
    }
    let body = details(cx, &copies).await;
    html! { #standby { (crate::html::card(TITLE, &body)) } }
}

pub(super) async fn details(cx: &Context, copies: &[Standby]) -> Markup {
    let (namespace, job) = target(cx);
    let all = cx.api.unwatched().call(v1::failovers()).await.unwrap_or_default();
    let last =
        all.iter().rfind(|it| it.namespace == namespace && it.jobs.iter().any(|id| id == job));
    html! {
        .stack {
            @for copy in copies { (one(cx, copy)) }
            @if let Some(last) = last { (last_failover(last, cx.now)) }
        }
    }
}

fn tone(copy: &Standby) -> Tone {
    match copy.status.as_str() {
        Standby::CURRENT => Tone::Good,
        Standby::SOURCE_LOST => Tone::Bad,
        _ if copy.has_problem() => Tone::Warning,
        _ => Tone::Info,
    }
}

fn duration(millis: u64) -> String {
    let seconds = u32::try_from(millis.div_ceil(1000)).unwrap_or(u32::MAX);
    stead_model::duration::format(stead_model::Nanos::from_secs(seconds.into()))
}

fn one(cx: &Context, copy: &Standby) -> Markup {
    let rows = [
        ("Status", badge(tone(copy), &format::capitalize(&copy.status.replace('-', " ")))),
        ("Age", html! { (copy.age().unwrap_or_else(|| "No copy yet".to_owned())) }),
        ("Source", html! { (cluster::name(&copy.source)) }),
        ("Standby", html! { (cluster::name(&copy.node)) }),
        ("Interval", html! { (duration(copy.interval_millis)) }),
        ("Failover", html! { (if copy.is_automatic { "Automatic" } else { "Manual" }) }),
        (
            "Apps",
            html! { @if copy.jobs.len() > 1 { (format::truncate(&copy.jobs.join(", "), 200)) } },
        ),
    ];
    let is_usable =
        [Standby::CURRENT, Standby::STALE, Standby::SOURCE_LOST].contains(&&*copy.status);
    html! {
        (facts(&rows))
        @if !copy.error.is_empty() { p { (sentence(&copy.error)) } }
        @for text in &copy.warnings { p.muted { (sentence(text)) } }
        @if let Some(age) = copy.age().filter(|_| is_usable) { .buttons { (button(cx, copy, &age)) } }
    }
}

/// A loss is accepted only if the confirmation has named it.
fn button(cx: &Context, copy: &Standby, age: &str) -> Action {
    let (source, node) = (cluster::name(&copy.source), cluster::name(&copy.node));
    let title = format!("Fail over to {node}?");
    let action =
        Action::new("Fail over", format!("{}/failover", link::job(&copy.namespace, &copy.job)))
            .field("from", &copy.source)
            .small()
            .allowed(cx.allows(Permission::Management));
    if copy.status != Standby::SOURCE_LOST {
        let text = format!(
            "The app stops on {source}, its last changes are copied, and it starts on {node}."
        );
        return action.confirm(title, text);
    }
    let fencing = if copy.is_automatic {
        ""
    } else {
        " Make sure that it is off: if it is only disconnected, the app still runs there."
    };
    let text = format!(
        "The copy is {age} old, and later writes are lost. Node {source} does not respond.{fencing}"
    );
    action.field("accept_loss", true).destructive(title, text)
}

fn last_failover(failover: &Failover, now: i64) -> Markup {
    let tone = match failover.status.as_str() {
        Move::SUCCEEDED | Move::CANCELLED => Tone::Neutral,
        Move::RUNNING => Tone::Info,
        _ => Tone::Warning,
    };
    let has_switched = [Move::SUCCEEDED, Move::UNHEALTHY].contains(&&*failover.status);
    let texts = [&failover.phase, &failover.error].into_iter().chain(&failover.warnings);
    let body = html! {
        p {
            "From " (cluster::name(&failover.from)) " to " (cluster::name(&failover.to)) ", "
            (format::ago(failover.started.saturating_mul(1_000_000_000), now)) "."
            @if has_switched && failover.lost_millis > 0 {
                (if failover.estimated { " About " } else { " Up to " }) (duration(failover.lost_millis)) " of writes were lost."
            }
        }
        @for text in texts.filter(|text| !text.is_empty()) { p { (sentence(text)) } }
    };
    notice(tone, &format!("Last failover: {}", failover.status), &body)
}

async fn fail_over(cx: &Context) -> Result<Outcome> {
    let (namespace, job) = target(cx);
    let request = FailoverRequest {
        namespace: namespace.to_owned(),
        job: job.to_owned(),
        from: cx.form.required("from")?.to_owned(),
        accept_loss: cx.form.flag("accept_loss"),
        ..FailoverRequest::default()
    };
    let started = cx.api.call(v1::fail_over().body(&request)).await?;
    Ok(Outcome::done(format!("Started the failover to {}.", cluster::name(&started.to))))
}

/// Returns the problems for the overview, each with its element ID and its subject.
pub(super) async fn failures(cx: &Context) -> Vec<(String, Markup, Problem)> {
    let copies = cluster::from_node(cx, v1::standbys().namespace("*")).await.unwrap_or_default();
    let problem = |copy: &Standby| {
        let url = link::job(&copy.namespace, &copy.job);
        let subject = html! { "The standby copy of " a href=(url) { (cluster::name(&copy.job)) } };
        let text = format::capitalize(&copy.summary());
        let problem = Problem::new(tone(copy), "Standby", "needs attention", text);
        let open = super::jobs::problem::Remedy::link(crate::html::Icon::JOBS, "Open", url);
        (format!("problem-standby-{}", copy.id), subject, problem.remedy(open))
    };
    copies.iter().filter(|copy| copy.has_problem()).map(problem).collect()
}
