//! The page of a repository, and that of one deployment.

use axum::http::StatusCode;
use maud::{Markup, html};
use stead_api_client::{Route, v1};
use stead_model::acl::{Capability, Permission};
use stead_view::git::{Deployment, Repository, short_commit};

use super::{REFRESH_INTERVAL, at, commit, form, started, status, url};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{
    Action, Icon, Page, Section, Tone, badge, card, code, command, facts, format, notice,
    open_dialog, table,
};
use crate::link;
use crate::pages::jobs::placement::prose;
use crate::pages::login::origin;
use crate::pages::{cluster, ingress};
use crate::response::Outcome;

fn may_deploy(cx: &Context) -> bool {
    cx.allows(Permission::In(cx.namespaced().0, &[Capability::SubmitJob]))
}

fn paragraphs(text: &str) -> Markup {
    // A line can start with the name of a file or a job, which keeps its case.
    let parts = text.lines().flat_map(format::message_and_hint);
    html! { @for part in parts { p { (prose(part.trim().trim_start_matches("hint: "))) } } }
}

fn outcome(deployment: &Deployment, more: &Markup) -> Markup {
    let (id, body) =
        (short_commit(&deployment.commit), html! { (paragraphs(&deployment.message)) (more) });
    html! {
        @if deployment.status == Deployment::FAILED {
            (notice(Tone::Bad, &format!("Commit {id} failed"), &body))
        } @else if !deployment.message.is_empty() {
            (notice(Tone::Warning, &format!("Commit {id} needs attention"), &body))
        }
    }
}

fn held_deployment(it: &Repository) -> Option<&Deployment> {
    it.deployments.first().filter(|last| last.status == Deployment::HELD)
}

/// Returns the risks of the commit that waits for a confirmation, and the button for that.
pub(super) fn held(cx: &Context, it: &Repository) -> Option<Markup> {
    let last = held_deployment(it)?;
    let id = short_commit(&last.commit);
    let accept = Action::new("Deploy anyway", url(it) + "/deploy")
        .field("held", last.number)
        .destructive(format!("Deploy commit {id} with these risks?"), &last.message)
        .allowed(may_deploy(cx));
    let body = html! { (paragraphs(&last.message)) .buttons { (accept.small()) } };
    Some(notice(Tone::Warning, &format!("Commit {id} waits for your confirmation"), &body))
}

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let it = cx.api.call(at(cx.namespaced(), v1::repository)).await?;
    let dockerfile: v1::DockerfileSettings =
        cx.api.call(at(cx.namespaced(), v1::repository).read_as()).await?;
    let (base, is_allowed) = (url(&it), may_deploy(cx));
    let action = |label: &str, verb: &str, icon| {
        Action::new(label, format!("{base}/{verb}")).icon(icon).allowed(is_allowed)
    };
    let actions = html! {
        (action("Deploy now", "deploy", Icon::RESTART).primary())
        @if it.is_paused {
            (action("Resume", "resume", Icon::PLAY).confirm("Resume the deployments?", "From now on, they have your permissions."))
        } @else {
            (action("Pause", "pause", Icon::STOP))
        }
        (open_dialog("git-settings", Icon::EDIT, "Settings", is_allowed))
        (action("Remove", "remove", Icon::TRASH).destructive(
            format!("Remove the repository “{}”?", it.name),
            "New commits are no longer deployed. The app keeps running, and keeps its data.",
        ))
    };
    let key = html! { p.muted { "Add this key to the repository's deploy keys, with read access." } (command(&it.deploy_key)) };
    let body = html! {
        @if !it.problem.is_empty() { (notice(Tone::Warning, "New commits are not deployed", &html! { p { (ingress::message(&it.problem)) } })) }
        @if let Some(held) = held(cx, &it) {
            (held)
        } @else if let Some(last) = it.deployments.first() {
            (outcome(last, &html! { p { a href={ (base) "/deployments/" (last.number) } { "Open the log" } } }))
        }
        @if !it.warnings.is_empty() { (notice(Tone::Neutral, "Check the settings", &html! { @for text in &it.warnings { p { (ingress::message(text)) } } })) }
        #repository.split {
            .stack {
                (card("Deployments", &deployments(cx, &it)))
                @if !it.deploy_key.is_empty() { (card("Deploy key", &key)) }
                @if is_allowed { (card("Webhook", &webhook(cx, &it))) }
            }
            (card("Details", &details(&it)))
        }
        @if is_allowed { (form::settings(&it, &dockerfile)) }
    };
    let page = Page::new(Section::GIT, it.name.as_str()).badges(status(&it.status));
    Ok(page.refresh(REFRESH_INTERVAL).actions(actions).body(body))
}

fn details(it: &Repository) -> Markup {
    facts(&[
        (
            "App",
            html! { @if it.has_project { a href=(link::project(&it.namespace, &it.name)) { (it.name) } } },
        ),
        (
            "Jobs",
            html! { @for id in &it.jobs { a href=(link::job(&it.namespace, id)) { (cluster::name(id)) } " " } },
        ),
        ("Current commit", commit(&it.current_commit)),
        ("URL", cluster::mono(&it.url)),
        ("Branch", cluster::mono(&it.branch)),
        ("Path", cluster::mono(&it.path)),
        (
            "Checked",
            html! { @if it.poll_seconds == 0 { "On a webhook" } @else { "Every " (it.poll_seconds) " seconds" } },
        ),
        ("Permissions of", html! { (cluster::name(&it.grantor)) }),
    ])
}

fn webhook(cx: &Context, it: &Repository) -> Markup {
    html! {
        p.muted {
            "Optional. To deploy right after a push, add this URL and its secret as a webhook in "
            "GitHub, Gitea, Forgejo or GitLab. That server must be able to reach the URL."
        }
        (command(&format!("{}{}", origin(cx), it.webhook_path())))
        details #webhook-secret data-keep { summary { "Show the secret" } (command(it.webhook_secret.reveal())) }
    }
}

fn deployments(cx: &Context, it: &Repository) -> Markup {
    if it.deployments.is_empty() {
        return html! { p.muted { "No commit has been deployed yet." } };
    }
    let head = html! { th { "Commit" } th { "Status" } th.optional { "Started" } };
    let rows = html! {
        @for one in &it.deployments {
            tr id={ "deployment-" (one.number) } {
                td {
                    a.row-link href={ (url(it)) "/deployments/" (one.number) } { (commit(&one.commit)) }
                    " " bdi { (format::truncate(&one.subject, 60)) }
                }
                td {
                    (status(&one.status))
                    @if one.status == Deployment::DEPLOYED && !one.message.is_empty() { " " (badge(Tone::Warning, "Warning")) }
                }
                td.optional.muted { (started(cx, one)) }
            }
        }
    };
    table("Deployments", &head, &rows)
}

pub(super) async fn deployment(cx: &Context) -> Result<Page> {
    let it = cx.api.call(at(cx.namespaced(), v1::repository)).await?;
    let one = it.deployments.iter().find(|one| cx.param(1).parse() == Ok(one.number));
    let one = one.ok_or_else(|| UiError::not_found("This deployment is not among the last 20."))?;
    let log = cx
        .api
        .optional(at(cx.namespaced(), v1::repository_log).given(&[("number", cx.param(1))]))
        .await?;
    let log = html! {
        @if let Some(log) = log {
            @if log.omitted > 0 { p.muted { "Omitted: " (format::count(log.omitted, "earlier line")) } }
            (code(&log.lines.join("\n")))
        } @else {
            p.muted { "You do not have the permission to read logs." }
        }
    };
    let again = Action::new("Deploy this commit", url(&it) + "/deploy")
        .icon(Icon::REVERT)
        .field("commit", &one.commit)
        .confirm(
            "Deploy this commit again?",
            "It runs until the next push. Data is not rolled back.",
        );
    let is_earlier = one.status == Deployment::DEPLOYED && one.commit != it.current_commit;
    Ok(Page::new(Section::GIT, format!("Deployment {}", one.number))
        .crumb(it.name.as_str(), url(&it))
        .badges(status(&one.status))
        .subtitle(html! {
            span { (commit(&one.commit)) " " bdi { (one.subject) } }
            span { bdi { (one.author) } }
            span { "Started by " bdi { (one.trigger) } " " (started(cx, one)) }
        })
        .actions(html! { @if is_earlier { (again.allowed(may_deploy(cx))) } })
        .refresh(REFRESH_INTERVAL)
        .body(html! { (outcome(one, &Markup::default())) (card("Log", &log)) }))
}

pub(super) async fn act(cx: &Context) -> Result<Outcome> {
    if !may_deploy(cx) {
        return Err(UiError::new(StatusCode::FORBIDDEN, "This needs the role Operator or Admin."));
    }
    let (route, message): (Route<_>, _) = match cx.param(1) {
        "remove" => {
            cx.api.call(at(cx.namespaced(), v1::remove_repository)).await?;
            return Ok(Outcome::done("Removed the repository").then_go("/ui/git"));
        }
        "deploy" => (v1::deploy_repository, "Requested a deployment"),
        "pause" => (v1::pause_repository, "Paused the deployments"),
        "resume" => (v1::resume_repository, "Resumed the deployments"),
        _ => return Err(UiError::not_found("This agent does not know the action.")),
    };
    let commit = cx.form.get("commit");
    let mut call = at(cx.namespaced(), route).given(&[("commit", commit)]);
    if let Ok(number) = cx.form.get("held").parse::<u64>() {
        let it = cx.api.call(at(cx.namespaced(), v1::repository)).await?;
        if held_deployment(&it).is_none_or(|last| last.number != number) {
            return Err(UiError::invalid("This commit no longer waits.")
                .hint("Review the newest deployment."));
        }
        call = call.with("accept", "true");
    }
    let it = cx.api.call(call).await?;
    Ok(if commit.is_empty() {
        Outcome::done(message)
    } else {
        Outcome::done(message).then_go(url(&it))
    })
}
