//! Very deep directory trees, for tests of recursive removal.

use std::path::Path;

use nix::fcntl::{OFlag, open, openat};
use nix::sys::stat::{Mode, mkdirat};

/// Returns a temporary directory on tmpfs. Deleting the tree of [`create`] takes a minute on disk.
pub fn tmpfs_dir() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").expect("/dev/shm is writable")
}

/// Creates 20,000 nested directories in `path`, enough to overflow the stack of a recursive walk.
pub fn create(path: &Path) {
    let flags = OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
    let mut dir = open(path, flags, Mode::empty()).expect("the directory exists");
    for depth in 0..20_000 {
        let name = if depth % 2 == 0 { "d" } else { ".moved-1" };
        mkdirat(&dir, name, Mode::from_bits_truncate(0o700)).expect("the directory is writable");
        if depth % 100 == 0 {
            let file = openat(&dir, "file", OFlag::O_CREAT | OFlag::O_WRONLY, Mode::empty());
            drop(file.expect("the directory is writable"));
        }
        dir = openat(&dir, name, flags, Mode::empty()).expect("the directory was just created");
    }
}
