//! Checks the templates of a submitted job.

use stead_api::admission::MultiError;
use stead_model::Job;
use stead_sys::text::BOM;

use crate::context::Context;

/// Reports syntax errors, and scripts that Linux cannot start, each with its `template` block.
pub(super) fn check(cx: &Context, job: &Job, errors: &mut MultiError, warnings: &mut MultiError) {
    let groups = job.task_groups.iter();
    for (group, task) in groups.flat_map(|group| group.tasks.iter().map(move |task| (group, task)))
    {
        for (at, template) in task.templates.iter().enumerate() {
            let block =
                || format!("group \"{}\", task \"{}\", template {}", group.name, task.name, at + 1);
            let delimiters = (template.left_delim.as_str(), template.right_delim.as_str());
            let (name, text) = (&template.dest_path, &template.embedded_tmpl);
            if let Some(reason) = cx.facts.template_error(name, text, delimiters) {
                errors.push(format!("{}: invalid `data` for {reason}", block()));
            }
            if let Some(defect) = script_defect(text) {
                warnings.push(format!(
                    "{}: the script {name} {defect}, so it will not start; hint: save it as UTF-8 \
                     with LF line endings and no byte order mark",
                    block()
                ));
            }
        }
    }
}

/// Returns what is wrong with the `#!` line of a script. The `file` function keeps both defects.
fn script_defect(text: &str) -> Option<&'static str> {
    let first = text.split('\n').next()?;
    if first.starts_with("#!") {
        return first.contains('\r').then_some("has Windows (CRLF) line endings");
    }
    first.strip_prefix(BOM)?.starts_with("#!").then_some("starts with a byte order mark")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_broken_interpreter_line_is_reported() {
        assert!(script_defect("#!/bin/sh\r\necho\r\n").unwrap().contains("CRLF"));
        assert!(script_defect("\u{feff}#!/bin/sh\n").unwrap().contains("byte order mark"));
        for text in ["#!/bin/sh\nprintf 'a\r'\n", "\u{feff}a = 1\r\n", ""] {
            assert_eq!(script_defect(text), None, "{text:?}");
        }
    }
}
