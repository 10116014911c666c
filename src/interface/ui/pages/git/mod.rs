//! Git repositories: the list, the form, each repository with its deployments, and the webhook.

mod form;
mod repository;
pub(crate) mod webhook;

use std::time::Duration;

use maud::{Markup, html};
use stead_api_client::{Call, v1};
use stead_compose::record::{Source, View};
use stead_view::git::{Deployment, Repository, short_commit};

use super::{cluster, project};
use crate::context::Context;
use crate::error::Result;
use crate::html::{
    Icon, Page, Section, Tone, badge, card_with, empty, facts, format, link_button, table,
};
use crate::link;
use crate::route::{Route, action, page};

pub(super) const ROUTES: &[Route] = &[
    page!("git", list),
    page!("git/new", form::page),
    action!("git/new", form::add),
    page!("git/*", repository::page),
    page!("git/*/deployments/*", repository::deployment),
    action!("git/*/settings", form::save),
    action!("git/*/*", repository::act),
];

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

fn url(repository: &Repository) -> String {
    format!("/ui/git/{}@{}", link::escape(&repository.name), link::escape(&repository.namespace))
}

fn at<T>((namespace, name): (&str, &str), route: fn(&str) -> Call<T>) -> Call<T> {
    route(name).namespace(namespace)
}

fn status(status: &str) -> Markup {
    let tone = match status {
        Deployment::DEPLOYED => Tone::Good,
        Deployment::DEPLOYING | Repository::CHECKING => Tone::Info,
        Deployment::FAILED => Tone::Bad,
        Repository::BLOCKED | Deployment::HELD => Tone::Warning,
        _ => Tone::Neutral,
    };
    badge(tone, &format::capitalize(status))
}

fn commit(id: &str) -> Markup {
    cluster::mono(short_commit(id))
}

fn started(cx: &Context, deployment: &Deployment) -> Markup {
    format::ago(deployment.start_time.saturating_mul(1_000_000_000), cx.now)
}

async fn list(cx: &Context) -> Result<Page> {
    let all = cx.api.call(v1::repositories().namespace("*")).await?;
    let add = html! { @if project::may_add(cx) { (link_button(Icon::PLUS, "Add a repository", "/ui/git/new")) } };
    let page =
        Page::new(Section::GIT, "Git").subtitle(html! { span { "Apps that follow a branch" } });
    if all.is_empty() {
        let body = html! { p { "Add a repository with a Compose file or a Dockerfile, and each push is deployed." } (add) };
        return Ok(page.body(empty(Icon::GIT, "No repositories yet", &body)));
    }
    let head = html! { th { "Name" } th { "Status" } th { "Commit" } th.optional { "Branch" } th.optional { "Last deployment" } };
    let rows = html! {
        @for one in &all {
            tr id={ "repository-" (one.name) "." (one.namespace) } {
                td { a.row-link href=(url(one)) { (one.name) } (cluster::namespace_tag(&one.namespace)) }
                td { (status(&one.status)) }
                td { (commit(&one.current_commit)) }
                td.optional { (cluster::name(&one.branch)) }
                td.optional.muted { @if let Some(last) = one.deployments.first() { (started(cx, last)) } }
            }
        }
    };
    Ok(page.refresh(REFRESH_INTERVAL).actions(add).body(table("Repositories", &head, &rows)))
}

/// Returns the notice about a held commit, and the card, for the overview of a project from git.
pub(super) async fn project_card(cx: &Context, view: &View) -> (Markup, Markup) {
    let Source::Git { repository, .. } = &view.summary.source else { return Default::default() };
    let call = v1::repository(repository).namespace(&view.summary.namespace);
    let Ok(Some(found)) = cx.api.optional(call).await else {
        return Default::default();
    };
    let last =
        found.deployments.first().map(|it| html! { (commit(&it.commit)) ", " (started(cx, it)) });
    let rows = [
        ("Status", status(&found.status)),
        ("Current commit", commit(&found.current_commit)),
        ("Last deployment", last.unwrap_or_default()),
    ];
    let card = card_with("Git", &html! { a href=(url(&found)) { "Deployments" } }, &facts(&rows));
    (repository::held(cx, &found).unwrap_or_default(), card)
}
