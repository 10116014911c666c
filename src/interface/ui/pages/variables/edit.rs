//! The editor of a variable. Every write is a check-and-set.

use axum::http::StatusCode;
use maud::{Markup, html};
use serde_json::json;
use stead_api::variable::Variable;
use stead_api_client::v1;
use stead_model::acl::Acl;
use stead_model::acl::rules::VariableCapability;
use stead_model::reason::Refusal;

use super::detail::{self, MAX_ITEMS};
use super::managed::{self, SALT_ITEM};
use super::{hide_conflict, items};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Icon, Page, Section, card, field, format};
use crate::link;
use crate::pages::cluster;
use crate::response::Outcome;

const PATH_RULE: &str = "Use letters, digits, -, _, ~ and /. A path below nomad/jobs/ can also contain dots, and a Consul key or Vault secret any character.";
const CHANGED: &str = "The variable was changed, locked or deleted while you were editing it, so nothing was saved. \
                       Copy your changes, then reload the page.";
const EXISTS: &str = "A variable with this path exists already, so nothing was saved.";

/// Returns the namespaces to offer, or none if the token may write no variable.
pub(super) async fn writable_namespaces(cx: &Context) -> Result<Vec<String>> {
    let may_write = match &cx.acl {
        Acl::Everything => true,
        Acl::Limited { policies, .. } => {
            (policies.iter().flat_map(|policy| &policy.rules.namespaces))
                .flat_map(|rule| rule.variables.iter().flat_map(|variables| &variables.paths))
                .any(|path| path.capabilities.contains(&VariableCapability::Write))
        }
    };
    if !may_write {
        return Ok(Vec::new());
    }
    let namespaces = cluster::namespaces(cx).await?;
    Ok(if namespaces.is_empty() { vec!["default".to_owned()] } else { namespaces })
}

pub(super) async fn new(cx: &Context) -> Result<Page> {
    let namespaces = writable_namespaces(cx).await?;
    if namespaces.is_empty() {
        let error = UiError::new(StatusCode::FORBIDDEN, "Permission denied");
        return Err(error.hint("Changing variables needs the Operator role."));
    }
    let selected = Some(cx.query.get("namespace")).filter(|it| !it.is_empty()).unwrap_or("default");
    let path = html! {
        input.mono name="path" value=(cx.query.get("path")) required maxlength="1037" placeholder="nomad/jobs/my-job"
            autocomplete="off" autocapitalize="off" spellcheck="false";
    };
    let help = "The job my-job can read nomad/jobs/my-job without a policy. Use letters, digits, -, _, ~ and /.";
    let location = html! {
        .cluster-fields {
            (field("Path", &path, help))
            @if let [only] = namespaces.as_slice() { input type="hidden" name="namespace" value=(only); } @else {
                (field("Namespace", &cluster::namespace_select(&namespaces, selected), ""))
            }
        }
    };
    let form = form(&card("Location", &location), &Variable::default(), "/ui/variables");
    Ok(Page::new(Section::VARIABLES, "Create a variable").body(form).fixed())
}

pub(super) async fn existing(cx: &Context, namespace: &str, path: &str) -> Result<Page> {
    let variable = cx.api.call(v1::variable(path).namespace(namespace)).await?;
    if variable.items.as_ref().is_some_and(|items| items.0.len() > MAX_ITEMS) {
        let error = UiError::invalid(format!("The variable has more than {MAX_ITEMS} items."));
        return Err(error.hint("Edit it with `stead var put`."));
    }
    let url = link::variable(namespace, path);
    let location = html! {
        input type="hidden" name="namespace" value=(namespace);
        input type="hidden" name="path" value=(path);
    };
    Ok(Page::new(Section::VARIABLES, "Edit the variable")
        .crumb(path, &url)
        .subtitle(html! { span { "Tasks whose templates read it are restarted or notified when you save. A secret block reads it at the next start." } })
        .body(form(&location, &variable, &url))
        .fixed())
}

fn form(location: &Markup, variable: &Variable, cancel_url: &str) -> Markup {
    html! {
        form.stack method="post" action="/ui/variables/save" data-guard {
            input type="hidden" name="index" value=(variable.modify_index);
            (location)
            (card("Items", &rows(variable)))
            .form-error role="alert" data-keep {}
            .buttons { button.button.primary { "Save" } a.button href=(cancel_url) { "Cancel" } }
        }
    }
}

pub(super) fn rows(variable: &Variable) -> Markup {
    let keys: Vec<(usize, &String)> = managed::shown_keys(variable).collect();
    html! {
        .stack.tight data-widget="variables" data-keep=(detail::source(variable)) {
            ul.variable-rows {
                @for (position, key) in &keys { (row(key, Some(*position))) }
                @if keys.is_empty() { (row("", None)) }
            }
            template { (row("", None)) }
            .buttons { button.button.small type="button" data-do="add" { (Icon::PLUS) "Add an item" } }
        }
    }
}

/// `position` is `None` for a new item.
fn row(key: &str, position: Option<usize>) -> Markup {
    html! {
        li data-item=[position] {
            input type="hidden" name="item" value=[position];
            input type="hidden" name="hidden" value=[position.map(|_| "1")];
            input.mono name="key" value=(key) aria-label="Key" placeholder="Key" autocomplete="off"
                autocapitalize="off" spellcheck="false";
            div {
                @if position.is_some() {
                    button.button.variable-unchanged type="button" data-do="load" { (Icon::EYE) "Show and edit the value" }
                }
                textarea.mono name="value" aria-label="Value" placeholder="Value" rows="1" hidden[position.is_some()]
                    autocomplete="off" autocapitalize="off" autocorrect="off" spellcheck="false" {}
            }
            button.button.quiet type="button" data-do="remove" aria-label="Remove this item" title="Remove" { (Icon::CLOSE) }
        }
    }
}

pub(super) async fn save(cx: &Context) -> Result<Outcome> {
    let (namespace, path) = (
        cx.form.required("namespace")?,
        stead_model::variable::trim_path(cx.form.required("path")?),
    );
    let index = cx.form.number::<u64>("index")?;
    let stored: Variable = match index {
        0 => Variable::default(),
        _ => cx.api.optional(v1::variable(path).namespace(namespace)).await?.unwrap_or_default(),
    };
    if stored.modify_index != index {
        return Err(UiError::invalid(CHANGED));
    }
    let project = managed::project(cx, &stored).await?;
    let old = stored.items.unwrap_or_default().0;
    let mut new = items::from_form(&cx.form, &old)?;
    new.extend(old.get(SALT_ITEM).map(|salt| (SALT_ITEM.to_owned(), salt.clone())));
    if let Some(project) = project {
        return managed::save(cx, &project, &old, &new).await;
    }
    let body = json!({ "Items": new });
    let call = v1::put_variable(path)
        .namespace(namespace)
        .given(&[("cas", &index.to_string())])
        .body(&body)
        .json();
    let written = cx.api.call(call).await;
    written.map_err(|error| {
        let message = error.message.trim_start_matches("RPC Error:: 400,");
        let is_invalid = error.refusal() == Some(Refusal::InvalidPath);
        let hint = is_invalid.then(|| PATH_RULE.to_owned()).or(error.hint);
        let error = UiError { message: format::capitalize(message), hint, status: error.status };
        hide_conflict(error, if index == 0 { EXISTS } else { CHANGED })
    })?;
    let effect = if old.contains_key(SALT_ITEM) { " Restart its service to apply it." } else { "" };
    Ok(Outcome::done(format!("Saved the variable.{effect}"))
        .then_go(link::variable(namespace, path)))
}
