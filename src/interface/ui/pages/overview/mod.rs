//! The overview: whether anything is wrong and what to do, then the cluster's usage and its apps.

mod apps;
mod cluster;

use std::cmp::Reverse;
use std::time::Duration;

use maud::{Markup, html};
use stead_sys::sort::Order as _;
use stead_view::{AlertEntry, IngressRoute, IngressStatus};

use self::cluster::Cluster;
use super::alerts::place;
use super::jobs::problem::{self, Problem};
use super::jobs::report::{self, Assessed};
use super::project::add;
use crate::context::Context;
use crate::error::Result;
use crate::html::{Icon, Page, Section, Tone, empty, format};
use crate::route::{Route, page};

pub(super) const ROUTES: &[Route] = &[page!("", overview)];

const MAX_PROBLEMS: usize = 8;
/// Interval at which usage figures and countdowns are rendered again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// The most urgent problem of a job, or a problem of the cluster, such as a node or a backup.
#[derive(Debug)]
struct Item<'a> {
    id: String,
    subject: Markup,
    problem: &'a Problem,
}

async fn overview(cx: &Context) -> Result<Page> {
    let jobs = match report::all(cx).await {
        Err(error) if error.is_denied() => None,
        jobs => Some(jobs?),
    };
    let all = jobs.as_deref().unwrap_or_default();
    let cluster = Cluster::read(cx, all).await?;
    let routes = super::ingress::routes(cx, "*", "").await;
    let of_cluster = problems(cx, &cluster, &routes, all).await;
    let mut items: Vec<Item<'_>> = Vec::new();
    for (id, subject, problem) in &of_cluster {
        items.push(Item { id: id.clone(), subject: subject.clone(), problem });
    }
    for one in all {
        if let Some(problem) = one.health.problems.first() {
            items.push(Item { id: one.element_id("problem"), subject: one.name(""), problem });
        }
    }
    // The cluster's problems come first, because they cause those of jobs.
    let (ahead, behind) = items.split_at_mut(of_cluster.len());
    for part in [ahead, behind] {
        part.order_by_key(|item| Reverse(item.problem.tone));
    }
    let is_known = jobs.as_ref().is_some_and(|jobs| jobs.iter().all(|one| !one.is_partial));
    let has_verdict = !items.is_empty() || (is_known && !all.is_empty());
    let verdict = if has_verdict { verdict(cx, items, all).await } else { Markup::default() };
    let cards = apps::cards(cx, all, &routes, &cluster.recent).await;
    let checklist = super::checklist::card(cx, !all.is_empty()).await;
    let page = Page::new(Section::OVERVIEW, "Overview").refresh(REFRESH_INTERVAL);
    let page = if all.is_empty() { page } else { page.actions(add::button(cx)) };
    Ok(page.body(html! {
        (verdict)
        (report::partial_notice(all))
        @if jobs.as_ref().is_some_and(Vec::is_empty) { (add::first_app(cx)) }
        (checklist)
        (cluster.figures())
        @if jobs.is_none() {
            (empty(Icon::LOCK, "You may not see the apps", &html! {
                p { "Ask an Admin for the role Viewer." }
            }))
        }
        (cards)
        (apps::scheduled(cx, all))
    }))
}

/// Returns the problems that belong to no single job, and the alerts that repeat no problem.
async fn problems(
    cx: &Context,
    cluster: &Cluster,
    routes: &IngressStatus,
    jobs: &[Assessed],
) -> Vec<(String, Markup, Problem)> {
    let (backups, copies) =
        tokio::join!(super::backups::failures(cx), super::standby::failures(cx));
    let (has_backups, has_copies) = (!backups.is_empty(), !copies.is_empty());
    let is_shown = |alert: &AlertEntry| match alert.subject.split_once(' ').unwrap_or_default() {
        ("job", _) => jobs.iter().filter(|one| !one.health.problems.is_empty()).any(|one| {
            place::job(&alert.subject) == Some((one.job.namespace.as_str(), one.job.id.as_str()))
        }),
        ("certificate", name) => {
            let mut failed = routes.routes.iter().filter(|it| it.status == IngressRoute::FAILED);
            failed.any(|route| route.rule.split('`').any(|host| host == name))
        }
        ("standby", _) => has_copies,
        _ if alert.subject.starts_with("backup") => has_backups,
        _ => cluster.reports(&alert.subject),
    };
    let alerts = super::alerts::failures(cx, is_shown).await;
    [cluster.problems(), super::ingress::failures(routes), backups, copies, alerts]
        .into_iter()
        .flatten()
        .collect()
}

async fn verdict(cx: &Context, items: Vec<Item<'_>>, jobs: &[Assessed]) -> Markup {
    let total = items.len();
    let tone = items.iter().map(|item| item.problem.tone).max().unwrap_or(Tone::Good);
    let count = |tones: &[Tone]| jobs.iter().filter(|one| tones.contains(&one.health.tone)).count();
    let (fine, idle) = (count(&[Tone::Good, Tone::Info]), count(&[Tone::Neutral]));
    let changing =
        jobs.iter().filter(|one| matches!(one.health.label, "Deploying" | "Starting")).count();
    let sleeping = jobs.iter().filter(|one| one.health.label == "Sleeping").count();
    let title = match total {
        0 if fine + sleeping == 0 => "Nothing is running".to_owned(),
        0 if changing + sleeping > 0 => "No problems".to_owned(),
        0 => "Everything is running".to_owned(),
        1 => "1 thing needs your attention".to_owned(),
        _ => format!("{total} things need your attention"),
    };
    let tone = if total == 0 && fine + sleeping == 0 { Tone::Neutral } else { tone };
    let mut rows = Vec::new();
    for item in items.into_iter().take(MAX_PROBLEMS) {
        rows.push(problem::row(cx, item.id, item.subject, item.problem));
    }
    let rows = futures::future::join_all(rows).await;
    html! {
        section #verdict.card.verdict.(tone.class()) {
            .verdict-head {
                .verdict-icon { @if total == 0 { (Icon::CHECK) } @else { (Icon::ALERT) } }
                div {
                    h2 { (title) }
                    p.subtitle {
                        @if fine > changing { span { (format::count(fine - changing, "app")) " healthy" } }
                        @if changing > 0 { span { (format::count(changing, "app")) " starting" } }
                        @if sleeping > 0 { span { (format::count(sleeping, "app")) " sleeping" } }
                        @if idle > sleeping { span { (idle - sleeping) " stopped or finished" } }
                    }
                }
            }
            @if total > 0 {
                ul.rows {
                    @for row in &rows { (row) }
                    @if total > MAX_PROBLEMS {
                        li { (total - MAX_PROBLEMS) " more. " a href="/ui/jobs?health=problems" { "Show all apps with problems" } }
                    }
                }
            }
        }
    }
}
