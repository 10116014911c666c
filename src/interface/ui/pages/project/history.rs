//! The tab "History": a project's versions and backups, the changes of one version, and Undo.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use stead_compose::record::{Definition, Effect, Line, Subject, View};
use stead_plan::api::{self, Event, Plan, Request, Undo};

use super::change::{self, Proposal, text};
use super::wording::without_digests;
use super::{
    files, for_app, frame, may_edit, nanos, plan, progress, read_to_edit, read_version, url,
};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Action, Icon, Page, Tone, badge, card_with, format, notice, table};
use crate::link;
use crate::pages::backups::restore_url;
use crate::response::Outcome;

/// Maximum number of files whose differences are shown. The list of changes names all.
const MAX_DIFFS: usize = 10;

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let (view, mut page) = frame(cx, "History").await?;
    let events = cx.api.call(for_app(cx, api::history())).await?;
    let progress = progress::latest(cx, Some(&view)).await;
    if progress.is_some() {
        page = page.refresh(progress::REFRESH_INTERVAL);
    }
    let selected = cx.query.get("version").parse().unwrap_or(view.summary.version.number);
    let new = read_version(cx, selected, !view.is_redacted).await?.definition;
    let previous = events.iter().filter_map(|it| it.version).filter(|it| *it < selected).max();
    let (title, old) = match previous {
        Some(number) => {
            ("Changes in", read_version(cx, number, !view.is_redacted).await?.definition)
        }
        None => ("Contents of", Definition::default()),
    };
    let lines = changes(&old, &new);
    let head =
        html! { th { "Version" } th { "Change" } th.end { span.visually-hidden { "Actions" } } };
    let rows = html! { @for one in &events { (row(cx, &view, one)) } };
    let last = html! { @if view.summary.version.number > 1 { (button(cx, &view, "Undo the last change")) } };
    Ok(page.body(html! {
        (progress.unwrap_or_default())
        .columns {
            (card_with("History", &last, &table("Versions and backups", &head, &rows)))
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

pub(super) fn button(cx: &Context, view: &View, label: &str) -> Action {
    let action = Action::new(label, url(cx, "/undo")).icon(Icon::REVERT).small();
    action.target(change::DIALOG).allowed(may_edit(cx, view))
}

fn row(cx: &Context, view: &View, event: &Event) -> Markup {
    let is_current = event.version == Some(view.summary.version.number);
    html! {
        tr.project-version id={ "version-" (event.target()) } {
            td.nowrap {
                @if let Some(number) = event.version {
                    a.row-link href={ (url(cx, "/history")) "?version=" (number) "#changes" } { "Version " (number) }
                } @else { "Backup" }
            }
            td.job-name {
                (format::capitalize(&format::truncate(&without_digests(&event.cause), 120)))
                @if event.has_failed { " " (badge(Tone::Bad, "Failed")) }
                small {
                    (format::ago(nanos(event.time), cx.now))
                    @if !event.author.is_empty() { " by " (format::truncate(&event.author, 60)) }
                }
                @if let Some(time) = event.data_time { small { "With data from " (format::ago(nanos(time), cx.now)) } }
            }
            td.end {
                @if is_current { span.tag { "Current" } }
                @if !is_current || event.data_time.is_some() { (button(cx, view, "Undo to here").field("to", event.target())) }
            }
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

pub(super) async fn undo(cx: &Context) -> Result<Outcome> {
    let (view, to) = (read_to_edit(cx).await?, cx.form.get("to"));
    let [keeps_data, has_old_access] = ["keep_data", "old_access"].map(|it| cx.form.flag(it));
    let undo = Some(Undo { to: to.to_owned(), keeps_data, has_old_access });
    let proposal = Proposal::new(&view.summary, Request { undo, ..Request::default() });
    if let Some(started) = proposal.start(cx, "").await? {
        return Ok(started);
    }
    let (name, mut details) = (view.summary.name.as_str(), Markup::default());
    let shown = match proposal.plan(cx).await {
        Ok(Plan { target: Some(Event { version: None, backup, cause, .. }), .. }) => {
            let page = restore_url(["job", name, &view.summary.namespace, ""]);
            let mut query = vec![("backup", backup.as_str())];
            query.extend((!["", "backup"].contains(&cause.as_str())).then_some(("older", "true")));
            return Ok(Outcome::go(link::with_query(&page, &query)));
        }
        Ok(plan) => {
            let mut title = format!("Undo {name}");
            if let Some(number) = plan.target.as_ref().and_then(|it| it.version) {
                title = format!("Return {name} to version {number}");
                details =
                    diffs(&view.definition, &read_version(cx, number, false).await?.definition);
            }
            proposal.render(cx, &title, &plan, &[])
        }
        Err(error) if error.is_denied() => return Err(error),
        // One of the options may avoid the error.
        Err(error) => {
            notice(Tone::Bad, &error.message, &html! { p { (error.hint.unwrap_or_default()) } })
        }
    };
    let body = html! {
        input type="hidden" name="to" value=(to);
        (shown)
        fieldset.stack.tight {
            legend { "Options" }
            label.check { input type="checkbox" name="keep_data" checked[keeps_data]; "Keep the current data" }
            label.check { input type="checkbox" name="old_access" checked[has_old_access]; "Also return to the old domains, public ports and logins" }
            div { button.button.small formnovalidate { "Update the plan" } }
        }
        (details)
        @if files::require_own_files(&view).is_err() { p.muted { "The next deployment from the app's source replaces its files again." } }
    };
    Ok(change::in_dialog(cx, &body))
}
