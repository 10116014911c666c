//! Writes a file or a tree as a tar archive.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read as _, Write};
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::fcntl::{OFlag, readlinkat};
use nix::sys::stat::Mode;
use nix::sys::statfs::{PROC_SUPER_MAGIC, SYSFS_MAGIC, fstatfs};
use stead_sys::fs::{open_beneath, open_in_root, reopen_regular_file};
use tar::{Builder, EntryType, Header};

use super::at;

/// Maximum depth of a tree. Each level holds two descriptors.
const MAX_DEPTH: usize = 256;
/// Number of files whose hard links are kept. Further links become copies.
const MAX_LINKED_FILES: usize = 100_000;

/// Archives `path` under its last component, or only its contents if it ends with `/.`. Sockets,
/// devices and the contents of the kernel's file systems are left out.
pub fn pack(
    root: BorrowedFd<'_>,
    path: &str,
    follows_link: bool,
    out: impl Write,
) -> io::Result<()> {
    let flags = if follows_link { OFlag::O_PATH } else { OFlag::O_PATH | OFlag::O_NOFOLLOW };
    let (is_contents, path) = (path.ends_with("/."), Path::new(path));
    let found = File::from(open_in_root(root, path, flags, Mode::empty()).map_err(at(path))?);
    let name = path.file_name().filter(|_| !is_contents).unwrap_or_else(|| OsStr::new("."));
    let mut packer = Packer { archive: Builder::new(out), linked: BTreeMap::new() };
    if !packer.add(&found, Path::new(name))? {
        return Err(at(path)(io::Error::other("a socket, device or kernel file cannot be copied")));
    }
    packer.archive.into_inner()?.flush()
}

struct Packer<W: Write> {
    archive: Builder<W>,
    /// The first name of each file with several, by device and inode.
    linked: BTreeMap<(u64, u64), PathBuf>,
}

impl<W: Write> Packer<W> {
    /// Adds the file of an `O_PATH` descriptor. Returns false if it is left out.
    fn add(&mut self, found: &File, name: &Path) -> io::Result<bool> {
        let (meta, mut header) = (found.metadata()?, Header::new_gnu());
        header.set_metadata(&meta);
        header.set_mode(meta.mode() & 0o7777);
        if [PROC_SUPER_MAGIC, SYSFS_MAGIC].contains(&fstatfs(found)?.filesystem_type()) {
            return Ok(false);
        }
        if meta.is_dir() {
            self.archive.append_data(&mut header, name.join(""), io::empty())?;
            self.add_children(found, name)?;
        } else if meta.is_symlink() {
            let target = readlinkat(found, "")?;
            if header.set_link_name_literal(target.as_encoded_bytes()).is_ok() {
                self.archive.append_data(&mut header, name, io::empty())?;
            } else {
                self.archive.append_link(&mut header, name, target)?;
            }
        } else if meta.file_type().is_fifo() {
            self.archive.append_data(&mut header, name, io::empty())?;
        } else if !meta.is_file() {
            return Ok(false);
        } else if let Some(first) = self.linked.get(&(meta.dev(), meta.ino())) {
            header.set_entry_type(EntryType::Link);
            header.set_size(0);
            self.archive.append_link(&mut header, name, first)?;
        } else {
            let file = File::from(reopen_regular_file(found, OFlag::O_RDONLY).map_err(at(name))?);
            let mut data = file.take(meta.len());
            self.archive.append_data(&mut header, name, &mut data).map_err(at(name))?;
            if data.limit() > 0 {
                return Err(at(name)(io::Error::other("the file shrank during the copy")));
            }
            if meta.nlink() > 1 && self.linked.len() < MAX_LINKED_FILES {
                self.linked.insert((meta.dev(), meta.ino()), name.to_owned());
            }
        }
        Ok(true)
    }

    fn add_children(&mut self, dir: &File, name: &Path) -> io::Result<()> {
        if name.components().count() > MAX_DEPTH {
            return Err(io::Error::other(format!("the tree has more than {MAX_DEPTH} levels")));
        }
        for entry in fs::read_dir(format!("/proc/self/fd/{}", dir.as_raw_fd())).map_err(at(name))? {
            let child = entry?.file_name();
            let (flags, path) = (OFlag::O_PATH | OFlag::O_NOFOLLOW, name.join(&child));
            match open_beneath(dir, child.as_ref(), flags, Mode::empty()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                found => {
                    self.add(&found.map_err(at(&path))?.into(), &path)?;
                }
            }
        }
        Ok(())
    }
}
