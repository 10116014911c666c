//! The destination of a transfer. It applies records, and hashes the data that it reads back.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, PosixFadviseAdvice, fallocate, posix_fadvise};
use nix::unistd::syncfs;
use stead_sys::tree::{ChangeTime, Entry, InodeId, Shape, XattrPolicy, located};

use crate::blocks::{self, BLOCK_BYTES, Hashes, ZEROS};
use crate::digest::Digest;
use crate::record::{Decoder, Record};
use crate::tree::open_root;

/// The unit of holes within a block.
const PAGE_BYTES: usize = 4 << 10;
/// Number of small files that the disk reads at the same time, and the blocks that each may have.
const READ_AHEAD_FILES: usize = 64;
const READ_AHEAD_BLOCKS: usize = 16;

/// The content of a regular file, as it was last read back.
#[derive(Debug, Default)]
struct Content {
    hashes: Hashes,
    /// The blocks that records have changed since.
    dirty: BTreeSet<u64>,
    /// The change time, or `None` if a record has changed it since.
    changed: Option<ChangeTime>,
}

/// The file that `Write` and `Punch` change.
#[derive(Debug)]
struct Opened {
    path: PathBuf,
    file: File,
    id: InodeId,
    size: u64,
    is_sparse: bool,
}

#[derive(Debug)]
pub(crate) struct Receiver {
    roots: Vec<(PathBuf, Entry)>,
    tree: usize,
    opened: Option<Opened>,
    contents: HashMap<InodeId, Content>,
}

pub(crate) fn invalid(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

impl Receiver {
    pub(crate) fn open(paths: &[PathBuf]) -> io::Result<Self> {
        let roots = paths.iter().map(|path| Ok((path.clone(), open_root(path)?)));
        let roots = roots.collect::<io::Result<_>>()?;
        Ok(Self { roots, tree: 0, opened: None, contents: HashMap::new() })
    }

    /// Applies complete records.
    pub(crate) fn apply(&mut self, records: &[u8]) -> io::Result<()> {
        let mut records = Decoder(records);
        while let Some(record) = records.read()? {
            let Err(error) = self.apply_one(&record) else { continue };
            let path = match record {
                Record::Tree(_) => None,
                Record::Write(..) | Record::Punch(_) => self.opened.as_ref().map(|it| &*it.path),
                Record::Create(path, _)
                | Record::Link { path, .. }
                | Record::Remove(path)
                | Record::Open { path, .. }
                | Record::Attributes(path, _) => Some(path),
            };
            let Some(((root, _), path)) = self.roots.get(self.tree).zip(path) else {
                return Err(error);
            };
            return Err(located(&root.join(path), &error));
        }
        Ok(())
    }

    pub(crate) fn apply_one(&mut self, record: &Record<'_>) -> io::Result<()> {
        match record {
            Record::Tree(index) => self.tree = usize::try_from(*index).unwrap_or(usize::MAX),
            Record::Create(path, shape) => self.create(path, shape)?,
            Record::Link { path, existing } => {
                let ((dir, name), existing) = (self.parent(path)?, self.entry(existing)?);
                dir.link(name, &existing)?;
                self.touch(&existing);
            }
            Record::Remove(path) => self.parent(path).and_then(|(dir, name)| dir.remove(name))?,
            Record::Open { path, size, is_sparse } => self.open_file(path, *size, *is_sparse)?,
            Record::Write(offset, data) => {
                self.change(offset / BLOCK_BYTES)?.write(*offset, data)?;
            }
            Record::Punch(block) => self.change(*block)?.punch(*block)?,
            Record::Attributes(path, attributes) => {
                let entry = self.entry(path)?;
                attributes.apply(&entry, XattrPolicy::Portable)?;
                self.touch(&entry);
            }
        }
        Ok(())
    }

    fn root(&self) -> io::Result<&Entry> {
        Ok(&self.roots.get(self.tree).ok_or_else(|| invalid("unknown tree"))?.1)
    }

    fn entry(&self, path: &Path) -> io::Result<Entry> {
        self.root()?.open(path)
    }

    fn parent<'a>(&self, path: &'a Path) -> io::Result<(Entry, &'a OsStr)> {
        self.root()?.open_parent(path)
    }

    fn touch(&mut self, entry: &Entry) {
        if let Some(content) = self.contents.get_mut(&entry.id()) {
            content.changed = None;
        }
    }

    fn create(&mut self, path: &Path, shape: &Shape) -> io::Result<()> {
        let (dir, name) = self.parent(path)?;
        match (dir.create(name, shape), shape) {
            // An empty `lost+found` may exist.
            (Err(error), Shape::Directory) if error.kind() == io::ErrorKind::AlreadyExists => {}
            (created, _) => created?,
        }
        if *shape == Shape::File {
            self.contents.insert(dir.open(Path::new(name))?.id(), Content::default());
        }
        Ok(())
    }

    fn open_file(&mut self, path: &Path, size: u64, is_sparse: bool) -> io::Result<()> {
        let entry = self.entry(path)?;
        if !entry.meta.is_file() {
            return Err(invalid("expected a regular file"));
        }
        let file = File::options().write(true).open(entry.path())?;
        let content = self.contents.entry(entry.id()).or_default();
        content.changed = None;
        if entry.meta.len() != size {
            file.set_len(size)?;
            let last = entry.meta.len().min(size) / BLOCK_BYTES;
            drop(content.hashes.split_off(&last));
            content.dirty.insert(last);
        }
        self.opened = Some(Opened { path: path.to_owned(), file, id: entry.id(), size, is_sparse });
        Ok(())
    }

    /// Marks a block of the opened file as dirty.
    fn change(&mut self, block: u64) -> io::Result<&Opened> {
        let opened = self.opened.as_ref().filter(|it| blocks::length(block, it.size) > 0);
        let opened = opened.ok_or_else(|| invalid("block outside a file"))?;
        self.contents.entry(opened.id).or_default().dirty.insert(block);
        Ok(opened)
    }

    /// Makes the trees durable, reads back the blocks that have changed, and returns the digest.
    pub(crate) fn verify(&mut self) -> io::Result<String> {
        self.opened = None;
        let mut digest = Digest::default();
        let mut before = std::mem::take(&mut self.contents);
        for (path, _) in &self.roots {
            let root = open_root(path)?;
            syncfs(File::open(root.path())?).map_err(|errno| located(path, &errno.into()))?;
            read_small_files(&root, &mut before).map_err(|error| located(path, &error))?;
            let walked = root.walk(&mut |path, entry| {
                if !entry.meta.is_file() {
                    return digest.add(path, entry, None);
                }
                let known =
                    before.remove(&entry.id()).or_else(|| self.contents.remove(&entry.id()));
                let content = read_back(entry, known)?;
                digest.add(path, entry, Some(&content.hashes))?;
                self.contents.insert(entry.id(), content);
                Ok(())
            });
            walked.map_err(|error| located(path, &error))?;
        }
        Ok(digest.finish())
    }
}

/// Blocks of a file that were requested from the disk.
struct Reading {
    file: File,
    size: u64,
    blocks: Vec<u64>,
}

impl Reading {
    fn start(entry: &Entry, dirty: BTreeSet<u64>) -> io::Result<Self> {
        let (file, size) = (entry.read()?, entry.meta.len());
        let blocks: Vec<u64> =
            dirty.into_iter().filter(|it| blocks::length(*it, size) > 0).collect();
        // The blocks must come from the disk. All runs are requested before the first is awaited.
        for advice in
            [PosixFadviseAdvice::POSIX_FADV_DONTNEED, PosixFadviseAdvice::POSIX_FADV_WILLNEED]
        {
            for run in blocks.chunk_by(|block, next| block + 1 == *next) {
                let (offset, length) = (run[0] * BLOCK_BYTES, run.len() as u64 * BLOCK_BYTES);
                posix_fadvise(&file, offset.cast_signed(), length.cast_signed(), advice)?;
            }
        }
        Ok(Self { file, size, blocks })
    }

    fn finish(self, hashes: &mut Hashes) -> io::Result<()> {
        let found = blocks::hash_all(&self.file, self.size, &self.blocks)?;
        hashes.extend(self.blocks.into_iter().zip(found));
        Ok(())
    }
}

/// Reads back the files with few changed blocks, if there are many. One by one, each would wait for the disk.
fn read_small_files(root: &Entry, contents: &mut HashMap<InodeId, Content>) -> io::Result<()> {
    let is_small = |it: &Content| (1..=READ_AHEAD_BLOCKS).contains(&it.dirty.len());
    if contents.values().filter(|it| is_small(it)).count() < READ_AHEAD_FILES {
        return Ok(());
    }
    let mut pending = VecDeque::new();
    root.walk(&mut |_, entry| {
        if let Some(content) =
            contents.get_mut(&entry.id()).filter(|it| entry.meta.is_file() && is_small(it))
        {
            content.changed = Some(entry.changed());
            pending.push_back((
                entry.id(),
                Reading::start(entry, std::mem::take(&mut content.dirty))?,
            ));
        }
        let mut due = pending.drain(..pending.len().saturating_sub(READ_AHEAD_FILES));
        due.try_for_each(|(id, it)| it.finish(&mut contents.entry(id).or_default().hashes))
    })?;
    pending
        .into_iter()
        .try_for_each(|(id, it)| it.finish(&mut contents.entry(id).or_default().hashes))
}

/// Returns the current content of a file. It is read completely if another process has changed it.
fn read_back(entry: &Entry, known: Option<Content>) -> io::Result<Content> {
    let known = known.filter(|it| it.changed.is_none_or(|changed| changed == entry.changed()));
    let (size, is_known) = (entry.meta.len(), known.is_some());
    let Content { mut hashes, dirty, .. } = known.unwrap_or_default();
    if !is_known {
        let file = entry.read()?;
        let present = blocks::present(&file, size)?;
        hashes.extend(present.iter().copied().zip(blocks::hash_all(&file, size, &present)?));
    } else if !dirty.is_empty() {
        Reading::start(entry, dirty)?.finish(&mut hashes)?;
    }
    Ok(Content { hashes, dirty: BTreeSet::new(), changed: Some(entry.changed()) })
}

impl Opened {
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let block = offset / BLOCK_BYTES;
        let length = blocks::length(block, self.size);
        if offset % BLOCK_BYTES + data.len() as u64 > length as u64 {
            return Err(invalid("data outside its block"));
        }
        if !self.is_sparse || data.len() < length || !data.chunks(PAGE_BYTES).any(blocks::is_zero) {
            return self.file.write_all_at(data, offset);
        }
        self.punch(block)?;
        let pages = data.chunks(PAGE_BYTES).zip((offset..).step_by(PAGE_BYTES));
        let mut filled = pages.filter(|(page, _)| !blocks::is_zero(page));
        filled.try_for_each(|(page, offset)| self.file.write_all_at(page, offset))
    }

    fn punch(&self, block: u64) -> io::Result<()> {
        let flags = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
        let offset = block * BLOCK_BYTES;
        match fallocate(&self.file, flags, offset.cast_signed(), BLOCK_BYTES.cast_signed()) {
            Err(Errno::EOPNOTSUPP) => {
                self.file.write_all_at(&ZEROS[..blocks::length(block, self.size)], offset)
            }
            punched => Ok(punched?),
        }
    }
}
