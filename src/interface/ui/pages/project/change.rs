//! Plans and applies an edit. Each form posts to `PATH` for the plan, and then to `PATH/apply`.
//!
//! ```text
//! Plan ──▶ the plan, with the edit's digest (`planned`) and the project's version (`index`)
//! Apply ─▶ both the same? ──yes──▶ a new version
//!                         ──no───▶ a new plan
//! ```

use maud::{Markup, html};
use serde_json::json;
use stead_compose::calls;
use stead_compose::record::{Definition, Edit, Summary, View};

use super::{explained, may_submit, plan, read_version};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::diff::text_diff;
use crate::html::layout::digest;
use crate::html::{Icon, Tone, card, format, notice};
use crate::link;
use crate::response::Outcome;

/// ID of the [`dialog`].
pub(super) const DIALOG: &str = "plan-dialog";

/// An edit of a project, as a form describes it.
#[derive(Debug)]
pub(super) struct Change<'a> {
    /// The version on which the edit is based. Its number is 0 for a new project.
    pub(super) project: &'a Summary,
    pub(super) edit: Edit,
    /// The path and the field name of each file that the form edits. Without any, the plan is
    /// shown in the [`dialog`].
    pub(super) editors: &'a [(&'a str, &'static str)],
    /// Shown below the plan.
    pub(super) details: Markup,
    /// Suffix of the tab that opens afterwards.
    pub(super) next: &'static str,
}

/// Returns the dialog that opens with a plan. It is the target of forms without an editor.
pub(super) fn dialog() -> Markup {
    html! { dialog.dialog id=(DIALOG) aria-label="Plan" data-widget="result-dialog" data-keep {} }
}

impl Change<'_> {
    pub(super) async fn submit(mut self, cx: &Context) -> Result<Outcome> {
        let Summary { namespace, name, version, .. } = self.project;
        self.edit.expected_version = Some(version.number);
        let body = json!(self.edit);
        let planned = digest(&json!([namespace, name, body]).to_string());
        let path = cx.path.trim_end_matches("/apply");
        let is_apply = path != cx.path;
        if is_apply && cx.form.get("planned") == planned {
            let call = calls::edit_project(name).namespace(namespace).body(&body);
            let applied = cx.api.call(call).await.map_err(explained)?;
            let message = format!("Applied version {} of “{name}”.", applied.version);
            return Ok(Outcome::done(message).then_go(link::project(namespace, name) + self.next));
        }
        let call = calls::plan_project(name).namespace(namespace).body(&body);
        let preview = cx.api.call(call).await.map_err(explained)?;
        let is_allowed = may_submit(cx, namespace);
        let apply = html! {
            input type="hidden" name="planned" value=(planned);
            input type="hidden" name="index" value=(version.number);
            input type="hidden" name="replaces" value=(cx.form.get("replaces"));
            button #apply.button.primary formaction={ (path) "/apply" } disabled[!is_allowed]
                title=[(!is_allowed).then_some("Your token does not allow this")] { (Icon::PLAY) "Apply" }
        };
        let title = format!("{} {name}", if version.number == 0 { "Create" } else { "Update" });
        let is_current = cx.form.get("index") == version.number.to_string();
        let shown = html! {
            @if is_apply {
                (notice(Tone::Warning, "Nothing was applied", &html! {
                    p { "The " (if is_current { "form" } else { "project" }) " changed after the plan. This is the new plan." }
                }))
            }
            (plan::beside_editor(&title, &preview, &apply, self.editors))
            @if preview.errors.is_empty() { (self.details) }
        };
        if !self.editors.is_empty() {
            return Ok(Outcome::show(shown));
        }
        // An error keeps the user's own dialog open.
        if let Some(error) = preview.errors.first() {
            return Err(UiError::invalid(plan::problem(error, &[]).message));
        }
        let is_input =
            |(name, _): &(&str, &str)| !matches!(*name, "planned" | "index" | "replaces");
        Ok(Outcome::show(html! {
            form method="post" action=(path) data-target=(DIALOG) {
                @for (name, value) in cx.form.iter().filter(is_input) { input type="hidden" name=(name) value=(value); }
                .form-error role="alert" {}
                (shown)
                .buttons { button.button type="button" data-close { "Cancel" } }
            }
        }))
    }
}

/// Returns a refusal if the edit would overwrite a change that was saved after the version in the
/// field `opened`, unless the user has chosen to replace it.
pub(super) async fn refusal(cx: &Context, view: &View, edit: &Edit) -> Result<Option<Outcome>> {
    let (opened, version) = (cx.form.number::<u64>("opened")?, &view.summary.version);
    if opened == version.number || cx.form.get("replaces") == version.number.to_string() {
        return Ok(None);
    }
    let old = read_version(cx, opened, true).await?.definition;
    let new = read_version(cx, version.number, true).await?.definition;
    let names = conflicts(&old, &new, edit);
    if names.is_empty() {
        return Ok(None);
    }
    Ok(Some(Outcome::show(html! {
        (notice(Tone::Bad, "The project changed while you were editing", &html! {
            p {
                "Version " (version.number) " has a different " (format::truncate(&names.join(", "), 300))
                ". Nothing was applied, and your text is still here."
            }
            .buttons { button.button name="replaces" value=(version.number) { "Plan with my text anyway" } }
        }))
        @for path in edit.set_files.0.keys() {
            (card("The other change", &text_diff(text(&old, path), text(&new, path))))
        }
    })))
}

/// Returns the text of a file, which is empty if the file does not exist.
pub(super) fn text<'a>(definition: &'a Definition, path: &str) -> &'a str {
    definition.files.0.get(path).map_or("", String::as_str)
}

/// Returns the files and values that the edit may write, and that differ between two versions.
fn conflicts(old: &Definition, new: &Definition, edit: &Edit) -> Vec<String> {
    let files = edit.set_files.0.keys().filter(|it| old.files.0.get(*it) != new.files.0.get(*it));
    let pasted = new.values.0.keys().filter(|name| edit.dotenv.reveal().contains(name.as_str()));
    let values = (edit.set_values.0.keys().chain(&edit.delete_values).chain(pasted))
        .filter(|it| old.values.0.get(*it) != new.values.0.get(*it));
    files.chain(values).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_of_the_same_file_or_value_conflicts() {
        let version = |text: &str| -> Definition {
            let json = json!({ "Files": { "a": text, "b": "" }, "Values": { "A": text, "B": "" } });
            serde_json::from_value(json).unwrap()
        };
        let found = |edit| {
            conflicts(&version("1"), &version("2"), &serde_json::from_value::<Edit>(edit).unwrap())
        };
        assert!(found(json!({ "SetFiles": { "b": "3" }, "SetValues": { "B": "3" } })).is_empty());
        assert_eq!(found(json!({ "SetFiles": { "a": "3" }, "DeleteValues": ["A"] })), ["a", "A"]);
        assert_eq!(found(json!({ "Dotenv": "A=3" })), ["A"]);
    }
}
