//! Watches the files that templates read, using inotify(7).

use std::io;
use std::path::Path;

use nix::fcntl::{OFlag, open};
use nix::sys::stat::{Mode, fstat};
use stead_sys::fs::open_beneath;
use stead_sys::inotify::{Wanted, Watch, Watched};

use super::paths::ConfinedPath;

/// Maximum number of watched files per task.
const MAX_WATCHED_FILES: usize = 256;

/// Watched files of one task.
#[derive(Debug, Default)]
pub(super) struct FileWatcher {
    files: Vec<File>,
    /// Created with the first file, because the kernel allows only 128 inotify instances per user
    /// by default.
    watches: Option<Watches>,
}

/// Two inotify instances. Adding a watch replaces the directory's previous event mask, and one
/// directory can have both roles.
#[derive(Debug)]
struct Watches {
    /// Directories that contain a watched file.
    parents: Watch,
    /// Their ancestor directories.
    ancestors: Watch,
}

impl Watches {
    fn new() -> io::Result<Self> {
        Ok(Self { parents: Watch::new()?, ancestors: Watch::new()? })
    }

    fn for_dir(&self, step: WatchedDir) -> &Watch {
        if step.is_parent { &self.parents } else { &self.ancestors }
    }

    /// Waits for any event. Cancel safe.
    async fn changed(&self) -> io::Result<()> {
        tokio::select! {
            seen = self.parents.changed() => seen,
            seen = self.ancestors.changed() => seen,
        }
    }
}

impl FileWatcher {
    /// Starts watching a file. Returns whether it is newly watched, in which case an earlier read
    /// may be stale.
    pub(super) fn add(&mut self, location: ConfinedPath) -> bool {
        if self.files.iter().any(|file| file.location == location) {
            return false;
        }
        match self.watch(location.clone()) {
            Ok(file) => {
                self.files.push(file);
                true
            }
            Err(error) => {
                let path = location.base.join(location.path);
                tracing::warn!(path = %path.display(), %error, "failed to watch a file that a template reads; it is reread only when another \
                 dependency changes");
                false
            }
        }
    }

    fn watch(&mut self, location: ConfinedPath) -> io::Result<File> {
        if self.files.len() >= MAX_WATCHED_FILES {
            return Err(io::Error::other(format!(
                "limit of {MAX_WATCHED_FILES} watched files reached"
            )));
        }
        let watches = match self.watches.take() {
            Some(watches) => watches,
            None => Watches::new()?,
        };
        let watches = self.watches.insert(watches);
        let mut file = File { location, stamp: None, dirs: Vec::new() };
        file.watch_path(watches)?;
        file.stamp = stamp(&file.location);
        Ok(file)
    }

    /// Waits until a watched file changes, or forever if there is none. Cancel safe.
    pub(super) async fn changed(&mut self) {
        loop {
            let Some(watches) = self.watches.as_ref().filter(|_| !self.files.is_empty()) else {
                return std::future::pending().await;
            };
            let seen = watches.changed().await;
            if let Err(error) = seen {
                tracing::warn!(%error, "inotify failed; files that templates read are no longer watched");
                (self.files, self.watches) = (Vec::new(), None);
                return;
            }
            if self.rescan() {
                return;
            }
        }
    }

    /// Resolves all paths again. Returns whether any file has changed.
    fn rescan(&mut self) -> bool {
        let Some(watches) = &self.watches else { return false };
        let before: Vec<WatchedDir> =
            self.files.iter().flat_map(|file| file.dirs.clone()).collect();
        let mut has_changed = false;
        self.files.retain_mut(|file| {
            if let Err(error) = file.watch_path(watches) {
                // The next render adds it again if it is still needed.
                tracing::debug!(%error, "lost the watch on a file that a template reads");
                has_changed = true;
                return false;
            }
            let stamp = stamp(&file.location);
            has_changed |= stamp != file.stamp;
            file.stamp = stamp;
            true
        });
        for old in before {
            if !self.files.iter().any(|file| file.dirs.contains(&old)) {
                watches.for_dir(old).remove(old.watched);
            }
        }
        has_changed
    }
}

/// Inode, size and modification time, or `None` if the file does not exist.
type Stamp = Option<(u64, i64, i64, i64)>;

#[derive(Debug)]
struct File {
    location: ConfinedPath,
    stamp: Stamp,
    /// Watched directories along its path.
    dirs: Vec<WatchedDir>,
}

/// A watched directory on the path to a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct WatchedDir {
    watched: Watched,
    is_parent: bool,
}

impl File {
    /// Watches every existing directory on the file's path, since each can be created or replaced.
    /// Watches are added from the top down, so that no change is missed.
    fn watch_path(&mut self, watches: &Watches) -> io::Result<()> {
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        let base = open(&self.location.base, flags, Mode::empty())?;
        let replaced =
            Wanted::IN_CREATE | Wanted::IN_DELETE | Wanted::IN_MOVED_FROM | Wanted::IN_MOVED_TO;
        // Not `IN_CREATE`: the file is still empty then.
        let written = Wanted::IN_CLOSE_WRITE
            | Wanted::IN_DELETE
            | Wanted::IN_MOVED_FROM
            | Wanted::IN_MOVED_TO;
        let parents: Vec<_> = self.location.path.ancestors().skip(1).collect();
        self.dirs.clear();
        for (ancestors, path) in parents.into_iter().enumerate().rev() {
            let path = Path::new(".").join(path);
            // If a directory is missing, the watch on its parent sees its creation.
            let Ok(dir) = open_beneath(&base, &path, flags, Mode::empty()) else { break };
            let watched = match ancestors {
                0 => watches.parents.add(&dir, written)?,
                _ => watches.ancestors.add(&dir, replaced)?,
            };
            self.dirs.push(WatchedDir { watched, is_parent: ancestors == 0 });
        }
        Ok(())
    }
}

fn stamp(location: &ConfinedPath) -> Stamp {
    let base = open(&location.base, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty()).ok()?;
    let file = open_beneath(&base, &location.path, OFlag::O_PATH, Mode::empty()).ok()?;
    let seen = fstat(&file).ok()?;
    Some((seen.st_ino, seen.st_size, seen.st_mtime, seen.st_mtime_nsec))
}

#[cfg(test)]
mod tests {
    use std::fs::{create_dir, remove_dir_all, remove_file, rename, write};
    use std::os::unix::fs::symlink;
    use std::time::Duration;

    use super::*;

    /// Waits for a change. The generous timeout only turns a missed change into a failure.
    async fn wait_for_change(files: &mut FileWatcher) {
        tokio::time::timeout(Duration::from_mins(1), files.changed()).await.unwrap();
    }

    fn watched(dir: &tempfile::TempDir, path: &str) -> FileWatcher {
        let location = ConfinedPath { base: dir.path().into(), path: path.into() };
        let mut files = FileWatcher::default();
        assert!(files.add(location.clone()) && !files.add(location));
        files
    }

    #[tokio::test]
    async fn write_rename_and_delete_are_detected() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = watched(&dir, "app.conf");
        let path = dir.path().join("app.conf");
        write(&path, "one").unwrap();
        wait_for_change(&mut files).await;
        write(dir.path().join("new"), "three").unwrap();
        rename(dir.path().join("new"), &path).unwrap();
        wait_for_change(&mut files).await;
        remove_file(&path).unwrap();
        wait_for_change(&mut files).await;
    }

    #[tokio::test]
    async fn watch_follows_a_replaced_directory() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        let mut files = watched(&dir, "local/conf/app.conf");
        // The directories are created after the watch.
        create_dir(at("local")).unwrap();
        create_dir(at("local/conf")).unwrap();
        write(at("local/conf/app.conf"), "one").unwrap();
        wait_for_change(&mut files).await;
        for (old, text) in [("old", "second"), ("older", "the third")] {
            create_dir(at("local/conf.new")).unwrap();
            write(at("local/conf.new/app.conf"), text).unwrap();
            rename(at("local/conf"), at("local").join(old)).unwrap();
            wait_for_change(&mut files).await;
            rename(at("local/conf.new"), at("local/conf")).unwrap();
            wait_for_change(&mut files).await;
            write(at("local/conf/app.conf"), format!("{text}, changed")).unwrap();
            wait_for_change(&mut files).await;
        }
        // Replace an ancestor directory.
        rename(at("local"), at("away")).unwrap();
        wait_for_change(&mut files).await;
        rename(at("away"), at("local")).unwrap();
        wait_for_change(&mut files).await;
        remove_dir_all(at("local/conf")).unwrap();
        wait_for_change(&mut files).await;
    }

    #[tokio::test]
    async fn watch_follows_a_replaced_symlink() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        for (version, text) in [("v1", "one"), ("v2", "second")] {
            create_dir(at(version)).unwrap();
            write(at(version).join("app.conf"), text).unwrap();
        }
        symlink("v1", at("current")).unwrap();
        let mut files = watched(&dir, "current/app.conf");
        symlink("v2", at("next")).unwrap();
        rename(at("next"), at("current")).unwrap();
        wait_for_change(&mut files).await;
        write(at("v2/app.conf"), "the third").unwrap();
        wait_for_change(&mut files).await;
    }
}
