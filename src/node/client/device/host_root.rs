//! Reads the host's files, which are under `client.device_root`.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use stead_sys::fs::{open_in_root, reopen_regular_file};

/// The size of a sysfs attribute.
const MAX_ATTRIBUTE_BYTES: usize = 4096;

/// The host's root directory. Its methods take paths as the host sees them.
#[derive(Debug, Clone)]
pub(super) struct HostRoot(PathBuf);

impl HostRoot {
    pub(super) fn new(dir: &Path) -> Self {
        Self(dir.to_owned())
    }

    /// Returns the path at which the agent finds `path`.
    pub(super) fn join(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        self.0.join(path.strip_prefix("/").unwrap_or(path))
    }

    fn open(&self, path: &Path) -> io::Result<std::os::fd::OwnedFd> {
        open_in_root(File::open(&self.0)?, path, OFlag::O_PATH, Mode::empty())
    }

    /// Resolves all symlinks. Returns `None` if the file does not exist.
    pub(super) fn resolve(&self, path: impl AsRef<Path>) -> Option<PathBuf> {
        let opened = self.open(path.as_ref()).ok()?;
        let real = fs::read_link(format!("/proc/self/fd/{}", opened.as_raw_fd())).ok()?;
        Some(Path::new("/").join(real.strip_prefix(self.0.canonicalize().ok()?).ok()?))
    }

    pub(super) fn exists(&self, path: impl AsRef<Path>) -> bool {
        self.open(path.as_ref()).is_ok()
    }

    /// Reads up to `limit` bytes of a regular file.
    pub(super) fn read(&self, path: impl AsRef<Path>, limit: usize) -> io::Result<Vec<u8>> {
        let file = File::from(reopen_regular_file(self.open(path.as_ref())?, OFlag::O_RDONLY)?);
        let mut bytes = Vec::new();
        file.take(u64::try_from(limit).unwrap_or(u64::MAX)).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// Reads a sysfs attribute as one line. A USB device chooses its own strings.
    pub(super) fn text(&self, path: impl AsRef<Path>) -> Option<String> {
        let bytes = self.read(path, MAX_ATTRIBUTE_BYTES).ok()?;
        let text = String::from_utf8_lossy(&bytes).replace(char::is_control, " ");
        Some(text.trim().to_owned()).filter(|text| !text.is_empty())
    }

    /// Reads a sysfs attribute that is a hexadecimal number.
    pub(super) fn hex(&self, path: impl AsRef<Path>) -> Option<u32> {
        u32::from_str_radix(self.text(path)?.trim_start_matches("0x"), 16).ok()
    }

    /// Returns the sorted names in a directory, or none if it cannot be read.
    pub(super) fn list(&self, dir: impl AsRef<Path>) -> Vec<String> {
        let entries = self.resolve(dir).and_then(|dir| fs::read_dir(self.join(dir)).ok());
        let entries = entries.into_iter().flatten().flatten();
        let mut names: Vec<String> =
            entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort();
        names
    }
}
