//! Reads and writes `/etc/ld.so.cache`, glibc's index of shared libraries.
//!
//! `ldconfig` would parse every library of an untrusted image as root, and take longer than the
//! rest of a container's start. Adding entries to the image's own cache needs neither.
//!
//! Pure: no I/O, clock or randomness.

use stead_sys::sort::Order as _;

/// Location of the cache.
pub const PATH: &str = "/etc/ld.so.cache";

const MAGIC: &[u8] = b"glibc-ld.so.cache1.1";
/// Before glibc 2.32, a table in an older format comes first.
const OLD_MAGIC: &[u8] = b"ld.so-1.7.0";
const HEADER_BYTES: usize = 48;
const ENTRY_BYTES: usize = 24;
const MAX_ENTRIES: usize = 16_384;
const MAX_STRING_BYTES: usize = 512;

/// Entry flags of a glibc library for this architecture.
const NATIVE: u32 = if cfg!(target_arch = "aarch64") { 0x0a03 } else { 0x0303 };

/// One name of a library.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The name that programs load, such as `libcuda.so.1`.
    pub name: String,
    /// Absolute path.
    pub path: String,
    flags: u32,
}

impl Entry {
    /// Returns the entry of a library for this architecture.
    pub fn native(name: String, path: String) -> Self {
        Self { name, path, flags: NATIVE }
    }

    /// Whether the library is for this architecture.
    pub fn is_native(&self) -> bool {
        self.flags == NATIVE
    }
}

fn word(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn count(bytes: &[u8], at: usize) -> Option<usize> {
    usize::try_from(word(bytes, at)?).ok().filter(|count| *count <= MAX_ENTRIES)
}

/// Returns the entries, without the variants for particular CPUs. Returns `None` if the cache is
/// malformed or too large.
pub fn parse(mut bytes: &[u8]) -> Option<Vec<Entry>> {
    if bytes.starts_with(OLD_MAGIC) {
        bytes = bytes.get((16 + 12 * count(bytes, 12)?).next_multiple_of(8)..)?;
    }
    let table = bytes.get(HEADER_BYTES..).filter(|_| bytes.starts_with(MAGIC))?;
    let string = |offset: u32| {
        let rest = bytes.get(usize::try_from(offset).ok()?..)?;
        let end = rest.iter().take(MAX_STRING_BYTES).position(|byte| *byte == 0)?;
        String::from_utf8(rest[..end].to_vec()).ok()
    };
    let mut entries = Vec::new();
    for at in 0..count(bytes, MAGIC.len())? {
        let field = |offset: usize| word(table, at * ENTRY_BYTES + offset);
        if (field(16)?, field(20)?) == (0, 0) {
            let (name, path) = (string(field(4)?)?, string(field(8)?)?);
            entries.push(Entry { name, path, flags: field(0)? });
        }
    }
    Some(entries)
}

/// Returns a cache with `added`, and with those of `entries` that they do not replace.
pub fn encode(mut entries: Vec<Entry>, added: &[Entry]) -> Vec<u8> {
    entries.retain(|old| added.iter().all(|new| (&new.name, new.flags) != (&old.name, old.flags)));
    entries.extend_from_slice(added);
    // The loader does a binary search.
    entries.order_by_cached_key(|entry| std::cmp::Reverse((sort_key(&entry.name), entry.flags)));
    let size = |size: usize| u32::try_from(size).unwrap_or(u32::MAX).to_le_bytes();
    let strings_at = HEADER_BYTES + ENTRY_BYTES * entries.len();
    let (mut table, mut strings) = (Vec::new(), Vec::new());
    for entry in &entries {
        table.extend(entry.flags.to_le_bytes());
        for text in [&entry.name, &entry.path] {
            table.extend(size(strings_at + strings.len()));
            strings.extend(text.bytes().chain([0]));
        }
        table.extend([0_u8; 12]);
    }
    let mut cache = [MAGIC, &size(entries.len()), &size(strings.len())].concat();
    cache.resize(HEADER_BYTES, 0);
    [cache, table, strings].concat()
}

/// Numbers compare by value, and sort after all other characters.
fn sort_key(name: &str) -> Vec<(bool, u64)> {
    let mut key: Vec<(bool, u64)> = Vec::new();
    for byte in name.bytes() {
        let digit = char::from(byte).to_digit(10).map(u64::from);
        match (digit, key.last_mut()) {
            (Some(digit), Some((true, number))) => {
                *number = number.saturating_mul(10).saturating_add(digit);
            }
            (Some(digit), _) => key.push((true, digit)),
            (None, _) => key.push((false, byte.into())),
        }
    }
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_is_that_of_ldconfig() {
        let Some(entries) = std::fs::read(PATH).ok().and_then(|bytes| parse(&bytes)) else {
            return stead_testkit::skip("needs glibc's /etc/ld.so.cache");
        };
        let names = |entries: &[Entry]| -> Vec<String> {
            entries.iter().map(|entry| entry.name.clone()).collect()
        };
        let reversed = entries.iter().rev().cloned().collect();
        assert_eq!(names(&parse(&encode(reversed, &[])).unwrap()), names(&entries));
    }

    #[test]
    fn added_entries_replace_those_of_the_same_name() {
        let entry = |name: &str, path: &str| Entry::native(name.to_owned(), path.to_owned());
        let old = vec![entry("liba.so.9", "/old"), entry("liba.so.10", "/kept")];
        let cache = encode(old, &[entry("liba.so.9", "/new")]);
        let expected = vec![entry("liba.so.10", "/kept"), entry("liba.so.9", "/new")];
        assert_eq!(parse(&cache).as_ref(), Some(&expected));
        let old_table = [OLD_MAGIC, &[0, 1, 0, 0, 0], &[0; 16]].concat();
        assert_eq!(parse(&[old_table, cache.clone()].concat()), Some(expected));
        assert!((0..cache.len()).all(|length| parse(&cache[..length]).is_none()));
    }
}
