//! Reads a volume that tasks may be changing. No lookup follows a symlink or enters another mount,
//! and only regular files are opened. Everything here blocks.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, Read as _, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Instant;

use stead_sys::clock;
use stead_sys::tree::{Entry, Found, MAX_DEPTH, Shape};
use stead_view::{DataFile, DataListing, DataSize};

use super::archive::{Archive, Attributes};
use super::{Page, encode};

/// Describes `entry`, with the page of a directory that follows the name `after`.
pub(crate) fn list(entry: &Entry, after: &str, deadline: Instant) -> io::Result<DataListing> {
    let mut page = Page::after(after);
    if entry.meta.is_dir() {
        for child in fs::read_dir(entry.path())? {
            if clock::monotonic() > deadline {
                return Err(io::Error::other("the directory is too large to list"));
            }
            page.offer(child?.file_name(), ());
        }
    }
    let ((names, next), mut files) = (page.finish(), Vec::new());
    for name in names.keys() {
        match entry.find(name)? {
            Found::Entry(child) => files.push(describe(name, &child.meta)),
            Found::MountPoint => {
                files.push(DataFile {
                    name: encode(name),
                    kind: "mount".to_owned(),
                    ..DataFile::default()
                });
            }
            Found::Missing => {}
        }
    }
    Ok(DataListing { own: describe(OsStr::new(""), &entry.meta), files, next, copy: None })
}

fn describe(name: &OsStr, meta: &fs::Metadata) -> DataFile {
    let (kind, size) = match meta {
        meta if meta.is_file() => ("file", meta.len()),
        meta if meta.is_dir() => ("dir", 0),
        meta if meta.is_symlink() => ("symlink", 0),
        _ => ("special", 0),
    };
    DataFile { name: encode(name), kind: kind.to_owned(), size, modified: meta.mtime() }
}

/// Adds up the sizes of the files until `deadline`.
pub(crate) fn measure(entry: &Entry, deadline: Instant) -> DataSize {
    let mut size = DataSize::default();
    let has_failed = add(entry, 0, deadline, &mut size).is_err();
    DataSize { is_partial: size.is_partial || has_failed, ..size }
}

fn add(entry: &Entry, depth: usize, deadline: Instant, size: &mut DataSize) -> io::Result<()> {
    if entry.meta.is_file() {
        size.bytes = size.bytes.saturating_add(entry.meta.len());
    } else if entry.meta.is_dir() {
        for child in fs::read_dir(entry.path())? {
            if depth == MAX_DEPTH || clock::monotonic() > deadline {
                size.is_partial = true;
                break;
            }
            if let Found::Entry(child) = entry.find(child?.file_name())? {
                add(&child, depth + 1, deadline, size)?;
            }
        }
    }
    Ok(())
}

/// Writes a file, or a directory as an archive without its devices, FIFOs and sockets.
pub(crate) fn export(entry: &Entry, output: &mut dyn Write) -> io::Result<()> {
    if !entry.meta.is_dir() {
        return copy(entry, output);
    }
    let mut archive = Archive::new(output);
    entry.walk(&mut |path: &Path, child: &Entry| {
        let meta = &child.meta;
        let of = Attributes {
            mode: meta.mode(),
            uid: meta.uid(),
            gid: meta.gid(),
            modified: meta.mtime(),
        };
        match child.shape()? {
            Shape::Directory if !path.as_os_str().is_empty() => archive.directory(path, of),
            Shape::File => archive.file(path, of, meta.len(), |output| copy(child, output)),
            Shape::Symlink(target) => archive.symlink(path, of, &target),
            Shape::Directory | Shape::Special { .. } => Ok(()),
        }
    })?;
    archive.finish()
}

/// Copies the length that the file had when it was looked up.
fn copy(entry: &Entry, output: &mut dyn Write) -> io::Result<()> {
    if !entry.meta.is_file() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a regular file"));
    }
    if io::copy(&mut entry.read()?.take(entry.meta.len()), output)? < entry.meta.len() {
        return Err(io::Error::other("the file was truncated during the download"));
    }
    Ok(())
}
