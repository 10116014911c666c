//! Keeps directional controls in users' text, such as U+202E, from reordering a page's sentences.
//!
//! Every response passes through this module, so no page needs to. Values that a browser sends back
//! or copies stay exact.
//!
//! Pure: no I/O, clock or randomness.

use stead_sys::text::{escape_bidi, is_bidi_control};

/// Attributes whose values are displayed.
const SHOWN: [&str; 6] =
    ["title=", "aria-label=", "placeholder=", "data-confirm=", "data-confirm-text=", "data-label="];

/// Replaces each displayed control with a visible escape. `html` must be from `maud`, in whose
/// output `<`, `>` and `"` occur only as syntax.
pub(crate) fn neutralize(html: String) -> String {
    if !html.contains(is_bidi_control) {
        return html;
    }
    let mut result = String::with_capacity(html.len() + 16);
    // These blocks hold only users' text, which is edited or copied.
    let mut is_verbatim = false;
    for piece in html.split_inclusive('>') {
        let (text, tag) = piece.split_at(piece.find('<').unwrap_or(piece.len()));
        push(&mut result, text, !is_verbatim);
        let mut is_shown = false;
        for part in tag.split_inclusive('"') {
            push(&mut result, part, is_shown);
            let name = part.trim_end_matches('"').rsplit(' ').next();
            is_shown = name.is_some_and(|name| SHOWN.contains(&name));
        }
        match tag.split([' ', '>']).next() {
            Some("<textarea" | "<pre") => is_verbatim = true,
            Some("</textarea" | "</pre") => is_verbatim = false,
            _ => {}
        }
    }
    result
}

fn push(result: &mut String, text: &str, is_escaped: bool) {
    if is_escaped {
        result.push_str(&escape_bidi(text));
    } else {
        result.push_str(text);
    }
}

#[cfg(test)]
mod tests {
    use maud::html;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn page(shown: &str, exact: &str) -> String {
        let page = html! {
            p title=(shown) { (shown) " has crashed" }
            input value=(exact) aria-label=(shown) data-copy=(exact);
            textarea { (exact) } pre { span { (exact) } } (shown)
        };
        page.into_string()
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn only_displayed_text_changes(text in "(\u{202e}|\u{2067}|<pre>| title=|\"|>|א){0,8}") {
            prop_assert_eq!(neutralize(page(&text, &text)), page(&escape_bidi(&text), &text));
        }
    }
}
