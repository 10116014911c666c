//! Edits the settings that are top-level keys of a project's Compose file.

use std::collections::BTreeMap;

use serde_json::json;
use stead_compose::record::{Edit, View};
use stead_sys::escape::ComposeText;

use super::change::{self, Change};
use super::files::main_file;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::diff::text_diff;
use crate::response::Outcome;

pub(super) type Meta = BTreeMap<String, String>;
/// Each setting's key in the job's `meta`, and its key in the file.
type Keys = [(&'static str, &'static str)];

fn is_setting(keys: &Keys, line: &str) -> bool {
    let name = line.split(':').next().unwrap_or_default().trim_end().trim_matches(['"', '\'']);
    keys.iter().any(|it| it.1 == name)
}

/// Replaces the settings in the text of a Compose file, and keeps all other lines.
fn with_settings(keys: &Keys, text: &str, meta: &Meta) -> String {
    let (mut new, mut is_replaced) = (String::new(), false);
    for line in text.split_inclusive('\n') {
        is_replaced = is_setting(keys, line)
            || (is_replaced && (line.starts_with(' ') || line.starts_with("- ")));
        if !is_replaced {
            new.push_str(line);
        }
    }
    if !new.ends_with('\n') {
        new.push('\n');
    }
    for &(key, name) in keys {
        let value = meta.get(key).map(|value| json!(ComposeText(value).to_string()));
        new.extend(value.map(|value| format!("{name}: {value}\n")));
    }
    new
}

/// Plans or applies `meta`, and removes the other `keys`. `next` is the tab to return to.
pub(super) async fn submit(
    cx: &Context,
    view: &View,
    keys: &Keys,
    meta: &Meta,
    note: &str,
    next: &'static str,
) -> Result<Outcome> {
    let main = main_file(&view.definition);
    for (path, text) in &view.definition.files.0 {
        if path != main && text.lines().any(|line| is_setting(keys, line)) {
            return Err(
                UiError::invalid(format!("The settings are in {path}.")).hint("Change them there.")
            );
        }
    }
    let old = change::text(&view.definition, main);
    let new = with_settings(keys, old, meta);
    let details = text_diff(old, &new);
    let mut edit = Edit { note: note.to_owned(), ..Edit::default() };
    edit.set_files.0.insert(main.to_owned(), new);
    Change { project: &view.summary, edit, editors: &[], details, next }.submit(cx).await
}

#[cfg(test)]
mod tests {
    use stead_model::standby::{KEYS, STANDBY_META};

    use super::*;

    #[test]
    fn only_the_top_level_settings_are_replaced() {
        let old =
            "# mine\nx-stead-standby:\n  b\n'x-stead-failover': auto\nx-a:\n  x-stead-standby: 1";
        let meta = [(STANDBY_META.to_owned(), "a\"$b".to_owned())].into();
        let new = with_settings(&KEYS, old, &meta);
        assert_eq!(new, "# mine\nx-a:\n  x-stead-standby: 1\nx-stead-standby: \"a\\\"$$b\"\n");
        assert_eq!(with_settings(&KEYS, &new, &meta), new);
    }
}
