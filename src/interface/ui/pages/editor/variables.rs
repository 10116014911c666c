//! Turns the variable files and `-var` flags of a stored submission into one variable file.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::{Map, Value};
use stead_model::job::JobSubmission;
use stead_sys::escape::HclValue;

use super::outline::{is_name_char, outline};

/// Returns a variable file with the submission's values. An overridden value becomes a comment,
/// because one file may assign a variable only once.
pub(super) fn as_file(submission: &JobSubmission) -> String {
    let mut text = String::new();
    // Writing to a `String` cannot fail.
    if let Ok(values) = stead_sys::json::from_str::<Map<String, Value>>(&submission.variables) {
        for (name, value) in &values {
            writeln!(text, "{name} = {}", HclValue(value)).unwrap_or_default();
        }
    } else if !submission.variables.trim().is_empty() {
        writeln!(text, "{}", submission.variables.trim_end()).unwrap_or_default();
    }
    let types = declared_types(&submission.source);
    for (name, value) in &submission.variable_flags {
        // A flag is an expression, except for these types.
        let value = match types.get(name.as_str()).copied() {
            None | Some("string" | "number") => HclValue(&value.as_str().into()).to_string(),
            Some(_) => value.clone(),
        };
        writeln!(text, "{name} = {value}").unwrap_or_default();
    }
    without_overridden(&text)
}

/// Returns the first word of the `type` of each variable that has one.
fn declared_types(source: &str) -> BTreeMap<&str, &str> {
    let (lines, mut types): (Vec<&str>, _) = (source.lines().collect(), BTreeMap::new());
    let mut variable = None;
    for item in outline(source) {
        if item.depth == 0 {
            variable = (item.name == "variable").then_some(item.label);
        }
        // The attribute can be on the block's own line.
        let line = lines[*item.lines.start() - 1];
        let attribute = match item.depth {
            0 => line.split_once('{').map_or("", |(_, rest)| rest),
            1 => line,
            _ => continue,
        };
        let kind = attribute.split_once('=').filter(|(name, _)| name.trim() == "type");
        let word =
            kind.and_then(|(_, kind)| kind.split(|c| !is_name_char(c)).find(|w| !w.is_empty()));
        types.extend(variable.zip(word));
    }
    types
}

fn without_overridden(text: &str) -> String {
    let mut is_overridden = vec![false; text.lines().count() + 1];
    let mut latest = BTreeMap::new();
    for item in outline(text).into_iter().filter(|item| item.depth == 0) {
        if let Some(lines) = latest.insert(item.name, item.lines) {
            is_overridden[lines].fill(true);
        }
    }
    let lines = text.lines().zip(&is_overridden[1..]);
    lines
        .flat_map(|(line, is_overridden)| [if *is_overridden { "# " } else { "" }, line, "\n"])
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_override_files_and_keep_their_meaning() {
        let flags = [("list", "[\"b\"]"), ("on", "true"), ("text", "[${x}\"")];
        let submission = JobSubmission {
            source: "variable \"list\" {\n  type = list(string)\n}\nvariable on { type = bool }\n\
                     variable \"text\" {}\n"
                .into(),
            variables: "list = [\n  \"a\",\n]\nother = 1".into(),
            variable_flags: flags.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            ..JobSubmission::default()
        };
        let expected = "# list = [\n#   \"a\",\n# ]\nother = 1\nlist = [\"b\"]\non = true\n\
                        text = \"[$${x}\\\"\"\n";
        assert_eq!(as_file(&submission), expected);
    }

    #[test]
    fn a_json_file_becomes_hcl() {
        let submission =
            JobSubmission { variables: "{\"a\": [1]}".into(), ..JobSubmission::default() };
        assert_eq!(as_file(&submission), "a = [1]\n");
        assert_eq!(as_file(&JobSubmission::default()), "");
    }
}
