//! Builds the model from the listing of a receiver that already has data.
//!
//! A listing does not have the source's inode numbers. Each copy has a placeholder until a pass finds
//! an entry of the same shape at one of its paths.

use std::io;
use std::path::Path;

use stead_sys::tree::{InodeId, Shape};

use super::{Inode, Kind, Model, Name, Sender};
use crate::blocks::BLOCK_BYTES;
use crate::receiver::invalid;
use crate::record::{Decoder, Record};

/// The device of placeholders. No real device has this number.
const NO_DEVICE: u64 = u64::MAX;

/// The position in a listing.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    tree: usize,
    /// The number of the latest placeholder.
    inode: u64,
}

impl Sender {
    /// Adds complete records of a listing, before the first pass.
    pub(crate) fn adopt(&mut self, records: &[u8]) -> io::Result<()> {
        let mut records = Decoder(records);
        while let Some(record) = records.read()? {
            self.adopt_one(record).ok_or_else(|| invalid("invalid listing of the copy"))?;
        }
        Ok(())
    }

    fn adopt_one(&mut self, record: Record<'_>) -> Option<()> {
        let cursor = &mut self.listing;
        let Model { names, inodes } = &mut self.trees.get_mut(cursor.tree)?.model;
        let (path, kind) = match record {
            Record::Tree(index) => {
                cursor.tree = index.try_into().ok()?;
                return Some(());
            }
            Record::Write(offset, hash) => {
                let inode = inodes.get_mut(&(NO_DEVICE, cursor.inode))?;
                inode.hashes.push((offset / BLOCK_BYTES, hash.try_into().ok()?));
                return Some(());
            }
            Record::Create(path, Shape::Directory) => {
                let attributes = Box::default();
                (
                    path,
                    Kind::Directory { attributes, is_stale: true, seen: None, is_settled: false },
                )
            }
            Record::Create(path, shape) => {
                cursor.inode += 1;
                inodes.insert((NO_DEVICE, cursor.inode), Inode::new(shape));
                (path, Kind::Link((NO_DEVICE, cursor.inode)))
            }
            Record::Link { path, existing } => match names.get(existing)?.kind {
                Kind::Link(id) => (path, Kind::Link(id)),
                Kind::Directory { .. } => return None,
            },
            Record::Remove(_) | Record::Open { .. } | Record::Punch(_) | Record::Attributes(..) => {
                return None;
            }
        };
        if let Some(parent) = path.parent()
            && !matches!(names.get(parent)?.kind, Kind::Directory { .. })
        {
            return None;
        }
        if let Kind::Link(id) = &kind {
            inodes.get_mut(id)?.paths.push(path.to_owned());
        }
        names.insert(path.to_owned(), Name { pass: 0, kind }).is_none().then_some(())
    }
}

impl Model {
    /// Makes a placeholder at `path` the copy of the source's inode `id`, unless that has a copy.
    pub(super) fn identify(&mut self, path: &Path, id: InodeId, shape: &Shape) {
        if !self.inodes.contains_key(&id)
            && let Some(&Name { kind: Kind::Link(old @ (NO_DEVICE, _)), .. }) = self.names.get(path)
            && self.inodes.get(&old).is_some_and(|inode| inode.shape == *shape)
            && let Some(inode) = self.inodes.remove(&old)
        {
            for path in &inode.paths {
                if let Some(name) = self.names.get_mut(path) {
                    name.kind = Kind::Link(id);
                }
            }
            self.inodes.insert(id, inode);
        }
    }
}
