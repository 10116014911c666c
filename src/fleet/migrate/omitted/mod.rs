//! Lists the objects of a source that no import copies, so that the report can count them.
//!
//! A list that cannot be read is an entry too. The runtime state of a source, such as allocations
//! and leases, is not listed.

mod consul;
mod nomad;
mod vault;

pub use consul::of_consul;
pub use nomad::of_nomad;
use serde::Serialize;
pub use vault::of_vault;

use crate::api::{self, ApiError, Result};
use crate::plan::{Action, Plan};
use crate::report::one_line;

/// Maximum number of names in a line of the report.
const MAX_NAMES: usize = 20;
const NO_EQUIVALENT: &str = "stead has no equivalent";

/// The objects that stay at the source.
#[derive(Debug, Default, Serialize)]
pub struct Omitted(Vec<Group>);

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Group {
    /// Type of the objects, in the plural.
    kind: &'static str,
    /// Empty if the objects are unknown.
    names: Vec<String>,
    /// The consequence, or the next step.
    hint: String,
}

impl Omitted {
    fn add(&mut self, kind: &'static str, names: impl IntoIterator<Item = String>, hint: &str) {
        let names: Vec<String> = names.into_iter().collect();
        if !names.is_empty() {
            self.0.push(Group { kind, names, hint: hint.to_owned() });
        }
    }

    fn unknown(&mut self, kind: &'static str, hint: String) {
        if !self.0.iter().any(|group| group.kind == kind && group.names.is_empty()) {
            self.0.push(Group { kind, names: Vec::new(), hint });
        }
    }

    /// Returns a list of `kind`. It is empty after a failure, which is recorded unless the source
    /// lacks the feature.
    fn read<T: Default>(&mut self, kind: &'static str, result: Result<T>) -> Result<T> {
        Ok(api::reached(result)?.unwrap_or_else(|error| {
            if !error.is_acl_disabled()
                && !matches!(error, ApiError::Status { status: 404 | 501, .. })
            {
                self.unknown(kind, format!("failed to list them: {error}"));
            }
            T::default()
        }))
    }

    /// Returns the section of the report, unless it is empty.
    pub fn section(&self) -> Option<String> {
        let line = |Group { kind, names, hint }: &Group| {
            if names.is_empty() {
                return one_line(&format!("* {kind} (number unknown): {hint}"));
            }
            let shown: Vec<_> = names.iter().take(MAX_NAMES).map(|it| format!("{it:?}")).collect();
            let more = if names.len() > MAX_NAMES { ", …" } else { "" };
            one_line(&format!("* {kind} ({}): {}{more}; {hint}", names.len(), shown.join(", ")))
        };
        let lines: Vec<String> = self.0.iter().map(line).collect();
        (!lines.is_empty()).then(|| format!("Not copied:\n{}", lines.join("\n")))
    }

    /// Returns the last line of the report on an applied `plan`.
    pub fn summary(&self, plan: &Plan) -> String {
        let listed: usize = self.0.iter().map(|group| group.names.len()).sum();
        let left_out = if plan.has_gaps() || self.0.iter().any(|group| group.names.is_empty()) {
            "an unknown number".to_owned()
        } else {
            (listed + plan.count(&[Action::Keep, Action::Fail])).to_string()
        };
        let (written, unchanged) = (plan.count(&Action::WRITES), plan.count(&[Action::Unchanged]));
        format!("Objects: {written} written, {unchanged} unchanged, {left_out} left out")
    }
}

/// Names an object by those of its `fields` that are set. No other field is shown, because a list
/// can hold secrets.
fn name(fields: &[&str]) -> String {
    fields.iter().copied().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;

    use super::*;
    use crate::Reader;
    use crate::api::tests::{Fake, reply};

    fn summaries(source: &Fake) -> [String; 3] {
        let (stead, plan) = (Fake::new(|_| reply(200, "[]")), Plan::default());
        let (source, stead) = (Reader::new(source), Reader::new(&stead));
        [
            block_on(of_nomad(source, stead)),
            block_on(of_consul(source, stead)),
            block_on(of_vault(source, "jwt", &plan)),
        ]
        .map(|omitted| omitted.unwrap().summary(&plan))
    }

    #[test]
    fn only_a_readable_and_empty_source_has_nothing_left_out() {
        for summary in summaries(&Fake::new(|_| reply(404, ""))) {
            assert!(summary.ends_with(", 0 left out"), "{summary}");
        }
        for summary in summaries(&Fake::new(|_| reply(403, "Permission denied"))) {
            assert!(summary.ends_with(", an unknown number left out"), "{summary}");
        }
    }

    #[test]
    fn other_regions_and_namespaces_are_counted() {
        let source = Fake::new(|target| match target {
            "/v1/regions" => reply(200, r#"["eu", "us"]"#),
            "/v1/agent/members" => reply(200, r#"{"ServerRegion": "eu"}"#),
            "/v1/namespaces" => reply(200, r#"[{"Name": "default"}, {"Name": "team"}]"#),
            "/v1/sys/namespaces?list=true" => reply(200, r#"{"data": {"keys": ["team/"]}}"#),
            _ => reply(404, ""),
        });
        for summary in summaries(&source) {
            assert!(summary.ends_with(", 1 left out"), "{summary}");
        }
    }
}
