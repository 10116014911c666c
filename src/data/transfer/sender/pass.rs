//! One pass over one tree.
//!
//! Copies are tracked by the inode of their source, and entries that are gone are removed last. A
//! renamed file therefore becomes a new link to its copy, and is not sent again.
//!
//! A file or directory is not read again if its change time is the same, and:
//!
//! - That time was well before the pass that read it. Timestamps are coarse, so a write shortly after
//!   another may leave them equal.
//! - Its dirty pages were written back before it was read. Only the first write to a clean page of a
//!   shared mapping updates the time.
//! - Its file system is known to behave like this.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Bound;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::sys::statfs::{BTRFS_SUPER_MAGIC, EXT4_SUPER_MAGIC, FsType, XFS_SUPER_MAGIC, fstatfs};
use stead_sys::clock;
use stead_sys::sort::CollectMap as _;
use stead_sys::tree::{Attributes, Entry, MAX_DEPTH, Shape, XattrPolicy, contents, located};

use super::{Inode, Kind, Model, Name, Outcome, survey};
use crate::blocks::{self, BLOCK_BYTES, Hashes, PIECE_LENGTH, Pieces, Reader};
use crate::output::Output;
use crate::record::Record;

const ZFS_SUPER_MAGIC: FsType = FsType(0x2fc1_2fc1);
/// Exceeds the granularity of timestamps, which is 1 s on ext4 with small inodes.
const SETTLE_SECONDS: i64 = 2;
/// A file that was written within this time is expected to change again.
const RECENT_SECONDS: i64 = 24 * 3600;
/// Blocks that are compared before their changes are sent.
const WINDOW_BLOCKS: usize = 1024;
/// After this many files, one sync of the whole file system is cheaper.
const MAX_FILE_SYNCS: usize = 256;

struct Pass<'a, 'o> {
    model: &'a mut Model,
    output: &'a mut Output<'o>,
    outcome: &'a mut Outcome,
    number: u32,
    /// The start, in Unix seconds.
    now: i64,
    /// Change times before this one are settled. `None` if no later pass can rely on them.
    settled_before: Option<i64>,
    syncs: usize,
    reader: Reader,
}

pub(super) fn run(
    root: &Entry,
    model: &mut Model,
    number: u32,
    is_final: bool,
    output: &mut Output<'_>,
    outcome: &mut Outcome,
) -> io::Result<()> {
    let is_reliable = has_reliable_times(&root.file)?;
    let now = clock::unix_nanos() / 1_000_000_000;
    let settled_before = (is_reliable && !is_final).then_some(now - SETTLE_SECONDS);
    let suspects = survey::run(root, model, number, survey::Trust::Settled, output)?;
    outcome.changed += suspects.len() as u64;
    let reader = Reader::new();
    let mut pass = Pass { model, output, outcome, number, now, settled_before, syncs: 0, reader };
    let is_suspect = |path: &Path| suspects.binary_search_by(|it| it.as_path().cmp(path)).is_ok();
    // The visit of a directory covers its entries, including those that are gone.
    for path in suspects.iter().filter(|it| !it.parent().is_some_and(is_suspect)) {
        pass.revisit(root, path)?;
    }
    pass.finish()
}

/// Returns whether passes rely on the change times of the file system of `file`.
pub(crate) fn has_reliable_times(file: &File) -> io::Result<bool> {
    let known = [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, BTRFS_SUPER_MAGIC, ZFS_SUPER_MAGIC];
    Ok(known.contains(&fstatfs(file)?.filesystem_type()))
}

/// Sends a block, or only its changed pieces if their old and new hashes are known.
fn write(
    output: &mut Output<'_>,
    block: u64,
    data: &[u8],
    pieces: Option<(Pieces, Pieces)>,
) -> io::Result<()> {
    let start = block * BLOCK_BYTES;
    let Some((old, new)) = pieces else { return output.push(&Record::Write(start, data)) };
    let all = data.chunks(PIECE_LENGTH).zip((start..).step_by(PIECE_LENGTH));
    let mut changed = all.enumerate().filter(|(at, _)| old[*at] != new[*at]);
    changed.try_for_each(|(_, (piece, offset))| output.push(&Record::Write(offset, piece)))
}

impl Pass<'_, '_> {
    fn is_done(&self, path: &Path) -> bool {
        self.model.names.get(path).is_some_and(|name| name.pass == self.number)
    }

    /// Visits a result of the survey whose parent is unchanged.
    fn revisit(&mut self, root: &Entry, path: &Path) -> io::Result<()> {
        let Some(parent) = path.parent() else { return self.visit(path, root) };
        if self.is_done(path) || !self.is_done(parent) {
            return Ok(());
        }
        let Some(Name { kind: Kind::Directory { seen, .. }, .. }) =
            self.model.names.get_mut(parent)
        else {
            return Ok(());
        };
        match root.open(path) {
            Ok(entry) => self.visit(path, &entry),
            Err(error) if survey::is_gone(&error) => {
                // An ancestor may have been renamed for a moment, which leaves the parent's time.
                *seen = None;
                Ok(())
            }
            Err(error) => Err(located(path, &error)),
        }
    }

    /// Compares an entry, and those below it that the survey has not found unchanged.
    fn visit(&mut self, path: &Path, entry: &Entry) -> io::Result<()> {
        let locate = |error: io::Error| located(path, &error);
        if entry.meta.file_type().is_socket() {
            return Ok(());
        }
        if !entry.meta.is_dir() {
            return self.leaf(path, entry).map_err(locate);
        }
        self.directory(path, entry).map_err(locate)?;
        let depth = path.iter().count();
        if depth == MAX_DEPTH {
            return Err(io::Error::other(format!("directories are nested {MAX_DEPTH} deep")));
        }
        let names = if depth == 0 { entry.root_names() } else { entry.names() };
        for name in names.map_err(locate)? {
            let path = path.join(&name);
            if self.is_done(&path) {
                continue;
            }
            match entry.open(Path::new(&name)) {
                Ok(child) => self.visit(&path, &child)?,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(located(&path, &error)),
            }
        }
        Ok(())
    }

    /// Returns whether any later change of `entry` alters its change time. That includes a time in
    /// the future, which a wrong clock has left.
    fn settle(&mut self, entry: &Entry) -> bool {
        let (changed, now) = (entry.changed().0, clock::unix_nanos() / 1_000_000_000);
        let is_settled = self.settled_before.is_some_and(|limit| {
            changed < limit.min(now - SETTLE_SECONDS) || changed > now + SETTLE_SECONDS
        });
        self.outcome.unsettled += u64::from(!is_settled);
        is_settled
    }

    fn directory(&mut self, path: &Path, entry: &Entry) -> io::Result<()> {
        let (stamp, is_old) = (Some((entry.id(), entry.changed())), self.settle(entry));
        let wanted = Box::new(Attributes::of(entry, XattrPolicy::Portable)?);
        if let Some(Name {
            pass,
            kind: Kind::Directory { attributes, is_stale, seen, is_settled },
        }) = self.model.names.get_mut(path)
        {
            *is_stale |= *attributes != wanted;
            (*pass, *attributes, *seen, *is_settled) = (self.number, wanted, stamp, is_old);
        } else {
            self.remove(path)?;
            let kind = Kind::Directory {
                attributes: wanted,
                is_stale: true,
                seen: stamp,
                is_settled: is_old,
            };
            self.add(path, kind, &Record::Create(path, Shape::Directory))?;
        }
        self.output.advance(entry.allocated())
    }

    fn leaf(&mut self, path: &Path, entry: &Entry) -> io::Result<()> {
        let (id, shape) = (entry.id(), entry.shape()?);
        // The file system has reused the inode's number.
        if let Some(other) = self.model.inodes.get(&id).filter(|known| known.shape != shape) {
            other.paths.clone().iter().try_for_each(|path| self.remove(path))?;
        }
        self.model.identify(path, id, &shape);
        match self.model.names.get_mut(path) {
            Some(Name { pass, kind: Kind::Link(known) }) if *known == id => *pass = self.number,
            Some(_) | None => self.link(path, entry, shape)?,
        }
        let Some(mut inode) = self.model.inodes.remove(&id) else { return Ok(()) };
        let updated = self.update(path, entry, &mut inode);
        self.model.inodes.insert(id, inode);
        updated
    }

    /// Makes `path` a link to the copy of `entry`, which is created if necessary.
    fn link(&mut self, path: &Path, entry: &Entry, shape: Shape) -> io::Result<()> {
        self.remove(path)?;
        let inode =
            self.model.inodes.entry(entry.id()).or_insert_with(|| Inode::new(shape.clone()));
        let existing = inode.paths.first().cloned();
        inode.paths.push(path.to_owned());
        let record = match &existing {
            Some(existing) => Record::Link { path, existing },
            None => Record::Create(path, shape),
        };
        self.add(path, Kind::Link(entry.id()), &record)
    }

    fn update(&mut self, path: &Path, entry: &Entry, inode: &mut Inode) -> io::Result<()> {
        if std::mem::replace(&mut inode.pass, self.number) == self.number {
            return Ok(());
        }
        if inode.is_current(entry.changed(), entry.meta.len()) {
            return self.output.advance(entry.allocated());
        }
        (inode.changed, inode.size) = (entry.changed(), entry.meta.len());
        inode.is_settled = self.settle(entry);
        if entry.meta.is_file() {
            let file = entry.read()?;
            if inode.is_settled {
                self.write_back(&file)?;
            }
            self.content(path, &file, entry, inode)?;
        }
        self.output.push(&Record::Attributes(path, Attributes::of(entry, XattrPolicy::Portable)?))
    }

    /// Sends the data that differs from the copy.
    fn content(
        &mut self,
        path: &Path,
        file: &File,
        entry: &Entry,
        inode: &mut Inode,
    ) -> io::Result<()> {
        let (size, is_recent) = (entry.meta.len(), entry.meta.mtime() > self.now - RECENT_SECONDS);
        let output = &mut *self.output;
        let mut before: Hashes = inode.hashes.drain(..).collect_map();
        let mut pieces_before: BTreeMap<u64, Pieces> = inode.pieces.drain(..).collect_map();
        output.push(&Record::Open { path, size, is_sparse: contents::is_sparse(file, size)? })?;
        for window in blocks::present(file, size)?.chunks(WINDOW_BLOCKS) {
            let current =
                if before.is_empty() { Vec::new() } else { blocks::hash_all(file, size, window)? };
            for (at, &block) in window.iter().enumerate() {
                let (old, mut pieces) = (before.remove(&block), pieces_before.remove(&block));
                let hash = if let Some(same) = old.filter(|old| current.get(at) == Some(old)) {
                    same
                } else {
                    // The block may have changed again, so the hashes must be those of this read.
                    let data = self.reader.read(file, block, size)?;
                    let new = (is_recent && size > BLOCK_BYTES).then(|| blocks::pieces(data));
                    write(output, block, data, pieces.zip(new))?;
                    pieces = new;
                    blocks::hash(data)
                };
                inode.hashes.push((block, hash));
                inode.pieces.extend(pieces.map(|pieces| (block, pieces)));
                output.advance(blocks::length(block, size) as u64)?;
            }
        }
        inode.hashes.shrink_to_fit();
        inode.pieces.shrink_to_fit();
        let mut holes = before.into_keys().filter(|block| blocks::length(*block, size) > 0);
        holes.try_for_each(|block| output.push(&Record::Punch(block)))
    }

    fn write_back(&mut self, file: &File) -> io::Result<()> {
        self.syncs += 1;
        match self.syncs.cmp(&MAX_FILE_SYNCS) {
            Ordering::Less => file.sync_data(),
            Ordering::Equal => Ok(nix::unistd::syncfs(file)?),
            Ordering::Greater => Ok(()),
        }
    }

    fn add(&mut self, path: &Path, kind: Kind, record: &Record<'_>) -> io::Result<()> {
        self.model.names.insert(path.to_owned(), Name { pass: self.number, kind });
        self.change_parent(path, record)
    }

    /// Removes an entry of the receiver, if it exists, with everything below it.
    fn remove(&mut self, path: &Path) -> io::Result<()> {
        let Model { names, inodes } = &mut *self.model;
        let following = names.range::<Path, _>((Bound::Included(path), Bound::Unbounded));
        let below = following.map(|(name, _)| name).take_while(|name| name.starts_with(path));
        let removed: Vec<PathBuf> = below.cloned().collect();
        for path in &removed {
            if let Some(Name { kind: Kind::Link(id), .. }) = names.remove(path)
                && let Some(inode) = inodes.get_mut(&id)
            {
                inode.paths.retain(|other| other.as_os_str() != path.as_os_str());
                if inode.paths.is_empty() {
                    inodes.remove(&id);
                }
            }
        }
        if removed.is_empty() {
            return Ok(());
        }
        if path.as_os_str().is_empty() {
            // The root stays. It is a file that another has replaced, so its content is unknown.
            return self.output.push(&Record::Open { path, size: 0, is_sparse: false });
        }
        self.change_parent(path, &Record::Remove(path))
    }

    /// Sends a record that changes the times of the parent of `path`. The root always exists.
    fn change_parent(&mut self, path: &Path, record: &Record<'_>) -> io::Result<()> {
        let Some(parent) = path.parent() else { return Ok(()) };
        if let Some(Name { kind: Kind::Directory { is_stale, .. }, .. }) =
            self.model.names.get_mut(parent)
        {
            *is_stale = true;
        }
        self.output.push(record)
    }

    fn finish(mut self) -> io::Result<()> {
        let gone = self.model.names.iter().filter(|(_, name)| name.pass != self.number);
        for path in gone.map(|(path, _)| path.clone()).collect::<Vec<_>>() {
            self.outcome.changed += 1;
            self.remove(&path)?;
        }
        for (path, name) in &mut self.model.names {
            if let Kind::Directory { attributes, is_stale, .. } = &mut name.kind
                && std::mem::take(is_stale)
            {
                self.output.push(&Record::Attributes(path, (**attributes).clone()))?;
            }
        }
        Ok(())
    }
}
