//! The options of a router, service or middleware, from tags or from the agent's configuration.
//!
//! Reading an option removes it, so the options that remain are unknown. Names are compared without
//! regard to case and underscores: `sourceRange` is `source_range`.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

/// Values by dotted path. A list is `a,b`, or one entry per item as in `path[0]`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options(BTreeMap<String, String>);

/// An invalid option.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}{reason}", if .option.is_empty() { String::new() } else { format!("option {:?}: ", .option) })]
pub struct OptionError {
    /// The option's dotted path, or empty.
    pub option: String,
    /// The cause and the fix.
    pub reason: String,
}

impl OptionError {
    pub(crate) fn new(option: &str, reason: impl Into<String>) -> Self {
        Self { option: option.to_owned(), reason: reason.into() }
    }
}

pub(crate) type Result<T> = std::result::Result<T, OptionError>;

/// Returns the rest of `path` after `name`, if that ends a name or is followed by an index.
fn below<'a>(path: &'a str, name: &str) -> Option<&'a str> {
    let mut rest = path;
    for expected in name.chars() {
        rest = rest.trim_start_matches('_').strip_prefix(expected)?;
    }
    (rest.is_empty() || rest.starts_with(['.', '['])).then_some(rest)
}

impl Options {
    /// Sets an option.
    pub fn insert(&mut self, path: &str, value: &str) {
        self.0.insert(path.to_ascii_lowercase(), value.to_owned());
    }

    /// Returns the paths that have not been read.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Returns the values that have not been read.
    pub(crate) fn values(&self) -> impl Iterator<Item = &str> {
        self.0.values().map(String::as_str)
    }

    /// Removes `name` and everything below it. The keys of the result are the rest of each path.
    pub(crate) fn take(&mut self, name: &str) -> Vec<(String, String)> {
        let taken = self.0.extract_if(.., |path, _| below(path, name).is_some());
        let rest = |path: &str| below(path, name).unwrap_or_default().to_owned();
        taken.map(|(path, value)| (rest(&path), value)).collect()
    }

    /// Removes options that have no effect. Returns whether one was set.
    pub(crate) fn skip(&mut self, names: &[&str]) -> bool {
        names.iter().map(|name| self.take(name).len()).sum::<usize>() > 0
    }

    pub(crate) fn text(&mut self, name: &str) -> Option<String> {
        let path = self.0.keys().find(|path| below(path, name) == Some(""))?.clone();
        self.0.remove(&path)
    }

    pub(crate) fn required(&mut self, name: &str) -> Result<String> {
        let text = self.text(name).filter(|text| !text.is_empty());
        text.ok_or_else(|| OptionError::new(name, "a value is required"))
    }

    pub(crate) fn optional_flag(&mut self, name: &str) -> Result<Option<bool>> {
        let Some(text) = self.text(name) else { return Ok(None) };
        let invalid = || OptionError::new(name, format!("expected true or false, not {text:?}"));
        flag(&text).map(Some).ok_or_else(invalid)
    }

    pub(crate) fn flag(&mut self, name: &str) -> Result<bool> {
        Ok(self.optional_flag(name)?.unwrap_or(false))
    }

    pub(crate) fn number<T: FromStr>(&mut self, name: &str) -> Result<Option<T>> {
        let Some(text) = self.text(name) else { return Ok(None) };
        let invalid = |_| OptionError::new(name, format!("invalid number {text:?}"));
        text.parse().map(Some).map_err(invalid)
    }

    pub(crate) fn list(&mut self, name: &str) -> Vec<String> {
        let index = |path: &str| -> Option<u32> {
            below(path, name)?.strip_prefix('[')?.strip_suffix(']')?.parse().ok()
        };
        let indexed = self.0.extract_if(.., |path, _| index(path).is_some());
        let indexed: BTreeMap<_, _> = indexed.map(|(path, value)| (index(&path), value)).collect();
        let text = self.text(name).unwrap_or_default();
        let items = text.split(',').map(|item| item.trim().to_owned());
        items.chain(indexed.into_values()).filter(|item| !item.is_empty()).collect()
    }

    /// Converts each item of a list that must not be empty.
    pub(crate) fn required_list<T>(
        &mut self,
        name: &str,
        convert: impl Fn(&str) -> std::result::Result<T, String>,
    ) -> Result<Vec<T>> {
        let items = self.list_of(name, convert)?;
        if items.is_empty() {
            return Err(OptionError::new(name, "at least one value is required"));
        }
        Ok(items)
    }

    pub(crate) fn list_of<T>(
        &mut self,
        name: &str,
        convert: impl Fn(&str) -> std::result::Result<T, String>,
    ) -> Result<Vec<T>> {
        let convert = |item: &String| convert(item).map_err(|why| OptionError::new(name, why));
        self.list(name).iter().map(convert).collect()
    }

    /// Fails if an option has not been read.
    pub(crate) fn finish(&self) -> Result<()> {
        let unknown = self.paths().next();
        unknown.map_or(Ok(()), |path| Err(OptionError::new(path, "unknown or not supported")))
    }
}

/// Parses a boolean in the spellings that Traefik accepts.
pub(crate) fn flag(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Some(true),
        "false" | "f" | "0" => Some(false),
        _ => None,
    }
}

/// Parses an address, or a range in CIDR notation.
pub fn ip_range(text: &str) -> std::result::Result<IpNet, String> {
    let single = || text.parse::<IpAddr>().ok().map(|address| address.to_canonical().into());
    text.parse().ok().or_else(single).ok_or_else(|| {
        format!("invalid range {text:?}: expected an address or a range such as 10.0.0.0/8")
    })
}
