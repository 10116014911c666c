//! The output of `alert status`, `alert list` and `alert test`.

use stead_view::{AlertChannel, AlertEntry, AlertHeartbeat, AlertStatus, AlertTestResult};

use crate::format;
use crate::output::{pairs, row, table};

/// Number of recent alerts in the table. `-json` has all.
const MAX_RECENT: usize = 10;

pub(super) fn describe(status: &AlertStatus) -> String {
    let mut sections = Vec::new();
    if !status.channels.is_empty() {
        sections.push(format!("Active Alerts\n{}", active(&status.active)));
    }
    if !status.recent.is_empty() {
        sections.push(format!("Recent Alerts\n{}", recent(&status.recent)));
    }
    sections.push(format!("Channels\n{}", channels(&status.channels)));
    sections.extend(status.heartbeat.as_ref().map(|it| format!("Heartbeat\n{}", heartbeat(it))));
    sections.join("\n\n")
}

pub(super) fn channels(channels: &[AlertChannel]) -> String {
    if channels.is_empty() {
        return "No channels found. Add one with `stead alert add`.".to_owned();
    }
    let header = ["Name", "Type", "Destination", "Events", "Status", "Last Sent", "Queued"];
    let (mut rows, mut problems) = (vec![row(header)], Vec::new());
    for it in channels {
        let events = if it.events.is_empty() { "all".to_owned() } else { it.events.join(",") };
        let status = if it.error.is_empty() { "ok" } else { "failing" };
        let (sent, queued) = (time(it.last_success), it.queued.to_string());
        rows.push(row([&it.name, &it.kind, &it.destination, &events, status, &sent, &queued]));
        if !it.error.is_empty() {
            problems.push(format!("{}: {}", it.name, it.error));
        }
        if it.dropped > 0 {
            problems.push(format!("{}: {} alerts did not fit the queue", it.name, it.dropped));
        }
    }
    if problems.is_empty() {
        return table(&rows);
    }
    format!("{}\n\nProblems\n{}", table(&rows), problems.join("\n"))
}

pub(super) fn results(results: &[AlertTestResult]) -> String {
    let line = |result: &AlertTestResult| match result.error.as_str() {
        "" => format!("{}: sent", result.name),
        error => format!("{}: {error}", result.name),
    };
    results.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn active(entries: &[AlertEntry]) -> String {
    if entries.is_empty() {
        return "No active alerts".to_owned();
    }
    let mut rows = vec![row(["Since", "Event", "Summary", "Detail"])];
    for it in entries {
        let detail = it.detail.replace('\n', " ");
        rows.push(row([&time(it.since), &it.event, &it.title, &detail]));
    }
    table(&rows)
}

fn recent(entries: &[AlertEntry]) -> String {
    let mut rows = vec![row(["Time", "Resolved", "Event", "Summary"])];
    for it in entries.iter().take(MAX_RECENT) {
        rows.push(row([&time(it.since), &time(it.resolved_at), &it.event, &it.title]));
    }
    table(&rows)
}

fn heartbeat(heartbeat: &AlertHeartbeat) -> String {
    let status = if heartbeat.error.is_empty() { "ok" } else { heartbeat.error.as_str() };
    pairs(&[
        ("Destination", heartbeat.destination.clone()),
        ("Interval", format::span(heartbeat.interval_seconds.cast_signed())),
        ("Last Sent", time(heartbeat.last_success)),
        ("Status", status.to_owned()),
    ])
}

fn time(seconds: i64) -> String {
    format::time(seconds.saturating_mul(1_000_000_000))
}
