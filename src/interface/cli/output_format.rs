//! The `-json` and `-t` flags: machine-readable output.

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::exit::{Failure, Outcome};
use super::request::decode;
use super::{format, output};

/// Output flags shared by commands that print an API response.
#[derive(Debug, Default, clap::Args)]
pub struct OutputFormat {
    /// Print the API response as JSON
    #[arg(long)]
    json: bool,
    /// Format the API response with a Go template, such as '{{.ID}}'
    #[arg(short, value_name = "template", conflicts_with = "json")]
    t: Option<String>,
}

impl OutputFormat {
    /// Renders `response` as JSON or through the template. Returns `None` if neither flag was
    /// given.
    pub fn render(&self, response: &Value) -> Result<Option<String>, Failure> {
        match &self.t {
            Some(template) => render_template(Some(template), response).map(Some),
            None => Ok(self.json.then(|| format::json(response))),
        }
    }

    /// Whether `-json` or `-t` was given.
    pub(super) fn is_given(&self) -> bool {
        self.json || self.t.is_some()
    }

    /// Prints `response` unchanged for `-json` or `-t`. Otherwise decodes it and prints
    /// `describe`'s text.
    pub(super) fn print<T: DeserializeOwned>(
        &self,
        response: Value,
        describe: impl FnOnce(T) -> String,
    ) -> Outcome {
        output::line(match self.render(&response)? {
            Some(text) => text,
            None => describe(decode(response)?),
        });
        Ok(0)
    }
}

/// Returns whether the command line formats the output with a Go template.
pub(super) fn has_template(matches: &clap::ArgMatches) -> bool {
    if let Some((_, matches)) = matches.subcommand() {
        return has_template(matches);
    }
    let value = |id| matches.try_get_one::<String>(id).ok().flatten();
    value("t").is_some() || value("out").is_some_and(|format| format == "go-template")
}

/// Renders `response` through a Go template. Fails if `template` is `None`.
pub(super) fn render_template(template: Option<&str>, response: &Value) -> Result<String, Failure> {
    let template =
        template.ok_or_else(|| Failure::new("A template must be supplied using -template"))?;
    let rendered = stead_template::show("-t", template, response);
    let rendered =
        rendered.map_err(|error| Failure::with_context("Error formatting the data", &error))?;
    Ok(String::from_utf8_lossy(&rendered).into_owned())
}
