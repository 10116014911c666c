//! Removes computed arguments from error messages. They may be derived from a secret, and the
//! message becomes a task event. Pure: no I/O, clock or randomness.

use super::super::value::Value;
use super::Run;

const REDACTED: &str = "<redacted>";

/// Functions whose errors quote an argument, or a part of one.
const QUOTING: [&str; 23] = [
    "executeTemplate",
    "file",
    "key",
    "keyExists",
    "keyOrDefault",
    "ls",
    "mustEnv",
    "node",
    "nodes",
    "nomadService",
    "nomadServices",
    "nomadVar",
    "nomadVarExists",
    "nomadVarList",
    "nomadVarListSafe",
    "safeLs",
    "safeTree",
    "service",
    "services",
    "sockaddr",
    "sprig_fail",
    "tree",
    "writeToFile",
];

impl Run<'_> {
    /// Returns the error `message` of a call without the arguments that are not in the template.
    pub(super) fn redact(&self, function: &str, arguments: &[Value], message: String) -> String {
        if !QUOTING.contains(&function) || !self.library.has_read_secrets() {
            return message;
        }
        let texts = arguments.iter().filter_map(|argument| match argument {
            Value::Text(text) => Some(String::from_utf8_lossy(text)),
            _ => None,
        });
        let mut message = message;
        for text in texts.filter(|text| !self.template.source.contains(text.as_ref())).take(8) {
            let quoted = format!("{text:?}");
            let forms = [&quoted[1..quoted.len() - 1], &text, text.trim_matches('/')];
            match forms.into_iter().find(|form| !form.is_empty() && message.contains(form)) {
                Some(form) => message = message.replace(form, REDACTED),
                // The message may quote any part of the argument.
                None if matches!(function, "sockaddr" | "writeToFile") || text.contains('@') => {
                    return "invalid argument, not shown because it may be secret".to_owned();
                }
                None => {}
            }
        }
        message
    }
}
