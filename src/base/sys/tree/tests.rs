use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::os::unix::fs::{FileExt as _, FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use nix::sys::stat::Mode;

use super::*;

/// A source, the path of its copy, and a directory with a `file` that no operation may reach.
struct Trees {
    _dir: tempfile::TempDir,
    from: PathBuf,
    to: PathBuf,
    outside: PathBuf,
}

fn trees() -> Trees {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().canonicalize().unwrap();
    let [from, to, outside] = ["from", "to", "outside"].map(|name| root.join(name));
    fs::create_dir_all(from.join("sub")).unwrap();
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("file"), "outside").unwrap();
    Trees { _dir: dir, from, to, outside }
}

fn meta(path: impl AsRef<Path>) -> fs::Metadata {
    fs::symlink_metadata(path).unwrap()
}

fn walked(root: &Path) -> io::Result<Vec<String>> {
    let mut paths = Vec::new();
    Entry::root(root)?.walk(&mut |path, _| {
        paths.push(path.display().to_string());
        Ok(())
    })?;
    Ok(paths)
}

#[test]
fn a_copy_keeps_hard_links_holes_modes_and_times() {
    let Trees { from, to, .. } = &trees();
    let sparse = File::create(from.join("sub/sparse")).unwrap();
    sparse.write_all_at(b"middle", 1 << 20).unwrap();
    sparse.set_len(4 << 20).unwrap();
    sparse.set_permissions(fs::Permissions::from_mode(0o4750)).unwrap();
    fs::hard_link(from.join("sub/sparse"), from.join("hard")).unwrap();

    assert_eq!(copy(from, to).unwrap(), 1);

    let copied = meta(to.join("sub/sparse"));
    assert_eq!((copied.mode() & 0o7777, copied.ino()), (0o4750, meta(to.join("hard")).ino()));
    assert!(copied.blocks() * 512 < 1 << 20, "{} blocks", copied.blocks());
    assert!(contents::is_sparse(&File::open(to.join("hard")).unwrap(), 4 << 20).unwrap());
    assert_eq!(fs::read(to.join("hard")).unwrap(), fs::read(from.join("hard")).unwrap());
    for path in ["", "sub", "hard"] {
        let describe = |meta: fs::Metadata| (meta.mode(), meta.modified().unwrap());
        assert_eq!(describe(meta(to.join(path))), describe(meta(from.join(path))), "{path}");
    }
}

#[test]
fn a_copy_keeps_fifos_and_symlinks_and_omits_sockets() {
    let Trees { from, to, outside, .. } = &trees();
    nix::unistd::mkfifo(&from.join("fifo"), Mode::S_IRWXU).unwrap();
    let _socket = crate::fs::listen_in(File::open(from).unwrap(), "socket").unwrap();
    symlink(outside, from.join("link")).unwrap();

    assert_eq!(copy(from, to).unwrap(), 0);

    assert!(meta(to.join("fifo")).file_type().is_fifo() && !to.join("socket").exists());
    assert_eq!(&fs::read_link(to.join("link")).unwrap(), outside);
    assert_eq!(walked(from).unwrap(), ["", "fifo", "link", "sub"]);
}

#[test]
fn an_update_makes_the_data_equal() {
    let Trees { from, to, .. } = &trees();
    let data: Vec<u8> = (0..=250).cycle().take(300_000).collect();
    fs::write(from.join("file"), &data).unwrap();
    for old in [&data[..1000], &[7; 1000].repeat(400)] {
        fs::write(to, old).unwrap();
        let target = File::options().read(true).write(true).open(to).unwrap();
        let source = File::open(from.join("file")).unwrap();
        contents::update(&source, &target, 300_000, &mut |_| Ok(())).unwrap();
        assert_eq!(fs::read(to).unwrap(), data);
    }
}

#[test]
fn only_best_effort_keeps_other_extended_attributes_and_ignores_failures() {
    let Trees { from, to, .. } = &trees();
    fs::create_dir(to).unwrap();
    xattr::set(from, "user.wanted", b"\0\xff").unwrap();
    let (source, target) = (Entry::root(from).unwrap(), Entry::root(to).unwrap());
    for policy in [XattrPolicy::Local, XattrPolicy::Portable, XattrPolicy::BestEffort] {
        let is_lenient = policy == XattrPolicy::BestEffort;
        xattr::set(to, "user.wanted", b"old").unwrap();
        xattr::set(to, "user.other", b"old").unwrap();
        let mut attributes = Attributes::of(&source, policy).unwrap();
        attributes.apply(&target, policy).unwrap();
        assert_eq!(xattr::get(to, "user.wanted").unwrap().unwrap(), b"\0\xff");
        assert_eq!(xattr::get(to, "user.other").unwrap().is_some(), is_lenient);

        attributes.extended = vec![(b"unsupported.name".to_vec(), Vec::new())];
        assert_eq!(attributes.apply(&target, policy).is_ok(), policy != XattrPolicy::Portable);
        // The kernel limits a value to 64 KiB.
        attributes.extended = vec![(b"user.large".to_vec(), vec![0; 1 << 17])];
        assert_eq!(attributes.apply(&target, policy).is_ok(), is_lenient);
    }
}

#[test]
fn no_operation_follows_a_symlink_out_of_the_tree() {
    let Trees { from, outside, .. } = &trees();
    symlink(outside, from.join("dir")).unwrap();
    symlink(outside.join("file"), from.join("link")).unwrap();
    let describe = || {
        let file = meta(outside.join("file"));
        (file.mode(), file.mtime(), file.nlink(), walked(outside).unwrap())
    };
    let (before, root) = (describe(), Entry::root(from).unwrap());

    Entry::root(&from.join("dir")).unwrap_err();
    for path in [Path::new("dir/file"), Path::new("../outside/file"), &outside.join("file")] {
        root.open(path).unwrap_err();
        root.open_parent(path).unwrap_err();
    }
    let link = root.open(Path::new("link")).unwrap();
    let own = Attributes::of(&link, XattrPolicy::Local).unwrap();
    Attributes { mode: 0, modified: (1, 0), ..own }.apply(&link, XattrPolicy::Local).unwrap();
    assert_eq!(meta(from.join("link")).mtime(), 1);
    root.link(OsStr::new("second"), &link).unwrap();
    assert!(meta(from.join("second")).is_symlink());
    root.remove(OsStr::new("dir")).unwrap();

    assert_eq!(describe(), before);
}

#[test]
fn a_lookup_does_not_enter_another_mount() {
    let root = Entry::root(Path::new("/")).unwrap();
    assert!(matches!(root.find("proc").unwrap(), Found::MountPoint));
    assert!(root.open(Path::new("proc")).unwrap_err().to_string().contains("a mount point"));
}

#[test]
fn a_walk_omits_an_empty_lost_and_found() {
    let Trees { from, .. } = &trees();
    fs::create_dir(from.join("lost+found")).unwrap();
    assert_eq!(walked(from).unwrap(), ["", "sub"]);
    fs::write(from.join("lost+found/1"), "").unwrap();
    assert_eq!(walked(from).unwrap(), ["", "lost+found", "lost+found/1", "sub"]);
}

#[test]
fn the_depth_is_limited_for_a_walk_but_not_for_a_copy() {
    let Trees { from, to, .. } = &trees();
    let deep = "d/".repeat(MAX_DEPTH);
    fs::create_dir_all(from.join(&deep)).unwrap();
    assert_eq!(walked(from).unwrap_err().to_string(), "directories are nested 256 deep");
    copy(from, to).unwrap();
    assert!(to.join(deep).is_dir());
}

#[test]
fn a_trusted_copy_follows_symlinks_and_reports_omissions() {
    let Trees { from, to, outside, .. } = &trees();
    symlink(outside.join("file"), from.join("link")).unwrap();
    symlink("missing", from.join("dangling")).unwrap();
    File::create(from.join("large")).unwrap().set_len(trusted::MAX_FILE_BYTES + 1).unwrap();
    let mut omitted = Vec::new();

    trusted::copy(from, to, 1, &mut omitted).unwrap();

    omitted.sort();
    assert_eq!(omitted, [from.join("large"), from.join("sub")]);
    assert_eq!(walked(to).unwrap(), ["", "link"]);
    assert!(meta(to.join("link")).is_file());
    assert_eq!(fs::read(to.join("link")).unwrap(), b"outside");
}
