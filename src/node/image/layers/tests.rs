//! Tests that unpack layers into real directories. They require root.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use proptest::prelude::*;
use stead_sys::error::chain;
use tar::{EntryType, Header};
use xattr::FileExt as _;

use super::*;

/// A tar builder that can also write entries which `tar::Builder` rejects.
#[derive(Default)]
struct Archive(Vec<u8>);

impl Archive {
    fn add(mut self, kind: EntryType, path: &str, link: &str, data: &[u8]) -> Self {
        self.push(kind, path.as_bytes(), link.as_bytes(), data);
        self
    }

    fn push(&mut self, kind: EntryType, path: &[u8], link: &[u8], data: &[u8]) {
        if path.len() > 100 {
            self.push(EntryType::GNULongName, b"././@LongLink", b"", path);
        }
        let mut header = Header::new_gnu();
        let name = &path[..path.len().min(100)];
        header.as_old_mut().name[..name.len()].copy_from_slice(name);
        header.as_old_mut().linkname[..link.len()].copy_from_slice(link);
        header.set_entry_type(kind);
        header.set_size(data.len() as u64);
        header.set_mode(if kind == EntryType::Directory { 0o755 } else { 0o644 });
        header.set_mtime(1_000_000);
        header.set_device_major(0).unwrap();
        header.set_device_minor(0).unwrap();
        header.set_uid(0);
        header.set_gid(0);
        header.set_cksum();
        self.0.extend_from_slice(header.as_bytes());
        self.0.extend_from_slice(data);
        self.0.resize(self.0.len().next_multiple_of(512), 0);
    }

    fn pax(mut self, records: &[(&str, &[u8])]) -> Self {
        let mut body = Vec::new();
        for (key, value) in records {
            let rest = key.len() + value.len() + 3;
            let length = (rest + 1..rest + 8)
                .find(|length| rest + length.to_string().len() == *length)
                .unwrap();
            body.extend_from_slice(format!("{length} {key}=").as_bytes());
            body.extend_from_slice(value);
            body.push(b'\n');
        }
        self.push(EntryType::XHeader, b"pax", b"", &body);
        self
    }

    fn file(self, path: &str, data: &str) -> Self {
        self.add(EntryType::Regular, path, "", data.as_bytes())
    }

    fn dir(self, path: &str) -> Self {
        self.add(EntryType::Directory, path, "", b"")
    }

    fn symlink(self, path: &str, to: &str) -> Self {
        self.add(EntryType::Symlink, path, to, b"")
    }

    fn hard_link(self, path: &str, to: &str) -> Self {
        self.add(EntryType::Link, path, to, b"")
    }

    fn end(mut self) -> Vec<u8> {
        self.0.extend_from_slice(&[0; 1024]);
        self.0
    }
}

/// A temporary directory with the layer's root, and files next to it that must not change.
struct Fixture {
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        for name in ["root", "discard", "outside"] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        fs::write(dir.path().join("outside/victim"), "untouched").unwrap();
        Self { dir }
    }

    fn root(&self) -> PathBuf {
        self.dir.path().join("root")
    }

    fn outside(&self) -> PathBuf {
        self.dir.path().join("outside")
    }

    fn unpack(
        &self,
        blob: &[u8],
        expected: &Expected,
        limit: UnpackLimit,
    ) -> Result<Unpacked, LayerError> {
        let open = |name: &str| File::open(self.dir.path().join(name)).unwrap();
        unpack(blob, expected, open("root"), open("discard"), limit)
    }

    fn layer(&self, archive: Archive) -> Result<Unpacked, LayerError> {
        let blob = archive.end();
        self.unpack(&blob, &expected(&blob), UnpackLimit::default())
    }

    fn rejection(&self, archive: Archive) -> String {
        let error = self.layer(archive).unwrap_err();
        self.assert_outside_is_untouched();
        chain(&error)
    }

    fn assert_outside_is_untouched(&self) {
        let names: Vec<_> =
            fs::read_dir(self.outside()).unwrap().map(|e| e.unwrap().file_name()).collect();
        assert_eq!(names, ["victim"]);
        let victim = self.outside().join("victim");
        assert_eq!(fs::read_to_string(&victim).unwrap(), "untouched");
        let metadata = fs::symlink_metadata(victim).unwrap();
        assert_eq!((metadata.nlink(), metadata.uid(), metadata.mode() & 0o7777), (1, 0, 0o644));
        assert_eq!(fs::read_dir(self.dir.path()).unwrap().count(), 3);
    }

    fn stat(&self, path: &str) -> fs::Metadata {
        fs::symlink_metadata(self.root().join(path)).unwrap()
    }

    fn is_whiteout(&self, path: &str) -> bool {
        let metadata = self.stat(path);
        metadata.file_type().is_char_device() && metadata.rdev() == 0
    }

    fn is_opaque(&self, path: &str) -> bool {
        xattr::get(self.root().join(path), "trusted.overlay.opaque").unwrap().as_deref()
            == Some(b"y")
    }
}

fn expected(blob: &[u8]) -> Expected {
    Expected { blob: None, diff_id: Digest::of(blob) }
}

#[test]
fn owners_modes_times_links_and_devices_are_kept() {
    if !stead_testkit::require_root() {
        return;
    }
    let fixture = Fixture::new();
    let mut archive = Archive::default().dir("./").dir("bin/");
    for (kind, path, mode) in [
        (EntryType::Regular, "bin/su", 0o4755),
        (EntryType::Fifo, "pipe", 0o622),
        (EntryType::Char, "null", 0o666),
    ] {
        let mut header = Header::new_gnu();
        header.set_path(path).unwrap();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_uid(1000);
        header.set_gid(50);
        header.set_mtime(1_234_567);
        header.set_size(0);
        header.set_device_major(1).unwrap();
        header.set_device_minor(3).unwrap();
        header.set_cksum();
        archive.0.extend_from_slice(header.as_bytes());
    }
    fixture.layer(archive.hard_link("bin/sudo", "/bin/su").symlink("bin/sh", "/etc/../x")).unwrap();
    let su = fixture.stat("bin/su");
    assert_eq!(
        (su.mode() & 0o7777, su.uid(), su.gid(), su.mtime(), su.nlink()),
        (0o4755, 1000, 50, 1_234_567, 2)
    );
    assert_eq!(su.ino(), fixture.stat("bin/sudo").ino());
    assert!(fixture.stat("pipe").file_type().is_fifo());
    let null = fixture.stat("null");
    assert_eq!((null.rdev(), null.permissions().mode() & 0o7777), (libc::makedev(1, 3), 0o666));
    assert_eq!(fs::read_link(fixture.root().join("bin/sh")).unwrap(), Path::new("/etc/../x"));
    // Creating `sh` modified the directory, but it must still have the archive's mtime.
    assert_eq!(fixture.stat("bin").mtime(), 1_000_000);
    assert_eq!(fixture.stat(".").mtime(), 1_000_000);
}

#[test]
fn only_allowed_xattrs_are_set() {
    if !stead_testkit::require_root() {
        return;
    }
    let fixture = Fixture::new();
    // `CAP_DAC_OVERRIDE` and `CAP_FOWNER`. The value is binary and contains a newline.
    let capability: &[u8] = &[1, 0, 0, 2, 0x0a, 0, 0, 0, 0x0a, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let archive = Archive::default()
        .pax(&[
            ("SCHILY.xattr.security.capability", capability),
            ("SCHILY.xattr.user.note", b"kept"),
            ("SCHILY.xattr.user.empty", b""),
            ("SCHILY.xattr.user.overlay.origin", b""),
            ("SCHILY.xattr.trusted.overlay.opaque", b"y"),
            ("SCHILY.xattr.trusted.overlay.redirect", b"/etc"),
            ("SCHILY.xattr.security.selinux", b"x"),
            ("LIBARCHIVE.xattr.user.other", b"ignored"),
        ])
        .file("ping", "#!")
        .pax(&[
            ("SCHILY.xattr.trusted.overlay.opaque", b"y"),
            ("SCHILY.xattr.security.capability", b""),
        ])
        .dir("etc");
    fixture.layer(archive).unwrap();
    let file = File::open(fixture.root().join("ping")).unwrap();
    let mut names: Vec<_> = file.list_xattr().unwrap().collect();
    names.sort();
    assert_eq!(names, ["security.capability", "user.empty", "user.note"]);
    assert_eq!(file.get_xattr("security.capability").unwrap().as_deref(), Some(capability));
    assert!(!fixture.is_opaque("etc"));
}

#[test]
fn whiteouts_become_overlayfs_markers_however_they_are_written() {
    if !stead_testkit::require_root() {
        return;
    }
    let fixture = Fixture::new();
    let archive = Archive::default()
        .dir("a")
        .file("a/.wh.gone", "")
        .file("seed", "")
        .hard_link("a/.wh.linked", "seed")
        .file("b/.wh..wh..opq", "")
        .hard_link("c/.wh..wh..opq", "nowhere")
        .file("kept", "x")
        .file(".wh.kept", "")
        .dir("dir")
        .file("dir/inside", "x")
        .file(".wh.dir", "")
        .file(".wh.again", "")
        .dir("again")
        .file(".wh.renewed", "")
        .file("renewed", "x")
        .file(".wh..wh.plnk/1.2", "");
    fixture.layer(archive).unwrap();
    assert!(fixture.is_whiteout("a/gone"));
    assert!(fixture.is_whiteout("a/linked"));
    assert!(fixture.is_opaque("b"));
    assert!(fixture.is_opaque("c"));
    assert!(fixture.stat("kept").is_file());
    assert!(fixture.stat("dir/inside").is_file() && fixture.is_opaque("dir"));
    assert!(fixture.is_opaque("again"));
    assert!(fixture.stat("renewed").is_file());
    assert!(!fixture.root().join(".wh..wh.plnk").exists());
    assert_eq!(fixture.stat("b").mode() & 0o7777, 0o755);
}

#[test]
fn nothing_is_written_outside_by_dots_paths_or_links() {
    if !stead_testkit::require_root() {
        return;
    }
    let outside = |fixture: &Fixture| fixture.outside().to_str().unwrap().to_owned();
    let fixture = Fixture::new();
    assert!(
        fixture
            .rejection(Archive::default().file("../outside/new", "x"))
            .contains("entry `../outside/new`: refused: path escapes the image")
    );
    assert!(
        fixture.rejection(Archive::default().file("a/../../outside/new", "x")).contains("`..`")
    );
    assert!(fixture.rejection(Archive::default().file("a/.wh...", "x")).contains("whiteout"));
    let rejection = fixture.rejection(Archive::default().hard_link("link", "../outside/victim"));
    assert!(rejection.contains("invalid hard link target `../outside/victim`"), "{rejection}");
    let rejection = fixture
        .rejection(Archive::default().hard_link("link", &format!("{}/victim", outside(&fixture))));
    assert!(rejection.contains("does not come before it in the same layer"), "{rejection}");
    // Absolute and relative symlinks to the outside resolve inside the layer, as if its root were
    // `/`.
    let fixture = Fixture::new();
    let to = outside(&fixture);
    fixture
        .layer(Archive::default().dir(&to[1..]).symlink("out", &to).file("out/victim", "evil"))
        .unwrap();
    fixture.assert_outside_is_untouched();
    assert_eq!(fs::read_to_string(fixture.root().join(&to[1..]).join("victim")).unwrap(), "evil");
    let fixture = Fixture::new();
    fixture
        .layer(
            Archive::default()
                .symlink("up", "../../../../../../../..")
                .file("up/new", "x")
                .symlink("up2", "../outside")
                .file(&format!("up{}/other", outside(&fixture)), "x"),
        )
        .unwrap();
    fixture.assert_outside_is_untouched();
    assert!(fixture.root().join("new").exists());
    // The target of a dangling symlink is not created.
    let rejection = fixture
        .rejection(Archive::default().symlink("hole", "/nowhere/at/all").file("hole/x", "x"));
    assert!(
        rejection.contains("entry `hole/x`: failed to open the parent directory"),
        "{rejection}"
    );
}

#[test]
fn a_link_is_replaced_and_not_written_through() {
    if !stead_testkit::require_root() {
        return;
    }
    let fixture = Fixture::new();
    let victim = fixture.outside().join("victim");
    let to = victim.to_str().unwrap();
    let archive = Archive::default()
        .symlink("a", to)
        .file("a", "mine")
        .symlink("d", fixture.outside().to_str().unwrap())
        .dir("d")
        .file("d/victim", "mine")
        .symlink("h", to)
        .hard_link("h2", "h")
        .file("h2", "mine")
        .symlink("f", to)
        .add(EntryType::Fifo, "f", "", b"");
    fixture.layer(archive).unwrap();
    fixture.assert_outside_is_untouched();
    assert!(
        fixture.stat("a").is_file() && fixture.stat("d").is_dir() && fixture.stat("h2").is_file()
    );
    assert!(fixture.stat("h").is_symlink() && fixture.stat("f").file_type().is_fifo());
}

#[test]
fn the_last_entry_of_a_name_wins() {
    if !stead_testkit::require_root() {
        return;
    }
    let fixture = Fixture::new();
    let archive = Archive::default()
        .file("x", "one")
        .file("x", "two")
        .dir("tree")
        .file("tree/deep/file", "x")
        .file("tree", "now a file")
        .file("self", "x")
        .hard_link("self", "self")
        .file("old", "x")
        .dir("old")
        .dir("old");
    fixture.layer(archive).unwrap();
    assert_eq!(fs::read_to_string(fixture.root().join("x")).unwrap(), "two");
    assert_eq!(fs::read_to_string(fixture.root().join("tree")).unwrap(), "now a file");
    assert_eq!(fs::read_to_string(fixture.root().join("self")).unwrap(), "x");
    assert!(fixture.stat("old").is_dir());
}

#[test]
fn digests_and_size_are_verified() {
    if !stead_testkit::require_root() {
        return;
    }
    let plain = Archive::default().file("a", "x").end();
    let gzip = {
        use std::io::Write as _;
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&plain).unwrap();
        encoder.finish().unwrap()
    };
    let zstd = zstd::encode_all(plain.as_slice(), 1).unwrap();
    let diff_id = Digest::of(&plain);
    for blob in [&plain, &gzip, &zstd] {
        let right = Expected { blob: Some((Digest::of(blob), blob.len() as u64)), diff_id };
        let unpacked = Fixture::new().unpack(blob, &right, UnpackLimit::default()).unwrap();
        assert_eq!((unpacked.size, unpacked.entries), (plain.len() as u64, 1));
        let wrong = Expected { blob: Some((Digest::of(b"other"), blob.len() as u64)), diff_id };
        let error = Fixture::new().unpack(blob, &wrong, UnpackLimit::default()).unwrap_err();
        assert!(matches!(error, LayerError::Digest { .. }), "{error}");
        let short = Expected { blob: Some((Digest::of(blob), blob.len() as u64 - 1)), diff_id };
        let error = Fixture::new().unpack(blob, &short, UnpackLimit::default()).unwrap_err();
        assert!(matches!(error, LayerError::Length { .. }), "{error}");
        let other = Expected { blob: None, diff_id: Digest::of(b"other") };
        let error = Fixture::new().unpack(blob, &other, UnpackLimit::default()).unwrap_err();
        assert!(matches!(error, LayerError::DiffId { .. }), "{error}");
        // Corruption inside the blob is reported as a digest mismatch.
        let mut damaged = blob.clone();
        damaged.truncate(blob.len() / 2);
        damaged.extend_from_slice(&[0xff; 3]);
        let right = Expected { blob: Some((Digest::of(blob), blob.len() as u64)), diff_id };
        let error = Fixture::new().unpack(&damaged, &right, UnpackLimit::default()).unwrap_err();
        assert!(matches!(error, LayerError::Digest { .. }), "{}", chain(&error));
    }
    let empty = Expected { blob: None, diff_id: Digest::of(b"") };
    assert_eq!(Fixture::new().unpack(b"", &empty, UnpackLimit::default()).unwrap().entries, 0);
}

#[test]
fn layer_limits_are_enforced() {
    if !stead_testkit::require_root() {
        return;
    }
    let blob = Archive::default().file("a", "x").file("b", "y").end();
    let limit = UnpackLimit { entries: 1, ..UnpackLimit::default() };
    assert!(matches!(
        Fixture::new().unpack(&blob, &expected(&blob), limit),
        Err(LayerError::Entries(1))
    ));
    let limit = UnpackLimit { bytes: 1500, ..UnpackLimit::default() };
    assert!(matches!(
        Fixture::new().unpack(&blob, &expected(&blob), limit),
        Err(LayerError::Bytes(1500))
    ));
    // A decompression bomb: 2 GiB of zeros after the archive, compressed to a few kilobytes.
    let mut bomb = zstd::encode_all(blob.as_slice(), 1).unwrap();
    bomb.extend(zstd::encode_all(io::repeat(0).take(2 << 30), 1).unwrap());
    let error = Fixture::new().unpack(&bomb, &expected(&blob), UnpackLimit::default()).unwrap_err();
    assert!(matches!(error, LayerError::Ratio(_)), "{error}");
    // A fully sparse file uses no disk space, but its apparent size still counts against the limit.
    let hole = Archive::default()
        .pax(&[
            ("GNU.sparse.map", b"0,0"),
            ("GNU.sparse.size", b"9000000000000000000"),
            ("GNU.sparse.name", b"x"),
        ])
        .file("x", "")
        .end();
    let error = Fixture::new().unpack(&hole, &expected(&hole), UnpackLimit::default()).unwrap_err();
    assert!(matches!(error, LayerError::Bytes(_)), "{error}");
}

/// Generates malicious entries. Few distinct names make entries collide, and the link targets try
/// to escape the root.
fn malicious_entry() -> impl Strategy<Value = (u8, String, String)> {
    let name = prop_oneof![
        4 => "[ab]".boxed(), 2 => Just("d".to_owned()).boxed(), 1 => Just("..".to_owned()).boxed(),
        1 => Just(".".to_owned()).boxed(), 1 => Just(".wh.a".to_owned()).boxed(),
        1 => Just(".wh..wh..opq".to_owned()).boxed(), 1 => Just(".wh...".to_owned()).boxed(), 1 => "\\PC{0,6}".boxed(),
    ];
    let path =
        (any::<bool>(), proptest::collection::vec(name, 1..4)).prop_map(|(absolute, parts)| {
            format!("{}{}", if absolute { "/" } else { "" }, parts.join("/"))
        });
    let link = prop_oneof![
        3 => path.clone().boxed(), 1 => Just("../outside".to_owned()).boxed(), 1 => Just("../outside/victim".to_owned()).boxed(),
        1 => Just("OUTSIDE".to_owned()).boxed(), 1 => Just("OUTSIDE/victim".to_owned()).boxed(),
        1 => Just("/proc/self/cwd".to_owned()).boxed(), 1 => Just("/proc/self/fd/3".to_owned()).boxed(),
        1 => Just("../../../../../../../../tmp".to_owned()).boxed(),
    ];
    (0..7_u8, path, link)
}

fn tree(path: &Path, found: &mut BTreeMap<PathBuf, (u64, u32)>) {
    for entry in fs::read_dir(path).unwrap().map(Result::unwrap) {
        let metadata = entry.metadata().unwrap();
        found.insert(entry.path(), (metadata.ino(), metadata.mode()));
        if metadata.is_dir() {
            tree(&entry.path(), found);
        }
    }
}

proptest! {
    #[test]
    fn no_order_of_entries_writes_outside(entries in proptest::collection::vec(malicious_entry(), 1..24)) {
        if !stead_testkit::require_root() {
            return Ok(());
        }
        let fixture = Fixture::new();
        let outside = fixture.outside();
        let mut before = BTreeMap::new();
        tree(&outside, &mut before);
        let mut archive = Archive::default();
        // A rejected entry aborts its layer, so unpack each entry as a separate layer into the same
        // root.
        for (kind, path, link) in entries {
            let link = link.replace("OUTSIDE", outside.to_str().unwrap());
            let link = &link.as_bytes()[..link.len().min(100)];
            let kind = [EntryType::Regular, EntryType::Directory, EntryType::Symlink, EntryType::Link, EntryType::Fifo, EntryType::Char, EntryType::Regular][usize::from(kind)];
            let data: &[u8] = if kind == EntryType::Regular { b"evil" } else { b"" };
            archive.push(kind, path.as_bytes(), link, data);
            let blob = std::mem::take(&mut archive).end();
            let _result = fixture.unpack(&blob, &expected(&blob), UnpackLimit::default());
            fs::remove_dir_all(fixture.dir.path().join("discard")).unwrap();
            fs::create_dir(fixture.dir.path().join("discard")).unwrap();
        }
        fixture.assert_outside_is_untouched();
        let mut after = BTreeMap::new();
        tree(&outside, &mut after);
        prop_assert_eq!(before, after);
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..3000), magic in 0..4_usize) {
        if !stead_testkit::require_root() {
            return Ok(());
        }
        let head: &[u8] = [&[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 3][..], &[0x28, 0xb5, 0x2f, 0xfd], &[0x50, 0x2a, 0x4d, 0x18], b""][magic];
        let blob = [head, &bytes].concat();
        let fixture = Fixture::new();
        let _result = fixture.unpack(&blob, &expected(&blob), UnpackLimit::default());
        fixture.assert_outside_is_untouched();
    }
}

#[test]
fn non_utf8_names_are_unpacked() {
    if !stead_testkit::require_root() {
        return;
    }
    let fixture = Fixture::new();
    let mut archive = Archive::default();
    archive.push(EntryType::Regular, b"caf\xe9", b"", b"x");
    fixture.layer(archive).unwrap();
    assert!(fixture.root().join(std::ffi::OsStr::from_bytes(b"caf\xe9")).exists());
}

#[test]
fn parent_is_resolved_again_after_its_symlink_is_replaced() {
    if !stead_testkit::require_root() {
        return;
    }
    let fixture = Fixture::new();
    let archive = Archive::default().dir("new").symlink("link", ".").file("link/a", "");
    fixture.layer(archive.symlink("link/link", "new").file("link/b", "")).unwrap();
    assert!(fixture.stat("a").is_file() && fixture.stat("new/b").is_file());
}
