//! String functions: case, trimming, splitting and joining. Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use unicode_segmentation::UnicodeSegmentation as _;

use super::{
    Call, Function, Outcome, check_length, checked_join, checked_text, collect_bounded, fixed,
};
use crate::go::Type::{self, Int, Text};
use crate::go::{Key, Map, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    fixed(&["toLower"], &[Text], |call| checked_text(call.text(0)?.to_lowercase())),
    fixed(&["toUpper"], &[Text], |call| checked_text(upper(call.text(0)?))),
    fixed(&["toTitle"], &[Text], |call| checked_text(title(call.text(0)?))),
    fixed(&["trimSpace"], &[Text], |call| checked_text(call.text(0)?.trim())),
    fixed(&["trim"], &[Text, Text], trim),
    fixed(&["trimPrefix"], &[Text, Text], |call| {
        let text = call.bytes(1);
        checked_text(text.strip_prefix(call.bytes(0)).unwrap_or(text))
    }),
    fixed(&["trimSuffix"], &[Text, Text], |call| {
        let text = call.bytes(1);
        checked_text(text.strip_suffix(call.bytes(0)).unwrap_or(text))
    }),
    fixed(&["replaceAll"], &[Text, Text, Text], |call| {
        checked_text(replace(call.text(2)?, call.text(0)?, call.text(1)?)?)
    }),
    fixed(&["split"], &[Text, Text], |call| Ok(Value::texts(parts(call.text(1)?, call.text(0)?)?))),
    fixed(&["splitToMap"], &[Text, Text, Text], split_to_map),
    fixed(&["join"], &[Text, Type::TEXTS], join),
    fixed(&["indent"], &[Int, Text], indent),
];

/// Removes the characters of the first argument from both ends of the second.
pub(super) fn trim(call: &mut Call<'_, '_>) -> Outcome {
    let mut letters = BTreeSet::new();
    letters.extend(call.text(0)?.chars());
    checked_text(call.text(1)?.trim_matches(|c| letters.contains(&c)))
}

/// Converts to upper case like Go, which leaves characters with a multi-character mapping
/// unchanged.
pub(super) fn upper(text: &str) -> String {
    let letter = |c: char| {
        let mut upper = c.to_uppercase();
        if upper.len() == 1 { upper.next().unwrap_or(c) } else { c }
    };
    text.chars().map(letter).collect()
}

/// Capitalizes the first letter of each word.
fn title(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for word in text.split_word_bounds() {
        let first = word.find(|c: char| c.is_lowercase() || c.is_uppercase()).unwrap_or(0);
        let (before, rest) = word.split_at(first);
        let length = rest.chars().next().map_or(0, char::len_utf8);
        out.push_str(before);
        out.push_str(&upper(&rest[..length]));
        out.push_str(&rest[length..]);
    }
    out
}

/// Replaces every occurrence of `from`, enforcing the length limit.
pub(super) fn replace(text: &str, from: &str, to: &str) -> Result<String, String> {
    let found = if from.is_empty() { text.chars().count() + 1 } else { text.matches(from).count() };
    check_length(text.len().saturating_add(found.saturating_mul(to.len())))?;
    Ok(text.replace(from, to))
}

/// Splits at `separator`, or into characters if it is empty.
pub(super) fn pieces<'a>(text: &'a str, separator: &str) -> Result<Vec<&'a str>, String> {
    if separator.is_empty() {
        return collect_bounded(text.split_inclusive(|_| true));
    }
    collect_bounded(text.split(separator))
}

/// Trims and splits `text`. A blank string yields no parts.
fn parts<'a>(text: &'a str, separator: &str) -> Result<Vec<&'a str>, String> {
    let text = text.trim();
    if text.is_empty() { Ok(Vec::new()) } else { pieces(text, separator) }
}

/// Parses `a=1,b=2`, skipping parts without a value.
fn split_to_map(call: &mut Call<'_, '_>) -> Outcome {
    let map = Map::new(&Text, &Text);
    for part in parts(call.text(2)?, call.text(0)?)? {
        if let Some((key, value)) = part.split_once(call.text(1)?) {
            map.set(Key::text(key), Value::text(value))?;
        }
    }
    Ok(Value::Map(map))
}

fn join(call: &mut Call<'_, '_>) -> Outcome {
    let texts = call.items(1).iter().filter_map(|item| match item {
        Value::Text(text) => Some(text.as_ref()),
        _ => None,
    });
    checked_join(&texts.collect::<Vec<_>>(), call.bytes(0))
}

/// Indents every non-empty line.
fn indent(call: &mut Call<'_, '_>) -> Outcome {
    let text = call.text(1)?;
    let Ok(width) = usize::try_from(call.int(0)) else {
        return Err("indent value must be a positive integer".to_owned());
    };
    check_length(width.saturating_mul(text.lines().count().max(1)).saturating_add(text.len()))?;
    let spaces = " ".repeat(width);
    let lines = text.split_inclusive('\n');
    checked_text(
        lines.flat_map(|line| [if line == "\n" { "" } else { &spaces }, line]).collect::<String>(),
    )
}
