//! The button that wakes a sleeping job or project, and the actions to wake it and to let it sleep.

use maud::{Markup, Render as _};
use serde_json::json;
use stead_api_client::{Call, Ignored, v1};
use stead_view::JobReport;

use super::{quoted, target};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Action, Icon};
use crate::link;
use crate::response::Outcome;

fn for_job(cx: &Context, call: Call<Ignored>) -> Call<Ignored> {
    let (namespace, id) = target(cx);
    call.given(&[("namespace", namespace), ("job", id)]).body(&json!({}))
}

/// Returns a button for the action `verb`, which is `wake` or `sleep`.
pub(crate) async fn button(cx: &Context, label: &str, verb: &str, call: Call<Ignored>) -> Action {
    let is_allowed = cx.api.may(for_job(cx, call)).await;
    let (namespace, id) = target(cx);
    Action::new(label, format!("{}/{verb}", link::job(namespace, id))).allowed(is_allowed)
}

/// Returns nothing unless the job sleeps.
pub(crate) async fn wake_button(cx: &Context, job: &JobReport) -> Markup {
    if job.stop || job.count("sleeping") == 0 {
        return Markup::default();
    }
    button(cx, "Wake", "wake", v1::wake()).await.icon(Icon::PLAY).primary().render()
}

pub(super) async fn wake(cx: &Context) -> Result<Outcome> {
    cx.api.call(for_job(cx, v1::wake())).await?;
    Ok(Outcome::done(format!("Waking {}.", quoted(cx))))
}

pub(super) async fn sleep(cx: &Context) -> Result<Outcome> {
    cx.api.call(for_job(cx, v1::sleep())).await?;
    Ok(Outcome::done(format!("{} is sleeping.", quoted(cx))))
}
