//! The standby settings on the tab "Data". They are top-level keys of the Compose file.

use std::collections::BTreeMap;

use maud::{Markup, html};
use serde_json::json;
use stead_compose::record::{Edit, View};
use stead_model::standby::{FAILOVER_META, INTERVAL_META, KEYS, STANDBY_META, Settings};
use stead_view::Job;

use super::change::{self, Change};
use super::files::{main_file, require_own_files};
use super::{may_edit, read_to_edit, url};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::diff::text_diff;
use crate::html::{Action, Icon, card_with, dialog, field, open_dialog};
use crate::pages::{cluster, jobs, standby};
use crate::response::Outcome;

const DIALOG: &str = "standby-settings";

type Meta = BTreeMap<String, String>;

/// Returns nothing if the cluster has one node, and the project requests no copy.
pub(crate) async fn card(cx: &Context, view: &View) -> Result<Markup> {
    let job: Option<Job> = cx.api.optional(&jobs::api_path(cx, "")).await?;
    let meta: Meta = job.into_iter().flat_map(|job| job.meta).collect();
    let is_on = matches!(Settings::parse(&meta), Ok(Some(_)));
    let copies = standby::read(cx).await.unwrap_or_default();
    let nodes: Vec<String> = cluster::nodes(cx).await?.into_iter().map(|it| it.name).collect();
    if nodes.len() == 1 && !is_on && copies.is_empty() {
        return Ok(Markup::default());
    }
    let has_files = require_own_files(view).is_ok();
    let body = if copies.is_empty() {
        html! {
            @if is_on {
                p.muted { "No copy is listed yet. The first is made once the app has started." }
            } @else {
                p.muted {
                    "With a recent copy of its data on another node, the app can start there if its own node is lost."
                    @if !has_files { " Add " code { "x-stead-standby: true" } " at the top level of the Compose file." }
                }
            }
        }
    } else {
        standby::details(cx, &copies).await
    };
    let (label, is_allowed) = (if is_on { "Change" } else { "Set up" }, may_edit(cx, view));
    let button =
        html! { @if has_files { (open_dialog(DIALOG, Icon::VOLUMES, label, is_allowed)) } };
    Ok(html! {
        #standby { (card_with(standby::TITLE, &button, &body)) }
        @if has_files && is_allowed { (form(cx, &meta, nodes)) (change::dialog()) }
    })
}

fn form(cx: &Context, meta: &Meta, mut nodes: Vec<String>) -> Markup {
    let settings = Settings::parse(meta).ok().flatten();
    let is_automatic = settings.as_ref().is_some_and(|it| it.is_automatic);
    let named = settings.and_then(|it| it.node);
    let unlisted = named.clone().filter(|name| !nodes.contains(name));
    nodes.extend(unlisted);
    let interval = meta.get(INTERVAL_META).map_or("1m", String::as_str);
    let fields = html! {
        (field("Keep a copy on", &html! {
            select name=(STANDBY_META) {
                option value="true" { "Any other node" }
                @for name in &nodes { option value=(name) selected[named.as_ref() == Some(name)] { (cluster::name(name)) } }
                option value="false" { "No node (off)" }
            }
        }, "A copy is not a backup: it follows deletions too."))
        (field("Interval", &html! { input name=(INTERVAL_META) value=(interval) required maxlength="20" autocomplete="off"; },
            "If the app's node is lost, so are the writes since the last copy."))
        (field("Failover", &html! {
            select name=(FAILOVER_META) {
                option value="manual" { "Manual" }
                option value="auto" selected[is_automatic] { "Automatic" }
            }
        }, "Automatic failover needs three servers. It stops the app whenever its node cannot reach a majority of them."))
    };
    let plan = Action::new("Plan", url(cx, "/standby")).target(change::DIALOG);
    dialog(DIALOG, standby::TITLE, &fields, &plan)
}

fn is_setting(line: &str) -> bool {
    let name = line.split(':').next().unwrap_or_default().trim_end().trim_matches(['"', '\'']);
    KEYS.iter().any(|it| it.1 == name)
}

/// Replaces the settings in the text of a Compose file, and keeps all other lines.
fn with_settings(text: &str, meta: &Meta) -> String {
    let (mut new, mut is_replaced) = (String::new(), false);
    for line in text.split_inclusive('\n') {
        is_replaced = is_setting(line) || (is_replaced && line.starts_with(' '));
        if !is_replaced {
            new.push_str(line);
        }
    }
    if !new.ends_with('\n') {
        new.push('\n');
    }
    for (key, name) in KEYS {
        let value = meta.get(key).map(|value| json!(value.replace('$', "$$")));
        new.extend(value.map(|value| format!("{name}: {value}\n")));
    }
    new
}

pub(super) async fn submit(cx: &Context) -> Result<Outcome> {
    let view = read_to_edit(cx).await?;
    require_own_files(&view)?;
    let mut meta = Meta::new();
    for (key, _) in KEYS {
        if key == STANDBY_META || cx.form.get(STANDBY_META) != "false" {
            meta.insert(key.to_owned(), cx.form.required(key)?.trim().to_owned());
        }
    }
    Settings::parse(&meta)
        .map_err(|it| UiError::invalid(format!("Enter {}.", it.expected.replace('`', ""))))?;
    let main = main_file(&view.definition);
    for (path, text) in &view.definition.files.0 {
        if path != main && text.lines().any(is_setting) {
            return Err(
                UiError::invalid(format!("The settings are in {path}.")).hint("Change them there.")
            );
        }
    }
    let old = change::text(&view.definition, main);
    let new = with_settings(old, &meta);
    let details = text_diff(old, &new);
    let mut edit = Edit { note: "Changed the standby copy".to_owned(), ..Edit::default() };
    edit.set_files.0.insert(main.to_owned(), new);
    Change { project: &view.summary, edit, editors: &[], details, next: "/data" }.submit(cx).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_top_level_settings_are_replaced() {
        let old =
            "# mine\nx-stead-standby:\n  b\n'x-stead-failover': auto\nx-a:\n  x-stead-standby: 1";
        let meta = [(STANDBY_META.to_owned(), "a\"$b".to_owned())].into();
        let new = with_settings(old, &meta);
        assert_eq!(new, "# mine\nx-a:\n  x-stead-standby: 1\nx-stead-standby: \"a\\\"$$b\"\n");
        assert_eq!(with_settings(&new, &meta), new);
    }
}
