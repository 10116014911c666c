//! Visits all entries of a tree.

use std::ffi::OsString;
use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

use super::Entry;

/// Maximum depth of directories, which bounds the descriptors and the stack.
pub const MAX_DEPTH: usize = 256;
/// The directory that `mkfs` creates. While it is empty, it is not part of a tree.
const LOST_AND_FOUND: &str = "lost+found";

/// Receives the path and the entry of each step of a walk.
pub type Visit<'a> = &'a mut dyn FnMut(&Path, &Entry) -> io::Result<()>;

impl Entry {
    /// Returns the sorted names in the root of a tree, without an empty `lost+found`.
    pub fn root_names(&self) -> io::Result<Vec<OsString>> {
        let is_unused = || {
            let found = self.open(Path::new(LOST_AND_FOUND));
            found.is_ok_and(|dir| dir.meta.is_dir() && dir.names().is_ok_and(|it| it.is_empty()))
        };
        let mut names = self.names()?;
        names.retain(|name| name != LOST_AND_FOUND || !is_unused());
        Ok(names)
    }

    /// Visits the root and all entries below it but sockets, in the order of their paths. A mount
    /// point is an error.
    pub fn walk(&self, visit: Visit<'_>) -> io::Result<()> {
        self.open(Path::new(""))?.descend(Path::new(""), 0, visit)
    }

    fn descend(&self, path: &Path, depth: usize, visit: Visit<'_>) -> io::Result<()> {
        visit(path, self).map_err(|error| located(path, &error))?;
        if !self.meta.is_dir() {
            return Ok(());
        }
        if depth == MAX_DEPTH {
            return Err(io::Error::other(format!("directories are nested {MAX_DEPTH} deep")));
        }
        let names = if depth == 0 { self.root_names() } else { self.names() };
        for name in names.map_err(|error| located(path, &error))? {
            let path = path.join(&name);
            match self.open(Path::new(&name)) {
                Ok(child) if child.meta.file_type().is_socket() => {}
                Ok(child) => child.descend(&path, depth + 1, visit)?,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(located(&path, &error)),
            }
        }
        Ok(())
    }
}

/// Adds a path to an error. A task may have chosen the path.
pub fn located(path: &Path, error: &io::Error) -> io::Error {
    let path = if path.as_os_str().is_empty() { ".".into() } else { path.to_string_lossy() };
    let path = crate::text::escape_controls(&path, &[]);
    io::Error::new(error.kind(), format!("{path}: {error}"))
}
