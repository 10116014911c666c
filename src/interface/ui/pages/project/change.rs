//! Plans and applies an edit. Each form posts to `PATH` for the plan, and then to `PATH/apply`.
//!
//! ```text
//! Plan ──▶ the plan, with the edit's digest (`planned`) and the project's version (`index`)
//! Apply ─▶ both the same, and each `risk` confirmed? ──yes──▶ the change starts
//!                                                    ──no───▶ a new plan
//! ```

use maud::{Markup, html};
use serde_json::json;
use stead_api_client::Call;
use stead_compose::access::Login;
use stead_compose::record::{Definition, Edit, Summary, View};
use stead_plan::api::{self, Plan, Progress, Request, Status};
use stead_plan::risk::Consent;

use super::{explained, may_submit, plan, read_version};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::diff::text_diff;
use crate::html::layout::digest;
use crate::html::{Icon, Tone, card, format, notice};
use crate::link;
use crate::response::Outcome;

/// ID of the [`dialog`].
pub(crate) const DIALOG: &str = "plan-dialog";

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
pub(crate) fn dialog() -> Markup {
    html! { dialog.dialog id=(DIALOG) aria-label="Plan" data-widget="result-dialog" data-keep {} }
}

impl Change<'_> {
    pub(super) async fn submit(self, cx: &Context) -> Result<Outcome> {
        self.submit_with(cx, None).await
    }

    /// Like [`Self::submit`], and also switches a login.
    pub(super) async fn submit_with(self, cx: &Context, login: Option<Login>) -> Result<Outcome> {
        let proposal =
            Proposal::new(self.project, Request { edit: self.edit, login, ..Request::default() });
        if let Some(started) = proposal.start(cx, self.next).await? {
            return Ok(started);
        }
        let plan = proposal.plan(cx).await?;
        let verb = if self.project.version.number == 0 { "Create" } else { "Update" };
        let shown = html! {
            (proposal.render(cx, &format!("{verb} {}", self.project.name), &plan, self.editors))
            @if plan.preview.errors.is_empty() { (self.details) }
        };
        if !self.editors.is_empty() {
            return Ok(Outcome::show(shown));
        }
        // An error keeps the user's own dialog open.
        if let Some(error) = plan.preview.errors.first() {
            return Err(UiError::invalid(plan::problem(error, &[]).message));
        }
        let is_input =
            |(name, _): &(&str, &str)| !matches!(*name, "planned" | "index" | "replaces" | "risk");
        Ok(in_dialog(
            cx,
            &html! {
                @for (name, value) in cx.form.iter().filter(is_input) { input type="hidden" name=(name) value=(value); }
                (shown)
            },
        ))
    }
}

/// Shows a plan and its fields in the [`dialog`].
pub(super) fn in_dialog(cx: &Context, body: &Markup) -> Outcome {
    Outcome::show(html! {
        form method="post" action=(plan_path(cx)) data-target=(DIALOG) {
            .form-error role="alert" {}
            (body)
            .buttons { button.button type="button" data-close { "Cancel" } }
        }
    })
}

fn plan_path(cx: &Context) -> &str {
    cx.path.trim_end_matches("/apply")
}

/// The request of an edit or an undo, for one version of a project.
pub(super) struct Proposal<'a> {
    project: &'a Summary,
    request: Request,
    digest: String,
}

impl<'a> Proposal<'a> {
    pub(super) fn new(project: &'a Summary, mut request: Request) -> Self {
        request.edit.expected_version = Some(project.version.number);
        let digest = digest(&json!([project.namespace, project.name, request]).to_string());
        Self { project, request, digest }
    }

    fn call<T>(&self, cx: &Context, call: Call<T>) -> Call<T> {
        let consent = Consent::Given(cx.form.all("risk").map(str::to_owned).collect());
        let request = Request { consent, ..self.request.clone() };
        call.with("job", &self.project.name).namespace(&self.project.namespace).body(&request)
    }

    /// Starts the change if the form confirms it. `next` is the tab that opens if it ends at once.
    pub(super) async fn start(&self, cx: &Context, next: &str) -> Result<Option<Outcome>> {
        if plan_path(cx) == cx.path || cx.form.get("planned") != self.digest {
            return Ok(None);
        }
        let started = cx.api.call(self.call(cx, api::start_change())).await.map_err(explained)?;
        if started.plan.target.is_some_and(|it| it.version.is_none()) {
            return Ok(None);
        }
        let Summary { namespace, name, .. } = self.project;
        let Progress { status, applied, text, .. } = started.progress;
        let (message, next) = match (status, applied) {
            (Status::Held, _) => return Ok(None),
            (Status::Applied, Some(it)) => {
                (format!("Applied version {} of “{name}”.", it.version), next)
            }
            (Status::Running | Status::Applied, _) => {
                (format!("Started the change of “{name}”."), "")
            }
            _ => return Err(explained(UiError::invalid(text))),
        };
        Ok(Some(Outcome::done(message).then_go(link::project(namespace, name) + next)))
    }

    pub(super) async fn plan(&self, cx: &Context) -> Result<Plan> {
        cx.api.call(self.call(cx, api::plan_change())).await.map_err(explained)
    }

    /// Returns the plan, with the fields and the button that confirm it.
    pub(super) fn render(
        &self,
        cx: &Context,
        title: &str,
        plan: &Plan,
        editors: &[(&str, &'static str)],
    ) -> Markup {
        let (number, is_allowed) =
            (self.project.version.number, may_submit(cx, &self.project.namespace));
        let apply = html! {
            input type="hidden" name="planned" value=(self.digest);
            input type="hidden" name="index" value=(number);
            input type="hidden" name="replaces" value=(cx.form.get("replaces"));
            button #apply.button.primary formaction={ (plan_path(cx)) "/apply" } disabled[!is_allowed]
                title=[(!is_allowed).then_some("Your role does not allow this")] { (Icon::PLAY) "Apply" }
        };
        let cause = if cx.form.get("planned") == self.digest {
            "A risk needs your confirmation."
        } else if cx.form.get("index") == number.to_string() {
            "The form changed after the plan."
        } else {
            "The app changed after the plan."
        };
        html! {
            @if plan_path(cx) != cx.path {
                (notice(Tone::Warning, "Nothing was applied", &html! { p { (cause) " This is the new plan." } }))
            }
            @if plan.preview.errors.is_empty() { (plan::risks(&plan.risks)) (plan::code_and_data(plan)) }
            (plan::beside_editor(title, plan, &apply, editors))
        }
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
        (notice(Tone::Bad, "The app changed while you were editing", &html! {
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
