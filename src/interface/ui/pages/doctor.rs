//! The findings of `stead doctor` for a node. The checks run once per visit, and on request.

use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;
use maud::{Markup, html};
use stead_api_client::v1;
use stead_sys::sort::Order as _;
use stead_view::Finding;
use stead_view::status::FindingState;

use super::alerts::place;
use super::cluster;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::editor::with_code;
use crate::html::{Icon, Page, Section, Tone, card, format, link_button, notice};
use crate::link;
use crate::route::{Route, page, raw};

pub(super) const ROUTES: &[Route] = &[page!("doctor", doctor), raw!("doctor/findings", findings)];

/// Maximum number of problems, and of passed checks, that are shown.
const MAX_FINDINGS: usize = 200;
const MAX_TEXT_CHARS: usize = 4_000;

async fn doctor(cx: &Context) -> Result<Page> {
    if !cx.api.may(v1::doctor()).await {
        let error = UiError::new(StatusCode::FORBIDDEN, "Permission denied");
        return Err(error.hint("The host checks need the role Admin."));
    }
    // The checks are most useful when the cluster has no leader, so neither read may fail the page.
    let nodes = cx.api.call(v1::nodes().with("stale", "true")).await.unwrap_or_default();
    let agent = cx.api.call(v1::agent()).await.unwrap_or_default();
    let own = nodes.iter().find(|node| Some(node.id.as_str()) == agent.node_id());
    let mut options: Vec<(&str, &str)> = (nodes.iter())
        .filter(|node| Some(node.id.as_str()) != agent.node_id())
        .map(|node| (node.id.as_str(), node.name.as_str()))
        .collect();
    options.order_by_key(|(_, name)| *name);
    options.insert(0, ("", own.map_or("This agent", |node| node.name.as_str())));
    let requested = options.iter().find(|(id, _)| *id == cx.query.get("node"));
    let (id, name) = *requested.unwrap_or(&options[0]);
    let url = link::with_query("/ui/doctor/findings", &[("node", id)]);
    let placeholder = html! {
        .empty role="status" {
            .empty-icon.doctor-running { (Icon::DOCTOR) }
            h2 { "Running the checks…" }
            p { "This takes a few seconds." }
        }
    };
    Ok(Page::new(Section::DOCTOR, "Doctor")
        .subtitle(html! { span { "Kernel, disk, network, firewall, configuration and backups of " (cluster::name(name)) } })
        .actions(html! {
            @if options.len() > 1 { form data-filter { (cluster::node_select(&options, id)) } }
            (link_button(Icon::JOBS, "What apps can access", "/ui/reach"))
            button.button type="button" data-reload="findings" { (Icon::RESTART) "Run again" }
        })
        .body(cluster::lazy("findings", &url, &placeholder)))
}

async fn findings(cx: Context, _: Parts) -> Result<Response> {
    Ok(cluster::fragment(
        match cx.api.call(v1::doctor().given(&[("node_id", cx.query.get("node"))])).await {
            Ok(mut findings) => {
                // These are not checks that passed, and have a page of their own.
                findings.retain(|it| it.check != "reach" || tone(it) != Tone::Good);
                report(&findings, cx.now)
            }
            Err(error) => {
                let body = html! {
                    p { (prose(&format::capitalize(&error.message))) }
                    p { "You can also run " code { "sudo stead doctor" } " on the host." }
                };
                notice(Tone::Bad, "The checks did not run", &body)
            }
        },
    ))
}

fn prose(text: &str) -> Markup {
    with_code(&format::truncate(text, MAX_TEXT_CHARS))
}

fn tone(finding: &Finding) -> Tone {
    match finding.state() {
        FindingState::Good => Tone::Good,
        FindingState::Bad => Tone::Bad,
        _ => Tone::Warning,
    }
}

fn label(check: &str) -> String {
    let label = match check {
        "cgroups" => "Resource limits",
        "config" => "Configuration",
        "data" => "Data files",
        "files" => "Open files",
        "internet" => "Public ports",
        "names" => "DNS",
        "overlayfs" => "Overlay file system",
        "task data" => "App data",
        "space" => "Free space",
        other => other,
    };
    format::capitalize(label)
}

fn headline(findings: &[Finding]) -> (Tone, String) {
    let count = |wanted| findings.iter().filter(|finding| tone(finding) == wanted).count();
    let text = |number, noun| format::count(number, noun);
    match (count(Tone::Bad), count(Tone::Warning)) {
        (0, 0) => (Tone::Good, "No problems found".to_owned()),
        (0, warnings) => (Tone::Warning, text(warnings, "warning")),
        (errors, 0) => (Tone::Bad, text(errors, "problem")),
        (errors, warnings) => {
            (Tone::Bad, format!("{} and {}", text(errors, "problem"), text(warnings, "warning")))
        }
    }
}

fn report(findings: &[Finding], now: i64) -> Markup {
    let (passed, mut problems): (Vec<&Finding>, Vec<&Finding>) =
        findings.iter().partition(|finding| tone(finding) == Tone::Good);
    problems.order_by_key(|finding| std::cmp::Reverse(tone(finding)));
    let (overall, title) = headline(findings);
    let passed_list = html! {
        ul.rows.doctor-passed {
            @for finding in passed.iter().take(MAX_FINDINGS) {
                li {
                    span.good.toned { (Icon::CHECK) }
                    span { (label(&finding.check)) }
                    span.muted { (prose(&format::capitalize(&place::without_commands(&finding.found)))) }
                }
            }
        }
    };
    let detail = html! {
        (passed.len()) " of " (format::count(findings.len(), "check")) " passed at " (format::clock(now)) "."
        @if overall == Tone::Warning { " stead works, but with reduced function or speed." }
    };
    let problem_list = html! {
        ul.rows.doctor-problems {
            @for finding in problems.iter().take(MAX_FINDINGS) {
                li {
                    span.toned.(tone(finding).class()) role="img"
                        aria-label=(if tone(finding) == Tone::Bad { "Problem" } else { "Warning" }) { (Icon::ALERT) }
                    div {
                        h3 { (label(&finding.check)) }
                        p.prewrap { (prose(&format::capitalize(&finding.found))) }
                        p.doctor-fix {
                            strong { "Fix: " } (prose(&place::without_commands(&finding.fix)))
                            @if let Some(page) = place::of_advice(&finding.fix) { " " (place::button(&page)) }
                        }
                    }
                }
            }
        }
    };
    html! {
        .stack {
            (notice(overall, &title, &html! { p { (detail) } }))
            @if !problems.is_empty() { (card("Needs attention", &problem_list)) }
            @if !passed.is_empty() { (card("Passed", &passed_list)) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_come_first_with_their_fix() {
        let finding = |state: &str, found: &str| Finding {
            check: "names".to_owned(),
            state: state.to_owned(),
            found: found.to_owned(),
            fix: format!("run `{state}`"),
        };
        let findings =
            [finding("good", "-fine"), finding("warning", "-slow"), finding("bad", "<b>")];
        let html = report(&findings, 1).into_string();
        let order = ["1 problem and 1 warning", "&lt;b&gt;", "<code>bad</code>", "-slow", "-fine"];
        assert!(order.map(|text| html.find(text).unwrap()).is_sorted(), "{html}");
        assert_eq!(headline(&findings[..1]), (Tone::Good, "No problems found".to_owned()));
    }
}
