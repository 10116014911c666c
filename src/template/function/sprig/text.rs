//! Sprig's string functions: case, truncation, wrapping, quoting, hashing and encoding.
//! Pure: no I/O, clock or randomness.

use adler2::adler32_slice;
use heck::{ToKebabCase as _, ToSnakeCase as _, ToUpperCamelCase as _};
use sha1::Sha1;
use sha2::{Digest as _, Sha256, Sha512};

use super::super::encoding::{decode, hex};
use super::super::text::{replace, upper};
use super::super::{Call, Function, Outcome, check_length, fixed, joined, made, open};
use super::shown;
use crate::go::Type::{Any, Int, Text};
use crate::go::{Value, quote};

pub(in crate::function) const FUNCTIONS: &[Function] = &[
    fixed(&["hello"], &[], |_| made("Hello!")),
    fixed(&["upper"], &[Text], |call| made(upper(call.text(0)?))),
    fixed(&["lower"], &[Text], |call| made(call.text(0)?.to_lowercase())),
    fixed(&["title"], &[Text], |call| made(words(call.text(0)?, is_no_letter, upper))),
    fixed(&["untitle"], &[Text], |call| {
        made(words(call.text(0)?, char::is_whitespace, str::to_lowercase))
    }),
    fixed(&["swapcase"], &[Text], |call| {
        let swap = |c: char| {
            let text = c.to_string();
            if c.is_uppercase() { text.to_lowercase() } else { upper(&text) }
        };
        made(call.text(0)?.chars().map(swap).collect::<String>())
    }),
    fixed(&["snakecase"], &[Text], |call| made(call.text(0)?.to_snake_case())),
    fixed(&["kebabcase"], &[Text], |call| made(call.text(0)?.to_kebab_case())),
    fixed(&["camelcase"], &[Text], |call| made(call.text(0)?.to_upper_camel_case())),
    fixed(&["initials"], &[Text], |call| {
        made(
            call.text(0)?
                .split_whitespace()
                .filter_map(|word| word.chars().next())
                .collect::<String>(),
        )
    }),
    fixed(&["nospace"], &[Text], |call| made(call.text(0)?.split_whitespace().collect::<String>())),
    fixed(&["trim"], &[Text], |call| made(call.text(0)?.trim())),
    fixed(&["trimall", "trimAll"], &[Text, Text], |call| {
        let letters = call.text(0)?;
        made(call.text(1)?.trim_matches(|c| letters.contains(c)))
    }),
    fixed(&["trimPrefix"], &[Text, Text], |call| {
        let text = call.bytes(1);
        made(text.strip_prefix(call.bytes(0)).unwrap_or(text))
    }),
    fixed(&["trimSuffix"], &[Text, Text], |call| {
        let text = call.bytes(1);
        made(text.strip_suffix(call.bytes(0)).unwrap_or(text))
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
        made(replace(call.text(2)?, call.text(0)?, call.text(1)?)?)
    }),
    fixed(&["repeat"], &[Int, Text], |call| {
        let count = usize::try_from(call.whole(0)).map_err(|_| "negative Repeat count")?;
        check_length(count.saturating_mul(call.bytes(1).len()))?;
        made(call.bytes(1).repeat(count))
    }),
    fixed(&["trunc"], &[Int, Text], |call| {
        let (text, count) = (call.bytes(1), call.whole(0));
        let length = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX).min(text.len());
        made(if count < 0 { &text[text.len() - length..] } else { &text[..length] })
    }),
    fixed(&["substr"], &[Int, Int, Text], |call| {
        let text = call.bytes(2);
        let start = usize::try_from(call.whole(0)).unwrap_or(0);
        let end = usize::try_from(call.whole(1)).unwrap_or(usize::MAX).min(text.len());
        made(text.get(start..end).ok_or_else(|| format!("bounds out of range [{start}:{end}]"))?)
    }),
    fixed(&["abbrev"], &[Int, Text], |call| abbreviate(call.text(1)?, 0, call.whole(0))),
    fixed(&["abbrevboth"], &[Int, Int, Text], |call| {
        abbreviate(call.text(2)?, call.whole(0), call.whole(1))
    }),
    fixed(&["wrap"], &[Int, Text], |call| wrap(call.text(1)?, call.whole(0), "\n", Long::Kept)),
    fixed(&["wrapWith"], &[Int, Text, Text], |call| {
        wrap(call.text(2)?, call.whole(0), call.text(1)?, Long::Broken)
    }),
    fixed(&["indent"], &[Int, Text], |call| made(indent(call)?)),
    fixed(&["nindent"], &[Int, Text], |call| made(format!("\n{}", indent(call)?))),
    open(&["quote"], &[], Any, |call| around(call, |value| Ok(quote(shown(value)?.as_bytes())))),
    open(&["squote"], &[], Any, |call| around(call, |value| Ok(format!("'{}'", shown(value)?)))),
    open(&["cat"], &[], Any, |call| around(call, shown)),
    fixed(&["plural"], &[Text, Text, Int], |call| {
        Ok(call.value(usize::from(call.whole(2) != 1)).clone())
    }),
    fixed(&["toString"], &[Any], |call| made(shown(call.value(0))?)),
    fixed(&["shuffle"], &[Text], shuffle),
    fixed(&["sha1sum"], &[Text], |call| made(hex(&Sha1::digest(call.bytes(0))))),
    fixed(&["sha256sum"], &[Text], |call| made(hex(&Sha256::digest(call.bytes(0))))),
    fixed(&["sha512sum"], &[Text], |call| made(hex(&Sha512::digest(call.bytes(0))))),
    fixed(&["adler32sum"], &[Text], |call| made(adler32_slice(call.bytes(0)).to_string())),
    fixed(&["b64enc"], &[Text], |call| {
        made(base64::Engine::encode(&base64::prelude::BASE64_STANDARD, call.bytes(0)))
    }),
    fixed(&["b64dec"], &[Text], |call| {
        // As in sprig, the error message is returned as the result.
        made(
            decode(&base64::prelude::BASE64_STANDARD, call.bytes(0))
                .unwrap_or_else(String::into_bytes),
        )
    }),
    fixed(&["b32enc"], &[Text], |call| made(data_encoding::BASE32.encode(call.bytes(0)))),
    fixed(&["b32dec"], &[Text], |call| {
        let decoded = data_encoding::BASE32.decode(call.bytes(0));
        made(decoded.unwrap_or_else(|error| {
            format!("illegal base32 data at input byte {}", error.position).into_bytes()
        }))
    }),
];

fn is_no_letter(c: char) -> bool {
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
fn around(call: &Call<'_, '_>, show: impl Fn(&Value) -> Result<String, String>) -> Outcome {
    let shown: Result<Vec<String>, String> =
        call.values.iter().filter(|value| !value.is_nil()).map(show).collect();
    joined(&shown?, b" ")
}

fn indent(call: &Call<'_, '_>) -> Result<String, String> {
    let text = call.text(1)?;
    let width = usize::try_from(call.whole(0)).map_err(|_| "width must not be negative")?;
    check_length(width.saturating_mul(text.matches('\n').count() + 1))?;
    let spaces = " ".repeat(width);
    Ok(format!("{spaces}{}", text.replace('\n', &format!("\n{spaces}"))))
}

/// Abbreviates `text` to `width` characters from about `offset`, marking omissions with ellipses.
fn abbreviate(text: &str, offset: i64, width: i64) -> Outcome {
    let letters: Vec<char> = text.chars().collect();
    let offset = usize::try_from(offset).unwrap_or(0);
    let Ok(width) = usize::try_from(width) else { return made(text) };
    if width < 4 || offset > 0 && width < 7 || letters.len() <= width {
        return made(text);
    }
    let offset = offset.min(letters.len() - (width - 3));
    let part = |from: usize, to: usize| letters[from..to].iter().collect::<String>();
    made(if offset <= 4 {
        format!("{}...", part(0, width - 3))
    } else if offset + width - 3 < letters.len() {
        format!("...{}...", part(offset, offset + width - 6))
    } else {
        format!("...{}", part(letters.len() - (width - 3), letters.len()))
    })
}

/// Treatment of words that are longer than a line.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Long {
    Kept,
    Broken,
}

fn wrap(text: &str, width: i64, line_end: &str, long: Long) -> Outcome {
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
            (None, Long::Broken) => (at + width, at + width),
            (None, Long::Kept) => {
                let after = letters[at + width..].iter().position(|c| *c == ' ');
                let end = after.map_or(letters.len(), |after| at + width + after);
                (end, (end + 1).min(letters.len()))
            }
        };
        lines.push(letters[at..end].iter().collect());
        at = next;
    }
    if at < letters.len() || lines.is_empty() {
        lines.push(letters[at..].iter().collect());
    }
    joined(&lines, line_end.as_bytes())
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
    made(letters.into_iter().collect::<String>())
}
