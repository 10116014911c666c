//! File descriptor counts and limits of a process.

use std::fs::File;
use std::io;
use std::path::Path;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Descriptor usage of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenFiles {
    /// Number of open descriptors.
    pub count: u64,
    /// Soft limit on open descriptors.
    pub most: u64,
}

impl OpenFiles {
    /// Returns the usage of this process. Works even when no descriptor is free.
    pub fn own() -> io::Result<Self> {
        let (most, _) = getrlimit(Resource::RLIMIT_NOFILE)?;
        let count = count(Path::new("/proc/self/fd"));
        Ok(Self { count: count.unwrap_or(most), most })
    }

    /// Returns the usage of process `pid`.
    pub fn of(pid: i32) -> io::Result<Self> {
        let limits = std::fs::read_to_string(format!("/proc/{pid}/limits"))?;
        let count = count(Path::new(&format!("/proc/{pid}/fd")))?;
        let most = most(&limits).ok_or(io::ErrorKind::InvalidData)?;
        Ok(Self { count, most })
    }

    /// Returns whether at most 1/16 of the limit is left.
    pub fn is_short(self) -> bool {
        self.count >= self.most - self.most / 16
    }
}

/// Returns whether `error` means that the process or the system is out of descriptors.
pub fn lacks_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

/// A descriptor held in reserve, to be released when the limit is reached.
#[derive(Debug, Default)]
pub struct ReserveFd(Option<File>);

impl ReserveFd {
    /// Acquires the reserve descriptor if it is not held and one is available.
    pub fn renew(&mut self) {
        self.0 = self.0.take().or_else(|| File::open("/dev/null").ok());
    }

    /// Releases the reserve descriptor, and returns whether it was held.
    pub fn spend(&mut self) -> bool {
        self.0.take().is_some()
    }
}

/// Counts the entries of an `fd` directory. Since Linux 6.2 its size is the count, so no descriptor
/// is needed.
fn count(dir: &Path) -> io::Result<u64> {
    match std::fs::metadata(dir)?.len() {
        0 => Ok(std::fs::read_dir(dir)?.count() as u64),
        count => Ok(count),
    }
}

/// Parses the soft limit from the text of `proc_pid_limits(5)`.
fn most(limits: &str) -> Option<u64> {
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().next()?.parse().ok()
}

/// Raises the soft descriptor limit to the hard limit and returns it. A few hundred tasks exhaust
/// the usual default of 1,024.
pub fn raise_limit() -> io::Result<u64> {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most, most)?;
    Ok(most)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_descriptors_are_counted() {
        let own = OpenFiles::own().unwrap();
        let pid = i32::try_from(std::process::id()).unwrap();
        assert_eq!(OpenFiles::of(pid).unwrap().most, own.most);
        assert!(own.count >= 3 && !own.is_short(), "{own:?}");
        assert!(OpenFiles { count: 960, most: 1024 }.is_short());
        assert!(!OpenFiles { count: 900, most: 1024 }.is_short());
        assert_eq!(
            most("Limit  Soft Hard\nMax open files            1024  524288  files\n"),
            Some(1024)
        );
    }
}
