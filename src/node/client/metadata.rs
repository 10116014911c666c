//! Node metadata: static values from the configuration, overlaid with dynamic changes. The changes
//! are persisted in the state directory.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use stead_model::meta;
use stead_model::node::MetaChange;
use stead_sys::fs;
use stead_sys::sort::CollectMap as _;

const FILE: &str = "meta.json";

/// Static and dynamic metadata of the node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Metadata {
    /// Static metadata from the configuration.
    pub configured: BTreeMap<String, String>,
    /// Dynamic changes. `None` hides a configured key.
    changed: MetaChange,
}

impl Metadata {
    /// Combines `configured` with the changes stored in `dir`.
    pub(crate) fn load(dir: &Path, configured: BTreeMap<String, String>) -> io::Result<Self> {
        let changed = match std::fs::read(dir.join(FILE)) {
            Ok(text) => stead_sys::json::from_slice(&text)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => MetaChange::new(),
            Err(error) => return Err(error),
        };
        Ok(Self { configured, changed })
    }

    /// Persists the dynamic changes in `dir`.
    pub(crate) fn save(&self, dir: &Path) -> io::Result<()> {
        fs::write_atomic(&dir.join(FILE), &serde_json::to_vec(&self.changed)?, 0o600)
    }

    /// Returns a copy with `change` applied.
    pub(crate) fn with(&self, change: MetaChange) -> Self {
        let mut meta = self.clone();
        meta.changed.extend(change);
        meta.changed.retain(|key, value| value.is_some() || self.configured.contains_key(key));
        meta
    }

    /// Checks the limits, unless the metadata is no larger than `before`. Metadata that is already
    /// too large can therefore be reduced.
    pub(crate) fn check_growth(&self, before: &Self) -> Result<(), String> {
        let (all, before) = (self.all(), before.all());
        if all.len() <= before.len() && meta::size(&all) <= meta::size(&before) {
            return Ok(());
        }
        meta::check(&all)
    }

    /// Returns the values that were set at run time.
    pub fn dynamic(&self) -> BTreeMap<&str, &str> {
        let set = |(key, value)| Some((String::as_str(key), Option::as_deref(value)?));
        self.changed.iter().filter_map(set).collect_map()
    }

    /// Returns the effective metadata.
    pub fn all(&self) -> BTreeMap<String, String> {
        let mut all = self.configured.clone();
        for (key, value) in &self.changed {
            match value {
                Some(value) => drop(all.insert(key.clone(), value.clone())),
                None => drop(all.remove(key)),
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_metadata_can_shrink_but_not_grow() {
        let set = |key: &str| [(key.to_owned(), Some("x".repeat(meta::MAX_BYTES)))].into();
        let large = Metadata::default().with(set("a"));
        let larger = large.with(set("b"));
        assert!(larger.check_growth(&large).unwrap_err().contains("too large"));
        assert_eq!(large.check_growth(&larger), Ok(()));
    }

    #[test]
    fn dynamic_metadata_overrides_static_and_persists() {
        let dir = tempfile::tempdir().unwrap();
        let map = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };
        let configured = map(&[("rack", "1"), ("colour", "red")]);
        let meta = Metadata::load(dir.path(), configured.clone()).unwrap();
        let change = [("rack", None), ("colour", Some("blue")), ("nothing", None)];
        let change = change.map(|(key, value)| (key.to_owned(), value.map(str::to_owned)));
        meta.with(change.into()).save(dir.path()).unwrap();

        let meta = Metadata::load(dir.path(), configured.clone()).unwrap();
        assert_eq!(meta.all(), map(&[("colour", "blue")]));
        assert_eq!(meta.dynamic(), BTreeMap::from([("colour", "blue")]));
        assert_eq!(meta.configured, configured);
    }
}
