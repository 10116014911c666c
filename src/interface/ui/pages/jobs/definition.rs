//! A job's definition: the file that was submitted, or the stored job as JSON.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use maud::{Markup, html};
use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::job::JobSubmission;

use super::frame::{self, frame, target};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{
    Icon, Page, Tone, card, card_with, facts, format, notice, segments, source_view,
};
use crate::{link, response};

const MAX_VARIABLES: usize = 100;

/// The definition that the query fields `version` and `format` select.
#[derive(Debug)]
struct Definition {
    version: i64,
    submission: Option<JobSubmission>,
    /// The stored job, if there is no submission or JSON was requested.
    json: Option<String>,
}

impl Definition {
    async fn read(cx: &Context) -> Result<Self> {
        let job: Value = if cx.query.get("version").is_empty() {
            cx.api.call(cx.at(v1::job).json()).await?
        } else {
            let number: i64 = cx.query.number("version")?;
            let history = cx.api.call(cx.at(v1::job_versions)).await?;
            let found = history.versions.into_iter().find(|job| job["Version"] == number);
            found.ok_or_else(|| UiError::not_found(format!("The job has no version {number}.")))?
        };
        let version = job["Version"].as_i64().unwrap_or_default();
        let call = cx.at(v1::job_submission).given(&[("version", &version.to_string())]);
        let submission = cx.api.optional(call).await?.filter(|it| !it.source.is_empty());
        let wants_json = submission.is_none() || cx.query.get("format") == "json";
        let json = wants_json.then(|| format!("{:#}\n", json!({ "Job": job })));
        Ok(Self { version, submission, json })
    }

    /// Returns the text and the extension of its file.
    fn text(&self) -> (&str, &'static str) {
        match (&self.json, &self.submission) {
            (None, Some(file)) if file.format == "json" => (&file.source, "json"),
            (None, Some(file)) => (&file.source, "nomad.hcl"),
            (json, _) => (json.as_deref().unwrap_or_default(), "json"),
        }
    }
}

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let (job, page) = frame(cx, "Definition").await?;
    let definition = Definition::read(cx).await?;
    let fields = [("version", cx.query.get("version")), ("format", cx.query.get("format"))];
    let download = link::with_query(&frame::url(cx, "/definition/download"), &fields);
    let controls = html! {
        @if definition.submission.is_some() { (segments(cx, "format", &[("", "As submitted"), ("json", "Stored JSON")])) }
        a.button.small href=(download) download { (Icon::DOWNLOAD) "Download" }
    };
    let body = html! {
        @if definition.submission.is_none() {
            p.muted { "No job file was stored with this version, so this is the job as the servers have it." }
        }
        (source_view("Definition", definition.text().0))
    };
    Ok(page.body(html! {
        @if definition.version != job.version {
            (notice(Tone::Info, "This is not the current version", &html! {
                p { a href=(frame::url(cx, "/definition")) { "Show version " (job.version) } }
            }))
        }
        @if let (Some(submission), None) = (&definition.submission, &definition.json) { (variables(submission)) }
        (card_with(&format!("Version {}", definition.version), &controls, &body))
    }))
}

fn variables(submission: &JobSubmission) -> Markup {
    let flags = submission.variable_flags.iter().take(MAX_VARIABLES);
    let flags: Vec<(&str, Markup)> = flags
        .map(|(name, value)| (name.as_str(), html! { code { (format::truncate(value, 500)) } }))
        .collect();
    let has_file = !submission.variables.trim().is_empty();
    let body = html! {
        @if !flags.is_empty() { (facts(&flags)) }
        @if has_file { (source_view("Variables", &submission.variables)) }
    };
    html! { @if has_file || !flags.is_empty() { (card("Variables", &body)) } }
}

pub(super) async fn download(cx: Context, _: Parts) -> Result<Response> {
    let definition = Definition::read(&cx).await?;
    let (text, extension) = definition.text();
    let name = format!("{}.{extension}", format::truncate(target(&cx).1, 100).replace('/', "-"));
    Ok(response::download(&name, Body::from(text.to_owned())))
}
