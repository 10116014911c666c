//! The actions on a whole project: stop, start, restart, deploy and delete.

use maud::{Markup, html};
use stead_api_client::{Route, v1};
use stead_compose::calls;
use stead_compose::record::{Applied, Edit};
use stead_model::acl::{Capability, Permission};
use stead_view::JobReport;

use super::change::Change;
use super::{explained, may_submit, plan, read_to_edit, url};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Action, Icon, dialog};
use crate::pages::jobs::{self, quoted, target};
use crate::response::Outcome;

/// Returns the buttons for the header of the requested project.
pub(crate) async fn buttons(cx: &Context, job: &JobReport) -> Markup {
    let (name, namespace) = (quoted(cx), target(cx).0);
    let may_stop = cx.api.may(cx.at(v1::stop_job)).await;
    let wake = jobs::sleep::wake_button(cx, job).await;
    let start = Action::new("Start", url(cx, "/start")).icon(Icon::PLAY).primary();
    let restart = Action::new("Restart", url(cx, "/restart"))
        .icon(Icon::RESTART)
        .confirm(format!("Restart {name}?"), "All its services stop and start again.")
        .allowed(may_restart(cx, namespace));
    let stop = Action::new("Stop", url(cx, "/stop")).icon(Icon::STOP).allowed(may_stop).confirm(
        format!("Stop {name}?"),
        "Its services stop. Its settings and volumes are kept, and you can start it at any time.",
    );
    html! {
        @if job.stop || job.count("stopped") > 0 { (start.allowed(may_submit(cx, namespace))) }
        @if !job.stop { (wake) (restart) (stop) }
    }
}

pub(super) fn may_restart(cx: &Context, namespace: &str) -> bool {
    cx.allows(Permission::In(namespace, &[Capability::AllocLifecycle]))
}

pub(super) fn delete_dialog(cx: &Context) -> Markup {
    let text = "Its services stop, and its domains are no longer served. Its Compose file and values \
                stay stored until 90 days after its data is gone. While the data is kept, a new app \
                of this name gets it back, with the passwords. Host folders and backups stay.";
    let fields = html! {
        fieldset.stack.tight {
            legend { "What should happen to its volumes?" }
            label.check { input type="radio" name="volumes" value="keep" checked; "Keep the volumes" }
            label.check { input type="radio" name="volumes" value="trash"; "Move the volumes to the trash" }
        }
    };
    let action = Action::new("Delete", url(cx, "/delete")).destructive("", text);
    dialog("delete-project", &format!("Delete {}?", quoted(cx)), &fields, &action)
}

async fn control(cx: &Context, route: Route<Applied>, verb: &str) -> Result<Outcome> {
    cx.api.call(cx.at(route)).await.map_err(explained)?;
    let outcome = Outcome::done(format!("{verb} {}.", quoted(cx)));
    // The tabs with an editor have no live updates, and would keep showing the old state.
    let page = cx.header("referer").split('?').next().unwrap_or_default();
    let is_editor = matches!(page.rsplit('/').next(), Some("compose" | "environment" | "edit"));
    Ok(if is_editor { outcome.then_go(url(cx, "")) } else { outcome })
}

pub(super) async fn stop(cx: &Context) -> Result<Outcome> {
    control(cx, calls::stop_project, "Stopping").await
}

pub(super) async fn start(cx: &Context) -> Result<Outcome> {
    control(cx, calls::start_project, "Starting").await
}

pub(super) async fn restart(cx: &Context) -> Result<Outcome> {
    control(cx, calls::restart_project, "Restarting").await
}

/// Derives the job from the record again.
pub(super) async fn deploy(cx: &Context) -> Result<Outcome> {
    let view = read_to_edit(cx).await?;
    let (edit, details) = (Edit::default(), Markup::default());
    Change { project: &view.summary, edit, editors: &[], details, next: "" }.submit(cx).await
}

pub(super) async fn delete(cx: &Context) -> Result<Outcome> {
    let volumes = cx.form.get("volumes");
    let effect = match volumes {
        "keep" => "Its volumes were kept.",
        "trash" => "Its volumes are in the trash.",
        _ => return Err(UiError::invalid("Choose what should happen to the volumes.")),
    };
    let call = cx.at(calls::delete_project).given(&[("volumes", volumes)]);
    let applied = cx.api.call(call).await.map_err(explained)?;
    let warnings: Vec<String> = applied
        .warnings
        .iter()
        .map(|it| super::wording::plain(&plan::problem(it, &[]).message))
        .collect();
    let effect = if warnings.is_empty() { effect.to_owned() } else { warnings.join("\n") };
    Ok(Outcome::done(format!("Deleted {}. {effect}", quoted(cx))).then_go("/ui/"))
}
