//! The button that wakes a sleeping job or project, and the actions to wake it and to let it sleep.

use axum::http::Method;
use maud::{Markup, Render as _};
use serde_json::{Value, json};
use stead_view::JobReport;

use super::{quoted, target};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Action, Icon};
use crate::link;
use crate::response::Outcome;

fn api_path(cx: &Context, verb: &str) -> String {
    let (namespace, id) = target(cx);
    link::with_query(&format!("/v1/ingress/{verb}"), &[("namespace", namespace), ("job", id)])
}

/// Returns a button for the action `verb`, which is `wake` or `sleep`.
pub(crate) async fn button(cx: &Context, label: &str, verb: &str) -> Action {
    let is_allowed = cx.api.may(Method::PUT, &api_path(cx, verb)).await;
    let (namespace, id) = target(cx);
    Action::new(label, format!("{}/{verb}", link::job(namespace, id))).allowed(is_allowed)
}

/// Returns nothing unless the job sleeps.
pub(crate) async fn wake_button(cx: &Context, job: &JobReport) -> Markup {
    if job.stop || job.count("sleeping") == 0 {
        return Markup::default();
    }
    button(cx, "Wake", "wake").await.icon(Icon::PLAY).primary().render()
}

pub(super) async fn wake(cx: &Context) -> Result<Outcome> {
    cx.api.put::<Value>(&api_path(cx, "wake"), &json!({})).await?;
    Ok(Outcome::done(format!("{} is awake.", quoted(cx))))
}

pub(super) async fn sleep(cx: &Context) -> Result<Outcome> {
    cx.api.put::<Value>(&api_path(cx, "sleep"), &json!({})).await?;
    Ok(Outcome::done(format!("{} is sleeping.", quoted(cx))))
}
