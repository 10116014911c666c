//! The header and the tabs that all pages of a project share.

use maud::{Markup, html};
use stead_compose::record::{Source, View};

use super::{actions, nanos, read, url};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Page, Section, Tab, format};
use crate::pages::jobs::report::{self, Assessed};

const TABS: [(&str, &str); 7] = [
    ("Overview", ""),
    ("Compose", "/compose"),
    ("Environment", "/environment"),
    ("Domains", "/domains"),
    ("Logs", "/logs"),
    ("Data", "/data"),
    ("History", "/history"),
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
    let subtitle = html! {
        span { (origin(&summary.source)) }
        @if summary.namespace != "default" { span { "Namespace " (format::truncate(&summary.namespace, 60)) } }
        span { "Changed " (format::ago(nanos(summary.version.time), cx.now)) }
    };
    let tabs = TABS.iter().map(|&(label, suffix)| Tab::new(label, url(cx, suffix))).collect();
    let page = Page::new(Section::JOBS, &summary.name)
        .badges(assessed.health.badge())
        .subtitle(subtitle)
        .actions(actions::buttons(cx, &assessed.job).await)
        .tabs(tabs, tab);
    Ok((view, assessed, page))
}

fn origin(source: &Source) -> Markup {
    html! {
        @match source {
            Source::Pasted => { "Compose project" }
            Source::Catalog { entry, .. } => { (format::truncate(entry, 60)) " from the catalog" }
            Source::Directory { path } => { "From " (format::truncate(path, 80)) }
            Source::Git { repository, branch, .. } => {
                "Follows " (format::truncate(branch, 60)) " of " (format::truncate(repository, 60))
            }
        }
    }
}
