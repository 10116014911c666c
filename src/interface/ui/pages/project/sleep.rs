//! The sleep settings on the tab "Settings". They are top-level keys of the Compose file.

use maud::{Markup, html};
use stead_api_client::v1;
use stead_compose::record::View;
use stead_model::sleep::{AFTER_META, IGNORE_PATHS_META, parse_after, parse_paths};

use super::files::require_own_files;
use super::top_level::{self, Meta};
use super::{change, may_edit, read_to_edit, url};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Action, Icon, card_with, dialog, field, format, open_dialog};
use crate::pages::jobs;
use crate::response::Outcome;

const DIALOG: &str = "sleep-settings";
const TITLE: &str = "Sleep";
const KEYS: [(&str, &str); 2] =
    [(AFTER_META, "x-stead-sleep-after"), (IGNORE_PATHS_META, "x-stead-sleep-ignore-paths")];

/// The page must have the dialog of [`change`].
pub(super) async fn card(cx: &Context, view: &View) -> Result<Markup> {
    let job = cx.api.optional(cx.at(v1::job)).await?;
    let meta: Meta = job.into_iter().flat_map(|job| job.meta).collect();
    let [after, paths] = KEYS.map(|(key, _)| meta.get(key).map_or("", String::as_str));
    let now = jobs::sleep::button(cx, "Sleep now", "sleep", v1::sleep()).await;
    let (has_files, is_allowed) = (require_own_files(view).is_ok(), may_edit(cx, view));
    let body = html! {
        @if after.is_empty() {
            p.muted {
                "An app that sleeps while it has no requests uses no memory. The next request wakes it."
                @if !has_files { " Add " code { "x-stead-sleep-after: 15m" } " at the top level of the Compose file." }
            }
        } @else {
            p {
                "The app sleeps after " (format::truncate(after, 20)) " without requests."
                @if !paths.is_empty() { " Requests for " code { (format::truncate(paths, 200)) } " do not count." }
            }
        }
    };
    let label = if after.is_empty() { "Set up" } else { "Change" };
    let buttons = html! {
        @if !after.is_empty() && !view.summary.is_stopped { (now) }
        @if has_files { (open_dialog(DIALOG, Icon::CLOCK, label, is_allowed)) }
    };
    Ok(html! {
        #sleep { (card_with(TITLE, &buttons, &body)) }
        @if has_files && is_allowed { (form(cx, after, paths)) }
    })
}

fn form(cx: &Context, after: &str, paths: &str) -> Markup {
    let after = if after.is_empty() { "15m" } else { after };
    let fields = html! {
        (field("Sleep after", &html! { input name=(AFTER_META) value=(after) maxlength="20" autocomplete="off"; },
            "Time without requests. Empty turns sleep off. The app's own schedules do not run while it sleeps."))
        (field("Paths of monitors", &html! { input name=(IGNORE_PATHS_META) value=(paths) placeholder="/health, /status/*" autocomplete="off"; },
            "Requests for these neither wake the app nor keep it awake."))
    };
    dialog(DIALOG, TITLE, &fields, &Action::new("Plan", url(cx, "/sleep")).target(change::DIALOG))
}

pub(super) async fn submit(cx: &Context) -> Result<Outcome> {
    let view = read_to_edit(cx).await?;
    require_own_files(&view)?;
    let invalid =
        |expected: &str| UiError::invalid(format!("Enter {}.", expected.replace('`', "")));
    let (after, mut meta) = (cx.form.get(AFTER_META).trim(), Meta::new());
    if !after.is_empty() {
        parse_after(after).map_err(invalid)?;
        meta.insert(AFTER_META.to_owned(), after.to_owned());
        let paths = parse_paths(cx.form.get(IGNORE_PATHS_META)).map_err(invalid)?;
        if !paths.is_empty() {
            meta.insert(IGNORE_PATHS_META.to_owned(), paths.join(","));
        }
    }
    top_level::submit(cx, &view, &KEYS, &meta, "Changed the sleep settings", "/settings").await
}
