//! The catalog of apps: its search, the install form and the indexes.

mod indexes;
mod install;
mod notes;

use maud::{Markup, html};
use stead_compose::calls;
use stead_compose::catalog::{BUILT_IN, Listing};
use stead_model::acl::{Capability, Permission};

pub(crate) use self::notes::card as notes_card;
use super::cluster;
use super::jobs::placement::prose;
use crate::context::Context;
use crate::error::Result;
use crate::html::{
    Icon, Page, Section, Tone, empty, format, link_button, notice, paginate, search_box,
};
use crate::link;
use crate::route::{Route, action, page};

pub(super) const ROUTES: &[Route] = &[
    page!("catalog", list),
    page!("catalog/indexes", indexes::page),
    action!("catalog/add-index", indexes::add),
    action!("catalog/refresh-index", indexes::refresh),
    action!("catalog/remove-index", indexes::remove),
    page!("catalog/*/*", install::page),
    action!("catalog/*/*", install::submit),
    action!("projects/*/credentials", notes::credentials),
    action!("projects/*/login", notes::switch_login),
];

/// Returns the namespaces in which the caller has a capability, `default` first.
async fn namespaces(cx: &Context, capability: Capability) -> Result<Vec<String>> {
    let mut all = cluster::namespaces(cx).await?;
    all.retain(|name| cx.allows(Permission::In(name, &[capability])));
    all.sort_by_key(|name| name != "default");
    Ok(all)
}

/// Returns a namespace that the caller can read.
async fn readable(cx: &Context) -> Result<String> {
    Ok(namespaces(cx, Capability::ListJobs).await?.into_iter().next().unwrap_or_default())
}

async fn list(cx: &Context) -> Result<Page> {
    let call = calls::apps().given(&[("q", cx.query.get("q"))]).namespace(&readable(cx).await?);
    let found = cx.api.unwatched().call(call).await?;
    let (shown, pager) = paginate(cx, &found.apps);
    let indexes = html! {
        @if cx.allows(Permission::Management) { (link_button(Icon::PLUS, "More apps", "/ui/catalog/indexes")) }
    };
    let help = html! { p { "Try another search, or " a href="/ui/jobs/compose" { "paste the app's Compose file" } "." } };
    let subtitle = html! { span { (format::count(found.apps.len(), "app")) } };
    Ok(Page::new(Section::CATALOG, "Catalog").subtitle(subtitle).actions(indexes).body(html! {
        form.toolbar data-filter { (search_box(cx, "Search apps")) }
        @for error in &found.errors {
            (notice(Tone::Warning, "Some apps are missing", &html! { p { (prose(&format::capitalize(error))) } }))
        }
        @if shown.is_empty() { (empty(Icon::SEARCH, "No apps match", &help)) } @else {
            h2.visually-hidden { "Apps" }
            .apps { @for app in shown { (card(app)) } }
            (pager)
        }
    }))
}

fn index_tag(app: &Listing) -> Markup {
    html! { @if app.index != BUILT_IN { span.tag { (app.index) } } }
}

fn card(app: &Listing) -> Markup {
    let url = format!("/ui/catalog/{}/{}", link::escape(&app.index), link::escape(&app.id));
    html! {
        article.card.app id={ "app-" (app.reference()) } {
            .app-head { h3.truncate { a.app-link href=(url) { (format::truncate(&app.name, 80)) } } (index_tag(app)) }
            p.muted.prewrap { (format::truncate(&app.description, 140)) }
        }
    }
}
