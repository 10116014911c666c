//! ◆ How an answer is printed that a program reads: as JSON, or as a template makes it.

use serde_json::Value;

use super::exit::Failure;
use super::format;

/// The flags of every command that prints an answer.
#[derive(Debug, Default, clap::Args)]
pub(super) struct Form {
    /// Print the answer as JSON
    #[arg(long)]
    json: bool,
    /// Print what a Go template makes of the answer, such as '{{.ID}}'
    #[arg(short, value_name = "template", conflicts_with = "json")]
    t: Option<String>,
}

impl Form {
    /// The answer as a program wants it; none when it is for people.
    pub(super) fn of(&self, answer: &Value) -> Result<Option<String>, Failure> {
        match &self.t {
            Some(template) => templated(Some(template), answer).map(Some),
            None => Ok(self.json.then(|| format::json(answer))),
        }
    }

    /// Whether it is for a program.
    pub(super) fn is_given(&self) -> bool {
        self.json || self.t.is_some()
    }
}

/// What a Go template makes of an answer. Whoever asks for one must give it.
pub(super) fn templated(template: Option<&str>, answer: &Value) -> Result<String, Failure> {
    let template =
        template.ok_or_else(|| Failure::new("A template must be supplied using -template"))?;
    let shown = stead_template::show("-t", template, answer);
    let shown = shown.map_err(|error| Failure::of("Error formatting the data", &error))?;
    Ok(String::from_utf8_lossy(&shown).into_owned())
}
