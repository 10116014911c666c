//! The recovery key, which is the repository's password.
//!
//! It has 28 random symbols of Crockford's base 32 (140 bits) and 4 check symbols, in groups of 4.

use std::str::FromStr;

use rustic_core::repofile::MasterKey;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::error::{EngineError, Failure};

const ALPHABET: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
const RANDOM_SYMBOLS: usize = 28;
const GROUP: usize = 4;
const SYMBOLS: usize = RANDOM_SYMBOLS + GROUP;

/// A recovery key in its canonical spelling. `Debug` hides it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct RecoveryKey(String);

impl RecoveryKey {
    /// Generates a random key.
    pub fn generate() -> Self {
        let random = MasterKey::new().encrypt;
        let mut symbols: Vec<u8> =
            random.iter().take(RANDOM_SYMBOLS).copied().map(symbol).collect();
        symbols.extend(check_symbols(&symbols));
        Self::from_symbols(&symbols)
    }

    /// Returns the key as restic expects it.
    pub fn expose(&self) -> &str {
        &self.0
    }

    fn from_symbols(symbols: &[u8]) -> Self {
        let groups: Vec<_> = symbols.chunks(GROUP).map(String::from_utf8_lossy).collect();
        Self(groups.join("-"))
    }
}

stead_sys::redacted_debug!(RecoveryKey = "RecoveryKey(..)");

impl FromStr for RecoveryKey {
    type Err = EngineError;

    /// Ignores case, hyphens and white space, and reads O as 0, and I and L as 1.
    fn from_str(text: &str) -> Result<Self, EngineError> {
        let mut symbols = Vec::new();
        for typed in text.chars().filter(|c| !c.is_whitespace() && !matches!(c, '-' | '\u{feff}')) {
            let byte = match u8::try_from(typed.to_ascii_uppercase()) {
                Ok(b'O') => b'0',
                Ok(b'I' | b'L') => b'1',
                Ok(byte) if ALPHABET.contains(&byte) => byte,
                _ => {
                    let group = symbols.len() / GROUP + 1;
                    return Err(invalid(&format!("group {group} has a character that no key has")));
                }
            };
            symbols.push(byte);
        }
        if symbols.len() != SYMBOLS {
            let found = symbols.len();
            return Err(invalid(&format!("expected {SYMBOLS} letters and digits, found {found}")));
        }
        if is_consistent(&symbols) {
            return Ok(Self::from_symbols(&symbols));
        }
        Err(invalid(&typo_position(&symbols).map_or_else(
            || "it has a typing error".to_owned(),
            |at| format!("it has a typing error, probably in group {}", at / GROUP + 1),
        )))
    }
}

impl TryFrom<String> for RecoveryKey {
    type Error = EngineError;

    fn try_from(text: String) -> Result<Self, EngineError> {
        text.parse()
    }
}

fn invalid(reason: &str) -> EngineError {
    EngineError::new(Failure::WrongKey, format!("invalid recovery key: {reason}"))
        .with_hint("enter the 8 groups of 4 characters that `stead backup init` printed")
}

fn symbol(byte: u8) -> u8 {
    ALPHABET[usize::from(byte) % ALPHABET.len()]
}

fn check_symbols(random: &[u8]) -> Vec<u8> {
    Sha256::digest(random).iter().take(GROUP).copied().map(symbol).collect()
}

fn is_consistent(symbols: &[u8]) -> bool {
    let (random, check) = symbols.split_at(RANDOM_SYMBOLS);
    check_symbols(random) == check
}

/// Returns a position at which one other symbol, or a swap with the next, gives a valid key.
fn typo_position(symbols: &[u8]) -> Option<usize> {
    (0..SYMBOLS).find(|&at| {
        let mut candidate = symbols.to_vec();
        candidate.swap(at, (at + 1).min(SYMBOLS - 1));
        is_consistent(&candidate)
            || ALPHABET.iter().any(|&other| {
                candidate.copy_from_slice(symbols);
                candidate[at] = other;
                is_consistent(&candidate)
            })
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key_of(random: &[u8]) -> RecoveryKey {
        let mut symbols: Vec<u8> = random.iter().copied().map(symbol).collect();
        symbols.extend(check_symbols(&symbols));
        RecoveryKey::from_symbols(&symbols)
    }

    #[test]
    fn generated_keys_differ_and_are_hidden() {
        let key = RecoveryKey::generate();
        assert_ne!(key, RecoveryKey::generate());
        assert_eq!(key.expose().parse(), Ok(key.clone()));
        assert_eq!(format!("{key:?}"), "RecoveryKey(..)");
    }

    #[test]
    fn a_typing_error_is_located_without_quoting_the_key() {
        let mut text = key_of(&[7; RANDOM_SYMBOLS]).0;
        text.replace_range(11..12, "X");
        let error = text.parse::<RecoveryKey>().unwrap_err();
        assert!(error.message.ends_with("probably in group 3"), "{error}");
        assert!(!error.message.contains("7777"));
    }

    proptest! {
        #[test]
        fn spelling_does_not_matter(random in any::<[u8; RANDOM_SYMBOLS]>()) {
            let key = key_of(&random);
            let typed = key.0.to_lowercase().replace('-', " ").replace('0', "O").replace('1', "l");
            prop_assert_eq!(format!(" {typed}\r\n").parse(), Ok(key));
        }

        #[test]
        fn no_text_causes_a_panic(text in "[0-9a-zé -]{0,48}") {
            if let Ok(key) = text.parse::<RecoveryKey>() {
                prop_assert_eq!(key.0.len(), 39);
            }
        }
    }
}
