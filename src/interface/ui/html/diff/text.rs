//! Unified diffs of text.

use std::time::Duration;

use maud::{Markup, html};
use similar::algorithms::{Capture, Compact, Replace, myers};
use similar::{ChangeTag, DiffOp};

use crate::html::format;

/// After this time, the diff is completed with a coarser result.
const TIMEOUT: Duration = Duration::from_millis(50);
const CONTEXT_LINES: usize = 3;
const MAX_LINES: usize = 2_000;
const MAX_LINE_CHARS: usize = 2_000;

/// Calls one algorithm directly, because `similar::TextDiff` compiles all of them.
fn operations<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<DiffOp> {
    let deadline = Some(stead_sys::clock::monotonic() + TIMEOUT);
    let mut hook = Compact::new(Replace::new(Capture::new()), old, new);
    let Ok(()) = myers::diff_deadline(&mut hook, old, 0..old.len(), new, 0..new.len(), deadline);
    hook.into_inner().into_inner().into_ops()
}

/// Returns the changed lines with their context. In a card, the result reaches the edges.
pub(crate) fn text_diff(old: &str, new: &str) -> Markup {
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    if old == new {
        return html! { p.muted { "The lines are the same." } };
    }
    let hunks = similar::group_diff_ops(operations(&old, &new), CONTEXT_LINES);
    // `None` separates two hunks.
    let mut rows = (hunks.iter())
        .flat_map(|hunk| {
            let changes = hunk.iter().flat_map(|op| op.iter_changes(&old, &new));
            std::iter::once(None).chain(changes.map(Some))
        })
        .skip(1);
    let number = |index: Option<usize>| index.map(|index| index + 1);
    html! {
        .text-diff.flush {
            @for row in rows.by_ref().take(MAX_LINES) {
                @if let Some(change) = row {
                    @let text = format::truncate(change.value(), MAX_LINE_CHARS);
                    div data-old=[number(change.old_index())] data-new=[number(change.new_index())] {
                        @match change.tag() {
                            ChangeTag::Equal => { span { (text) } }
                            ChangeTag::Delete => { del.bad { (text) } }
                            ChangeTag::Insert => { ins.good { (text) } }
                        }
                    }
                } @else {
                    p { "⋯" }
                }
            }
            @let omitted = rows.flatten().count();
            @if omitted > 0 { p { "and " (format::count(omitted, "more line")) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_and_their_context_are_shown() {
        let old = (1..=20).map(|line| format!("line {line};")).collect::<Vec<_>>().join("\n");
        let html = text_diff(&old, &old.replace("line 10;", "<b>")).into_string();
        assert!(html.contains("data-old=\"10\"><del class=\"bad\">line 10;</del>"), "{html}");
        assert!(html.contains("data-new=\"10\"><ins class=\"good\">&lt;b&gt;</ins>"), "{html}");
        assert!(html.contains("line 7;") && !html.contains("line 6;"), "{html}");
    }

    #[test]
    fn a_long_diff_is_cut() {
        let html = text_diff("", &"a\n".repeat(MAX_LINES + 5)).into_string();
        assert!(html.contains("and 5 more lines"));
    }
}
