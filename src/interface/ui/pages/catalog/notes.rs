//! The card of an installed app: its notes, its first password, and the login in front of it.

use maud::{Markup, html};
use serde_json::Value;
use stead_api_client::v1;
use stead_compose::calls;
use stead_compose::catalog::{Header, LOGIN_VALUE};
use stead_compose::record::{Edit, View};

use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Action, Icon, card_with, command, external_link, format};
use crate::link;
use crate::pages::project::may_submit;
use crate::response::Outcome;

const MAX_NOTES_CHARS: usize = 4000;

/// Returns whether the job has routes, and a login in front of all of them.
async fn has_login(cx: &Context, namespace: &str, name: &str) -> Result<bool> {
    fn list<'a>(value: &'a Value, key: &str) -> Vec<&'a Value> {
        value[key].as_array().into_iter().flatten().collect()
    }
    let job = cx.api.call(v1::job(name).namespace(namespace).json()).await?;
    let has_tag = |service: &Value, start: &str| {
        list(service, "Tags")
            .into_iter()
            .filter_map(Value::as_str)
            .any(|tag| tag.starts_with(start))
    };
    let groups = list(&job, "TaskGroups").into_iter();
    let owners = groups.flat_map(|group| list(group, "Tasks").into_iter().chain([group]));
    let routed: Vec<&Value> =
        owners.flat_map(|it| list(it, "Services")).filter(|it| has_tag(it, "ingress=")).collect();
    Ok(!routed.is_empty() && routed.into_iter().all(|it| has_tag(it, "ingress.login=")))
}

/// Returns nothing for a project that is not from the catalog.
pub(crate) async fn card(cx: &Context, view: &View) -> Markup {
    let Some(header) = Header::of_project(&view.definition).filter(|_| !view.is_redacted) else {
        return Markup::default();
    };
    let (namespace, name) = (&view.summary.namespace, &view.summary.name);
    let url = link::project(namespace, name);
    let has_switch = !view.summary.is_stopped
        && !view.definition.domains.is_empty()
        && view.definition.values.0.contains_key(LOGIN_VALUE);
    let is_on = has_login(cx, namespace, name).await.unwrap_or(false);
    let switch = if is_on {
        let text =
            format!("Anyone can then open the app. {}", format::truncate(&header.login, 400));
        Action::new("Turn off the stead login", format!("{url}/login"))
            .confirm("Turn off the stead login?", text)
    } else {
        Action::new("Require a stead login", format!("{url}/login")).confirm(
            "Require a stead login?",
            "Phone apps and other clients that are not browsers cannot pass it.",
        )
    };
    let reveal = Action::new("Show password", format!("{url}/credentials"))
        .icon(Icon::EYE)
        .target("credentials");
    let documentation = html! { @if !header.documentation.is_empty() { (external_link(&header.documentation, "Documentation")) } };
    card_with(
        "First login",
        &documentation,
        &html! {
            p.prewrap { (format::truncate(header.notes.trim(), MAX_NOTES_CHARS)) }
            @if is_on { p.muted { "The domains of this app require a stead login." } }
            .buttons {
                @if !header.show.is_empty() { (reveal.small()) }
                @if has_switch { (switch.icon(Icon::LOCK).small().field("login", !is_on).allowed(may_submit(cx, namespace))) }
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

pub(super) async fn switch_login(cx: &Context) -> Result<Outcome> {
    let ((namespace, name), is_on) = (cx.namespaced(), cx.form.flag("login"));
    let note = format!("Turned the stead login {}", if is_on { "on" } else { "off" });
    let mut edit = Edit { note: note.clone(), ..Edit::default() };
    edit.set_values.0.insert(LOGIN_VALUE.to_owned(), is_on.to_string());
    cx.api.call(calls::edit_project(name).namespace(namespace).body(&edit)).await?;
    if has_login(cx, namespace, name).await? != is_on {
        let error =
            UiError::invalid("The login has not changed, because the Compose file decides it.");
        return Err(error.hint("Edit x-stead-login in that file."));
    }
    Ok(Outcome::done(note + "."))
}
