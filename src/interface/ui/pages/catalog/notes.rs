//! The card of an installed app: its notes and its first password.

use maud::{Markup, html};
use stead_compose::calls;
use stead_compose::catalog::Header;
use stead_compose::record::View;

use crate::context::Context;
use crate::error::Result;
use crate::html::{Action, Icon, card_with, command, external_link, format};
use crate::link;
use crate::response::Outcome;

const MAX_NOTES_CHARS: usize = 4000;

/// Returns nothing for a project that is not from the catalog.
pub(crate) fn card(view: &View) -> Markup {
    let Some(header) = Header::of_project(&view.definition).filter(|_| !view.is_redacted) else {
        return Markup::default();
    };
    let (namespace, name) = (&view.summary.namespace, &view.summary.name);
    let url = link::project(namespace, name);
    let reveal = Action::new("Show password", format!("{url}/credentials"))
        .icon(Icon::EYE)
        .target("credentials");
    let documentation = html! { @if !header.documentation.is_empty() { (external_link(&header.documentation, "Documentation")) } };
    card_with(
        "First login",
        &documentation,
        &html! {
            p.prewrap { (format::truncate(header.notes.trim(), MAX_NOTES_CHARS)) }
            .buttons {
                @if !header.show.is_empty() { (reveal.small()) }
                @if !view.definition.domains.is_empty() {
                    a.button.small href={ (url) "/domains" } { (Icon::LOCK) "Who can open it" }
                }
            }
            #credentials.stack.tight aria-live="polite" data-keep {}
        },
    )
}

pub(super) async fn credentials(cx: &Context) -> Result<Outcome> {
    let (namespace, name) = cx.namespaced();
    let call = calls::project(name).namespace(namespace).query(link::SHOWN);
    let definition = cx.api.call(call).await?.definition;
    let header = Header::of_project(&definition).unwrap_or_default();
    Ok(Outcome::show(html! {
        @for (name, value) in header.shown(&definition) {
            p.muted { (format::capitalize(&name.to_lowercase().replace('_', " "))) }
            (command(value))
        }
    }))
}
