//! The tab "Versions": the history of a project, the changes of one version, and Revert.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use stead_compose::calls;
use stead_compose::record::{Definition, Edit, Effect, Line, Subject, Version, View};

use super::change::{self, Change, text};
use super::{files, frame, may_edit, nanos, plan, read_to_edit, read_version, url};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Action, Icon, Page, format, table};
use crate::response::Outcome;

/// Maximum number of files whose differences are shown. The list of changes names all.
const MAX_DIFFS: usize = 10;

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let (view, page) = frame(cx, "Versions").await?;
    let versions = cx.api.call(cx.at(calls::project_versions)).await?;
    let selected = cx.query.get("version").parse().unwrap_or(view.summary.version.number);
    let new = read_version(cx, selected, !view.is_redacted).await?.definition;
    let previous = versions.iter().map(|it| it.number).find(|number| *number < selected);
    let (title, old) = match previous {
        Some(number) => {
            ("Changes in", read_version(cx, number, !view.is_redacted).await?.definition)
        }
        None => ("Contents of", Definition::default()),
    };
    let lines = changes(&old, &new);
    let head =
        html! { th { "Version" } th { "Change" } th.end { span.visually-hidden { "Actions" } } };
    Ok(page.body(html! {
        .columns {
            (table("Versions", &head, &html! { @for one in &versions { (row(cx, &view, one)) } }))
            #changes.stack {
                section.card.plan-summary {
                    header { h2 { (title) " version " (selected) } }
                    @if view.is_redacted { p.muted { "Changes to hidden values are not listed." } }
                    ul.rows {
                        @for line in &lines { (plan::line(line)) }
                        @if lines.is_empty() { li.muted { "No file, value, domain or port is listed as changed." } }
                    }
                }
                (diffs(&old, &new))
            }
        }
        (change::dialog())
    }))
}

fn row(cx: &Context, view: &View, version: &Version) -> Markup {
    let revert = Action::new("Revert", url(cx, "/revert"))
        .icon(Icon::REVERT)
        .small()
        .field("version", version.number)
        .target(change::DIALOG)
        .allowed(may_edit(cx, view));
    html! {
        tr id={ "version-" (version.number) } {
            td.nowrap { a.row-link href={ (url(cx, "/versions")) "?version=" (version.number) "#changes" } { "Version " (version.number) } }
            td.job-name {
                (format::capitalize(&format::truncate(&version.note, 120)))
                small {
                    (format::ago(nanos(version.time), cx.now))
                    @if !version.author.is_empty() { " by " (format::truncate(&version.author, 60)) }
                }
            }
            td.end { @if version.number == view.summary.version.number { span.tag { "Current" } } @else { (revert) } }
        }
    }
}

fn compare(
    subject: Subject,
    old: &BTreeMap<String, String>,
    new: &BTreeMap<String, String>,
) -> Vec<Line> {
    let line = |name: &String| {
        let effect = match (old.get(name), new.get(name)) {
            (None, _) => Effect::Create,
            (_, None) => Effect::Delete,
            (old, new) if old == new => return None,
            _ => Effect::Update,
        };
        Some(Line { subject, name: name.clone(), effect })
    };
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    names.into_iter().filter(|name| !name.ends_with(files::GIT_OVERRIDE)).filter_map(line).collect()
}

fn changes(old: &Definition, new: &Definition) -> Vec<Line> {
    let keyed = |list: &[String]| -> BTreeMap<String, String> {
        list.iter().map(|entry| (entry.clone(), String::new())).collect()
    };
    [
        compare(Subject::File, &old.files.0, &new.files.0),
        compare(Subject::Value, &old.values.0, &new.values.0),
        compare(Subject::Domain, &keyed(&old.domains), &keyed(&new.domains)),
        compare(Subject::PublicPort, &keyed(&old.public), &keyed(&new.public)),
    ]
    .concat()
}

fn diffs(old: &Definition, new: &Definition) -> Markup {
    let changed = compare(Subject::File, &old.files.0, &new.files.0);
    html! { @for file in changed.iter().take(MAX_DIFFS) { (files::diff(old, &file.name, text(new, &file.name))) } }
}

pub(super) async fn revert(cx: &Context) -> Result<Outcome> {
    let view = read_to_edit(cx).await?;
    let number = cx.form.number("version")?;
    let wanted = read_version(cx, number, false).await?;
    let details = html! {
        (diffs(&view.definition, &wanted.definition))
        p.muted {
            "The data in volumes is not reverted."
            @if files::require_own_files(&view).is_err() { " The next deployment from the project's source replaces its files again." }
        }
    };
    let note = format!("Reverted to version {number}");
    let edit = Edit { revert_to: Some(number), note, ..Edit::default() };
    Change { project: &view.summary, edit, editors: &[], details, next: "" }.submit(cx).await
}
