//! The audit log, with filters and pages.

use std::time::Duration;

use maud::{Markup, html};
use stead_api_client::v1;
use stead_model::audit::{Entry, Listing, Outcome};

use super::cluster;
use crate::context::Context;
use crate::error::Result;
use crate::html::{Page, Section, Tone, badge, format, search_box, table};
use crate::route::{Route, page};

pub(super) const ROUTES: &[Route] = &[page!("audit", show)];

const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
const RESULTS: [(&str, &str); 4] =
    [("", "All results"), ("accepted", "Accepted"), ("refused", "Refused"), ("failed", "Failed")];
const AGES: [(&str, &str); 4] =
    [("", "Any time"), ("1", "Last day"), ("7", "Last week"), ("30", "Last month")];

async fn show(cx: &Context) -> Result<Page> {
    let days = cx.query.get("days").parse::<u16>().ok();
    let since = days.map(|days| (cx.now / 1_000_000_000 - i64::from(days) * 86_400).to_string());
    let fields = [
        ("search", cx.query.get("q")),
        ("user", cx.query.get("user")),
        ("result", cx.query.get("result")),
        ("since", since.as_deref().unwrap_or_default()),
        ("next_token", cx.query.get("page")),
    ];
    let log = cx.api.call(v1::audit_log().given(&fields)).await?;
    let mut users = vec![("", "Everyone")];
    users.extend(log.users.iter().map(|name| (name.as_str(), name.as_str())));
    let head = html! { th { "Action" } th.optional { "From" } th { "Result" } };
    let rows = html! { @for entry in &log.entries { (row(entry)) } };
    let body = html! {
        form.toolbar.job-filters data-filter role="search" {
            (search_box(cx, "Search the log"))
            (select(cx, "user", "Person", &users))
            (select(cx, "result", "Result", &RESULTS))
            (select(cx, "days", "Time", &AGES))
        }
        @if log.entries.is_empty() { (cluster::no_match("entries")) }
        @else { (table("Audit log", &head, &rows)) }
        (pager(cx, &log))
    };
    Ok(Page::new(Section::AUDIT, "Audit")
        .subtitle(html! { span { "Changes, logins, shells, revealed secrets and downloads" } })
        .refresh(REFRESH_INTERVAL)
        .body(body))
}

fn select(cx: &Context, name: &str, label: &str, options: &[(&str, &str)]) -> Markup {
    html! {
        select name=(name) aria-label=(label) {
            @for (value, text) in options {
                option value=(value) selected[*value == cx.query.get(name)] { (format::truncate(text, 30)) }
            }
        }
    }
}

fn pager(cx: &Context, log: &Listing) -> Markup {
    let (has_newer, has_older) = (!cx.query.get("page").is_empty(), !log.next_token.is_empty());
    let url = |page: &str| cx.url_with(&[("page", page)]);
    html! {
        @if has_newer || has_older {
            .pager {
                span { "Newest first" }
                .buttons {
                    @if has_newer { a.button.small href=(url("")) data-filter { "Newest" } }
                    @if has_older { a.button.small href=(url(&log.next_token)) data-filter { "Older" } }
                }
            }
        }
    }
}

fn row(entry: &Entry) -> Markup {
    let event = &entry.event;
    let (tone, label) = match event.result {
        Outcome::Accepted => (Tone::Good, "Accepted"),
        Outcome::Refused => (Tone::Warning, "Refused"),
        Outcome::Failed => (Tone::Bad, "Failed"),
        _ => (Tone::Neutral, "Interrupted"),
    };
    html! {
        tr id={ "audit-" (entry.id) } {
            td.cluster-name { (entry.what()) small { strong { bdi { (event.who()) } } " · " (format::time(entry.time)) } }
            td.optional.cluster-name {
                (format::capitalize(&entry.source()))
                @if !event.token.is_empty() { small { "Token " (event.token) } }
            }
            td { (badge(tone, label)) }
        }
    }
}
