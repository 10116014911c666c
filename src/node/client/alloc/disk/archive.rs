//! Packs an ephemeral disk as a tar archive, and unpacks it. Owners, modes, times, links and holes
//! are kept. Sockets, pipes, device nodes and extended attributes are not.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::fcntl::{OFlag, readlinkat};
use nix::sys::stat::Mode;
use stead_sys::fs::{open_beneath, reopen_regular_file};
use stead_sys::remove_tree;
use tar::{Archive, Builder, EntryType, Header};

use super::rename::Part;

/// Writes the `parts` of the allocation directory `root` to `out`. Symlinks are never followed.
pub(super) fn pack(root: &Path, parts: &[Part], out: impl Write) -> io::Result<()> {
    let mut pending = Vec::new();
    for part in parts {
        pending.extend(part.find(root)?.map(|_| part.path()));
    }
    let root = File::open(root)?;
    let mut builder = Builder::new(out);
    let mut linked: BTreeMap<(u64, u64), PathBuf> = BTreeMap::new();
    while let Some(path) = pending.pop() {
        let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW;
        let entry = match open_beneath(&root, &path, flags, Mode::empty()) {
            // A running task has removed it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            opened => File::from(opened?),
        };
        let meta = entry.metadata()?;
        let mut header = Header::new_gnu();
        header.set_metadata(&meta);
        header.set_size(0);
        if meta.is_dir() {
            builder.append_data(&mut header, &path, io::empty())?;
            for child in std::fs::read_dir(format!("/proc/self/fd/{}", entry.as_raw_fd()))? {
                pending.push(path.join(child?.file_name()));
            }
        } else if meta.is_symlink() {
            builder.append_link(&mut header, &path, readlinkat(&entry, "")?)?;
        } else if let Some(first) = linked.get(&(meta.dev(), meta.ino())) {
            header.set_entry_type(EntryType::Link);
            builder.append_link(&mut header, &path, first)?;
        } else if meta.is_file() {
            let mut file = File::from(reopen_regular_file(&entry, OFlag::O_RDONLY)?);
            if meta.blocks().saturating_mul(512) < meta.len() {
                builder.append_file(&path, &mut file)?;
            } else {
                // The entry must have the size in its header, even if a task resizes the file.
                header.set_size(meta.len());
                builder.append_data(
                    &mut header,
                    &path,
                    file.chain(io::repeat(0)).take(meta.len()),
                )?;
            }
            if meta.nlink() > 1 {
                linked.insert((meta.dev(), meta.ino()), path);
            }
        }
    }
    builder.into_inner()?.flush()
}

/// Replaces the directory `to` with the contents of the archive, and syncs them.
pub(super) fn unpack(from: impl Read, to: &Path) -> io::Result<()> {
    remove_tree::remove(to)?;
    std::fs::DirBuilder::new().mode(0o700).create(to)?;
    let mut archive = Archive::new(from);
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(nix::unistd::geteuid().is_root());
    archive.unpack(to)?;
    Ok(nix::unistd::syncfs(File::open(to)?)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt as _, PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn archive_keeps_modes_links_and_holes() {
        let dir = tempfile::tempdir().unwrap();
        let (data, to) = (dir.path().join("old/alloc/data"), dir.path().join("new"));
        let long = "n".repeat(200);
        std::fs::create_dir_all(data.join(&long)).unwrap();
        let sparse = File::create(data.join(&long).join("sparse")).unwrap();
        sparse.write_all_at(b"middle", 8 << 20).unwrap();
        sparse.set_permissions(std::fs::Permissions::from_mode(0o640)).unwrap();
        std::fs::hard_link(data.join(&long).join("sparse"), data.join("hard")).unwrap();
        symlink(dir.path(), data.join("outside")).unwrap();
        nix::unistd::mkfifo(&data.join("pipe"), Mode::S_IRWXU).unwrap();

        let mut packed = Vec::new();
        pack(&dir.path().join("old"), &Part::all([].iter()), &mut packed).unwrap();
        assert!(packed.len() < 1 << 20, "{} bytes", packed.len());
        unpack(packed.as_slice(), &to).unwrap();

        let copy = to.join("alloc/data");
        let meta = std::fs::metadata(copy.join(&long).join("sparse")).unwrap();
        assert_eq!((meta.mode() & 0o7777, meta.nlink()), (0o640, 2));
        assert!(std::fs::read(copy.join("hard")).unwrap().ends_with(b"\0middle"));
        assert_eq!(std::fs::read_link(copy.join("outside")).unwrap(), dir.path());
        assert!(!copy.join("pipe").exists());
    }
}
