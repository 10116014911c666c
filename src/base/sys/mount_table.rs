//! The mount table of this process, and mount propagation. See `proc_pid_mountinfo(5)` and
//! `mount_namespaces(7)`.
//!
//! Nothing here calls `stat` on a mount, because that blocks while its server is unreachable.

use std::ffi::OsString;
use std::os::fd::{AsFd, AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2};
use nix::mount::{MsFlags, mount};

/// A line of the mount table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountEntry {
    /// Mount ID. The kernel reuses it after an unmount.
    pub id: u64,
    /// Mount point, without symlinks.
    pub point: PathBuf,
    /// Whether mounts made under it propagate to its peers.
    pub is_shared: bool,
}

/// Reads the mount table.
pub fn read() -> io::Result<Vec<MountEntry>> {
    Ok(parse(&fs::read("/proc/self/mountinfo")?))
}

fn parse(table: &[u8]) -> Vec<MountEntry> {
    let entry = |line: &[u8]| {
        let mut fields = line.split(|byte| *byte == b' ');
        let id = std::str::from_utf8(fields.next()?).ok()?.parse().ok()?;
        let point = unescape(fields.nth(3)?);
        let mut optional = fields.take_while(|field| *field != b"-");
        Some(MountEntry { id, point, is_shared: optional.any(|tag| tag.starts_with(b"shared:")) })
    };
    table.split(|byte| *byte == b'\n').filter_map(entry).collect()
}

/// Decodes octal escapes such as `\040`.
pub(crate) fn unescape(mut bytes: &[u8]) -> PathBuf {
    let mut plain = Vec::with_capacity(bytes.len());
    while let Some((first, rest)) = bytes.split_first() {
        let octal = rest
            .get(..3)
            .filter(|_| *first == b'\\')
            .and_then(|digits| std::str::from_utf8(digits).ok())
            .and_then(|digits| u8::from_str_radix(digits, 8).ok());
        plain.push(octal.unwrap_or(*first));
        bytes = if octal.is_some() { rest.get(3..).unwrap_or_default() } else { rest };
    }
    OsString::from_vec(plain).into()
}

/// Returns the mount points at or under `root`, innermost first. `root` must have no symlinks.
pub fn points_under(root: &Path) -> io::Result<Vec<PathBuf>> {
    let points = read()?.into_iter().map(|entry| entry.point);
    let mut found: Vec<PathBuf> = points.filter(|point| point.starts_with(root)).collect();
    found.sort_by(|one, other| other.cmp(one));
    Ok(found)
}

/// Returns the path under `/proc` that refers to the open file `fd`.
pub fn fd_path(fd: &impl AsFd) -> PathBuf {
    format!("/proc/self/fd/{}", fd.as_fd().as_raw_fd()).into()
}

/// Opens `path` with `O_PATH`, and fails if any component is a symlink.
pub fn open_without_symlinks(path: &Path) -> io::Result<OwnedFd> {
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_NO_SYMLINKS);
    Ok(openat2(AT_FDCWD, path, how)?)
}

/// The path of an open file, and the mount that contains it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    /// Path without symlinks.
    pub path: PathBuf,
    /// The containing mount. `None` if its mount point is outside this process's root.
    pub mount: Option<MountEntry>,
}

impl Location {
    /// Locates the open file `fd`.
    pub fn of(fd: impl AsFd) -> io::Result<Self> {
        let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", fd.as_fd().as_raw_fd()))?;
        let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:")?.trim().parse().ok());
        let mount = read()?.into_iter().find(|entry| Some(entry.id) == id);
        Ok(Self { path: fs::read_link(fd_path(&fd))?, mount })
    }

    /// Returns whether the file is the root of its mount.
    pub fn is_mount_point(&self) -> bool {
        self.mount.as_ref().is_some_and(|entry| entry.point == self.path)
    }

    /// Returns whether mounts made under the file propagate to other mount namespaces.
    pub fn is_shared(&self) -> bool {
        self.mount.as_ref().is_some_and(|entry| entry.is_shared)
    }
}

/// Puts the open directory `dir` on a shared mount, and returns it as opened on that mount. Unless
/// it is already shared or a mount point, it is first bind-mounted on itself, so that the
/// propagation of the rest of its file system does not change.
pub fn make_shared(dir: OwnedFd) -> io::Result<OwnedFd> {
    let (location, none) = (Location::of(&dir)?, None::<&str>);
    if location.is_shared() {
        return Ok(dir);
    }
    let dir = if location.is_mount_point() {
        dir
    } else {
        let path = fd_path(&dir);
        mount(Some(&path), &path, none, MsFlags::MS_BIND | MsFlags::MS_REC, none)?;
        open_without_symlinks(&location.path)?
    };
    mount(none, &fd_path(&dir), none, MsFlags::MS_SHARED | MsFlags::MS_REC, none)?;
    Ok(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_give_the_decoded_mount_point_and_the_propagation() {
        let table = b"21 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n\
                      22 21 0:5 / /a\\040b\\134 rw master:2 - tmpfs shared:3 rw\n\
                      truncated\n";
        let expected = [(21, "/", true), (22, r"/a b\", false)];
        let entry = |(id, point, is_shared): (u64, &str, bool)| MountEntry {
            id,
            point: point.into(),
            is_shared,
        };
        assert_eq!(parse(table), expected.map(entry));
    }

    #[test]
    fn only_the_root_of_a_mount_is_a_mount_point() {
        let locate = |path| Location::of(open_without_symlinks(Path::new(path)).unwrap()).unwrap();
        assert!(locate("/proc").is_mount_point());
        assert!(!locate("/proc/version").is_mount_point());
    }
}
