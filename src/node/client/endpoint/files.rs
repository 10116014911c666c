//! Lists and opens the files of an allocation for the API.
//!
//! Tasks can write to these directories. The kernel therefore resolves every path beneath the
//! allocation directory (openat2(2)), and the check for secrets uses the opened descriptor instead
//! of the path.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Component, Path, PathBuf};

use nix::fcntl::OFlag;
use nix::sys::stat::{FileStat, Mode, SFlag, fstat};
use stead_driver::logs::times;
use stead_model::Timestamp;
use stead_sys::fs::{open_beneath, reopen_regular_file};
use stead_sys::sort::Order as _;

use super::file_info::{content_type, go_mode};
use crate::alloc::dir::AllocDir;
use crate::error::ClientError;

/// Metadata of a file or directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileInfo {
    /// Base name.
    pub name: String,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// Size in bytes.
    pub size: i64,
    /// Mode in Go's format.
    pub mode: String,
    /// Modification time.
    pub mod_time: Timestamp,
    /// MIME type. Set only by `stat`.
    pub content_type: Option<String>,
}

/// A file of an allocation, opened for reading.
#[derive(Debug)]
pub struct OpenedFile {
    /// Read-only descriptor.
    pub file: File,
    /// Metadata of the file.
    pub info: FileInfo,
}

/// Lists the directory `path`, sorted by name.
pub(super) fn list(dir: &AllocDir, path: &str) -> Result<Vec<FileInfo>, ClientError> {
    let opened = open(dir, path, "open", OFlag::O_DIRECTORY)?;
    let failed = |source: io::Error| file_error(dir, path, "open", &source);
    let mut listing = nix::dir::Dir::from_fd(opened.into()).map_err(|e| failed(e.into()))?;
    let mut found = Vec::new();
    let names: Vec<_> =
        listing.iter().flatten().map(|entry| entry.file_name().to_owned()).collect();
    for name in names {
        if matches!(name.to_bytes(), b"." | b"..") || name.to_bytes() == times::DIR_NAME.as_bytes()
        {
            continue;
        }
        let flag = nix::fcntl::AtFlags::AT_SYMLINK_NOFOLLOW;
        // Skip entries that were removed since the listing.
        if let Ok(stat) = nix::sys::stat::fstatat(&listing, name.as_c_str(), flag) {
            found.push(info(&name.to_string_lossy(), &stat));
        }
    }
    found.order_by(|a, b| a.name.cmp(&b.name));
    Ok(found)
}

/// Returns the metadata and content type of `path`.
pub(super) fn stat(dir: &AllocDir, path: &str) -> Result<FileInfo, ClientError> {
    let handle = open(dir, path, "stat", OFlag::O_PATH)?;
    let failed = |source: io::Error| file_error(dir, path, "stat", &source);
    let stat = fstat(&handle).map_err(|errno| failed(errno.into()))?;
    let name = Path::new(path).file_name().map(|n| n.to_string_lossy().into_owned());
    let mut info = info(&name.unwrap_or_else(|| "/".to_owned()), &stat);
    let start = if is_regular(&stat) && !is_secret(dir, &handle).unwrap_or(true) {
        let mut start = [0; 512];
        let file = reopen_regular_file(&handle, OFlag::O_RDONLY).map(File::from);
        let read = file.and_then(|file| file.read_at(&mut start, 0)).map_err(failed)?;
        start.get(..read).unwrap_or_default().to_vec()
    } else {
        Vec::new()
    };
    info.content_type = Some(content_type(&info, &start));
    Ok(info)
}

/// Opens a regular file that is not a secret.
pub(super) fn open_file(dir: &AllocDir, path: &str) -> Result<OpenedFile, ClientError> {
    let found = open(dir, path, "stat", OFlag::O_PATH)?;
    let failed = |source: io::Error| file_error(dir, path, "stat", &source);
    let stat = fstat(&found).map_err(|errno| failed(errno.into()))?;
    let name = Path::new(path).file_name().map(|n| n.to_string_lossy().into_owned());
    let info = info(&name.unwrap_or_default(), &stat);
    if info.is_dir {
        return Err(ClientError::IsDirectory(path.to_owned()));
    }
    if !is_regular(&stat) {
        return Err(ClientError::NotAFile(path.to_owned()));
    }
    if is_secret(dir, &found).map_err(failed)? {
        return Err(ClientError::Secret(path.to_owned()));
    }
    let file = reopen_regular_file(&found, OFlag::O_RDONLY).map_err(failed)?.into();
    Ok(OpenedFile { file, info })
}

fn open(dir: &AllocDir, path: &str, operation: &str, flags: OFlag) -> Result<File, ClientError> {
    let failed = |source: &io::Error| file_error(dir, path, operation, source);
    let root = File::open(dir.root()).map_err(|source| failed(&source))?;
    let below = relative(path).ok_or(ClientError::Escapes)?;
    let below = if below.as_os_str().is_empty() { PathBuf::from(".") } else { below };
    open_beneath(&root, &below, flags | OFlag::O_RDONLY, Mode::empty()).map(File::from).map_err(
        |source| match source.raw_os_error() {
            Some(libc::EXDEV) => ClientError::Escapes,
            Some(_) | None => failed(&source),
        },
    )
}

/// Normalizes an API path to one relative to the allocation directory. Returns `None` if it
/// escapes.
fn relative(path: &str) -> Option<PathBuf> {
    let mut depth = 0usize;
    let mut below = PathBuf::new();
    for part in Path::new(path).components() {
        match part {
            Component::Normal(name) => {
                depth += 1;
                below.push(name);
            }
            Component::ParentDir => {
                depth = depth.checked_sub(1)?;
                below.pop();
            }
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    Some(below)
}

/// Returns whether the opened file is in a task's `secrets` or `private` directory, however it was
/// reached.
fn is_secret(dir: &AllocDir, file: &File) -> io::Result<bool> {
    let real = std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
    let root = std::fs::canonicalize(dir.root())?;
    let Ok(below) = real.strip_prefix(&root) else { return Ok(true) };
    let second = below.components().nth(1);
    Ok(matches!(second, Some(Component::Normal(name)) if name == "secrets" || name == "private"))
}

fn is_regular(stat: &FileStat) -> bool {
    SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT == SFlag::S_IFREG
}

fn info(name: &str, stat: &FileStat) -> FileInfo {
    let kind = SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT;
    FileInfo {
        name: name.to_owned(),
        is_dir: kind == SFlag::S_IFDIR,
        size: stat.st_size,
        mode: go_mode(stat.st_mode),
        mod_time: Timestamp(
            stat.st_mtime.saturating_mul(1_000_000_000).saturating_add(stat.st_mtime_nsec),
        ),
        content_type: None,
    }
}

/// Formats an error as Go does: `open /the/path: no such file or directory`.
fn file_error(dir: &AllocDir, path: &str, operation: &str, source: &io::Error) -> ClientError {
    let full = dir.root().join(relative(path).unwrap_or_default());
    let reason = source.raw_os_error().map_or_else(
        || source.to_string(),
        |code| nix::errno::Errno::from_raw(code).desc().to_lowercase(),
    );
    ClientError::File {
        text: format!("{operation} {}: {reason}", full.display()),
        missing: source.kind() == io::ErrorKind::NotFound,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use stead_model::{Task, TaskGroup};

    use super::*;

    struct Fixture {
        dir: AllocDir,
        _base: tempfile::TempDir,
    }

    impl Drop for Fixture {
        fn drop(&mut self) {
            self.dir.remove().unwrap();
        }
    }

    fn fixture() -> Fixture {
        let base = tempfile::tempdir().unwrap();
        let dir = AllocDir::new(base.path(), &"a1".into());
        let task = Task { name: "main".to_owned(), ..Task::default() };
        dir.build(&TaskGroup { tasks: vec![task], ..TaskGroup::default() }).unwrap();
        std::fs::write(dir.root().join("main/local/note.txt"), "hello file\n").unwrap();
        std::fs::write(dir.root().join("main/secrets/token"), "s3cret").unwrap();
        std::fs::write(base.path().join("outside"), "no").unwrap();
        Fixture { dir, _base: base }
    }

    #[test]
    fn listing_and_stat_match_nomads_format() {
        let fixture = fixture();
        let names: Vec<_> =
            list(&fixture.dir, "/").unwrap().into_iter().map(|f| (f.name, f.mode)).collect();
        let modes = [("alloc", "drwxrwxrwx"), ("main", "drwxrwxrwx")];
        assert_eq!(names, modes.map(|(n, m)| (n.to_owned(), m.to_owned())));
        let note = stat(&fixture.dir, "main/local/note.txt").unwrap();
        assert_eq!((note.size, note.mode.as_str()), (11, "-rw-r--r--"));
        assert_eq!(note.content_type.as_deref(), Some("text/plain; charset=utf-8"));
        assert_eq!(stat(&fixture.dir, "main/tmp").unwrap().mode, "dtrwxrwxrwx");
        let missing = list(&fixture.dir, "nope").unwrap_err().to_string();
        let path = fixture.dir.root().join("nope");
        assert_eq!(missing, format!("open {}: no such file or directory", path.display()));
    }

    #[test]
    fn paths_cannot_escape_the_allocation() {
        let fixture = fixture();
        for path in ["../outside", "../../..", "main/../../outside", "alloc/../../outside"] {
            assert!(matches!(open_file(&fixture.dir, path), Err(ClientError::Escapes)), "{path}");
        }
        symlink("/etc/hostname", fixture.dir.root().join("alloc/link")).unwrap();
        symlink("../../outside", fixture.dir.root().join("alloc/up")).unwrap();
        symlink("../..", fixture.dir.root().join("alloc/dir")).unwrap();
        for path in ["alloc/link", "alloc/up", "alloc/dir/outside"] {
            assert!(open_file(&fixture.dir, path).is_err(), "{path}");
        }
    }

    #[test]
    fn secrets_are_not_read_by_any_path() {
        let fixture = fixture();
        symlink("../secrets/token", fixture.dir.root().join("main/local/link")).unwrap();
        for path in ["main/secrets/token", "main/local/link", "main/local/../secrets/token"] {
            assert!(matches!(open_file(&fixture.dir, path), Err(ClientError::Secret(_))), "{path}");
        }
    }

    #[test]
    fn opening_a_fifo_does_not_block() {
        let fixture = fixture();
        let pipe = fixture.dir.root().join("alloc/pipe");
        nix::unistd::mkfifo(&pipe, Mode::from_bits_truncate(0o666)).unwrap();
        assert!(matches!(open_file(&fixture.dir, "alloc/pipe"), Err(ClientError::NotAFile(_))));
        assert!(stat(&fixture.dir, "alloc/pipe").unwrap().mode.starts_with('p'));
    }
}
