use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::symlink;
use std::path::Path;

use super::{Destination, Ownership, pack, unpack};

fn packed(root: &Path, path: &str) -> io::Result<Vec<u8>> {
    let mut archive = Vec::new();
    pack(File::open(root)?.as_fd(), path, true, &mut archive).map(|()| archive)
}

fn extract(root: &Path, path: &str, archive: &[u8]) -> io::Result<()> {
    let (root, ownership) = (File::open(root)?, Ownership::Caller);
    unpack(Destination { root: root.as_fd(), path, is_single: true, ownership }, archive)
}

#[test]
fn a_symlink_never_leads_out_of_the_root() {
    let (root, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (root, outside) = (root.path(), outside.path());
    fs::write(outside.join("file"), "host").unwrap();
    symlink(outside, root.join("link")).unwrap();
    packed(root, "/link/file").unwrap_err();
    fs::create_dir_all(root.join("tree/link")).unwrap();
    fs::write(root.join("tree/link/file"), "new").unwrap();
    extract(root, "/link/", &packed(root, "/tree/link/file").unwrap()).unwrap_err();
    extract(root, "/", &packed(root, "/tree/.").unwrap()).unwrap_err();
    assert_eq!(fs::read(outside.join("file")).unwrap(), b"host");
}

#[test]
fn a_truncated_archive_keeps_the_old_file() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    fs::write(root.join("new"), [1; 2000]).unwrap();
    fs::write(root.join("old"), "old").unwrap();
    let archive = packed(root, "new").unwrap();
    for length in (1..2512).step_by(31) {
        extract(root, "old", &archive[..length]).unwrap_err();
        assert_eq!(fs::read(root.join("old")).unwrap(), b"old");
    }
    extract(root, "old", &archive).unwrap();
    assert_eq!(fs::read(root.join("old")).unwrap(), [1; 2000]);
    assert_eq!(fs::read_dir(root).unwrap().count(), 2);
}
