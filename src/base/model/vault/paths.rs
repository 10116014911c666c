//! Divides secret paths between a node's Vault server and the built-in store.
//! Pure: no I/O, clock or randomness.

use super::{clean_path, is_external};
use crate::Node;

/// Node attribute with the comma-separated entries of `vault.paths`. The configuration passes them
/// to the client as static metadata of the same name.
pub const PATHS_ATTRIBUTE: &str = "stead.vault.paths";

/// The paths that a Vault server serves. Without entries, it serves all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServerPaths(Vec<String>);

impl ServerPaths {
    /// Reads the value of [`PATHS_ATTRIBUTE`].
    pub fn new(list: Option<&String>) -> Self {
        let entries = list.into_iter().flat_map(|list| list.split(','));
        Self(entries.filter_map(|entry| Some(clean_path(entry).ok()? + "/")).collect())
    }

    /// Returns the paths of a node, or `None` if it has no Vault server.
    pub fn of(node: &Node) -> Option<Self> {
        is_external(node).then(|| Self::new(node.attributes.get(PATHS_ATTRIBUTE)))
    }

    /// Returns whether the built-in store is unused.
    pub fn is_all(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether `path` is an entry or is below one.
    pub fn contains(&self, path: &str) -> bool {
        let path = clean_path(path).unwrap_or_default() + "/";
        self.is_all() || self.0.iter().any(|entry| path.starts_with(entry))
    }

    /// Returns whether the server serves some path that starts with `prefix`.
    pub fn may_contain(&self, prefix: &str) -> bool {
        self.contains(prefix) || self.0.iter().any(|entry| entry.starts_with(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_match_whole_segments() {
        let paths = ServerPaths::new(Some(&"pki,team/db".to_owned()));
        for path in ["pki", "/pki//issue/web", "team/db/creds/a"] {
            assert!(paths.contains(path), "{path}");
        }
        for path in ["pki_int/issue/web", "team", "team/kv/a", "pki/../kv/a", ""] {
            assert!(!paths.contains(path), "{path}");
        }
        assert!(paths.may_contain("team/") && !paths.may_contain("kv/"));
        assert!(ServerPaths::new(None).contains("kv/a"));
    }
}
