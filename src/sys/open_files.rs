//! ◇ How many files a process has open, and how many it may have. Sockets and pipes are files, too.

use std::fs::File;
use std::io;
use std::path::Path;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// The open files of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenFiles {
    /// How many there are.
    pub count: u64,
    /// How many there may be.
    pub most: u64,
}

impl OpenFiles {
    /// Those of this process. Works also when it can open no more.
    pub fn own() -> io::Result<Self> {
        let (most, _) = getrlimit(Resource::RLIMIT_NOFILE)?;
        let count = count(Path::new("/proc/self/fd"));
        Ok(Self { count: count.unwrap_or(most), most })
    }

    /// Those of another.
    pub fn of(pid: i32) -> io::Result<Self> {
        let limits = std::fs::read_to_string(format!("/proc/{pid}/limits"))?;
        let count = count(Path::new(&format!("/proc/{pid}/fd")))?;
        let most = most(&limits).ok_or(io::ErrorKind::InvalidData)?;
        Ok(Self { count, most })
    }

    /// Whether hardly any are left.
    pub fn is_short(self) -> bool {
        self.count >= self.most - self.most / 16
    }
}

/// Whether this process, or the machine, may open no more files for now.
pub fn lacks_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

/// A descriptor that is held only to be given up when there is no other.
#[derive(Debug, Default)]
pub struct Spare(Option<File>);

impl Spare {
    /// Gets hold of one, unless it has one or none is to be had.
    pub fn renew(&mut self) {
        self.0 = self.0.take().or_else(|| File::open("/dev/null").ok());
    }

    /// Gives it up. Returns whether there was one.
    pub fn spend(&mut self) -> bool {
        self.0.take().is_some()
    }
}

/// Since Linux 6.2 the directory's size is their number, and nothing has to be opened to learn it.
fn count(dir: &Path) -> io::Result<u64> {
    match std::fs::metadata(dir)?.len() {
        0 => Ok(std::fs::read_dir(dir)?.count() as u64),
        count => Ok(count),
    }
}

/// ◆ The soft limit in `proc_pid_limits(5)`.
fn most(limits: &str) -> Option<u64> {
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().next()?.parse().ok()
}

/// Lets this process open as many files as it may, and says how many. A shell gives 1,024, which a few hundred tasks need.
pub fn raise_limit() -> io::Result<u64> {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most, most)?;
    Ok(most)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_process_has_open_is_counted() {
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
