//! The form that starts a run of a parameterized job.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use maud::{Markup, html};
use serde_json::{Map, Value, json};
use stead_api_client::v1;
use stead_view::Job;

use super::frame::{self, frame, target};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Icon, Page, card, field, format};
use crate::link;
use crate::response::Outcome;

/// Start of the name of a form field that holds metadata.
const META_PREFIX: &str = "meta.";

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let (job, page) = frame(cx, "Dispatch").await?;
    let Some(inputs) = job.parameterized_job.as_ref().filter(|_| !job.dispatched) else {
        let error = UiError::not_found("Only a parameterized job can be dispatched.");
        return Err(error.hint("Add a “parameterized” block to a batch job."));
    };
    let is_allowed = cx.api.may(cx.at(v1::dispatch_job)).await;
    let needs_payload = inputs.payload == "required";
    let payload = html! { textarea.mono name="payload" rows="6" required[needs_payload] spellcheck="false" {} };
    let help = format!(
        "{} Tasks with a dispatch_payload block get it as a file. At most 16 KiB.",
        if needs_payload { "Required." } else { "Optional." }
    );
    let form = html! {
        form.stack.dispatch-form method="post" action=(frame::url(cx, "/dispatch")) {
            @for key in &inputs.meta_required { (meta_field(&job, key, true)) }
            @for key in &inputs.meta_optional { (meta_field(&job, key, false)) }
            @if inputs.payload != "forbidden" { (field("Payload", &payload, &help)) }
            .form-error role="alert" data-keep {}
            .buttons {
                button.button.primary disabled[!is_allowed || job.stop] { (Icon::PLAY) "Start the run" }
                @if job.stop {
                    span.muted { "Start the job first." }
                } @else if !is_allowed {
                    span.muted { "Your role does not allow this." }
                }
            }
        }
    };
    Ok(page.body(card("New run", &form)))
}

fn meta_field(job: &Job, key: &str, is_required: bool) -> Markup {
    let default = job.meta.get(key).map(|value| format::truncate(value, 200));
    let input = html! {
        input type="text" name={ (META_PREFIX) (key) } required[is_required] placeholder=[default]
            autocomplete="off" spellcheck="false";
    };
    field(&format::truncate(key, 100), &input, if is_required { "Required." } else { "Optional." })
}

pub(super) async fn submit(cx: &Context) -> Result<Outcome> {
    let given = cx.form.iter().filter(|(_, value)| !value.is_empty());
    let meta: Map<String, Value> = given
        .filter_map(|(name, value)| {
            Some((name.strip_prefix(META_PREFIX)?.to_owned(), json!(value)))
        })
        .collect();
    let body = json!({ "Meta": meta, "Payload": STANDARD.encode(cx.form.get("payload")) });
    let result = cx.api.call(cx.at(v1::dispatch_job).body(&body)).await?;
    Ok(Outcome::done("Dispatched a run.")
        .then_go(link::job(target(cx).0, &result.dispatched_job_id)))
}
