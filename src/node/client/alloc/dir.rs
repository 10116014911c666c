//! Creates and removes the directories of an allocation.
//!
//! ```text
//!  <alloc_dir>/                 0711
//!  └─ <alloc id>/               0755   writable only by root, so tasks cannot replace its entries
//!     ├─ alloc/                 0777   shared: data, logs, tmp, each 0777
//!     └─ <task>/                0777   local 0777, tmp 1777, private 0700 (empty, as in Nomad),
//!                                      secrets 0777, a small tmpfs if the agent is root
//!
//!  <state_dir>/private/         0700   the agent's copies of task secrets
//!  └─ <alloc id>/<task>/        0700   a small tmpfs if the agent is root
//! ```
//!
//! Tasks can write to these directories, and they are set up again after a reboot. Therefore no
//! operation here follows a symlink.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, openat, renameat};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::stat::{Mode, fchmod, fstat, fstatat, mkdirat};
use nix::unistd::{UnlinkatFlags, unlinkat};
use stead_model::{AllocId, Task, TaskGroup};
use stead_sys::{mount_table, remove_tree};

/// The directories of one allocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AllocDir {
    root: PathBuf,
}

/// Failure to create or remove an allocation directory.
#[derive(Debug, thiserror::Error)]
#[error("alloc dir `{}`: failed to {doing}", path.display())]
pub struct DirError {
    /// Affected path.
    pub path: PathBuf,
    /// Operation that failed.
    pub doing: &'static str,
    /// Underlying error.
    #[source]
    pub source: io::Error,
}

const SHARED_SUBDIRS: &[(&str, u32)] = &[("data", 0o777), ("logs", 0o777), ("tmp", 0o777)];
const TASK_SUBDIRS: &[(&str, u32)] = &[("local", 0o777), ("tmp", 0o1777), ("private", 0o700)];
/// Size of the private tmpfs. A task's environment takes at most 2 MiB.
const PRIVATE_MIB: i64 = 8;
/// Temporary name of the dispatch payload while it is written.
const PAYLOAD_TEMP_NAME: &str = ".dispatched.tmp";

/// Rejects task names that are not a single path component, regardless of server-side validation.
fn check_names(group: &TaskGroup) -> io::Result<()> {
    let is_single_component = |task: &Task| {
        let mut parts = Path::new(&task.name).components();
        matches!((parts.next(), parts.next()), (Some(Component::Normal(_)), None))
    };
    match group.tasks.iter().find(|task| !is_single_component(task)) {
        Some(task) => Err(io::Error::new(io::ErrorKind::InvalidInput, format!("`{}`", task.name))),
        None => Ok(()),
    }
}

impl AllocDir {
    /// Returns the directory of `alloc` under `alloc_dir`. Does no I/O.
    pub fn new(alloc_dir: &Path, alloc: &AllocId) -> Self {
        Self { root: alloc_dir.join(alloc.as_str()) }
    }

    /// Returns the top-level directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the directory that the tasks share.
    pub fn shared(&self) -> PathBuf {
        self.root.join("alloc")
    }

    /// Returns the log directory.
    pub fn logs(&self) -> PathBuf {
        self.root.join("alloc/logs")
    }

    /// Returns the directory of a task.
    pub fn task(&self, task: &str) -> PathBuf {
        self.root.join(task)
    }

    /// Creates all directories for `group`. Existing directories are kept, and their modes
    /// corrected.
    pub fn build(&self, group: &TaskGroup) -> Result<(), DirError> {
        let parent = self.root.parent().unwrap_or_else(|| Path::new("/"));
        let failed = |doing| {
            let path = self.root.clone();
            move |source| DirError { path, doing, source }
        };
        check_names(group).map_err(failed("use a task name as a directory name"))?;
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o711)
            .create(parent)
            .map_err(failed("create the parent directory"))?;
        let parent: OwnedFd =
            File::open(parent).map_err(failed("open the parent directory"))?.into();
        let name = self.root.file_name().unwrap_or_default();
        // Containers get their mounts through file descriptors, so other users of the host need no
        // access.
        let is_unisolated = |task: &Task| !task.is_container() && !task.is_chrooted();
        let mode = if group.tasks.iter().any(is_unisolated) { 0o755 } else { 0o700 };
        let root =
            ensure_dir(&parent, Path::new(name), mode).map_err(failed("create the directory"))?;
        let shared =
            ensure_dir(&root, Path::new("alloc"), 0o777).map_err(failed("create alloc/"))?;
        for (name, mode) in SHARED_SUBDIRS {
            ensure_dir(&shared, Path::new(name), *mode)
                .map_err(failed("create a subdirectory of alloc/"))?;
        }
        for task in &group.tasks {
            build_task(&root, task).map_err(failed("create a task directory"))?;
        }
        Ok(())
    }

    /// Writes `data` to `file` under a task's `local/`, unless the file exists.
    pub fn put_local(&self, task: &str, file: &Path, data: &[u8]) -> Result<(), DirError> {
        write_once(&self.root, &Path::new(task).join("local").join(file), data).map_err(|source| {
            let path = self.task(task).join("local").join(file);
            DirError { path, doing: "write the dispatch payload", source }
        })
    }

    /// Creates an agent-only tmpfs directory for each task. Call it after [`Self::build`], which
    /// validates the task names.
    pub fn build_private(&self, group: &TaskGroup) -> Result<(), DirError> {
        for task in &group.tasks {
            let path = self.task(&task.name);
            let created = std::fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&path)
                .and_then(|()| mount_tmpfs(&File::open(&path)?.into(), PRIVATE_MIB, 0o700));
            created.map_err(|source| DirError {
                path,
                doing: "create the private directory",
                source,
            })?;
        }
        Ok(())
    }

    /// Unmounts the secrets directories once the tasks have stopped. Continues after a failure and
    /// returns all errors. Idempotent.
    pub fn take_secrets(&self, group: &TaskGroup) -> Vec<DirError> {
        let secrets = group.tasks.iter().map(|task| self.task(&task.name).join("secrets"));
        secrets.filter_map(|secrets| unmount(&secrets).err()).collect()
    }

    /// Unmounts and removes everything. Fails if a mount remains. Idempotent.
    pub fn remove(&self) -> Result<(), DirError> {
        // The mount table grows with every task, so it is read only if the usual mounts were not
        // all. The removal never enters a mount point; it fails there.
        if self.unmount_usual().is_ok() && remove_tree::remove(&self.root).is_ok() {
            return Ok(());
        }
        self.unmount_all()?;
        let failed = |source| DirError { path: self.root.clone(), doing: "remove", source };
        remove_tree::remove(&self.root).map_err(failed)
    }

    /// Unmounts everything under the directory, including the mounts that tasks propagated to it.
    pub(crate) fn unmount_all(&self) -> Result<(), DirError> {
        let failed = |source| DirError { path: self.root.clone(), doing: "list mounts", source };
        let points = mounts_below(&self.root).map_err(failed)?;
        for point in &points {
            // A task may have bound a shared host directory here. Unmounting under that bind would
            // also unmount the host's own mounts. A mount that cannot be opened is hidden by another.
            if let Ok(opened) = mount_table::open_without_symlinks(point) {
                let (path, none) = (mount_table::fd_path(&opened), None::<&str>);
                let flags = MsFlags::MS_PRIVATE | MsFlags::MS_REC;
                mount(none, &path, none, flags, none).unwrap_or_default();
            }
        }
        points.iter().try_for_each(|point| unmount(point))
    }

    /// Unmounts what [`Self::build`] and [`Self::build_private`] mount.
    fn unmount_usual(&self) -> Result<(), DirError> {
        let entries = std::fs::read_dir(&self.root).into_iter().flatten().flatten();
        for task in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
            unmount(&task.path().join("secrets"))?;
            unmount(&task.path())?;
        }
        Ok(())
    }

    /// Returns whether the directory exists.
    pub fn exists(&self) -> bool {
        std::fs::symlink_metadata(&self.root).is_ok()
    }
}

/// Opens the directory `name` in `parent`, creating it if necessary. Rejects a symlink.
fn ensure_dir(parent: impl AsFd, name: &Path, mode: u32) -> io::Result<OwnedFd> {
    let mode = Mode::from_bits_truncate(mode);
    match mkdirat(&parent, name, mode) {
        Ok(()) | Err(Errno::EEXIST) => {}
        Err(errno) => return Err(errno.into()),
    }
    let flags = OFlag::O_DIRECTORY | OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let fd = openat(&parent, name, flags, Mode::empty())?;
    // `mkdirat` applied the umask. Skip the write if the mode is already correct.
    if Mode::from_bits_truncate(fstat(&fd)?.st_mode & 0o7777) != mode {
        fchmod(&fd, mode)?;
    }
    Ok(fd)
}

/// Creates a file at `path` under `root`, with its parent directories. The write is atomic, even on
/// power loss or a full disk, because a later call trusts any existing file.
fn write_once(root: &Path, path: &Path, data: &[u8]) -> io::Result<()> {
    let mut names = Vec::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => names.push(name),
            Component::CurDir | Component::RootDir => {}
            Component::ParentDir | Component::Prefix(_) => return Err(Errno::EINVAL.into()),
        }
    }
    let name = names.pop().ok_or(Errno::EINVAL)?;
    let mut dir: OwnedFd = File::open(root)?.into();
    for name in names {
        dir = ensure_dir(&dir, Path::new(name), 0o777)?;
    }
    match fstatat(&dir, name, AtFlags::AT_SYMLINK_NOFOLLOW) {
        Err(Errno::ENOENT) => {}
        // Keep an existing file: the task may have modified it.
        found => return Ok(found.map(drop)?),
    }
    let remove = || unlinkat(&dir, PAYLOAD_TEMP_NAME, UnlinkatFlags::NoRemoveDir);
    // Left behind by an interrupted write.
    remove().unwrap_or_default();
    let written = write_temp_file(&dir, data)
        .and_then(|()| Ok(renameat(&dir, PAYLOAD_TEMP_NAME, &dir, name)?));
    if written.is_err() {
        remove().unwrap_or_default();
    }
    written
}

fn write_temp_file(dir: &OwnedFd, data: &[u8]) -> io::Result<()> {
    let flags =
        OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let mode = Mode::from_bits_truncate(0o777);
    let mut file = File::from(openat(dir, PAYLOAD_TEMP_NAME, flags, mode)?);
    fchmod(&file, mode)?;
    file.write_all(data)?;
    file.sync_all()
}

fn is_tmpfs(dir: &OwnedFd) -> io::Result<bool> {
    Ok(nix::sys::statfs::fstatfs(dir)?.filesystem_type() == nix::sys::statfs::TMPFS_MAGIC)
}

/// Returns the mount points under `root`, innermost first.
fn mounts_below(root: &Path) -> io::Result<Vec<PathBuf>> {
    // The kernel lists canonical paths, and the data directory may be behind a symlink.
    let root = match root.canonicalize() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        found => found?,
    };
    let mut found = mount_table::points_under(&root)?;
    found.retain(|point| *point != root);
    Ok(found)
}

fn build_task(root: &OwnedFd, task: &Task) -> io::Result<()> {
    let task_dir = ensure_dir(root, Path::new(&task.name), 0o777)?;
    for (name, mode) in TASK_SUBDIRS {
        ensure_dir(&task_dir, Path::new(name), *mode)?;
    }
    let secrets = ensure_dir(&task_dir, Path::new("secrets"), 0o777)?;
    mount_tmpfs(&secrets, task.resources.secrets_mb.max(1), 0o777)
}

/// Mounts a tmpfs on `dir`, so that its contents never reach the disk. Does nothing if it is
/// already a tmpfs or the agent is not root.
fn mount_tmpfs(dir: &OwnedFd, mib: i64, mode: u32) -> io::Result<()> {
    if !nix::unistd::geteuid().is_root() || is_tmpfs(dir)? {
        return Ok(());
    }
    // Mount through `/proc`, so that a rename of the opened directory cannot redirect the mount.
    let path = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(dir));
    let options = format!("size={mib}m,mode={mode:o}");
    let flags = MsFlags::MS_NOEXEC | MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount(Some("tmpfs"), path.as_str(), Some("tmpfs"), flags, Some(options.as_str()))?;
    Ok(())
}

fn unmount(point: &Path) -> Result<(), DirError> {
    match umount2(point, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
        // Not mounted, missing, or the agent is unprivileged and never mounted it.
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT | Errno::EPERM) => Ok(()),
        Err(errno) => {
            let source = errno.into();
            Err(DirError { path: point.to_owned(), doing: "unmount", source })
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, symlink};

    use super::*;

    /// Removes the directory and its mounts on drop, even if the test fails.
    struct RemoveOnDrop(AllocDir);

    impl Drop for RemoveOnDrop {
        fn drop(&mut self) {
            drop(self.0.remove());
        }
    }

    fn group() -> TaskGroup {
        let task = Task { name: "main".to_owned(), ..Task::default() };
        TaskGroup { tasks: vec![task], ..TaskGroup::default() }
    }

    #[test]
    fn directories_have_nomads_modes_and_are_removed() {
        let base = tempfile::tempdir().unwrap();
        let dir = AllocDir::new(&base.path().join("alloc"), &"a1".into());
        dir.build(&group()).unwrap();
        dir.build(&group()).unwrap();
        let modes = [
            ("", 0o755),
            ("alloc", 0o777),
            ("alloc/logs", 0o777),
            ("main", 0o777),
            ("main/local", 0o777),
            ("main/tmp", 0o1777),
            ("main/secrets", 0o777),
            ("main/private", 0o700),
        ];
        for (path, mode) in modes {
            let found = std::fs::metadata(dir.root().join(path)).unwrap().mode() & 0o7777;
            assert_eq!(found, mode, "{path}");
        }
        let mounts = mounts_below(dir.root()).unwrap().len();
        assert_eq!(mounts, usize::from(nix::unistd::geteuid().is_root()));
        let private = AllocDir::new(&base.path().join("private"), &"a1".into());
        private.build_private(&group()).unwrap();
        private.build_private(&group()).unwrap();
        private.remove().unwrap();
        assert!(!private.exists());
        dir.remove().unwrap();
        dir.remove().unwrap();
        assert!(!dir.exists() && mounts_below(dir.root()).unwrap().is_empty());
    }

    #[test]
    fn symlink_in_place_of_a_directory_is_not_followed() {
        let base = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        let dir = AllocDir::new(base.path(), &"a1".into());
        std::fs::create_dir_all(dir.root().join("main")).unwrap();
        symlink(outside.path(), dir.root().join("main/secrets")).unwrap();
        assert!(dir.build(&group()).is_err());
        dir.remove().unwrap();
        assert!(outside.path().exists());
    }

    #[test]
    fn unexpected_mount_is_unmounted_and_keeps_its_files() {
        if !stead_testkit::require_root() {
            return;
        }
        let (base, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::write(data.path().join("file"), "kept").unwrap();
        let dir = RemoveOnDrop(AllocDir::new(base.path(), &"a1".into()));
        dir.0.build(&group()).unwrap();
        for point in ["main/tmp", "main/local/a/b"].map(|point| dir.0.root().join(point)) {
            std::fs::create_dir_all(&point).unwrap();
            mount(Some(data.path()), &point, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
        }
        dir.0.remove().unwrap();
        assert!(!dir.0.exists() && data.path().join("file").exists());
    }

    #[test]
    fn dispatch_payload_is_written_atomically() {
        let base = tempfile::tempdir().unwrap();
        let dir = RemoveOnDrop(AllocDir::new(base.path(), &"a1".into()));
        dir.0.build(&group()).unwrap();
        let local = dir.0.task("main").join("local");
        let (input, sent) = (local.join("in/data"), vec![7; 20_000]);
        if stead_testkit::require(nix::unistd::geteuid().is_root(), "partly skipped: needs root") {
            // The disk is full on the first attempt and has space on the retry.
            let size = |flags, size| {
                mount(Some("tmpfs"), &local, Some("tmpfs"), flags, Some(size)).unwrap();
            };
            size(MsFlags::empty(), "size=8k");
            dir.0.put_local("main", Path::new("in/data"), &sent).unwrap_err();
            assert!(!input.exists());
            size(MsFlags::MS_REMOUNT, "size=1m");
        }
        dir.0.put_local("main", Path::new("in/data"), &sent).unwrap();
        assert_eq!(std::fs::read(&input).unwrap(), sent);
        assert_eq!(std::fs::read_dir(local.join("in")).unwrap().count(), 1);
        // A change by the task is preserved.
        std::fs::write(&input, "").unwrap();
        dir.0.put_local("main", Path::new("in/data"), &sent).unwrap();
        assert_eq!(std::fs::read(&input).unwrap(), b"");
    }

    #[test]
    fn deeply_nested_directories_are_removed() {
        let base = stead_testkit::deep_tree::tmpfs_dir();
        let dir = AllocDir::new(base.path(), &"a1".into());
        dir.build(&group()).unwrap();
        stead_testkit::deep_tree::create(&dir.root().join("main/local"));
        dir.remove().unwrap();
        assert!(!dir.exists());
    }
}
