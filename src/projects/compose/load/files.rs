//! The loader's access to files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Maximum size of a Compose file, env file, secret or config.
pub const MAX_FILE_BYTES: usize = 1 << 20;

/// A source of files.
pub trait Files {
    /// Returns the content of the absolute `path`, `None` if it does not exist or is a directory,
    /// or the cause of a failure. The loader rejects more than [`MAX_FILE_BYTES`], so one more
    /// byte is enough.
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, String>;
}

/// Files in memory, by absolute path.
#[derive(Debug, Clone, Default)]
pub struct MemoryFiles(BTreeMap<PathBuf, Vec<u8>>);

impl MemoryFiles {
    /// Adds a file.
    #[must_use]
    pub fn with(mut self, path: impl Into<PathBuf>, content: impl Into<Vec<u8>>) -> Self {
        self.0.insert(path.into(), content.into());
        self
    }
}

impl Files for MemoryFiles {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, String> {
        Ok(self.0.get(path).cloned())
    }
}
