//! The form that adds a repository, and the one for its settings.

use maud::{Markup, html};
use serde_json::json;
use stead_api_client::v1::{self, DockerfileSettings};
use stead_model::acl::{Capability, Permission};
use stead_view::git::{Change, ExtendedChange, Repository, default_name};

use super::{at, url};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Action, Page, Section, card, dialog, field};
use crate::pages::cluster;
use crate::response::Outcome;

fn input(name: &str, value: &str, placeholder: &str) -> Markup {
    html! {
        input name=(name) value=(value) placeholder=(placeholder) required[name == "url"] maxlength="1000"
            autocomplete="off" autocapitalize="off" spellcheck="false";
    }
}

/// `more` are additional fields among the rare ones.
fn fields(it: &Repository, dockerfile: &DockerfileSettings, more: &Markup) -> Markup {
    let port = Some(dockerfile.port).filter(|port| *port != 0);
    let port = html! { input type="number" name="port" value=[port] min="1" max="65535"; };
    let volumes = html! {
        textarea.mono name="volumes" rows="2" placeholder="/data" spellcheck="false" { (dockerfile.volumes.join("\n")) }
    };
    let kept = if it.name.is_empty() { "" } else { "Unchanged" };
    let values =
        html! { textarea.mono name="values" rows="3" placeholder=(kept) spellcheck="false" {} };
    let token = html! { input type="password" name="token" placeholder=(kept) autocomplete="new-password"; };
    let poll = html! { input type="number" name="poll" value=(it.poll_seconds) min="0" max="86400" required; };
    html! {
        (field("Repository URL", &input("url", &it.url, "git@github.com:me/site.git"), "For a private repository, use its SSH URL. You then get a deploy key."))
        (field("Branch", &input("branch", &it.branch, "The default branch"), ""))
        @if !it.has_project && it.jobs.is_empty() {
            (field("Domain", &input("domains", &it.domains.join(" "), "site.example.com"), "Optional. To select a service and its port, write web:3000=site.example.com."))
            (field("Values", &values, "Optional. One NAME=value per line, for the Compose file, or as the environment of a Dockerfile. They are stored encrypted."))
        }
        details {
            summary { "Only a Dockerfile?" }
            .stack {
                (field("Port", &port, "The port on which the app serves HTTP, if the Dockerfile has no EXPOSE."))
                (field("Folders to keep", &volumes, "One per line. Each deployment resets all files outside these and the Dockerfile's VOLUME paths."))
            }
        }
        details {
            summary { "More options" }
            .stack {
                (field("Path", &input("path", &it.path, "The top of the repository"), "A Compose file or a Dockerfile, or the folder to deploy."))
                (field("Access token", &token, "For a private repository with an HTTPS URL."))
                (field("Seconds between checks", &poll, "With 0, only the webhook starts a deployment."))
                (more)
            }
        }
    }
}

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let mut namespaces = cluster::namespaces(cx).await?;
    namespaces.retain(|name| cx.allows(Permission::In(name, &[Capability::SubmitJob])));
    let more = html! {
        (field("Name", &input("name", "", "The name of the repository"), ""))
        @if namespaces.iter().any(|name| name != "default") {
            (field("Namespace", &cluster::namespace_select(&namespaces, "default"), ""))
        }
    };
    let settings = html! {
        (fields(&Repository { poll_seconds: 60, ..Repository::default() }, &DockerfileSettings::default(), &more))
        .form-error role="alert" data-keep {}
        .buttons { button.button.primary disabled[namespaces.is_empty()] { "Add and deploy" } }
    };
    let about = html! {
        p { "The repository needs a Compose file or a Dockerfile." }
        p { "Each new commit of the branch is deployed. If it fails, the previous commit runs and you get an alert." }
        p.muted { "Everyone who can push to the branch can run apps here with your permissions." }
    };
    Ok(Page::new(Section::GIT, "Add a repository").fixed().body(html! {
        .split {
            form.stack method="post" action="/ui/git/new" { (card("Repository", &settings)) }
            (card("About", &about))
        }
    }))
}

pub(super) fn settings(repository: &Repository, dockerfile: &DockerfileSettings) -> Markup {
    let more = html! {
        @if !repository.deploy_key.is_empty() {
            label.check { input type="checkbox" name="host-key" value="true"; "Accept the new host key of the server" }
        }
    };
    let save = Action::new("Save and deploy", url(repository) + "/settings")
        .confirm("", "From now on, deployments have your permissions.");
    dialog("git-settings", "Repository settings", &fields(repository, dockerfile, &more), &save)
}

fn change(cx: &Context) -> Result<ExtendedChange> {
    let text = |name: &'static str| cx.form.all(name).next().map(str::to_owned);
    let filled = |name: &'static str| text(name).filter(|it| !it.trim().is_empty());
    let mut body = ExtendedChange::default();
    let port = filled("port").map(|_| cx.form.number("port")).transpose()?;
    body.port = text("port").map(|_| port.unwrap_or(0));
    body.volumes = text("volumes").map(|it| it.lines().map(str::to_owned).collect());
    body.change = Change {
        is_new: false,
        url: text("url"),
        branch: text("branch"),
        path: text("path"),
        poll_seconds: filled("poll").map(|_| cx.form.number("poll")).transpose()?,
        token: filled("token").map(Into::into),
        values: filled("values").map(Into::into),
        domains: text("domains").map(|it| it.split_whitespace().map(str::to_owned).collect()),
        accepts_host_key: cx.form.flag("host-key"),
    };
    Ok(body)
}

pub(super) async fn add(cx: &Context) -> Result<Outcome> {
    let name = match cx.form.get("name").trim() {
        "" => default_name(cx.form.get("url").trim()),
        name => name.to_owned(),
    };
    if name.is_empty() {
        return Err(
            UiError::invalid("The URL contains no name.").hint("Set one under More options.")
        );
    }
    let mut body = change(cx)?;
    body.change.is_new = true;
    body.change.domains = body.change.domains.take().filter(|all| !all.is_empty());
    let call = v1::put_repository(&name).namespace(cx.form.get("namespace"));
    let added = cx.api.call(call.body(&body)).await?;
    Ok(Outcome::go(url(&added)))
}

pub(super) async fn save(cx: &Context) -> Result<Outcome> {
    let body = json!(change(cx)?);
    cx.api.call(at(cx.namespaced(), v1::put_repository).body(&body)).await?;
    Ok(Outcome::done("Saved the settings"))
}
