//! The steps that a call costs before it runs, in addition to passing its arguments.
//!
//! A function that is not listed here pays for decoding every character of its arguments. One whose
//! work depends on more than their size also charges the fuel itself.
//!
//! Pure: no I/O, clock or randomness.

use super::super::value::Value;

/// Bytes of text that the steps of any call cover, such as a line of a long list.
const SHORT_TEXT: usize = 64;
/// Steps of a list: two allocations.
const LIST: usize = 4;
/// Steps of a map, whose smallest allocation has space for 11 entries.
pub(crate) const MAP: usize = 16;

/// Returns the steps of calling `name`.
pub(super) fn of_call(name: &str, arguments: &[Value]) -> usize {
    let bytes: usize = arguments.iter().map(|it| text(it).len()).sum();
    let items: usize = arguments.iter().map(elements).sum();
    let first = arguments.first().unwrap_or(&Value::Nil);
    match name.strip_prefix("sprig_").unwrap_or(name) {
        // These select, compare or copy in blocks.
        "append" | "b64dec" | "b64enc" | "base64Decode" | "base64Encode" | "base64URLDecode"
        | "base64URLEncode" | "coalesce" | "concat" | "contains" | "default" | "dig" | "empty"
        | "eq" | "first" | "ge" | "get" | "gt" | "hasKey" | "hasPrefix" | "hasSuffix" | "in"
        | "index" | "last" | "le" | "len" | "lt" | "md5sum" | "mustAppend" | "mustPrepend"
        | "mustPush" | "ne" | "not" | "prepend" | "print" | "printf" | "println" | "push"
        | "set" | "sha256Hex" | "sha256sum" | "slice" | "substr" | "ternary" | "toString"
        | "trimPrefix" | "trimSpace" | "trimSuffix" | "trunc" | "unset" | "writeToFile" => 0,
        "list" | "tuple" => LIST + arguments.len(),
        "dict" => MAP + 2 * arguments.len(),
        "chunk" | "mustChunk" => {
            let size = first.whole().and_then(|size| usize::try_from(size).ok());
            items + LIST * items.div_ceil(size.unwrap_or(1).max(1))
        }
        "fromJson" | "mustFromJson" | "parseJSON" | "parseYAML" => {
            let count = |byte| memchr::memchr_iter(byte, text(first)).count();
            bytes + 2 * (MAP * count(b'{') + LIST * count(b'['))
        }
        // These allocate for each element.
        "omit" | "pick" | "sortAlpha" | "toStrings" | "toTOML" | "toYAML" => {
            MAP + 4 * items + bytes / 4
        }
        // These allocate or segment for each character or word.
        "camelcase" | "kebabcase" | "semver" | "semverCompare" | "shuffle" | "snakecase"
        | "splitToMap" | "swapcase" | "timestamp" | "title" | "toTitle" | "untitle" | "wrap"
        | "wrapWith" => bytes,
        _ => bytes.saturating_sub(SHORT_TEXT) / 8 + items / 2,
    }
}

fn text(value: &Value) -> &[u8] {
    match value {
        Value::Text(text) => text,
        _ => &[],
    }
}

/// Returns the length of a list or map, or else 0.
pub(super) fn elements(value: &Value) -> usize {
    match value {
        Value::List(list) => list.len(),
        Value::Map(map) => map.len(),
        _ => 0,
    }
}
