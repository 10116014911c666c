//! Rebuilds a container's writable layer from an archive of all its files.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use super::unpack::Unpacker;
use crate::tar::{Entries, Entry, Kind};

/// The paths in which a container differs from its image.
#[derive(Debug, Default)]
pub struct Changes {
    /// Includes the ancestors of every change, which carry the owners and modes.
    written: BTreeSet<PathBuf>,
    deleted: Vec<PathBuf>,
}

/// A list in JSON has replacement characters for the bytes that are not UTF-8.
fn comparable(path: &str) -> PathBuf {
    Path::new("/").join(path.replace(char::REPLACEMENT_CHARACTER, ""))
}

impl Changes {
    /// Adds a path that was written or deleted.
    pub fn add(&mut self, path: &str, is_deleted: bool) {
        self.written.extend(comparable(path).ancestors().map(Path::to_owned));
        self.deleted.extend(is_deleted.then(|| PathBuf::from(path)));
    }

    /// Writes the changed entries of a tar archive to `upper`, in overlayfs format. `upper` and
    /// `scratch` are empty directories on one file system. Blocks.
    pub fn unpack(&self, archive: impl Read, upper: &Path, scratch: &Path) -> io::Result<()> {
        let mut unpacker = Unpacker::new(File::open(upper)?, File::open(scratch)?);
        let mut entries = Entries::new(archive);
        while let Some(entry) = entries.next().map_err(io::Error::other)? {
            if self.written.contains(&comparable(&String::from_utf8_lossy(&entry.path))) {
                unpacker.entry(&entry, &mut entries).map_err(io::Error::other)?;
            }
        }
        for path in &self.deleted {
            let name = format!(".wh.{}", path.file_name().unwrap_or_default().display());
            let whiteout = Entry {
                kind: Kind::File,
                path: format!(".{}", path.with_file_name(name).display()).into_bytes(),
                link: Vec::new(),
                mode: 0,
                uid: 0,
                gid: 0,
                mtime: (0, 0),
                size: 0,
                map: None,
                xattrs: Vec::new(),
            };
            unpacker.entry(&whiteout, &mut io::empty()).map_err(io::Error::other)?;
        }
        unpacker.finish().map(drop).map_err(io::Error::other)
    }
}
