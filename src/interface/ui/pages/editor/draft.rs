//! The text in the editor, and its conversion to a job.

use axum::http::StatusCode;
use serde_json::{Value, json};
use stead_api_client::v1;

use super::diagnostics::{self, unpositioned};
use crate::context::Context;
use crate::error::UiError;
use crate::html::{Problem, layout};

/// Maximum size of the job file and of the variables, as in the parser.
pub(super) const MAX_SOURCE_BYTES: usize = 4 << 20;

/// The fields of the form.
#[derive(Debug)]
pub(super) struct Draft {
    pub(super) source: String,
    pub(super) variables: String,
    /// Applies unless the job names its own.
    pub(super) namespace: String,
}

/// A draft that the parser accepted.
#[derive(Debug)]
pub(super) struct Parsed {
    pub(super) id: String,
    pub(super) namespace: String,
    pub(super) job: Value,
    /// The `Format` of the submission.
    pub(super) format: &'static str,
}

/// The reason why a draft was not accepted.
#[derive(Debug)]
pub(super) enum Rejection {
    /// The text must be corrected.
    Invalid(Vec<Problem>),
    /// The request failed for another reason.
    Failed(UiError),
}

impl Rejection {
    fn invalid(message: &str) -> Self {
        Self::Invalid(vec![unpositioned(message)])
    }
}

impl Draft {
    pub(super) fn from_form(cx: &Context) -> Self {
        let text = |name| cx.form.get(name).replace("\r\n", "\n");
        let namespace = Some(cx.form.get("namespace")).filter(|name| !name.is_empty());
        let namespace = namespace.unwrap_or("default").to_owned();
        Self { source: text("source"), variables: text("variables"), namespace }
    }

    /// Returns a value that changes with every edit.
    pub(super) fn digest(&self) -> String {
        layout::digest(&json!([self.source, self.variables, self.namespace]).to_string())
    }

    pub(super) async fn parse(&self, cx: &Context) -> Result<Parsed, Rejection> {
        let source = self.source.trim_start_matches('\u{feff}');
        if source.trim().is_empty() {
            return Err(Rejection::invalid("The editor is empty. Paste a job, or open a file."));
        }
        if source.len().max(self.variables.len()) > MAX_SOURCE_BYTES {
            return Err(Rejection::invalid(
                "The job and its variables may each have at most 4 MiB.",
            ));
        }
        let (job, format) = match api_json(source).map_err(|it| Rejection::Invalid(vec![it]))? {
            Some(_) if !self.variables.trim().is_empty() => {
                return Err(Rejection::invalid("A job in JSON has no variables. Remove them."));
            }
            Some(job) => (job, "json"),
            None => (self.parse_hcl(cx, source).await?, "hcl2"),
        };
        let text = |name| member(&job, name).and_then(Value::as_str).filter(|it| !it.is_empty());
        let id = text("ID").ok_or_else(|| Rejection::invalid("The job has no `ID`."))?.to_owned();
        let namespace = text("Namespace").unwrap_or(&self.namespace).to_owned();
        Ok(Parsed { id, namespace, job, format })
    }

    async fn parse_hcl(&self, cx: &Context, source: &str) -> Result<Value, Rejection> {
        let request = json!({ "JobHCL": source, "Variables": self.variables });
        let call = v1::parse_job().namespace(&self.namespace).body(&request);
        cx.api.call(call).await.map_err(|error| match error.status {
            StatusCode::BAD_REQUEST if is_compose_file(source) => Rejection::invalid(
                "This looks like a Docker Compose file. Use the link “Paste a compose file \
                 instead” above.",
            ),
            StatusCode::BAD_REQUEST => Rejection::Invalid(diagnostics::from_parser(&error.message)),
            _ => Rejection::Failed(error),
        })
    }

    /// Classifies the error of a plan or a registration.
    pub(super) fn rejection(&self, error: UiError) -> Rejection {
        if error.status == StatusCode::BAD_REQUEST || diagnostics::is_list(&error.message) {
            return Rejection::Invalid(diagnostics::from_admission(&error.message, &self.source));
        }
        Rejection::Failed(error)
    }
}

fn is_compose_file(source: &str) -> bool {
    source.lines().any(|line| line.trim_end() == "services:") && !source.contains("job \"")
}

/// Looks up a key like the API, which ignores case.
fn member<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
    object
        .as_object()?
        .iter()
        .find(|(key, _)| key.eq_ignore_ascii_case(name))
        .map(|(_, value)| value)
}

/// Returns the job if `source` is in the API's JSON format, and `None` for either syntax of HCL.
fn api_json(source: &str) -> Result<Option<Value>, Problem> {
    if !source.trim_start().starts_with('{') {
        return Ok(None);
    }
    let root: Value = serde_json::from_str(source).map_err(|error| {
        let text = error.to_string();
        let message =
            format!("Invalid JSON: {}.", text.split(" at line ").next().unwrap_or_default());
        Problem { field: "source", line: error.line(), column: error.column(), message }
    })?;
    let job = member(&root, "Job").unwrap_or(&root);
    let has_name =
        ["ID", "Name"].iter().any(|name| member(job, name).is_some_and(Value::is_string));
    Ok((has_name || member(job, "TaskGroups").is_some()).then(|| job.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_two_json_formats_are_told_apart() {
        for source in [r#"{"Job": {"ID": "a"}}"#, r#" {"ID": "a"}"#] {
            assert_eq!(api_json(source), Ok(Some(json!({ "ID": "a" }))));
        }
        for source in [r#"{"job": {"id": {"group": {}}}}"#, "job \"a\" {}"] {
            assert_eq!(api_json(source), Ok(None));
        }
        let problem = api_json("{\n\"a\": 1,\n}").unwrap_err();
        assert_eq!((problem.line, problem.message.as_str()), (3, "Invalid JSON: trailing comma."));
    }
}
