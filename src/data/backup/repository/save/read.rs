//! Reads a file that may be changing, and passes its new chunks to the packer or the spool.
//!
//! The content gets a version, which lets later passes and backups skip the file, only if:
//!
//! - Its change time was well before the read. Timestamps are coarse, so a write shortly after
//!   another may leave them equal.
//! - Its dirty pages were written back before the read. Only the first write to a clean page of a
//!   shared mapping updates the time.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::OnceLock;

use nix::fcntl::OFlag;
use nix::unistd::Whence;
use rustic_core::Id;
use rustic_core::repofile::{BlobType, Node};
use stead_sys::clock;
use stead_sys::fs::reopen_regular_file;
use stead_sys::tree::contents::{read_block, seek};

use super::model::{Chunk, Inode, Stat, change_time, settled};
use super::packer::{Lane, Packer};
use super::parallel;
use super::scan::{ODD_ATTRIBUTE, Pending, Root, Times};
use super::spool::Spool;
use crate::error::Result;
use crate::local::kernel;
use crate::repository::attributes;
use crate::repository::cipher::sha256;
use crate::repository::walk::{open_path, unless_removed, unreadable};

/// Attempts of the last pass to read a file that a process keeps rewriting.
const MAX_READS: usize = 3;
/// The size of a file from which its chunks get [`Chunk::quick`].
const MIN_QUICK_BYTES: u64 = 32 << 20;

/// The settings of one pass.
#[derive(Clone, Copy, Default)]
pub(super) struct Pass<'a> {
    /// The age in nanoseconds from which a change time becomes a version. `None` creates no versions.
    pub settle_nanos: Option<i64>,
    /// Set while the tasks are paused.
    pub spool: Option<&'a Spool>,
    pub is_last: bool,
}

/// A file that was read.
pub(super) struct Outcome {
    pub inode: Inode,
    /// A reflink from which the chunks must still be read.
    pub reflink: Option<File>,
    pub warning: Option<&'static str>,
    /// Whether the last pass may have mixed the content from before and after a write.
    pub is_torn: bool,
}

pub(super) struct Reader<'a> {
    packer: &'a Packer,
    root: &'a Root,
    pass: Pass<'a>,
    /// The hash of a chunk of zeros.
    zeros: OnceLock<Id>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(packer: &'a Packer, root: &'a Root, pass: Pass<'a>) -> Self {
        Self { packer, root, pass, zeros: OnceLock::new() }
    }

    /// Returns `None` if the file was removed since the scan of `dir`.
    pub(super) fn file(
        &self,
        lanes: &mut [Lane],
        dir: &File,
        pending: &Pending,
        known: &Inode,
    ) -> Result<Option<Outcome>> {
        let mut outcome = None;
        for _ in 0..MAX_READS {
            outcome = self.attempt(lanes, dir, pending, known)?;
            if !outcome.as_ref().is_some_and(|it| it.is_torn) {
                break;
            }
        }
        Ok(outcome)
    }

    fn attempt(
        &self,
        lanes: &mut [Lane],
        dir: &File,
        pending: &Pending,
        known: &Inode,
    ) -> Result<Option<Outcome>> {
        let failed = |error: io::Error| unreadable(&self.root.path.join(&pending.path), &error);
        let opened = self.open(dir, pending, known).map_err(failed)?;
        let Some((file, before, mut outcome)) = opened else { return Ok(None) };
        let (inode, size) = (&mut outcome.inode, before.len());
        outcome.reflink = self.pass.spool.and_then(|spool| spool.reflink(&file, size));
        if let Some(reflink) = &outcome.reflink {
            inode.stat.size = reflink.metadata().map_err(failed)?.len();
            return Ok(Some(outcome));
        }
        let compares = self.pass.spool.is_some()
            || self.root.times == Times::Ignored
            || known.chunks.iter().any(|it| it.quick.is_some());
        let earlier = if compares { &*known.chunks } else { &[] };
        inode.set_chunks(self.content(lanes, &file, &pending.path, size, earlier)?);
        if inode.stat.size < size
            || (self.pass.is_last && is_rewritten(&file, &before, &inode.chunks).map_err(failed)?)
        {
            (inode.version, outcome.is_torn) = (None, self.pass.is_last);
        }
        Ok(Some(outcome))
    }

    fn open(
        &self,
        dir: &File,
        pending: &Pending,
        known: &Inode,
    ) -> io::Result<Option<(File, Metadata, Outcome)>> {
        let started = clock::unix_nanos();
        let Some(entry) = unless_removed(open_path(dir, &pending.path))? else { return Ok(None) };
        let meta = entry.metadata()?;
        // A file that took the place of the scanned one stands in for it, but not for its other links.
        let is_same = meta.ino() == pending.inode;
        if !meta.is_file() || (!is_same && known.stat.links > 1) {
            return Ok(None);
        }
        let reopen = |flags| reopen_regular_file(&entry, OFlag::O_RDONLY | flags);
        // Only the owner and root may use `O_NOATIME`.
        let file = File::from(reopen(OFlag::O_NOATIME).or_else(|_| reopen(OFlag::empty()))?);
        let version = match (&self.root.times, self.pass.settle_nanos) {
            (Times::Origin(_), _) => pending.changed,
            (Times::Own, Some(age)) if is_same => settled(change_time(&meta), started - age)
                .filter(|_| kernel::write_back(&file).is_ok()),
            _ => None,
        };
        let mut inode = Inode { stat: Stat::of(&meta), version, ..Inode::default() };
        let mut node = Node::default();
        let warning = (!attributes::read_xattrs(&file, &mut node)?).then_some(ODD_ATTRIBUTE);
        inode.set_extended(node.meta);
        Ok(Some((file, meta, Outcome { inode, reflink: None, warning, is_torn: false })))
    }

    /// Reads the first `size` bytes. Keeps the boundaries of the `earlier` chunks, because a search
    /// for boundaries is slower than hashing, and uses only one thread.
    pub(super) fn content(
        &self,
        lanes: &mut [Lane],
        file: &File,
        path: &Path,
        size: u64,
        earlier: &[Chunk],
    ) -> Result<Vec<Chunk>> {
        let failed = |error: io::Error| unreadable(&self.root.path.join(path), &error);
        let is_hashed = size >= MIN_QUICK_BYTES && (!self.pass.is_last || !earlier.is_empty());
        let quick_hash = |content: &[u8]| {
            is_hashed.then(|| blake3::hash(content).as_bytes().first_chunk().copied()).flatten()
        };
        let (mut kept, mut end) = (Vec::new(), 0);
        // The last boundary was the end of the file.
        for chunk in &earlier[..earlier.len().saturating_sub(1)] {
            if end + chunk.length > size {
                break;
            }
            kept.push((end, *chunk));
            end += chunk.length;
        }
        let mut chunks = parallel::map(lanes, kept.into_iter(), |lane, (offset, chunk)| {
            if self.is_still_hole(file, offset, chunk) {
                return Ok(chunk);
            }
            let mut buffer = vec![0; usize::try_from(chunk.length).unwrap_or_default()];
            let content = read_block(file, &mut buffer, offset).map_err(failed)?;
            let quick = quick_hash(content);
            if quick.is_some() && quick == chunk.quick {
                self.packer.meter.add(chunk.length);
                return Ok(chunk);
            }
            self.store(lane, content, quick)
        })?;
        let rest = self.packer.chunker.split(file, end, size);
        chunks.extend(parallel::map(lanes, rest, |lane, it| {
            let content = it.map_err(failed)?;
            self.store(lane, &content, quick_hash(&content))
        })?);
        chunks.retain(|chunk| chunk.length > 0);
        Ok(chunks)
    }

    fn is_still_hole(&self, file: &File, offset: u64, chunk: Chunk) -> bool {
        chunk.id == *self.zeros.get_or_init(|| sha256(&vec![0; self.packer.chunker.min_bytes]))
            && seek(file, offset, Whence::SeekData)
                .is_ok_and(|data| data.is_none_or(|start| start >= offset + chunk.length))
    }

    fn store(&self, lane: &mut Lane, content: &[u8], quick: Option<[u8; 15]>) -> Result<Chunk> {
        let (id, length) = (sha256(content), content.len() as u64);
        // Without disk space for the spool, the upload extends the pause.
        let is_staged = |spool: &Spool| self.packer.has_data(id) || spool.add(id, content).is_ok();
        if length > 0 && !self.pass.spool.is_some_and(is_staged) {
            self.packer.add(lane, BlobType::Data, id, content)?;
        }
        self.packer.meter.add(length);
        Ok(Chunk { id, length, quick })
    }
}

/// Returns whether a write since `before` has changed the bytes that were read. An append has not.
fn is_rewritten(file: &File, before: &Metadata, chunks: &[Chunk]) -> io::Result<bool> {
    let signature = |it: &Metadata| (it.len(), change_time(it), it.mtime(), it.mtime_nsec());
    if signature(&file.metadata()?) == signature(before) {
        return Ok(false);
    }
    let (mut buffer, mut offset) = (Vec::new(), 0);
    for chunk in chunks {
        buffer.resize(usize::try_from(chunk.length).unwrap_or_default(), 0);
        if sha256(read_block(file, &mut buffer, offset)?) != chunk.id {
            return Ok(true);
        }
        offset += chunk.length;
    }
    Ok(false)
}
