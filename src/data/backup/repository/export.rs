//! Lists a directory of a snapshot in pages, and exports a file or a directory.

use std::ffi::OsStr;
use std::io::{self, Write};
use std::path::Path;

use rustic_core::repofile::{Node, NodeType};
use stead_view::{DataFile, DataListing};

use super::index::Index;
use super::lookup::{descend, describe};
use super::restore::{children, is_component};
use super::{Repository, content};
use crate::FileEntry;
use crate::browse::archive::{Archive, Attributes};
use crate::browse::{Page, encode, parse_path};
use crate::error::{EngineError, Failure, Result};
use crate::worker::protocol::ItemPath;

impl Repository {
    pub(crate) fn list_page(&mut self, at: &ItemPath, after: &str) -> Result<DataListing> {
        let (node, mut page) = (self.locate(at)?, Page::after(after));
        for child in children(&*self.index_for_reading()?, &node, 0)? {
            let name = child.name().into_owned();
            page.offer(name, child);
        }
        let (nodes, next) = page.finish();
        let files = nodes.iter().map(|(name, node)| file(name, node)).collect();
        Ok(DataListing { own: file(OsStr::new(""), &node), files, next, copy: None })
    }

    /// Writes a file, or a directory as an archive. All content is verified.
    pub(crate) fn export(&mut self, at: &ItemPath, output: &mut dyn Write) -> Result<()> {
        let node = self.locate(at)?;
        let index = self.index_for_reading()?;
        if node.is_dir() {
            let mut archive = Archive::new(output);
            append(&mut archive, &index, &node, Path::new(""), 0)?;
            archive.finish().map_err(from_io)?;
        } else {
            copy(&index, &node, output).map_err(from_io)?;
        }
        output.flush().map_err(from_io)
    }

    fn locate(&mut self, at: &ItemPath) -> Result<Node> {
        let path = parse_path(&at.path).map_err(|text| EngineError::new(Failure::Invalid, text))?;
        let root = self.find(&at.snapshot, &at.root)?.node;
        descend(&*self.index_for_reading()?, root, &path)
    }
}

fn file(name: &OsStr, node: &Node) -> DataFile {
    let FileEntry { kind, size, mtime, .. } = describe(node);
    DataFile { name: encode(name), kind, size, modified: mtime }
}

/// Adds everything below `parent`.
fn append(
    archive: &mut Archive<'_>,
    index: &Index,
    parent: &Node,
    at: &Path,
    depth: usize,
) -> Result<()> {
    for node in children(index, parent, depth)? {
        if !is_component(&node.name()) {
            return Err(EngineError::damaged(format!("an entry is named `{}`", node.name)));
        }
        let FileEntry { mode, uid, gid, mtime, .. } = describe(&node);
        let (path, of) = (at.join(node.name()), Attributes { mode, uid, gid, modified: mtime });
        let added = match node.node_type {
            NodeType::Dir => archive.directory(&path, of),
            NodeType::Symlink { .. } => archive.symlink(&path, of, node.node_type.to_link()),
            NodeType::File => {
                let size = content::blobs(index, &node)?.iter().map(|it| it.entry.size()).sum();
                archive.file(&path, of, size, |output| copy(index, &node, output))
            }
            _ => Ok(()),
        };
        added.map_err(from_io)?;
        // Also fails for a file that a repair has marked as lost.
        append(archive, index, &node, &path, depth + 1)?;
    }
    Ok(())
}

fn copy(index: &Index, file: &Node, output: &mut dyn Write) -> io::Result<()> {
    let mut written: io::Result<()> = Ok(());
    let read = content::read(index, file, u64::MAX, |bytes| {
        if written.is_ok() {
            written = output.write_all(bytes);
        }
    });
    read.map_err(io::Error::other).and(written)
}

fn from_io(error: io::Error) -> EngineError {
    error.downcast::<EngineError>().unwrap_or_else(|it| EngineError::local("write the archive", it))
}
