//! Sprig's string functions: case, truncation, wrapping, quoting, hashing and encoding.
//! Pure: no I/O, clock or randomness.

use adler2::adler32_slice;
use heck::{ToKebabCase as _, ToSnakeCase as _, ToUpperCamelCase as _};
use sha1::Sha1;
use sha2::{Digest as _, Sha256, Sha512};

use super::super::encoding::{decode, hex};
use super::super::text::{replace, trim, upper};
use super::super::{
    Call, Function, MAX_ITEMS, Outcome, check_length, checked_join, checked_text, fixed, variadic,
};
use super::{collect_texts, stringify};
use crate::go::Type::{Any, Int, Text};
use crate::go::{Value, quote};

pub(in crate::function) const FUNCTIONS: &[Function] = &[
    fixed(&["hello"], &[], |_| checked_text("Hello!")),
    fixed(&["upper"], &[Text], |call| checked_text(upper(call.text(0)?))),
    fixed(&["lower"], &[Text], |call| checked_text(call.text(0)?.to_lowercase())),
    fixed(&["title"], &[Text], |call| checked_text(words(call.text(0)?, is_separator, upper))),
    fixed(&["untitle"], &[Text], |call| {
        checked_text(words(call.text(0)?, char::is_whitespace, str::to_lowercase))
    }),
    fixed(&["swapcase"], &[Text], |call| {
        let swap = |c: char| {
            let text = c.to_string();
            if c.is_uppercase() { text.to_lowercase() } else { upper(&text) }
        };
        checked_text(call.text(0)?.chars().map(swap).collect::<String>())
    }),
    fixed(&["snakecase"], &[Text], |call| checked_text(call.text(0)?.to_snake_case())),
    fixed(&["kebabcase"], &[Text], |call| checked_text(call.text(0)?.to_kebab_case())),
    fixed(&["camelcase"], &[Text], |call| checked_text(call.text(0)?.to_upper_camel_case())),
    fixed(&["initials"], &[Text], |call| {
        checked_text(
            call.text(0)?
                .split_whitespace()
                .filter_map(|word| word.chars().next())
                .collect::<String>(),
        )
    }),
    fixed(&["nospace"], &[Text], |call| {
        checked_text(call.text(0)?.split_whitespace().collect::<String>())
    }),
    fixed(&["trim"], &[Text], |call| checked_text(call.text(0)?.trim())),
    fixed(&["trimall", "trimAll"], &[Text, Text], trim),
    fixed(&["trimPrefix"], &[Text, Text], |call| {
        let text = call.bytes(1);
        checked_text(text.strip_prefix(call.bytes(0)).unwrap_or(text))
    }),
    fixed(&["trimSuffix"], &[Text, Text], |call| {
        let text = call.bytes(1);
        checked_text(text.strip_suffix(call.bytes(0)).unwrap_or(text))
    }),
    fixed(&["contains"], &[Text, Text], |call| {
        Ok(Value::Bool(call.text(1)?.contains(call.text(0)?)))
    }),
    fixed(&["hasPrefix"], &[Text, Text], |call| {
        Ok(Value::Bool(call.bytes(1).starts_with(call.bytes(0))))
    }),
    fixed(&["hasSuffix"], &[Text, Text], |call| {
        Ok(Value::Bool(call.bytes(1).ends_with(call.bytes(0))))
    }),
    fixed(&["replace"], &[Text, Text, Text], |call| {
        checked_text(replace(call.text(2)?, call.text(0)?, call.text(1)?)?)
    }),
    fixed(&["repeat"], &[Int, Text], |call| {
        let count = usize::try_from(call.int(0)).map_err(|_| "negative Repeat count")?;
        check_length(count.saturating_mul(call.bytes(1).len()))?;
        checked_text(call.bytes(1).repeat(count))
    }),
    fixed(&["trunc"], &[Int, Text], |call| {
        let (text, count) = (call.bytes(1), call.int(0));
        let length = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX).min(text.len());
        checked_text(if count < 0 { &text[text.len() - length..] } else { &text[..length] })
    }),
    fixed(&["substr"], &[Int, Int, Text], |call| {
        let text = call.bytes(2);
        let start = usize::try_from(call.int(0)).unwrap_or(0);
        let end = usize::try_from(call.int(1)).unwrap_or(usize::MAX).min(text.len());
        checked_text(
            text.get(start..end).ok_or_else(|| format!("bounds out of range [{start}:{end}]"))?,
        )
    }),
    fixed(&["abbrev"], &[Int, Text], |call| abbreviate(call.text(1)?, 0, call.int(0))),
    fixed(&["abbrevboth"], &[Int, Int, Text], |call| {
        abbreviate(call.text(2)?, call.int(0), call.int(1))
    }),
    fixed(&["wrap"], &[Int, Text], |call| wrap(call.text(1)?, call.int(0), "\n", LongWords::Kept)),
    fixed(&["wrapWith"], &[Int, Text, Text], |call| {
        wrap(call.text(2)?, call.int(0), call.text(1)?, LongWords::Broken)
    }),
    fixed(&["indent"], &[Int, Text], |call| checked_text(indent(call)?)),
    fixed(&["nindent"], &[Int, Text], |call| checked_text(format!("\n{}", indent(call)?))),
    variadic(&["quote"], &[], Any, |call| {
        join_formatted(call, |value| Ok(quote(stringify(value)?.as_bytes())))
    }),
    variadic(&["squote"], &[], Any, |call| {
        join_formatted(call, |value| Ok(format!("'{}'", stringify(value)?)))
    }),
    variadic(&["cat"], &[], Any, |call| join_formatted(call, stringify)),
    fixed(&["plural"], &[Text, Text, Int], |call| {
        Ok(call.value(usize::from(call.int(2) != 1)).clone())
    }),
    fixed(&["toString"], &[Any], |call| checked_text(stringify(call.value(0))?)),
    fixed(&["shuffle"], &[Text], shuffle),
    fixed(&["sha1sum"], &[Text], |call| checked_text(hex(&Sha1::digest(call.bytes(0))))),
    fixed(&["sha256sum"], &[Text], |call| checked_text(hex(&Sha256::digest(call.bytes(0))))),
    fixed(&["sha512sum"], &[Text], |call| checked_text(hex(&Sha512::digest(call.bytes(0))))),
    fixed(&["adler32sum"], &[Text], |call| checked_text(adler32_slice(call.bytes(0)).to_string())),
    fixed(&["b64enc"], &[Text], |call| {
        checked_text(base64::Engine::encode(&base64::prelude::BASE64_STANDARD, call.bytes(0)))
    }),
    fixed(&["b64dec"], &[Text], |call| {
        // As in sprig, the error message is returned as the result.
        checked_text(
            decode(&base64::prelude::BASE64_STANDARD, call.bytes(0))
                .unwrap_or_else(String::into_bytes),
        )
    }),
    fixed(&["b32enc"], &[Text], |call| checked_text(data_encoding::BASE32.encode(call.bytes(0)))),
    fixed(&["b32dec"], &[Text], |call| {
        let decoded = data_encoding::BASE32.decode(call.bytes(0));
        checked_text(decoded.unwrap_or_else(|error| {
            format!("illegal base32 data at input byte {}", error.position).into_bytes()
        }))
    }),
];

fn is_separator(c: char) -> bool {
    !c.is_alphanumeric() && c != '_'
}

/// Applies `change` to the first letter of each word.
fn words(text: &str, ends: fn(char) -> bool, change: fn(&str) -> String) -> String {
    let mut is_first = true;
    let letter = |c: char| {
        let changed = if is_first { change(&c.to_string()) } else { c.to_string() };
        is_first = ends(c);
        changed
    };
    text.chars().map(letter).collect()
}

/// Formats the non-nil arguments and joins them with spaces.
fn join_formatted(call: &Call<'_, '_>, show: impl Fn(&Value) -> Result<String, String>) -> Outcome {
    let shown = call.values.iter().filter(|value| !value.is_nil()).map(show);
    checked_join(&collect_texts(shown)?, b" ")
}

fn indent(call: &Call<'_, '_>) -> Result<String, String> {
    let text = call.text(1)?;
    let width = usize::try_from(call.int(0)).map_err(|_| "width must not be negative")?;
    check_length(width.saturating_mul(text.matches('\n').count() + 1))?;
    let spaces = " ".repeat(width);
    Ok(format!("{spaces}{}", text.replace('\n', &format!("\n{spaces}"))))
}

/// Abbreviates `text` to `width` characters from about `offset`, marking omissions with ellipses.
fn abbreviate(text: &str, offset: i64, width: i64) -> Outcome {
    let letters: Vec<char> = text.chars().collect();
    let offset = usize::try_from(offset).unwrap_or(0);
    let Ok(width) = usize::try_from(width) else { return checked_text(text) };
    if width < 4 || offset > 0 && width < 7 || letters.len() <= width {
        return checked_text(text);
    }
    let offset = offset.min(letters.len() - (width - 3));
    let part = |from: usize, to: usize| letters[from..to].iter().collect::<String>();
    checked_text(if offset <= 4 {
        format!("{}...", part(0, width - 3))
    } else if offset + width - 3 < letters.len() {
        format!("...{}...", part(offset, offset + width - 6))
    } else {
        format!("...{}", part(letters.len() - (width - 3), letters.len()))
    })
}

/// Treatment of words that are longer than a line.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LongWords {
    Kept,
    Broken,
}

fn wrap(text: &str, width: i64, line_end: &str, long: LongWords) -> Outcome {
    let width = usize::try_from(width).unwrap_or(1).max(1);
    let letters: Vec<char> = text.chars().collect();
    let mut lines: Vec<String> = Vec::new();
    let mut at = 0;
    while letters.len() - at > width {
        if letters[at] == ' ' {
            at += 1;
            continue;
        }
        let space = |part: &[char]| part.iter().rposition(|c| *c == ' ');
        let (end, next) = match (space(&letters[at..=at + width]), long) {
            (Some(space), _) => (at + space, at + space + 1),
            (None, LongWords::Broken) => (at + width, at + width),
            (None, LongWords::Kept) => {
                let after = letters[at + width..].iter().position(|c| *c == ' ');
                let end = after.map_or(letters.len(), |after| at + width + after);
                (end, (end + 1).min(letters.len()))
            }
        };
        if i64::try_from(lines.len()) == Ok(MAX_ITEMS) {
            return Err(format!("result has more than {MAX_ITEMS} lines"));
        }
        lines.push(letters[at..end].iter().collect());
        at = next;
    }
    if at < letters.len() || lines.is_empty() {
        lines.push(letters[at..].iter().collect());
    }
    checked_join(&lines, line_end.as_bytes())
}

/// Shuffles the characters using the seed.
fn shuffle(call: &mut Call<'_, '_>) -> Outcome {
    let mut letters: Vec<char> = call.text(0)?.chars().collect();
    call.fuel.spend(letters.len())?;
    for last in (1..letters.len()).rev() {
        let random = call.functions.random();
        let number = u64::from_le_bytes(random[..8].try_into().unwrap_or_default());
        letters.swap(last, usize::try_from(number % (last as u64 + 1)).unwrap_or(0));
    }
    checked_text(letters.into_iter().collect::<String>())
}
