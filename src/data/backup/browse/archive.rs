//! Writes a directory as a tar archive.

use std::io::{self, Write};
use std::mem::ManuallyDrop;
use std::path::Path;

use tar::{Builder, EntryType, Header};

const BLOCK_BYTES: u64 = 512;

/// The attributes that an archive keeps.
#[derive(Clone, Copy)]
pub(crate) struct Attributes {
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// Unix seconds.
    pub modified: i64,
}

impl Attributes {
    fn header(self, kind: EntryType, size: u64) -> Header {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(size);
        // A task must not get a setuid program onto the host of the user who unpacks the archive.
        header.set_mode(self.mode & 0o777);
        header.set_uid(self.uid.into());
        header.set_gid(self.gid.into());
        header.set_mtime(self.modified.max(0).unsigned_abs());
        header
    }
}

/// The builder is never dropped, because it would add the end marker to an incomplete archive.
pub(crate) struct Archive<'a>(ManuallyDrop<Builder<&'a mut dyn Write>>);

impl<'a> Archive<'a> {
    pub(crate) fn new(output: &'a mut dyn Write) -> Self {
        Self(ManuallyDrop::new(Builder::new(output)))
    }

    pub(crate) fn directory(&mut self, path: &Path, of: Attributes) -> io::Result<()> {
        self.0.append_data(&mut of.header(EntryType::Directory, 0), path, io::empty())
    }

    pub(crate) fn symlink(&mut self, path: &Path, of: Attributes, to: &Path) -> io::Result<()> {
        self.0.append_link(&mut of.header(EntryType::Symlink, 0), path, to)
    }

    /// `content` must write exactly `size` bytes, or fail.
    pub(crate) fn file(
        &mut self,
        path: &Path,
        of: Attributes,
        size: u64,
        content: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        self.0.append_data(&mut of.header(EntryType::Regular, size), path, io::empty())?;
        content(self.0.get_mut())?;
        let mut padding = io::Read::take(io::repeat(0), size.next_multiple_of(BLOCK_BYTES) - size);
        io::copy(&mut padding, self.0.get_mut()).map(drop)
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.0.finish()
    }
}
