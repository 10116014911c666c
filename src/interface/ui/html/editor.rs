//! The code editor, its error messages, and a read-only view with the same highlighting.

use maud::{Markup, html};

use super::layout::digest;
use super::{Tone, format, notice};

/// Maximum number of problems in one list.
const MAX_PROBLEMS: usize = 50;
const MAX_MESSAGE_CHARS: usize = 2_000;

/// Returns a text area for HCL or JSON, with line numbers and highlighting.
///
/// Put it in a `form[data-guard]`. It marks the lines of any [`problems`] that an `Outcome::show`
/// puts into the form's `data-target`.
pub(crate) fn editor(name: &str, label: &str, text: &str) -> Markup {
    let help = format!("editor-help-{name}");
    html! {
        .editor data-widget="editor" data-keep {
            // HTML drops one line break after `<textarea>`.
            textarea name=(name) aria-label=(label) aria-describedby=(help) wrap="off"
                spellcheck="false" autocapitalize="off" autocomplete="off" autocorrect="off" {
                "\n" (text)
            }
            p.editor-help id=(help) { "Tab indents. To leave the editor, press Esc and then Tab." }
        }
    }
}

/// Returns HCL or JSON with line numbers and highlighting. In a card, it reaches the edges.
pub(crate) fn source_view(label: &str, text: &str) -> Markup {
    // A live update replaces the element when the value of `data-keep` changes.
    html! {
        pre.code.source role="group" aria-label=(label) tabindex="0" data-widget="source"
            data-keep=(digest(text)) { "\n" (text) }
    }
}

/// An error or a warning about the text in an editor.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Problem {
    /// Field name of the editor. Empty for the form's first editor.
    pub(crate) field: &'static str,
    /// Starts at 1. 0 if the position is unknown.
    pub(crate) line: usize,
    /// Starts at 1, and counts characters. 0 for the whole line.
    pub(crate) column: usize,
    pub(crate) message: String,
}

/// Returns a list of problems. A click on a line number moves the editor's cursor there.
pub(crate) fn problems(tone: Tone, title: &str, problems: &[Problem]) -> Markup {
    let list = html! {
        ul.problems {
            @for problem in problems.iter().take(MAX_PROBLEMS) {
                li {
                    @if problem.line > 0 {
                        button.problem-line type="button" data-field=(problem.field)
                            data-line=(problem.line) data-column=(problem.column)
                            data-tone=(tone.class()) { "Line " (problem.line) }
                    }
                    span.prewrap { (with_code(&format::truncate(&problem.message, MAX_MESSAGE_CHARS))) }
                }
            }
            @if problems.len() > MAX_PROBLEMS { li { "and " (problems.len() - MAX_PROBLEMS) " more" } }
        }
    };
    notice(tone, title, &list)
}

/// Renders the parts of a message between backticks as code.
pub(crate) fn with_code(message: &str) -> Markup {
    let is_balanced = message.matches('`').count().is_multiple_of(2);
    html! {
        @if is_balanced {
            @for (position, part) in message.split('`').enumerate() {
                @if position.is_multiple_of(2) { (with_links(part)) } @else { code { (part) } }
            }
        } @else {
            (with_links(message))
        }
    }
}

/// Links the page to which a registry's errors refer.
fn with_links(text: &str) -> Markup {
    html! {
        @for (position, part) in text.split("Images > Registry logins in the web UI").enumerate() {
            @if position > 0 { a href="/ui/images/logins" { "Registry logins" } }
            (part)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_close_its_element_and_keeps_a_leading_line_break() {
        let html = editor("source", "Job", "\n</textarea>").into_string();
        assert!(html.contains(">\n\n&lt;/textarea&gt;</textarea>"), "{html}");
    }

    #[test]
    fn only_balanced_backticks_become_code() {
        assert_eq!(with_code("a `<b>` c").0, "a <code>&lt;b&gt;</code> c");
        assert_eq!(with_code("a ` b").0, "a ` b");
    }
}
