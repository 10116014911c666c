//! Limits on the metadata of nodes, namespaces, node pools, drains and dispatches.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

/// Maximum number of keys.
pub const MAX_KEYS: usize = 1_000;
/// Maximum length of a key, in bytes.
pub const MAX_KEY_BYTES: usize = 1_024;
/// Maximum length of all keys and values together, in bytes.
pub const MAX_BYTES: usize = 256 << 10;

/// Returns the length of all keys and values together, in bytes.
pub fn size(meta: &BTreeMap<String, String>) -> usize {
    meta.iter().map(|(key, value)| key.len() + value.len()).sum()
}

/// Checks `meta` against the limits.
pub fn check(meta: &BTreeMap<String, String>) -> Result<(), String> {
    let longest_key = meta.keys().map(String::len).max().unwrap_or(0);
    let measures = [
        (meta.len(), MAX_KEYS, "keys"),
        (longest_key, MAX_KEY_BYTES, "bytes in one key"),
        (size(meta), MAX_BYTES, "bytes"),
    ];
    match measures.into_iter().find(|(found, limit, _)| found > limit) {
        Some((found, limit, unit)) => {
            Err(format!("metadata is too large: {found} {unit}, and the limit is {limit}"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_is_named() {
        let one = |key: usize, value: usize| [("k".repeat(key), "v".repeat(value))].into();
        assert_eq!(check(&one(1, MAX_BYTES - 1)), Ok(()));
        assert!(check(&one(1, MAX_BYTES)).unwrap_err().contains("262145 bytes"));
        assert!(check(&one(MAX_KEY_BYTES + 1, 0)).unwrap_err().contains("in one key"));
        let many = (0..=MAX_KEYS).map(|key| (key.to_string(), String::new())).collect();
        assert!(check(&many).unwrap_err().contains("1001 keys"));
    }
}
