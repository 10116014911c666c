//! Registers the job that was planned.

use serde_json::json;
use stead_api_client::v1;
use stead_model::reason::Refusal;

use super::draft::{Draft, Rejection};
use super::plan::rejected;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::format;
use crate::link;
use crate::response::Outcome;

pub(super) async fn apply(cx: &Context) -> Result<Outcome> {
    let draft = Draft::from_form(cx);
    if cx.form.get("planned") != draft.digest() {
        return Err(UiError::invalid("The text has changed since the plan.").hint("Plan again."));
    }
    let index = cx.form.number("index")?;
    register(cx, &draft, index).await.or_else(rejected)
}

async fn register(
    cx: &Context,
    draft: &Draft,
    index: u64,
) -> std::result::Result<Outcome, Rejection> {
    let parsed = draft.parse(cx).await?;
    let request = json!({
        "Job": parsed.job,
        "Submission": { "Source": draft.source, "Format": parsed.format, "Variables": draft.variables },
        "EnforceIndex": true,
        "JobModifyIndex": index,
    });
    let call = v1::register_job().namespace(&parsed.namespace).body(&request);
    let result = cx.api.call(call).await.map_err(|error| {
        if error.refusal() != Some(Refusal::IndexConflict) {
            return draft.rejection(error);
        }
        let error =
            UiError::invalid("Nothing was applied, because the job changed after the plan.");
        Rejection::Failed(error.hint("Plan again to compare your text with its current version."))
    })?;
    let name = format::truncate(&parsed.id, 80);
    let message = match index {
        0 => format!("Created {name}."),
        _ if result.is_unchanged() => format!("{name} is unchanged."),
        _ => format!("Updated {name}."),
    };
    Ok(Outcome::done(message).then_go(link::job(&parsed.namespace, &parsed.id)))
}
