//! String functions. Lengths and offsets count grapheme clusters.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_model::regexp::{Pattern, parse_cost};
use unicode_segmentation::UnicodeSegmentation as _;

use super::{
    Call, CallError, Function, MAX_STRING_BYTES, Outcome, check_length, fixed, number,
    string_result, text, texts, variadic,
};
use crate::value::{Type, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    fixed("chomp", &[text("str")], |call| {
        string_result(call.text(0).trim_end_matches(['\r', '\n']).to_owned())
    }),
    fixed("indent", &[number("spaces"), text("str")], indent),
    variadic("join", &[text("separator")], texts("lists"), join),
    fixed("lower", &[text("str")], |call| {
        string_result(map_chars(call.text(0), |c| c.to_lowercase().next().unwrap_or(c)))
    }),
    fixed("regex_replace", &[text("str"), text("pattern"), text("replace")], regex_replace)
        .with_cost(|call| 750 + parse_cost(call.text(1))),
    fixed("replace", &[text("str"), text("substr"), text("replace")], replace),
    fixed("reverse", &[text("str")], reverse),
    fixed("split", &[text("separator"), text("str")], split),
    fixed("strlen", &[text("str")], |call| Ok(Value::count(call.text(0).graphemes(true).count()))),
    // As in Nomad, an alias of `reverse`.
    fixed("strrev", &[text("str")], reverse),
    fixed("substr", &[text("str"), number("offset"), number("length")], substr),
    fixed("title", &[text("str")], title),
    fixed("trim", &[text("str"), text("cutset")], |call| {
        let cutset: BTreeSet<char> = call.text(1).chars().collect();
        string_result(call.text(0).trim_matches(|c| cutset.contains(&c)).to_owned())
    }),
    fixed("trimprefix", &[text("str"), text("prefix")], |call| {
        let input = call.text(0);
        string_result(input.strip_prefix(call.text(1)).unwrap_or(input).to_owned())
    }),
    fixed("trimspace", &[text("str")], |call| string_result(call.text(0).trim().to_owned())),
    fixed("trimsuffix", &[text("str"), text("suffix")], |call| {
        let input = call.text(0);
        string_result(input.strip_suffix(call.text(1)).unwrap_or(input).to_owned())
    }),
    fixed("upper", &[text("str")], |call| {
        string_result(map_chars(call.text(0), |c| single(c.to_uppercase(), c)))
    }),
];

/// Go maps case one character at a time, so a character that would expand to several is left
/// unchanged.
fn single(mut mapped: impl Iterator<Item = char>, original: char) -> char {
    match (mapped.next(), mapped.next()) {
        (Some(c), None) => c,
        _ => original,
    }
}

fn map_chars(text: &str, map: impl Fn(char) -> char) -> String {
    text.chars().map(map).collect()
}

fn indent(call: &Call<'_>) -> Outcome {
    let spaces = usize::try_from(call.integer(0)?)
        .map_err(|_| CallError::other("the number of spaces must not be negative"))?;
    let text = call.text(1);
    let lines = text.matches('\n').count().max(1);
    check_length(lines.saturating_mul(spaces).saturating_add(text.len()))?;
    call.spend(spaces / 64)?;
    string_result(text.replace('\n', &format!("\n{}", " ".repeat(spaces))))
}

fn join(call: &Call<'_>) -> Outcome {
    let separator = call.text(0);
    if call.arguments.len() < 2 {
        return Err(CallError::other("at least one list is required"));
    }
    let mut parts = Vec::new();
    for index in 1..call.arguments.len() {
        for (at, item) in call.items(index).iter().enumerate() {
            let Some(part) = item.as_str() else {
                let reason = format!("element {at} is null; cannot concatenate null values");
                return Err(CallError::Argument(index, reason));
            };
            parts.push(part);
        }
    }
    let length: usize = parts.iter().map(|part| part.len()).sum();
    check_length(length.saturating_add(separator.len().saturating_mul(parts.len())))?;
    string_result(parts.join(separator))
}

/// Maximum size of a compiled pattern, in bytes.
const MAX_PATTERN_SIZE: usize = 1 << 20;

fn regex_replace(call: &Call<'_>) -> Outcome {
    let pattern = Pattern::new(call.text(1), MAX_PATTERN_SIZE);
    call.spend(pattern.as_ref().map_or(MAX_PATTERN_SIZE, Pattern::size) / 32)?;
    let pattern = pattern.map_err(|error| {
        let last = error.to_string().lines().last().unwrap_or_default().trim().to_owned();
        CallError::Other(format!("error parsing regexp: {last}: `{}`", call.text(1)))
    })?;
    let input = call.text(0);
    call.spend(pattern.search_cost(input.len()))?;
    string_result(pattern.replace_all(input, call.text(2), |length, steps| {
        call.spend(steps)?;
        check_length(length)
    })?)
}

fn replace(call: &Call<'_>) -> Outcome {
    let (text, from, to) = (call.text(0), call.text(1), call.text(2));
    let found = text.matches(from).count();
    check_length(found.saturating_mul(to.len()).saturating_add(text.len()))?;
    call.spend(found / 2)?;
    string_result(text.replace(from, to))
}

fn reverse(call: &Call<'_>) -> Outcome {
    string_result(call.text(0).graphemes(true).rev().collect())
}

fn split(call: &Call<'_>) -> Outcome {
    let (separator, text) = (call.text(0), call.text(1));
    call.spend(2 * text.matches(separator).count())?;
    let parts: Vec<Value> = if separator.is_empty() {
        text.chars().map(|c| Value::string(c.to_string())).collect()
    } else {
        text.split(separator).map(Value::string).collect()
    };
    Ok(Value::list(Type::String, parts)?)
}

fn substr(call: &Call<'_>) -> Outcome {
    let (offset, length) = (call.integer(1)?, call.integer(2)?);
    let letters: Vec<&str> = call.text(0).graphemes(true).collect();
    let total = i64::try_from(letters.len()).unwrap_or(i64::MAX);
    let start = if offset < 0 { offset.saturating_add(total).max(0) } else { offset.min(total) };
    let end = if length < 0 { total } else { start.saturating_add(length).min(total) };
    let (start, end) = (usize::try_from(start), usize::try_from(end));
    let range = start.unwrap_or(0)..end.unwrap_or(0);
    string_result(letters.get(range).unwrap_or_default().concat())
}

/// Capitalizes each letter that follows a character other than a letter, digit or underscore.
fn title(call: &Call<'_>) -> Outcome {
    let mut previous = ' ';
    let titled = capitalize_words(call.text(0), &mut previous);
    debug_assert!(
        titled.len() <= MAX_STRING_BYTES * 2,
        "title case must preserve the number of characters"
    );
    string_result(titled)
}

fn capitalize_words(text: &str, previous: &mut char) -> String {
    text.chars()
        .map(|c| {
            let starts = if previous.is_ascii() {
                !previous.is_ascii_alphanumeric() && *previous != '_'
            } else {
                previous.is_whitespace()
            };
            *previous = c;
            if starts { single(c.to_uppercase(), c) } else { c }
        })
        .collect()
}
