//! The header and the tabs that all pages of a project share.

use maud::{Markup, html};
use stead_api_client::v1;
use stead_compose::record::{Source, View};
use stead_model::acl::{Capability, Permission};

use super::{actions, nanos, read, url};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Icon, Page, Section, Tab, format};
use crate::pages::allocations::addresses::Addresses;
use crate::pages::ingress;
use crate::pages::jobs::links;
use crate::pages::jobs::report::{self, Assessed};

const TABS: [(&str, &str); 9] = [
    ("Overview", ""),
    ("Compose", "/compose"),
    ("Environment", "/environment"),
    ("Domains", "/domains"),
    ("Logs", "/logs"),
    ("Shell", "/shell"),
    ("Data", "/data"),
    ("History", "/history"),
    ("Settings", "/settings"),
];

/// Reads the project in the route's first wildcard, and returns it with a page that lacks only the
/// body. `tab` is the label of the selected tab. The project's job need not exist.
pub(crate) async fn frame(cx: &Context, tab: &'static str) -> Result<(View, Page)> {
    let (view, _, page) = assessed_frame(cx, tab).await?;
    Ok((view, page))
}

/// Like [`frame`], and also returns the project's health.
pub(super) async fn assessed_frame(
    cx: &Context,
    tab: &'static str,
) -> Result<(View, Assessed, Page)> {
    let view = read(cx).await?;
    let summary = &view.summary;
    let found = report::one(cx, &summary.namespace, &summary.name).await?;
    let mut assessed = found.unwrap_or_else(|| Assessed::without_job(summary));
    assessed.mark_as_project(cx.now);
    let address = address(cx, &assessed).await;
    let buttons = actions::buttons(cx, &assessed.job).await;
    let buttons = html! {
        @if let Some(url) = &address {
            a #open-app.button.primary href=(url) target="_blank" rel="noopener noreferrer" { (Icon::EXTERNAL) "Open" }
        }
        (buttons)
    };
    let subtitle = html! {
        @if let Some((_, place)) = address.as_ref().and_then(|it| it.split_once("://")) {
            span { (format::truncate(place.trim_end_matches('/'), 60)) }
        }
        span { (origin(&summary.source)) }
        @if summary.namespace != "default" { span { "Namespace " (format::truncate(&summary.namespace, 60)) } }
        span { "Changed " (format::ago(nanos(summary.version.time), cx.now)) }
    };
    let has_shell = cx.allows(Permission::In(&summary.namespace, &[Capability::AllocExec]));
    let tabs = TABS.iter().filter(|it| has_shell || it.0 != "Shell");
    let tabs = tabs.map(|&(label, suffix)| Tab::new(label, url(cx, suffix))).collect();
    let page = Page::new(Section::JOBS, &summary.name)
        .badges(assessed.health.badge())
        .subtitle(subtitle)
        .actions(buttons)
        .tabs(tabs, tab);
    Ok((view, assessed, page))
}

fn origin(source: &Source) -> Markup {
    html! {
        @match source {
            Source::Pasted => { "From a Compose file" }
            Source::Catalog { entry, .. } => { (format::truncate(entry, 60)) " from the catalog" }
            Source::Directory { path } => { "From " (format::truncate(path, 80)) }
            Source::Git { repository, branch, .. } => {
                "Follows " (format::truncate(branch, 60)) " of " (format::truncate(repository, 60))
            }
        }
    }
}

/// Returns the app's first served domain, or else a web port that this browser can reach.
async fn address(cx: &Context, assessed: &Assessed) -> Option<String> {
    let job = Some(&assessed.job).filter(|it| !it.stop)?;
    let routes = ingress::routes(cx, &job.namespace, &job.id).await;
    let is_web = |url: &String| url.starts_with("https://") || url.starts_with("http://");
    let served = links::with_ingress(job, &routes).into_iter().map(|it| it.url).find(is_web);
    if served.is_some() {
        return served;
    }
    let allocs = cx.api.call(cx.at(v1::job_allocs).with("resources", "true")).await.ok()?;
    let nodes = Addresses::load(cx, &allocs).await;
    allocs.iter().flat_map(|it| assessed.ports(&nodes, it)).find_map(|it| it.url)
}
