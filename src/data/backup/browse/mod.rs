//! Lists and exports the files of a volume. `live` reads the current data, and the worker reads a
//! backup. Tasks control the names, so both use the encoding of [`stead_view::DataFile`].

pub(crate) mod archive;
pub(crate) mod live;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::PathBuf;

use percent_encoding::{percent_decode_str, percent_encode_byte};

const PAGE_ENTRIES: usize = 200;
const MAX_PATH_BYTES: usize = 4095;

pub(crate) fn encode(name: &OsStr) -> String {
    let mut text = String::new();
    for chunk in name.as_bytes().utf8_chunks() {
        for c in chunk.valid().chars() {
            if c == '%' || c.is_control() {
                text.extend(c.to_string().bytes().map(percent_encode_byte));
            } else {
                text.push(c);
            }
        }
        text.extend(chunk.invalid().iter().copied().map(percent_encode_byte));
    }
    text
}

fn decode(text: &str) -> OsString {
    OsString::from_vec(percent_decode_str(text).collect())
}

/// Decodes a path within a volume. The result is relative, and has only plain names.
pub(crate) fn parse_path(text: &str) -> Result<PathBuf, String> {
    let path = PathBuf::from(decode(text));
    let bytes = path.as_os_str().as_bytes();
    if bytes.len() > MAX_PATH_BYTES || bytes.contains(&0) || path.iter().any(|it| it == "..") {
        return Err(format!(
            "invalid path: expected at most {MAX_PATH_BYTES} bytes, without `..` or a null byte"
        ));
    }
    Ok(path.iter().filter(|name| *name != "/" && *name != ".").collect())
}

/// Selects one page from entries in any order, in bounded memory.
pub(crate) struct Page<T> {
    after: OsString,
    entries: BTreeMap<OsString, T>,
    has_more: bool,
}

impl<T> Page<T> {
    pub(crate) fn after(name: &str) -> Self {
        Self { after: decode(name), entries: BTreeMap::new(), has_more: false }
    }

    pub(crate) fn offer(&mut self, name: OsString, value: T) {
        if name > self.after {
            self.entries.insert(name, value);
        }
        if self.entries.len() > PAGE_ENTRIES {
            self.entries.pop_last();
            self.has_more = true;
        }
    }

    /// Returns the entries, and the start of the next page.
    pub(crate) fn finish(self) -> (BTreeMap<OsString, T>, String) {
        let last = self.entries.keys().next_back().filter(|_| self.has_more);
        let next = last.map(|name| encode(name)).unwrap_or_default();
        (self.entries, next)
    }
}

/// Panics if a name changes in a round trip, or if a path could leave its volume.
pub(crate) fn fuzz(text: &str) {
    let name = decode(text);
    assert_eq!(decode(&encode(&name)), name);
    let path = parse_path(text).unwrap_or_default();
    assert!(path.components().all(|part| matches!(part, std::path::Component::Normal(_))));
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_short_path_survives_encoding_and_stays_in_its_volume() {
        let parts = ["", "/", ".", "%2e", "%2F", "%", "%25", "%ff", "%c3", "ä", "\n", "%00"];
        for number in 0..parts.len().pow(4) {
            let part = |place| parts[number / parts.len().pow(place) % parts.len()];
            super::fuzz(&(0..4).map(part).collect::<String>());
        }
    }
}
