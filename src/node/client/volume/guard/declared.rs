//! The file systems that the host mounts at boot, from fstab and systemd's enabled mount units.
//!
//! They protect a path before any task has used it, when the node has no record of its disk.

use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use stead_sys::command::command;
use stead_sys::file_system::{self, FileSystem};

const FSTAB: &str = "/etc/fstab";
const UNIT_DIR: &str = "/etc/systemd/system";
/// The rest of a longer fstab or unit is ignored.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// The kernel's limit of symlinks in one path.
const MAX_SYMLINKS: usize = 40;
/// Stands for the type of a file system whose declaration has none.
const UNKNOWN_KIND: &str = "declared";

/// Parses fstab(5), and returns the file systems that are mounted without the operator.
pub fn parse_fstab(text: &str) -> Vec<FileSystem> {
    let entry = |line: &str| {
        let mut fields = line.split_ascii_whitespace();
        fields.next().filter(|source| !source.starts_with('#'))?;
        let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
        let point = fields.next()?.to_owned();
        let point = escapes.iter().fold(point, |text, (code, plain)| text.replace(code, plain));
        let [kind, options] = [(); 2].map(|()| fields.next().unwrap_or_default());
        let has = |option: &str| options.split(',').any(|it| it == option);
        let is_manual = has("noauto") && !has("x-systemd.automount");
        declaration(&point, kind).filter(|_| !is_manual)
    };
    text.lines().filter_map(entry).collect()
}

/// Parses a mount or automount unit. One with a condition may never be mounted, and gives `None`.
pub fn parse_unit(text: &str) -> Option<FileSystem> {
    let settings = || text.lines().filter_map(|line| line.trim().split_once('='));
    let value = |key: &str| Some(settings().rfind(|it| it.0.trim() == key)?.1.trim());
    let is_conditional = settings().any(|it| it.0.starts_with("Condition"));
    declaration(value("Where")?, value("Type").unwrap_or_default()).filter(|_| !is_conditional)
}

fn declaration(point: &str, kind: &str) -> Option<FileSystem> {
    let mount_point: PathBuf = Path::new(point).components().collect();
    let kind = if matches!(kind, "" | "auto" | "none" | "bind") { UNKNOWN_KIND } else { kind };
    (mount_point.is_absolute() && mount_point.parent().is_some() && kind != "swap")
        .then(|| FileSystem { mount_point, kind: kind.to_owned() })
}

/// An unreadable file declares nothing.
fn read(path: &Path) -> String {
    let mut bytes = Vec::new();
    drop(fs::File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes)));
    String::from_utf8_lossy(&bytes).into_owned()
}

fn entries(dir: &Path, extensions: [&str; 2]) -> Vec<PathBuf> {
    let all = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    all.filter(|path| extensions.iter().any(|it| path.extension() == Some(it.as_ref()))).collect()
}

/// Returns the declared file systems that are not mounted. Blocks, but accesses no mounted one.
pub(crate) fn unmounted() -> io::Result<Vec<FileSystem>> {
    let mut all = parse_fstab(&read(Path::new(FSTAB)));
    for dir in entries(Path::new(UNIT_DIR), ["wants", "requires"]) {
        let units = entries(&dir, ["mount", "automount"]);
        all.extend(units.iter().filter_map(|unit| parse_unit(&read(unit))));
    }
    if all.is_empty() {
        return Ok(all);
    }
    // Unlike in `FileSystems`, a directory that is mounted on itself counts here.
    let table = parse_fstab(&String::from_utf8_lossy(&fs::read("/proc/self/mounts")?));
    all.retain_mut(|FileSystem { mount_point, .. }| {
        let is_automatic =
            |it: &FileSystem| it.kind == "autofs" && mount_point.starts_with(&it.mount_point);
        if !table.iter().any(|it| it.mount_point == *mount_point || is_automatic(it)) {
            *mount_point = resolve(mount_point);
        }
        !table.iter().any(|it| it.mount_point == *mount_point && it.kind != "autofs")
    });
    Ok(all)
}

/// Resolves the symlinks in `path`, including one whose target is on a missing disk. Blocks.
pub(super) fn resolve(path: &Path) -> PathBuf {
    let mut path = file_system::resolve(path);
    for _ in 0..MAX_SYMLINKS {
        let follow = |link: &Path| {
            let mut target = link.parent()?.join(link.read_link().ok()?);
            target.extend(path.strip_prefix(link).ok()?);
            Some(target)
        };
        let Some(target) = path.ancestors().find_map(follow) else { break };
        path = file_system::resolve(&target);
    }
    path
}

/// Has systemd mount `point` when its device appears, which it stops doing after the device timeout.
/// Skips a file system that was mounted since the boot: the operator may be repairing it. Blocks.
pub(super) fn request_mount(point: &Path) -> io::Result<()> {
    let is_service = std::env::var_os("NOTIFY_SOCKET").is_some();
    if !is_service || !unmounted()?.iter().any(|it| it.mount_point == point) {
        return Ok(());
    }
    let systemctl = |words: [&str; 3]| command("systemctl").args(words).arg(point).output();
    if systemctl(["show", "--value", "--property=ActiveEnterTimestampMonotonic"])?.stdout == b"0\n"
    {
        systemctl(["start", "--no-block", "--job-mode=fail"])?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mounts_that_need_no_operator_are_declared() {
        let mut found = parse_fstab(
            "UUID=1 / ext4 defaults 0 1\n #/dev/a /old ext4\n/swapfile /swap swap sw\ntruncated\n\
             /dev/b\t/mnt/a\\040b/  xfs discard,nofail 0 0\n/dev/sr0 /cdrom udf user,noauto\n\
             nas:/ /nas nfs noauto,x-systemd.automount\n/a /b none bind\n",
        );
        found.extend(parse_unit("[Mount]\n#Where=/old\nWhere = /unit\nType=zfs\n"));
        found.extend(parse_unit("[Unit]\nConditionPathExists=/a\n[Mount]\nWhere=/maybe\n"));
        let found: Vec<_> =
            found.iter().map(|it| format!("{} {}", it.mount_point.display(), it.kind)).collect();
        assert_eq!(found, ["/mnt/a b xfs", "/nas nfs", "/b declared", "/unit zfs"]);
    }

    #[test]
    fn dangling_symlinks_are_followed_and_loops_end() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        for (link, target) in [("a", "b"), ("b", "disk/data"), ("loop", "loop")] {
            std::os::unix::fs::symlink(target, root.join(link)).unwrap();
        }
        assert_eq!(resolve(&root.join("a/sub")), root.join("disk/data/sub"));
        assert_eq!(resolve(&root.join("loop")), root.join("loop"));
    }
}
