//! The standby settings on the tab "Data". They are top-level keys of the Compose file.

use maud::{Markup, html};
use stead_api_client::v1;
use stead_compose::record::View;
use stead_model::standby::{FAILOVER_META, INTERVAL_META, KEYS, STANDBY_META, Settings};

use super::files::require_own_files;
use super::top_level::{self, Meta};
use super::{change, may_edit, read_to_edit, url};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Action, Icon, card_with, dialog, field, open_dialog};
use crate::pages::{cluster, standby};
use crate::response::Outcome;

const DIALOG: &str = "standby-settings";

/// Returns nothing if the cluster has one node, and the project requests no copy.
pub(crate) async fn card(cx: &Context, view: &View) -> Result<Markup> {
    let job = cx.api.optional(cx.at(v1::job)).await?;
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
    top_level::submit(cx, &view, &KEYS, &meta, "Changed the standby copy", "/data").await
}
