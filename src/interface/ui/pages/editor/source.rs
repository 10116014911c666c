//! Chooses the text with which the editor opens an existing job.

use maud::{Markup, html};
use serde_json::Value;
use stead_api::diff::{self, DiffType};
use stead_api_client::v1;
use stead_model::job::JobSubmission;
use stead_model::reason::Refusal;

use super::variables;
use crate::api;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Icon, Tone, job_diff, link_button, notice};

/// Maximum number of versions that are searched for a stored source.
const MAX_VERSIONS: usize = 20;
/// Fields of a job that the servers set.
const SERVER_FIELDS: [&str; 11] = [
    "CreateIndex",
    "JobModifyIndex",
    "ModifyIndex",
    "NomadTokenID",
    "Stable",
    "Status",
    "StatusDescription",
    "Stop",
    "SubmitTime",
    "Version",
    "VersionTag",
];

/// The initial contents of the editor.
#[derive(Debug, Default)]
pub(super) struct Source {
    pub(super) text: String,
    pub(super) variables: String,
    /// Reasons why the text may not be what the user expects.
    pub(super) notices: Markup,
}

/// Returns the newest stored source of `job`, or else its JSON.
pub(super) async fn load(cx: &Context, namespace: &str, id: &str, job: &Value) -> Result<Source> {
    let as_json = |notices| Source { text: editable_json(job), notices, ..Source::default() };
    if cx.query.get("format") == "json" {
        return Ok(as_json(Markup::default()));
    }
    let Some((submission, version)) = newest_submission(cx, namespace, id).await? else {
        let text = html! { p { "This is its definition as JSON. You can also paste the job file in its place." } };
        return Ok(as_json(notice(
            Tone::Neutral,
            "This job was submitted without its source",
            &text,
        )));
    };
    let variables = variables::as_file(&submission);
    let json_link = html! {
        .buttons { (link_button(Icon::EDIT, "Edit the current JSON instead", &cx.url_with(&[("format", "json")]))) }
    };
    let notices = html! {
        @if let Some(changes) = changes_since(&version, job) {
            (notice(Tone::Warning, "This source is out of date", &html! {
                p {
                    "It is from version " (submission.version) ". The job was scaled or changed through "
                    "the API since. Applying undoes these changes, unless you make them here too."
                }
                (job_diff(&changes))
                (json_link)
            }))
        }
        @if reads_files(cx, namespace, &submission.source, &variables).await {
            (notice(Tone::Warning, "This source reads files from the machine that submitted it", &html! {
                p { "The agent cannot read them. Replace each call such as " code { "file()" } " with the file's contents." }
                (json_link)
            }))
        }
    };
    Ok(Source { text: submission.source, variables, notices })
}

/// Returns the newest submission, and the job that it created.
async fn newest_submission(
    cx: &Context,
    namespace: &str,
    id: &str,
) -> Result<Option<(JobSubmission, Value)>> {
    let history = cx.api.call(v1::job_versions(id).namespace(namespace)).await?;
    for version in history.versions.into_iter().take(MAX_VERSIONS) {
        let number = api::decode::<stead_view::Job>(version.clone())?.version.to_string();
        let call = v1::job_submission(id).namespace(namespace).with("version", &number);
        if let Some(submission) = cx.api.optional(call).await? {
            return Ok(Some((submission, version)));
        }
    }
    Ok(None)
}

/// Returns the diff from `old` to `new`, unless the job was only stopped or started.
fn changes_since(old: &Value, new: &Value) -> Option<Value> {
    let decode = |job: &Value| {
        let job: stead_model::Job = api::decode(job.clone()).ok()?;
        Some(stead_model::Job { stop: false, ..job })
    };
    let (old, new) =
        decode(old).zip(decode(new)).filter(|(old, new)| old.version != new.version)?;
    let changes = diff::between_versions(&old, &new);
    serde_json::to_value(&changes).ok().filter(|_| changes.kind != DiffType::None)
}

async fn reads_files(cx: &Context, namespace: &str, source: &str, variables: &str) -> bool {
    if !source.contains("file") {
        return false;
    }
    let request = serde_json::json!({ "JobHCL": source, "Variables": variables });
    let parsed = cx.api.call(v1::parse_job().namespace(namespace).body(&request)).await;
    parsed.is_err_and(|error: UiError| error.refusal() == Some(Refusal::FilesDisabled))
}

/// Formats a job without the fields that are unset or that the servers set.
fn editable_json(job: &Value) -> String {
    let mut job = job.clone();
    if let Some(fields) = job.as_object_mut() {
        fields.retain(|name, _| !SERVER_FIELDS.contains(&name.as_str()));
    }
    remove_nulls(&mut job);
    format!("{job:#}\n")
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            // The API returns this deprecated field, and warns when it gets it back.
            fields.retain(|name, value| {
                !value.is_null() && (name != "PreventRescheduleOnLost" || *value != false)
            });
            // A driver's options are the user's own JSON.
            for (_, value) in fields.iter_mut().filter(|(name, _)| *name != "Config") {
                remove_nulls(value);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn editable_json_keeps_zero_values_and_driver_options() {
        let job = json!({ "Version": 3, "Meta": null, "TaskGroups": [{ "Count": 0, "Config": { "a": null } }] });
        let edited: Value = serde_json::from_str(&editable_json(&job)).unwrap();
        assert_eq!(edited, json!({ "TaskGroups": [{ "Count": 0, "Config": { "a": null } }] }));
    }

    #[test]
    fn scaling_outdates_a_source_and_stopping_does_not() {
        let job = |version: u64, count: u64, stop: bool| json!({ "ID": "a", "Version": version, "Stop": stop, "TaskGroups": [{ "Name": "g", "Count": count }] });
        assert_eq!(changes_since(&job(0, 1, false), &job(1, 1, true)), None);
        let changes = changes_since(&job(0, 1, false), &job(1, 2, false)).unwrap();
        assert_eq!(changes["TaskGroups"][0]["Fields"][0]["Name"], "Count");
    }
}
