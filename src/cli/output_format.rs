//! The `-json` and `-t` flags: machine-readable output. Pure: no I/O, clock or randomness.

use serde_json::Value;

use super::exit::Failure;
use super::format;

/// Output flags shared by commands that print an API response.
#[derive(Debug, Default, clap::Args)]
pub(super) struct Form {
    /// Print the API response as JSON
    #[arg(long)]
    json: bool,
    /// Format the API response with a Go template, such as '{{.ID}}'
    #[arg(short, value_name = "template", conflicts_with = "json")]
    t: Option<String>,
}

impl Form {
    /// Renders `response` as JSON or through the template. Returns `None` if neither flag was
    /// given.
    pub(super) fn of(&self, answer: &Value) -> Result<Option<String>, Failure> {
        match &self.t {
            Some(template) => templated(Some(template), answer).map(Some),
            None => Ok(self.json.then(|| format::json(answer))),
        }
    }

    /// Whether `-json` or `-t` was given.
    pub(super) fn is_given(&self) -> bool {
        self.json || self.t.is_some()
    }
}

/// Renders `response` through a Go template. Fails if `template` is `None`.
pub(super) fn templated(template: Option<&str>, answer: &Value) -> Result<String, Failure> {
    let template =
        template.ok_or_else(|| Failure::new("A template must be supplied using -template"))?;
    let shown = stead_template::show("-t", template, answer);
    let shown = shown.map_err(|error| Failure::of("Error formatting the data", &error))?;
    Ok(String::from_utf8_lossy(&shown).into_owned())
}
