//! The catalog of apps: its search, the install form and the indexes.

mod indexes;
mod install;
mod notes;

use maud::{Markup, html};
use stead_compose::calls;
use stead_compose::catalog::{BUILT_IN, Listing};
use stead_model::acl::{Capability, Permission};
use stead_sys::sort::Order as _;

pub(crate) use self::notes::card as notes_card;
use super::cluster;
use super::jobs::placement::prose;
use crate::context::Context;
use crate::error::Result;
use crate::html::{
    Icon, Page, Section, Tone, empty, format, link_button, notice, paginate, search_box, segments,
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
];

/// The name, icon and tags of each category. The last one takes all other entries.
const CATEGORIES: [(&str, Icon, &str); 8] = [
    ("Files", Icon::FOLDER, "files documents sync storage backup file-manager"),
    ("Media", Icon::PLAY, "media photos videos video music audio streaming"),
    ("Home", Icon::OVERVIEW, "home finance recipes productivity home-automation iot"),
    ("Reading and writing", Icon::FILE, "rss bookmarks blog cms wiki notes documentation"),
    ("Development", Icon::GIT, "git development automation database api devops ai"),
    ("Monitoring", Icon::BELL, "monitoring notifications analytics dashboard"),
    ("Security", Icon::SHIELD, "passwords security authentication vpn"),
    ("Other", Icon::CATALOG, ""),
];

/// Returns the position in [`CATEGORIES`] of the entry's first known tag.
fn category(app: &Listing) -> usize {
    let of_tag = |tag: &String| {
        CATEGORIES.iter().position(|it| it.2.split(' ').any(|own| own.eq_ignore_ascii_case(tag)))
    };
    app.tags.iter().find_map(of_tag).unwrap_or(CATEGORIES.len() - 1)
}

/// Returns the namespaces in which the caller has a capability, `default` first.
async fn namespaces(cx: &Context, capability: Capability) -> Result<Vec<String>> {
    let mut all = cluster::namespaces(cx).await?;
    all.retain(|name| cx.allows(Permission::In(name, &[capability])));
    all.order_by_key(|name| name != "default");
    Ok(all)
}

/// Returns a namespace that the caller can read.
async fn readable(cx: &Context) -> Result<String> {
    Ok(namespaces(cx, Capability::ListJobs).await?.into_iter().next().unwrap_or_default())
}

async fn list(cx: &Context) -> Result<Page> {
    let call = calls::apps().given(&[("q", cx.query.get("q"))]).namespace(&readable(cx).await?);
    let mut found = cx.api.unwatched().call(call).await?;
    let (chosen, is_search) = (cx.query.get("category"), !cx.query.get("q").is_empty());
    let is_in = |app: &Listing, name: &str| CATEGORIES[category(app)].0 == name;
    let mut choices = vec![("", "All")];
    choices.extend(
        CATEGORIES
            .iter()
            .map(|it| (it.0, it.0))
            .filter(|it| it.0 == chosen || found.apps.iter().any(|app| is_in(app, it.0))),
    );
    found.apps.retain(|app| chosen.is_empty() || is_in(app, chosen));
    // The results of a search stay in order of relevance.
    if !is_search {
        found.apps.order_by_cached_key(category);
    }
    let (shown, pager) = paginate(cx, &found.apps);
    let indexes = html! {
        @if cx.allows(Permission::Management) { (link_button(Icon::PLUS, "More apps", "/ui/catalog/indexes")) }
    };
    let help = html! { p { "Try another search, or " a href="/ui/jobs/compose" { "paste the app's Compose file" } "." } };
    let subtitle = html! { span { (format::count(found.apps.len(), "app")) } };
    Ok(Page::new(Section::CATALOG, "Catalog").subtitle(subtitle).actions(indexes).body(html! {
        form.toolbar data-filter { (search_box(cx, "Search apps")) (segments(cx, "category", &choices)) }
        @for error in &found.errors {
            (notice(Tone::Warning, "Some apps are missing", &html! { p { (prose(&format::capitalize(error))) } }))
        }
        @if shown.is_empty() { (empty(Icon::SEARCH, "No apps match", &help)) } @else {
            @for apps in shown.chunk_by(|a, b| is_search || category(a) == category(b)) {
                .section-title { h2 { @if is_search { "Results" } @else { (CATEGORIES[category(&apps[0])].0) } } }
                .apps.catalog { @for app in apps { (card(app)) } }
            }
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
            .empty-icon { (CATEGORIES[category(app)].1) }
            .app-head { h3.truncate { a.app-link href=(url) { (format::truncate(&app.name, 80)) } } (index_tag(app)) }
            p.muted.prewrap { (format::truncate(&app.description, 140)) }
        }
    }
}
