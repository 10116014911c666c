//! Patterns of paths that a backup leaves out, in the syntax of `.gitignore`.

use std::path::Path;
use std::sync::Arc;

use crate::error::{EngineError, Failure, Result};
use crate::local::entries::Kept;

type Matcher = dyn Fn(&Path, bool) -> bool + Send + Sync;

/// Compiled patterns. Cheap to clone.
#[derive(Clone)]
pub struct Excludes(Arc<Matcher>);

impl Excludes {
    /// Compiles patterns. One with a slash before its end is relative to the saved directory; any
    /// other matches a name at any depth. Negation is not supported.
    pub fn new(patterns: &[String]) -> Result<Self> {
        let compile = |patterns: &[String]| {
            let globs: Vec<String> = patterns.iter().map(|pattern| format!("!{pattern}")).collect();
            rustic_core::Excludes::default().globs(globs).as_override()
        };
        let invalid = |pattern: &str| {
            let expected = "expected a glob such as `cache/` or `*.log`";
            let message = format!("invalid exclude pattern `{pattern}`: {expected}");
            EngineError::new(Failure::Invalid, message)
        };
        for pattern in patterns {
            let is_empty = pattern.trim().trim_matches('/').is_empty();
            if is_empty
                || pattern.starts_with('!')
                || compile(std::slice::from_ref(pattern)).is_err()
            {
                return Err(invalid(pattern));
            }
        }
        let globs = compile(patterns).map_err(|_| invalid(&patterns.join(",")))?;
        Ok(Self(Arc::new(move |path: &Path, is_dir| globs.matched(path, is_dir).is_ignore())))
    }

    /// Returns the exclusion of these relative paths, and of the agent's own directories.
    pub(crate) fn kept(paths: Vec<String>) -> Self {
        Self(Arc::new(move |path: &Path, _| Kept(&paths).contains(path)))
    }

    /// Whether a relative path is excluded. The caller must not descend into an excluded directory.
    pub fn matches(&self, path: &Path, is_dir: bool) -> bool {
        (self.0)(path, is_dir)
    }
}

stead_sys::redacted_debug!(Excludes = "Excludes(..)");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_follow_gitignore() {
        let excludes = Excludes::new(&["*.log", "/tmp", "cache/"].map(String::from)).unwrap();
        let excluded = |path, is_dir| excludes.matches(Path::new(path), is_dir);
        assert!(excluded("a/b.log", false) && excluded("tmp", true) && excluded("a/cache", true));
        assert!(!excluded("a/tmp", true) && !excluded("cache", false) && !excluded("data", false));
        for pattern in ["", "/", "!keep", "a{"] {
            assert_eq!(Excludes::new(&[pattern.into()]).unwrap_err().failure, Failure::Invalid);
        }
    }
}
