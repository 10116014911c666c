//! Extracts an untrusted tar archive. A file is replaced only once its new content is complete.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, SystemTime};

use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, renameat};
use nix::sys::stat::{Mode, fchmod, mkdirat};
use nix::unistd::{
    Gid, Uid, UnlinkatFlags, fchown, fchownat, linkat, mkfifoat, symlinkat, unlinkat,
};
use stead_sys::fs::{Resolve, make_dirs, open_beneath, open_in_root};
use tar::{Archive, Entry, EntryType, Header};

use super::at;

const DIRECTORY: OFlag = OFlag::O_PATH.union(OFlag::O_DIRECTORY);

/// The owner of the extracted files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ownership {
    /// The calling user. Set-user-ID and set-group-ID bits are dropped.
    Caller,
    /// The IDs in the archive.
    Archive,
    Fixed {
        uid: u32,
        gid: u32,
    },
}

/// The place of an archive's files.
#[derive(Debug, Clone, Copy)]
pub struct Destination<'a> {
    pub root: BorrowedFd<'a>,
    /// A directory in `root` that receives the entries.
    pub path: &'a str,
    /// Whether the archive is from [`super::pack()`]. A `path` that is no directory is then the new
    /// name of its file or directory.
    pub is_single: bool,
    pub ownership: Ownership,
}

/// Extracts `input`. No entry is written outside the destination.
pub fn unpack(destination: Destination<'_>, input: impl Read) -> io::Result<()> {
    let mut archive = Archive::new(input);
    let mut entries = archive.entries()?;
    let Some(first) = entries.next().transpose()? else { return Ok(()) };
    let is_dir = first.header().entry_type().is_dir();
    let mut target = Target::open(destination, &relative(&first.path()?)?, is_dir)
        .map_err(at(destination.path.as_ref()))?;
    for entry in std::iter::once(Ok(first)).chain(entries) {
        let mut entry = entry?;
        let name = entry.path()?.into_owned();
        target.add(&name, &mut entry).map_err(at(&name))?;
    }
    target.open_dirs.iter().rev().try_for_each(|(_, dir, attributes)| attributes.apply(dir))
}

fn relative(path: &Path) -> io::Result<PathBuf> {
    if path.components().any(|part| part == Component::ParentDir) {
        return Err(io::Error::other("a name in the archive contains `..`"));
    }
    Ok(path.components().filter(|part| matches!(part, Component::Normal(_))).collect())
}

struct Attributes {
    uid: Option<Uid>,
    gid: Option<Gid>,
    mode: Mode,
    modified: Option<SystemTime>,
}

impl Attributes {
    fn of(header: &Header, ownership: Ownership) -> io::Result<Self> {
        let id = |id: u64| u32::try_from(id).map_err(io::Error::other);
        let ids = match ownership {
            Ownership::Caller => None,
            Ownership::Archive => Some((id(header.uid()?)?, id(header.gid()?)?)),
            Ownership::Fixed { uid, gid } => Some((uid, gid)),
        };
        Ok(Self {
            uid: ids.map(|(uid, _)| uid.into()),
            gid: ids.map(|(_, gid)| gid.into()),
            mode: Mode::from_bits_truncate(header.mode()? & ids.map_or(0o1777, |_| 0o7777)),
            modified: SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(header.mtime()?)),
        })
    }

    fn apply(&self, file: &File) -> io::Result<()> {
        fchown(file, self.uid, self.gid)?;
        fchmod(file, self.mode)?;
        self.modified.map_or(Ok(()), |time| file.set_modified(time))
    }
}

struct Target {
    base: OwnedFd,
    /// The start of every name in the archive.
    old_top: PathBuf,
    /// The replacement of `old_top`.
    new_top: PathBuf,
    ownership: Ownership,
    /// The ancestors of the current entry. They get their mode last, because it may be read-only.
    open_dirs: Vec<(PathBuf, File, Attributes)>,
}

impl Target {
    fn open(destination: Destination<'_>, first: &Path, is_dir: bool) -> io::Result<Self> {
        let Destination { root, path, is_single, ownership } = destination;
        let may_be_new = is_single && (is_dir || !(path.ends_with('/') || path.ends_with("/.")));
        let (path, old_top) =
            (Path::new(path), if is_single { first.into() } else { PathBuf::new() });
        let (base, new_top) = match open_in_root(root, path, DIRECTORY, Mode::empty()) {
            Err(error)
                if may_be_new
                    && matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                let (parent, name) = split(path)?;
                (open_in_root(root, &parent, DIRECTORY, Mode::empty())?, name.into())
            }
            base => (base?, old_top.clone()),
        };
        Ok(Self { base, old_top, new_top, ownership, open_dirs: Vec::new() })
    }

    /// Returns the path below `base` of a name in the archive.
    fn locate(&self, name: &Path) -> io::Result<PathBuf> {
        let name = relative(name)?;
        let rest = name.strip_prefix(&self.old_top);
        let rest =
            rest.map_err(|_| io::Error::other("the entry is outside the copied directory"))?;
        Ok(self.new_top.iter().chain(rest).collect())
    }

    fn add(&mut self, name: &Path, entry: &mut Entry<'_, impl Read>) -> io::Result<()> {
        let (path, kind) = (self.locate(name)?, entry.header().entry_type());
        if path.as_os_str().is_empty() || kind.is_pax_global_extensions() {
            return Ok(());
        }
        let (parent, name) = split(&path)?;
        while let Some((_, dir, attributes)) =
            self.open_dirs.pop_if(|(dir, ..)| !path.starts_with(&*dir) || path == *dir)
        {
            attributes.apply(&dir)?;
        }
        let attributes = Attributes::of(entry.header(), self.ownership)?;
        make_dirs(self.base.as_fd(), &parent, Resolve::Beneath)?;
        let parent = open_beneath(&self.base, &parent, DIRECTORY, Mode::empty())?;
        if kind.is_dir() {
            match mkdirat(&parent, name, Mode::S_IRWXU) {
                Ok(()) | Err(Errno::EEXIST) => {}
                Err(errno) => return Err(errno.into()),
            }
            let flags = OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW;
            let dir = open_beneath(&parent, name.as_ref(), flags, Mode::empty())?;
            self.open_dirs.push((path, dir.into(), attributes));
            return Ok(());
        }
        let temporary = PathBuf::from(format!(".stead-{}", stead_sys::ids::uuid()));
        let created = self.create(&parent, &temporary, entry, &attributes);
        let renamed = created.and_then(|()| Ok(renameat(&parent, &temporary, &parent, name)?));
        // It also remains if it is a hard link to the file that it replaces.
        unlinkat(&parent, &temporary, UnlinkatFlags::NoRemoveDir).unwrap_or_default();
        renamed
    }

    fn create(
        &self,
        parent: &OwnedFd,
        name: &Path,
        entry: &mut Entry<'_, impl Read>,
        attributes: &Attributes,
    ) -> io::Result<()> {
        let link = entry.link_name()?.unwrap_or_default().into_owned();
        match entry.header().entry_type() {
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL;
                let mut file = File::from(open_beneath(parent, name, flags, Mode::S_IWUSR)?);
                if io::copy(entry, &mut file)? < entry.size() {
                    return Err(ErrorKind::UnexpectedEof.into());
                }
                return attributes.apply(&file);
            }
            EntryType::Link => {
                let first = self.locate(&link)?;
                let (dir, first) = split(&first)?;
                let dir = open_beneath(&self.base, &dir, DIRECTORY, Mode::empty())?;
                return Ok(linkat(&dir, first, parent, name, AtFlags::empty())?);
            }
            EntryType::Symlink => symlinkat(&link, parent, name)?,
            EntryType::Fifo => mkfifoat(parent, name, attributes.mode)?,
            _ => return Err(io::Error::other("a device cannot be copied")),
        }
        Ok(fchownat(parent, name, attributes.uid, attributes.gid, AtFlags::AT_SYMLINK_NOFOLLOW)?)
    }
}

/// Returns the parent, which is never empty, and the last component.
fn split(path: &Path) -> io::Result<(PathBuf, &OsStr)> {
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(ErrorKind::NotFound)?;
    Ok((Path::new(".").join(parent), name))
}
