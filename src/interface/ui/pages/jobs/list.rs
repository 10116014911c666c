//! The job list, with search and filters.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use maud::{Markup, html};
use stead_sys::sort::Order as _;

use super::report::{self, Assessed};
use crate::context::Context;
use crate::error::Result;
use crate::html::{
    Icon, Page, Section, Tone, empty, format, paginate, search_box, segments, table,
};
use crate::pages::project::{add, wording};

const TYPES: [&str; 7] =
    ["App", "Service", "System", "Batch", "System batch", "Periodic", "Parameterized"];
/// Maximum number of namespaces in the filter.
const MAX_NAMESPACES: usize = 200;

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let jobs = report::all(cx).await?;
    let page = Page::new(Section::JOBS, "Apps");
    if jobs.is_empty() {
        return Ok(page.body(add::first_app(cx)));
    }
    let page = page.actions(add::button(cx));
    let words: Vec<String> = cx.query.get("q").split_whitespace().map(str::to_lowercase).collect();
    let (kind, namespace) = (selected_kind(cx), cx.query.get("namespace"));
    let mut found: Vec<&Assessed> = (jobs.iter())
        .filter(|one| kind.is_empty() || kind_of(one).eq_ignore_ascii_case(kind))
        .filter(|one| matches!(namespace, "" | "*") || one.job.namespace == namespace)
        .filter(|one| matches(one, &words))
        .collect();
    let toolbar = toolbar(cx, &jobs, &found);
    let health = cx.query.get("health");
    found.retain(|one| health.is_empty() || category(one) == health);
    found.order_by_key(|one| Reverse(urgency(one)));
    let (shown, pager) = paginate(cx, &found);
    let head = html! {
        th { "Name" } th { "Health" } th.optional { "Type" } th.optional { "Activity" } th.optional { "Updated" }
    };
    let rows = html! { @for one in shown { (row(cx, one)) } };
    Ok(page.body(html! {
        (report::partial_notice(&jobs))
        (toolbar)
        @if found.is_empty() {
            (empty(Icon::SEARCH, "No app matches", &html! {
                p { "The search covers names, images and host names." }
                .buttons { a.button href="/ui/jobs" { "Clear the filters" } }
            }))
        } @else {
            (table("Apps", &head, &rows))
            (pager)
        }
    }))
}

/// Earlier releases link to the type `project`.
fn selected_kind(cx: &Context) -> &str {
    match cx.query.get("type") {
        "project" => "app",
        kind => kind,
    }
}

fn kind_of(one: &Assessed) -> &'static str {
    if one.is_project {
        return "App";
    }
    report::kind(&one.job.kind, one.job.periodic.as_ref(), one.job.parameterized)
}

/// Returns the value of the filter `health` that selects the job.
fn category(one: &Assessed) -> &'static str {
    match one.health.tone {
        Tone::Bad | Tone::Warning => "problems",
        Tone::Good | Tone::Info => "active",
        Tone::Neutral => "inactive",
    }
}

/// Active jobs rank the same, so that a row keeps its place during a deployment.
fn urgency(one: &Assessed) -> Tone {
    if one.health.tone == Tone::Info { Tone::Good } else { one.health.tone }
}

/// Whether each of the lowercase words occurs in the job's name, image or router tags.
fn matches(one: &Assessed, words: &[String]) -> bool {
    if words.is_empty() {
        return true;
    }
    let job = &one.job;
    let hosts = super::links::links(job).into_iter().map(|link| link.url).collect::<Vec<_>>();
    let text =
        [&job.id, &job.image, &job.description, &hosts.join(" ")].map(|it| it.to_lowercase());
    words.iter().all(|word| text.iter().any(|text| text.contains(word)))
}

fn toolbar(cx: &Context, all: &[Assessed], found: &[&Assessed]) -> Markup {
    let categories =
        [("", "All"), ("problems", "Problems"), ("active", "Active"), ("inactive", "Inactive")];
    let labels = categories.map(|(value, label)| {
        let count = found.iter().filter(|one| value.is_empty() || category(one) == value).count();
        (value, format!("{label} {count}"))
    });
    let options: Vec<(&str, &str)> = labels.iter().map(|(value, text)| (*value, &**text)).collect();
    let namespaces: BTreeSet<&str> = all.iter().map(|one| one.job.namespace.as_str()).collect();
    let (kind, namespace) = (selected_kind(cx), cx.query.get("namespace"));
    html! {
        form.toolbar.job-filters data-filter role="search" {
            (search_box(cx, "Search apps"))
            (segments(cx, "health", &options))
            select.end name="type" aria-label="Type" {
                option value="" { "All types" }
                @for label in TYPES {
                    option value=(label.to_lowercase()) selected[label.eq_ignore_ascii_case(kind)] { (label) }
                }
            }
            @if namespaces.len() > 1 {
                select name="namespace" aria-label="Namespace" {
                    option value="" { "All namespaces" }
                    @for name in namespaces.iter().take(MAX_NAMESPACES) {
                        option value=(name) selected[*name == namespace] { (format::truncate(name, 30)) }
                    }
                }
            }
        }
    }
}

fn row(cx: &Context, one: &Assessed) -> Markup {
    let job = &one.job;

    html! {
        tr id=(one.element_id("job")) {
            td.job-name {
                (one.name("row-link"))
                @if !job.image.is_empty() { small.mono { (format::truncate(&wording::without_digests(&job.image), 100)) } }
            }
            td.job-health {
                (one.health.badge())
                @if let Some(problem) = one.health.problems.first() { small.optional { (problem.summary()) } }
            }
            td.optional.muted { (kind_of(one)) }
            td.optional.nowrap {
                @match super::schedule::next_launch(job, cx.now) {
                    next if next > 0 && job.active_runs == 0 => { span.muted { "Next run " (format::ago(next, cx.now)) } }
                    _ if one.progress().is_empty() => { (format::none()) }
                    _ => { (one.progress()) }
                }
            }
            td.optional.muted { (format::ago(job.submit_time, cx.now)) }
        }
    }
}
