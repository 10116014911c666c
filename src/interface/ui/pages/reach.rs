//! The list of what each app could reach if it were taken over. It is loaded once per visit, because
//! the nodes search their disks for it.

use axum::http::request::Parts;
use axum::response::Response;
use maud::{Markup, html};
use stead_api_client::v1;
use stead_view::reach::{AppReach, Item, Kind};

use super::cluster;
use crate::context::Context;
use crate::error::Result;
use crate::html::editor::with_code;
use crate::html::{
    Icon, Page, Section, Tone, badge, card_with, empty, format, link_button, notice,
};
use crate::link;
use crate::route::{Route, page, raw};

pub(super) const ROUTES: &[Route] = &[page!("reach", reach), raw!("reach/apps", apps)];

const MAX_APPS: usize = 200;

/// Links to the list of one app.
pub(super) fn app_link(namespace: &str, id: &str) -> Markup {
    let url = link::with_query("/ui/reach", &[("namespace", namespace), ("job", id)]);
    html! { a href=(url) { "What this app can access" } }
}

fn selection(cx: &Context) -> [(&str, &str); 2] {
    let namespace = Some(cx.query.get("namespace")).filter(|it| !it.is_empty()).unwrap_or("*");
    [("namespace", namespace), ("job", cx.query.get("job"))]
}

fn reach(cx: &Context) -> impl Future<Output = Result<Page>> {
    let placeholder = html! { .empty role="status" { h2 { "Examining the apps…" } } };
    let page = Page::new(Section::JOBS, "What apps can access")
        .subtitle(html! { span { "The files, networks and other apps that are at risk if an app is hacked" } })
        .actions(html! {
            @if !cx.query.get("job").is_empty() { (link_button(Icon::JOBS, "All apps", "/ui/reach")) }
            button.button type="button" data-reload="reach" { (Icon::RESTART) "Check again" }
        })
        .body(cluster::lazy("reach", &link::with_query("/ui/reach/apps", &selection(cx)), &placeholder));
    std::future::ready(Ok(page))
}

async fn apps(cx: Context, _: Parts) -> Result<Response> {
    Ok(cluster::fragment(match cx.api.call(v1::reach().given(&selection(&cx))).await {
        Ok(all) if all.is_empty() => {
            empty(Icon::JOBS, "No apps", &html! { p { "An app is listed once it has started." } })
        }
        Ok(all) => html! {
            .stack {
                @for one in all.iter().take(MAX_APPS) { (app(one)) }
                @if all.len() > MAX_APPS {
                    p.muted { (MAX_APPS) " of " (all.len()) " apps are shown. Each app's page links to its own list." }
                }
            }
        },
        Err(error) => {
            let cause = html! { p { (format::capitalize(&error.message)) } };
            notice(Tone::Bad, "The apps were not examined", &cause)
        }
    }))
}

fn app(app: &AppReach) -> Markup {
    let aside = html! {
        .inline {
            (cluster::namespace_tag(&app.namespace))
            @if app.is_stopped { span.tag { "Stopped" } }
            @if app.controls_host() { (badge(Tone::Warning, "Could control the host")) }
            a href=(link::job(&app.namespace, &app.id)) { "Open the " (if app.is_project { "app" } else { "job" }) }
        }
    };
    let body = html! {
        ul.rows.reach {
            @for one in &app.items { (item(one)) }
            @if app.items.is_empty() {
                li { span.muted { "Confined" } span { "Nothing found beyond its own data and networks, the LAN, and open ports and routes" } }
            }
            @for gap in &app.gaps {
                li.muted { span { "Incomplete" } span { (with_code(&format::capitalize(gap))) } }
            }
        }
    };
    card_with(&cluster::name(&app.id), &aside, &body)
}

fn item(item: &Item) -> Markup {
    let label = match item.kind {
        Kind::Socket => "Socket or API",
        Kind::Privilege | Kind::Root => "Privilege",
        Kind::Network => "Network",
        Kind::Path => "Host path",
        Kind::App | Kind::NotIsolated | Kind::PrivateRoute => "Other apps",
        _ => "Other",
    };
    let text = with_code(&format::capitalize(&item.text));
    html! {
        li {
            span.muted { (label) }
            span {
                @if item.controls_host { strong { (text) } } @else { (text) }
                span.muted { " (" (format::truncate(&item.tasks.join(", "), 200)) ")" }
            }
        }
    }
}
