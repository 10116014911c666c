//! The tab "Compose": the project's files, in an editor if the record has their only copy.

use std::path::Path;

use maud::{Markup, html};

use stead_compose::record::{Definition, Edit, MAIN_FILE, Source, View};
use stead_plan::point::Image;

use super::change::{self, Change, text};
use super::wording::without_digests;
use super::{frame, may_edit, paste, read_to_edit, url};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::diff::text_diff;
use crate::html::{
    Action, Icon, Page, Tone, card, editor, empty, field, format, notice, open_dialog, source_view,
};
use crate::link;
use crate::pages::editor::form::{output, plan_button};
use crate::pages::variables::items::edited_value;
use crate::response::Outcome;

/// The file that a deployment from git generates.
pub(super) const GIT_OVERRIDE: &str = ".stead-git.yaml";

/// Fails if the project's files are copies, which the next deployment would overwrite.
pub(super) fn require_own_files(view: &View) -> Result<()> {
    let place = match &view.summary.source {
        Source::Pasted | Source::Catalog { .. } => return Ok(()),
        Source::Directory { path } => format!("the directory {path}"),
        Source::Git { url, .. } => format!("the repository {url}"),
    };
    let message = format!("The files of “{}” come from {place}.", view.summary.name);
    Err(UiError::invalid(message).hint("Change them there."))
}

/// Returns the path of the first Compose file.
pub(super) fn main_file(definition: &Definition) -> &str {
    let named = definition.settings.compose_files.iter().map(String::as_str);
    let standard = [MAIN_FILE, "compose.yml", "docker-compose.yaml", "docker-compose.yml"];
    let mut all = named.chain(standard).chain(definition.files.0.keys().map(String::as_str));
    all.find(|path| definition.files.0.contains_key(*path)).unwrap_or(MAIN_FILE)
}

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let (view, page) = frame(cx, "Compose").await?;
    let (definition, main) = (&view.definition, main_file(&view.definition));
    let path = cx.query.get("file").trim().trim_start_matches("./");
    let path = Some(path).filter(|it| !it.is_empty()).unwrap_or(main);
    let is_editable = may_edit(cx, &view) && require_own_files(&view).is_ok();
    let exists = definition.files.0.contains_key(path);
    let others = definition
        .files
        .0
        .keys()
        .map(String::as_str)
        .filter(|other| *other != main && !other.ends_with(GIT_OVERRIDE));
    let new = Some(path).filter(|_| !exists && path != main);
    let delete = Action::new("Delete this file", url(cx, "/compose/delete"))
        .field("file", path)
        .target(change::DIALOG);
    let overrides = overrides(cx).await;
    // A live update that fails would replace the editor with its error.
    Ok(page.fixed().body(html! {
        (origin(&view))
        (overrides)
        #files.toolbar {
            nav.segments aria-label="Files" {
                @for one in [main].into_iter().chain(others).chain(new) {
                    a href=(link::with_query(&url(cx, "/compose"), &[("file", one)]))
                        aria-current=[(one == path).then_some("true")] { (format::truncate(one, 60)) }
                }
            }
            @if is_editable {
                (open_dialog("add-file", Icon::PLUS, "Add a file", true))
                @if exists && path != main { (delete) }
            }
        }
        @if is_editable {
            (form(cx, &view, path))
            (add_dialog(cx))
            (change::dialog())
        } @else {
            .card data-language=(language(path)) { (source_view(path, text(definition, path))) }
        }
    }))
}

/// Names the images that an update or a restore has put in place of those in the files.
async fn overrides(cx: &Context) -> Markup {
    let mut images = super::job(cx).await.as_ref().map(Image::all).unwrap_or_default();
    images.retain(|it| {
        without_digests(&it.written) != without_digests(&it.reference)
            || (it.written.contains('@') && it.written != it.reference)
    });
    let body = html! {
        @for it in &images {
            p { (it.task) " uses a build of " code { (without_digests(&it.reference)) } " in place of " code { (without_digests(&it.written)) } "." }
        }
        small { "An override comes from an update or a restore, and lasts until the file names another image." }
    };
    html! { @if !images.is_empty() { #overrides { (notice(Tone::Info, "Image overrides", &body)) } } }
}

fn language(path: &str) -> &'static str {
    if Path::new(path).extension().is_some_and(|it| it == "yaml" || it == "yml") {
        "yaml"
    } else {
        "text"
    }
}

fn origin(view: &View) -> Markup {
    html! {
        @match &view.summary.source {
            Source::Pasted | Source::Catalog { .. } => {}
            Source::Directory { path } => {
                (notice(Tone::Neutral, "These files come from a directory", &html! {
                    p { "To change them, edit them in " code { (path) } " and run " code { "stead compose up" } " there." }
                }))
            }
            Source::Git { url, branch, commit, repository } => {
                (notice(Tone::Neutral, "These files come from git", &html! {
                    p {
                        "This is commit " code { (format::short_id(commit)) } " of " a href={ "/ui/git/" (link::escape(repository)) "@" (link::escape(&view.summary.namespace)) } { (url) }
                        ". To change them, push to " code { (branch) } "."
                    }
                }))
            }
        }
        @if view.is_redacted { p.muted { "Passwords and other values are hidden, because you may not read this app's secrets." } }
    }
}

fn form(cx: &Context, view: &View, path: &str) -> Markup {
    let help =
        html! { p { "Nothing changes until you apply it. Unchanged services keep running." } };
    let placeholder = empty(Icon::EYE, "Plan shows what would change", &help);
    let label = if path == main_file(&view.definition) { "Compose file" } else { path };
    html! {
        form #edit.run.below-tabs method="post" action=(url(cx, "/compose")) data-target="plan" data-guard
            data-widget="run" data-language=(language(path)) {
            .run-input {
                input type="hidden" name="file" value=(path);
                input type="hidden" name="opened" value=(view.summary.version.number);
                (editor("source", label, text(&view.definition, path)))
                details.run-variables { summary { "More options" } (paste::docker_switch()) }
                .toolbar { (paste::file_picker()) (plan_button(true)) }
            }
            (output(true, &Markup::default(), &placeholder))
        }
    }
}

fn add_dialog(cx: &Context) -> Markup {
    let input = html! { input.mono name="file" required maxlength="255" placeholder="config/app.conf" autocapitalize="off"; };
    html! {
        dialog #add-file.dialog aria-label="Add a file" {
            form action=(url(cx, "/compose")) {
                h2 { "Add a file" }
                (field("Path", &input, "The Compose file can mount it, include it, or read it as an env_file."))
                .buttons {
                    button.button type="button" data-close { "Cancel" }
                    button.button.primary { "Continue" }
                }
            }
        }
    }
}

/// Returns the difference between a stored file and its new text.
pub(super) fn diff(definition: &Definition, path: &str, new: &str) -> Markup {
    let old = text(definition, path);
    html! { @if old != new { (card(&format::truncate(path, 80), &text_diff(old, new))) } }
}

pub(super) async fn submit(cx: &Context) -> Result<Outcome> {
    let view = read_to_edit(cx).await?;
    require_own_files(&view)?;
    let path = cx.form.required("file")?.trim_start_matches("./");
    let new = edited_value(text(&view.definition, path), cx.form.get("source"));
    let details = diff(&view.definition, path, &new);
    let mut edit = Edit {
        ignores_docker_data: cx.form.flag("ignore_docker"),
        note: format!("Edited {}", format::truncate(path, 80)),
        ..Edit::default()
    };
    edit.set_files.0.insert(path.to_owned(), new);
    if let Some(refusal) = change::refusal(cx, &view, &edit).await? {
        return Ok(refusal);
    }
    let editors = &[(path, "source")];
    Change { project: &view.summary, edit, editors, details, next: "" }.submit(cx).await
}

pub(super) async fn delete(cx: &Context) -> Result<Outcome> {
    let view = read_to_edit(cx).await?;
    require_own_files(&view)?;
    let path = cx.form.required("file")?;
    let note = format!("Deleted {}", format::truncate(path, 80));
    let edit = Edit { delete_files: [path.to_owned()].into(), note, ..Edit::default() };
    let (project, details) = (&view.summary, Markup::default());
    Change { project, edit, editors: &[], details, next: "/compose" }.submit(cx).await
}
