//! Volumes: static, dynamic and named host volumes, and CSI volumes with their plugins.

mod create;
mod csi;
mod host;
mod list;
mod trash;
mod users;

use maud::{Markup, html};
use stead_sys::escape::HclString;
use stead_view::Allocation;

use super::allocations::{self, Within};
use super::cluster;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Action, Icon, card, command, dialog, field, open_dialog};
use crate::link;
use crate::route::{Route, action, page, raw, redirect};

pub(super) const ROUTES: &[Route] = &[
    page!("volumes", list::page),
    action!("volumes/create", create::create),
    page!("volumes/trash", trash::page),
    action!("volumes/trash/restore", trash::restore),
    action!("volumes/trash/empty", trash::delete),
    page!("volumes/host/*", host::dynamic),
    raw!("volumes/host/*/usage", host::usage),
    action!("volumes/host/*/delete", host::delete),
    page!("volumes/static/*/*", host::configured),
    page!("volumes/csi/*", csi::volume),
    action!("volumes/csi/*/delete", csi::delete),
    page!("volumes/plugins/*", csi::plugin),
    // Nomad's paths.
    redirect!("storage/volumes/dynamic/*", |cx| host_url(cx.namespaced().0, cx.namespaced().1)),
    redirect!("storage/volumes/csi/*", |cx| csi_url(cx.namespaced().0, cx.namespaced().1)),
    redirect!("storage/plugins/**", |cx| plugin_url(cx.param(0))),
    redirect!("csi/volumes/*", |cx| csi_url(cx.namespaced().0, cx.namespaced().1)),
    redirect!("csi/plugins/**", |cx| plugin_url(cx.param(0))),
    redirect!("storage", |_| "/ui/volumes".to_owned()),
    redirect!("storage/**", |_| "/ui/volumes".to_owned()),
    redirect!("csi", |_| "/ui/volumes".to_owned()),
    redirect!("csi/**", |_| "/ui/volumes".to_owned()),
];

/// Returns the page of a dynamic or named volume. The namespace may be `*`.
pub(super) fn host_url(namespace: &str, id: &str) -> String {
    format!("/ui/volumes/host/{}@{}", link::escape(id), link::escape(namespace))
}

/// Returns the page of a volume in an agent's configuration.
pub(super) fn static_url(node_id: &str, name: &str) -> String {
    format!("/ui/volumes/static/{}/{}", link::escape(node_id), link::escape(name))
}

fn csi_url(namespace: &str, id: &str) -> String {
    format!("/ui/volumes/csi/{}@{}", link::escape(id), link::escape(namespace))
}

fn plugin_url(id: &str) -> String {
    // Nomad has tabs below a plugin's page.
    format!("/ui/volumes/plugins/{}", link::escape(id.trim_end_matches("/allocations")))
}

fn users_card(cx: &Context, allocs: &[Allocation]) -> Markup {
    if allocs.is_empty() {
        return card("Used by", &html! { p.muted { "No running allocation mounts this volume." } });
    }
    card("Used by", &allocations::table(cx, allocs, Within::Node))
}

/// Returns the blocks that mount a volume in a job. `settings` are further lines of the first.
fn mount_card(kind: &str, source: &str, settings: &str) -> Markup {
    let source = HclString(source);
    let text = format!(
        "# In the group\nvolume \"data\" {{\n  type   = \"{kind}\"\n  source = {source}\n{settings}}}\n\n\
         # In the task\nvolume_mount {{\n  volume      = \"data\"\n  destination = \"/data\"\n}}"
    );
    card("Mount it in a job", &command(&text))
}

/// The confirmation of a volume's deletion, for which the user types the volume's name.
#[derive(Debug)]
struct Deletion<'a> {
    name: &'a str,
    /// The volume's page.
    url: String,
    consequence: &'a str,
    /// Further fields of the form.
    options: Markup,
    is_in_use: bool,
    is_allowed: bool,
}

impl Deletion<'_> {
    fn render(&self) -> Markup {
        if self.is_in_use {
            return html! {
                button.button type="button" disabled title="Stop the jobs that use this volume first" { (Icon::TRASH) "Delete" }
            };
        }
        let input = html! { input name="name" required autocomplete="off" autocapitalize="off" spellcheck="false"; };
        let fields = html! { (self.options) (field(&format!("Type “{}” to confirm", self.name), &input, "")) };
        let title = format!("Delete the volume {}?", cluster::name(self.name));
        let action = Action::new("Delete volume", format!("{}/delete", self.url));
        html! {
            (open_dialog("delete", Icon::TRASH, "Delete", self.is_allowed))
            (dialog("delete", &title, &fields, &action.destructive(&title, self.consequence)))
        }
    }
}

fn check_typed_name(cx: &Context, name: &str) -> Result<()> {
    if cx.form.get("name").trim() == name.trim() {
        return Ok(());
    }
    Err(UiError::invalid("The name does not match, so nothing was deleted."))
}
