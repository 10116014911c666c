//! The ways to add an app.

use maud::{Markup, html};
use stead_model::acl::Acl;

use super::may_submit;
use crate::context::Context;
use crate::error::Result;
use crate::html::{Icon, Page, Section, empty};

/// The icon, title, description and page of each way.
const WAYS: [(Icon, &str, &str, &str); 4] = [
    (Icon::CATALOG, "Catalog", "Pick a ready-made app and give it a domain.", "/ui/catalog"),
    (Icon::FILE, "Compose file", "Paste a file written for Docker Compose.", "/ui/jobs/compose"),
    (Icon::GIT, "Git repository", "Deploy each commit of a branch.", "/ui/git/new"),
    (Icon::JOBS, "Job file", "Paste a Nomad job, or start from an example.", "/ui/jobs/run"),
];

/// Whether the caller may run a job in some namespace.
pub(crate) fn may_add(cx: &Context) -> bool {
    match &cx.acl {
        Acl::Everything => true,
        Acl::Limited { policies, .. } => (policies.iter())
            .flat_map(|policy| &policy.rules.namespaces)
            .any(|rule| may_submit(cx, &rule.name)),
    }
}

/// Returns the button for a page's header, if the caller may use it.
pub(crate) fn button(cx: &Context) -> Markup {
    html! { @if may_add(cx) { a.button.primary href="/ui/apps/new" { (Icon::PLUS) "Add an app" } } }
}

fn ways() -> Markup {
    html! {
        .ways {
            @for (icon, title, text, url) in WAYS {
                article.card.app {
                    .empty-icon { (icon) }
                    h2 { a.app-link href=(url) { (title) } }
                    p.muted { (text) }
                }
            }
        }
    }
}

/// Returns the content for a cluster without jobs.
pub(crate) fn first_app(cx: &Context) -> Markup {
    if !may_add(cx) {
        let text = html! { p { "Apps appear here when an Operator or an Admin adds them." } };
        return empty(Icon::JOBS, "No apps yet", &text);
    }
    html! { section #first-app.stack { .section-title { h2 { "Add an app" } } (ways()) } }
}

pub(super) fn page(cx: &Context) -> impl Future<Output = Result<Page>> {
    let denied = html! { p { "Ask an Admin for the role Operator." } };
    let body = if may_add(cx) { ways() } else { empty(Icon::LOCK, "You cannot add apps", &denied) };
    let subtitle = html! { span { "Choose where it comes from" } };
    let page = Page::new(Section::JOBS, "Add an app").subtitle(subtitle).body(body);
    std::future::ready(Ok(page.fixed()))
}
