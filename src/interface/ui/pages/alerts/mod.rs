//! Active and recent alerts, and the channels that deliver them.

mod form;
pub(super) mod place;

use std::time::Duration;

use maud::{Markup, html};
use stead_api_client::v1;
use stead_model::acl::Permission;
use stead_view::status::Severity;
use stead_view::{AlertChannel, AlertEntry, AlertHeartbeat, AlertStatus};

use super::cluster;
use super::jobs::placement::prose;
use super::jobs::problem::{Problem, Remedy};
use super::project::wording;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::layout::digest;
use crate::html::{
    Action, Icon, Page, Section, Tone, badge, card, empty, format, link_button, notice, table,
};
use crate::response::Outcome;
use crate::route::{Route, action, page, redirect};

pub(super) const ROUTES: &[Route] = &[
    page!("alerts", show),
    redirect!("alerts/open", |cx| place::of_alert(cx.query.get("event"), cx.query.get("subject"))
        .1),
    action!("alerts/test", send_test),
    page!("alerts/new", form::page),
    action!("alerts/new", form::save),
    action!("alerts/remove", form::remove),
];

const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
const MAX_ENTRIES: usize = 100;
const MAX_DETAIL_LINES: usize = 8;
const NANOS_PER_SEC: i64 = 1_000_000_000;

async fn show(cx: &Context) -> Result<Page> {
    let status = cx.api.call(v1::alerts()).await?;
    let page = Page::new(Section::ALERTS, "Alerts")
        .subtitle(html! { span { "Messages about problems, by ntfy, webhook or email" } })
        .refresh(REFRESH_INTERVAL);
    let add = html! { @if cx.allows(Permission::Management) { (link_button(Icon::PLUS, "Add a channel", "/ui/alerts/new")) } };
    if !status.is_configured() {
        let help = html! {
            p {
                "Add a channel, and stead reports crash loops, failed backups, lost nodes, full disks "
                "and more. It sends another message when the problem has ended."
            }
            .buttons { (add) }
        };
        return Ok(page.body(empty(Icon::BELL, "No alert channel", &help)));
    }
    let may_test = cx.api.may(v1::test_channels()).await;
    let test = Action::new("Send a test", "/ui/alerts/test").icon(Icon::BELL).allowed(may_test);
    Ok(page.actions(html! { (test) (add) }).body(html! {
        @if status.channels.is_empty() {
            (notice(Tone::Warning, "No alert channel", &html! {
                p { "Only the heartbeat is sent." }
            }))
        } @else if status.active.is_empty() {
            (notice(Tone::Good, "No active alerts", &Markup::default()))
        } @else {
            (card("Active", &entries("Active alerts", &status.active, false, cx.now)))
        }
        (channels(cx, &status, may_test))
        @if !status.recent.is_empty() { (card("Recent", &entries("Recent alerts", &status.recent, true, cx.now))) }
    }))
}

async fn send_test(cx: &Context) -> Result<Outcome> {
    let results =
        cx.api.call(v1::test_channels().given(&[("name", cx.form.get("channel"))])).await?;
    let failed = results.iter().filter(|result| !result.error.is_empty());
    let errors: Vec<String> = failed.map(|it| format!("{}: {}", it.name, it.error)).collect();
    if !errors.is_empty() {
        return Err(UiError::invalid("The test was not delivered.").hint(errors.join("\n")));
    }
    let names: Vec<&str> = results.iter().map(|result| result.name.as_str()).collect();
    Ok(Outcome::done(format!("Sent a test to {}", names.join(", "))))
}

/// Returns the element ID, subject and problem of each channel that fails, and of each active alert
/// that the overview does not show yet.
pub(super) async fn failures(
    cx: &Context,
    is_shown: impl Fn(&AlertEntry) -> bool,
) -> Vec<(String, Markup, Problem)> {
    let status = cluster::from_node(cx, v1::alerts()).await.unwrap_or_default();
    let url = Section::ALERTS.url;
    let open = || Remedy::link(Icon::BELL, "Open alerts", url);
    let mut found = Vec::new();
    for entry in status.active.iter().filter(|it| !is_shown(it)) {
        let (label, page) = place::of_alert(&entry.event, &entry.subject);
        let problem =
            Problem::new(tone(entry).max(Tone::Warning), "Active", "", detail(entry).join("\n"));
        let problem = problem.at(nanos(entry.since)).remedy(Remedy::link(Icon::BELL, label, page));
        let id = format!("problem-{}-{}", entry.event, digest(&entry.subject));
        found.push((id, prose(&entry.title), problem));
    }
    for channel in status.channels.iter().filter(|channel| !channel.error.is_empty()) {
        let text = format::capitalize(&channel.error);
        let problem = Problem::new(Tone::Warning, "Failing", "does not deliver", text);
        let problem = problem.at(nanos(channel.last_failure)).remedy(open());
        let subject = html! { "Alert channel " a href=(url) { (cluster::name(&channel.name)) } };
        found.push((format!("problem-channel-{}", channel.name), subject, problem));
    }
    found
}

/// Returns the lines of an alert, without the command and the link that its button replaces.
fn detail(entry: &AlertEntry) -> Vec<String> {
    let is_text = |it: &&str| !it.starts_with("Run `stead ") && !it.starts_with("https://");
    let lines = entry.detail.lines().filter(is_text).take(MAX_DETAIL_LINES);
    lines.map(wording::without_digests).collect()
}

fn nanos(seconds: i64) -> i64 {
    seconds.saturating_mul(NANOS_PER_SEC)
}

fn tone(entry: &AlertEntry) -> Tone {
    match entry.severity() {
        Severity::Critical => Tone::Bad,
        Severity::Warning => Tone::Warning,
        _ => Tone::Neutral,
    }
}

fn entries(label: &str, entries: &[AlertEntry], have_ended: bool, now: i64) -> Markup {
    let head = html! {
        th { "Alert" } th { "Status" } th.optional { "Began" } @if have_ended { th.optional { "Ended" } }
    };
    let rows = html! {
        @for entry in entries.iter().take(MAX_ENTRIES) {
            tr {
                td.cluster-name {
                    strong { (prose(&entry.title)) }
                    @if entry.count > 1 { " " span.tag { (entry.count) " times" } }
                    @for line in detail(entry) { small { (prose(&line)) } }
                    @if entry.resolved_at == 0 { div { (place::button(&place::of_alert(&entry.event, &entry.subject))) } }
                }
                td {
                    @if entry.resolved_at > 0 { (badge(Tone::Good, "Resolved")) }
                    @else { (badge(tone(entry), &format::capitalize(&entry.severity))) }
                }
                td.optional { (format::ago(nanos(entry.since), now)) }
                @if have_ended { td.optional { (format::ago(nanos(entry.resolved_at), now)) } }
            }
        }
    };
    table(label, &head, &rows)
}

fn delivery(error: &str, last_success: i64) -> Markup {
    match (error, last_success) {
        ("", 0) => badge(Tone::Neutral, "Unused"),
        ("", _) => badge(Tone::Good, "Working"),
        _ => html! { (badge(Tone::Bad, "Failing")) small { (prose(&format::capitalize(error))) } },
    }
}

fn buttons(cx: &Context, name: &str, may_test: bool) -> Markup {
    let test = Action::new("Test", "/ui/alerts/test").field("channel", name);
    let remove = Action::new("Remove", "/ui/alerts/remove")
        .field("channel", name)
        .destructive(format!("Remove {name}?"), "Its address and credentials are deleted.")
        .allowed(cx.allows(Permission::Management));
    html! { td.end { (test.small().allowed(may_test)) " " (remove.small().icon(Icon::TRASH).icon_only()) } }
}

fn channel_row(channel: &AlertChannel, buttons: &Markup, now: i64) -> Markup {
    html! {
        tr id={ "channel-" (channel.name) } {
            td.cluster-name {
                strong { (cluster::name(&channel.name)) }
                @if channel.kind != channel.name { " " span.tag { (channel.kind) } }
                small { (cluster::name(&channel.destination)) }
            }
            td.cluster-name {
                (delivery(&channel.error, channel.last_success))
                @if channel.queued > 0 { small { (format::count(channel.queued, "alert")) " queued" } }
                @if channel.dropped > 0 { small { (format::count(channel.dropped, "alert")) " discarded" } }
            }
            td.optional { @if channel.events.is_empty() { "All" } @else { (channel.events.join(", ")) } }
            td.optional { (format::ago(nanos(channel.last_success), now)) }
            (buttons)
        }
    }
}

fn heartbeat_row(heartbeat: &AlertHeartbeat, buttons: &Markup, now: i64) -> Markup {
    let interval = nanos(i64::try_from(heartbeat.interval_seconds).unwrap_or(i64::MAX));
    html! {
        tr #heartbeat {
            td.cluster-name { strong { "Heartbeat" } small { (cluster::name(&heartbeat.destination)) } }
            td.cluster-name { (delivery(&heartbeat.error, heartbeat.last_success)) }
            td.optional { "Every " (format::duration(interval)) }
            td.optional { (format::ago(nanos(heartbeat.last_success), now)) }
            (buttons)
        }
    }
}

fn channels(cx: &Context, status: &AlertStatus, may_test: bool) -> Markup {
    let head = html! {
        th { "Channel" } th { "Status" } th.optional { "Events" } th.optional { "Last delivery" }
        th.end { span.visually-hidden { "Actions" } }
    };
    let rows = html! {
        @for channel in &status.channels { (channel_row(channel, &buttons(cx, &channel.name, may_test), cx.now)) }
        @if let Some(heartbeat) = &status.heartbeat { (heartbeat_row(heartbeat, &buttons(cx, form::HEARTBEAT, may_test), cx.now)) }
    };
    card("Channels", &table("Channels", &head, &rows))
}
