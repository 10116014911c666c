//! The form of a key in the built-in store: a variable at [`KV_PREFIX`] plus the key.
//!
//! | item | content |
//! |---|---|
//! | `value` | The value, if it is text |
//! | `value_base64` | Any other value |
//! | `flags` | The flags in decimal, unless they are 0 |
//!
//! Pure: no I/O, clock or randomness.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{KV_PREFIX, KvPair, MAX_VALUE_BYTES};
use crate::{Items, VariableKey, VariableMetadata};

/// Maximum length of a key.
pub const MAX_KEY_BYTES: usize = 1024;

const TEXT: &str = "value";
const BINARY: &str = "value_base64";
const FLAGS: &str = "flags";

/// Returns the variable that stores `key`.
pub fn variable_key(key: &str) -> VariableKey {
    VariableKey::new("default", format!("{KV_PREFIX}{key}"))
}

/// Validates a key. A trailing slash, with which Consul marks a folder, is valid.
pub fn check_key(key: &str) -> Result<(), String> {
    let expected = if key.is_empty() || key.len() > MAX_KEY_BYTES {
        return Err(format!(
            "invalid key of {} bytes: expected 1 to {MAX_KEY_BYTES} bytes",
            key.len()
        ));
    } else if key.starts_with('/') {
        "no leading slash"
    } else if key.contains(char::is_control) {
        "no control characters"
    } else if key.split('/').any(|part| matches!(part, "." | "..")) {
        // HTTP clients would rewrite such a path.
        "no segment `.` or `..`"
    } else {
        return Ok(());
    };
    Err(format!("invalid key {key:?}: expected {expected}"))
}

/// Returns the items that store a value and its flags.
pub fn encode_items(value: &[u8], flags: u64) -> Items {
    let is_binary = |c: char| c.is_control() && !matches!(c, '\t' | '\n' | '\r');
    let (name, text) = match std::str::from_utf8(value) {
        Ok(text) if !text.contains(is_binary) => (TEXT, text.to_owned()),
        Ok(_) | Err(_) => (BINARY, STANDARD.encode(value)),
    };
    let flags = (flags != 0).then(|| (FLAGS.to_owned(), flags.to_string()));
    Items(std::iter::once((name.to_owned(), text)).chain(flags).collect())
}

/// Returns the value and the flags that `items` store. Errors never contain the value.
pub fn decode_items(items: &Items) -> Result<(Vec<u8>, u64), String> {
    if let Some(name) = items.0.keys().find(|name| ![TEXT, BINARY, FLAGS].contains(&name.as_str()))
    {
        let name: String = name.chars().take(64).collect();
        return Err(format!(
            "invalid item {name:?} of a Consul key: expected `{TEXT}`, `{BINARY}` or `{FLAGS}`"
        ));
    }
    let value = match (items.0.get(TEXT), items.0.get(BINARY)) {
        (Some(_), Some(_)) => {
            return Err(format!("a Consul key has either the item `{TEXT}` or `{BINARY}`"));
        }
        (Some(text), None) => text.as_bytes().to_vec(),
        (None, Some(text)) => STANDARD
            .decode(text.trim())
            .map_err(|_| format!("invalid item `{BINARY}`: expected padded base64 on one line"))?,
        (None, None) => Vec::new(),
    };
    if value.len() > MAX_VALUE_BYTES {
        return Err(format!("value has {} bytes; the limit is {MAX_VALUE_BYTES}", value.len()));
    }
    let flags = items.0.get(FLAGS).map(|text| text.trim().parse()).transpose();
    let flags = flags.map_err(|_| format!("invalid item `{FLAGS}`: expected a 64-bit number"))?;
    Ok((value, flags.unwrap_or_default()))
}

impl KvPair {
    /// Returns the key that a variable stores, without its value and flags.
    pub fn from_metadata(metadata: &VariableMetadata) -> Self {
        Self {
            key: metadata.key.path.strip_prefix(KV_PREFIX).unwrap_or_default().to_owned(),
            create_index: metadata.create_index,
            modify_index: metadata.modify_index,
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn items(pairs: &[(&str, &str)]) -> Items {
        Items(pairs.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect())
    }

    #[test]
    fn text_is_the_plain_item_value() {
        assert_eq!(encode_items("ä b\n".as_bytes(), 0), items(&[("value", "ä b\n")]));
        assert_eq!(encode_items(&[0, 255], 7), items(&[("value_base64", "AP8="), ("flags", "7")]));
    }

    #[test]
    fn invalid_items_are_rejected() {
        let large = "x".repeat(MAX_VALUE_BYTES + 1);
        assert!(decode_items(&items(&[("value", &large[1..])])).is_ok());
        for invalid in [
            items(&[("value", &large)]),
            items(&[("password", "x")]),
            items(&[("value", "x"), ("value_base64", "eA==")]),
            items(&[("value_base64", "!")]),
            items(&[("flags", "-1")]),
        ] {
            assert!(decode_items(&invalid).is_err(), "{:?}", invalid.0.keys());
        }
    }

    #[test]
    fn keys_may_have_any_printable_character() {
        for key in ["a", "app/config.yml", "a b/ü+%", "folder/", "a//b", ".hidden"] {
            assert_eq!(check_key(key), Ok(()), "{key}");
        }
        for key in ["", "/a", "a\0", "a/../b", ".", &"k".repeat(MAX_KEY_BYTES + 1)] {
            assert!(check_key(key).is_err(), "{key}");
        }
    }

    proptest! {
        #[test]
        fn any_value_survives(value: Vec<u8>, text: String, flags: u64) {
            for value in [value, text.into_bytes()] {
                prop_assert_eq!(decode_items(&encode_items(&value, flags)), Ok((value, flags)));
            }
        }
    }
}
