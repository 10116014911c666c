//! The variables that are derived from a project's values. A change goes through the project,
//! because its services would not get it otherwise, and its next version would undo it.

use std::collections::BTreeMap;

use stead_api::variable::Variable;
use stead_compose::calls;
use stead_compose::record::{Edit, View};

use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::format;
use crate::link;
use crate::response::Outcome;

/// The item that marks such a variable. Pages neither show nor change it.
pub(super) const SALT_ITEM: &str = "stead_salt";

/// Returns the keys to show, each with its position among all items.
pub(super) fn shown_keys(variable: &Variable) -> impl Iterator<Item = (usize, &String)> {
    let keys = variable.items.iter().flat_map(|items| items.0.keys());
    keys.enumerate().filter(|(_, key)| *key != SALT_ITEM)
}

/// Reads the project from which the variable is derived, without its values.
pub(super) async fn project(cx: &Context, variable: &Variable) -> Result<Option<View>> {
    let is_managed = variable.items.as_ref().is_some_and(|items| items.0.contains_key(SALT_ITEM));
    let rest = variable.path.strip_prefix("nomad/jobs/").filter(|_| is_managed);
    let Some((name, _)) = rest.and_then(|rest| rest.split_once('/')) else { return Ok(None) };
    cx.api.optional(calls::project(name).namespace(&variable.namespace)).await
}

/// Returns the page on which the project's values are edited.
pub(super) fn url(view: &View) -> String {
    link::project(&view.summary.namespace, &view.summary.name) + "/environment"
}

/// Applies the changed items as values of the project.
pub(super) async fn save(
    cx: &Context,
    view: &View,
    old: &BTreeMap<String, String>,
    new: &BTreeMap<String, String>,
) -> Result<Outcome> {
    let name = &view.summary.name;
    if view.summary.is_stopped {
        let message = format!("Nothing was saved, because that would start the app “{name}”.");
        return Err(UiError::invalid(message).hint("Use the app's Environment tab."));
    }
    let call = calls::project(name).namespace(&view.summary.namespace).with("reveal", "true");
    let current = cx.api.call(call).await?;
    let mut edit = Edit {
        expected_version: Some(current.summary.version.number),
        note: "Edited a variable".to_owned(),
        ..Edit::default()
    };
    for key in old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key)) {
        let is_value =
            old.contains_key(key) && current.definition.values.0.get(key) == old.get(key);
        let Some(value) = new.get(key).filter(|_| is_value) else {
            let key = format::truncate(key, 80);
            let message =
                format!("Nothing was saved, because the app “{name}” decides on “{key}”.");
            return Err(UiError::invalid(message)
                .hint("Change it on the app's Environment or Compose tab."));
        };
        edit.set_values.0.insert(key.clone(), value.clone());
    }
    cx.api.call(calls::edit_project(name).namespace(&view.summary.namespace).body(&edit)).await?;
    let message =
        format!("Saved in the app “{name}”. Running services that use a changed value restart.");
    Ok(Outcome::done(message).then_go(url(view)))
}
