//! Watches the files that templates read, using inotify(7).

use std::io;
use std::path::Path;

use nix::fcntl::{OFlag, open};
use nix::sys::stat::{Mode, fstat};
use stead_sys::fs::open_beneath;
use stead_sys::inotify::{Wanted, Watch, Watched};

use super::paths::Place;

/// Maximum number of watched files per task.
const MOST: usize = 256;

/// Watched files of one task.
#[derive(Debug, Default)]
pub(super) struct Files {
    known: Vec<File>,
    /// Created with the first file, because the kernel allows only 128 inotify instances per user
    /// by default.
    watches: Option<Watches>,
}

/// Two inotify instances. Adding a watch replaces the directory's previous event mask, and one
/// directory can have both roles.
#[derive(Debug)]
struct Watches {
    /// Directories that contain a watched file.
    last: Watch,
    /// Their ancestor directories.
    above: Watch,
}

impl Watches {
    fn new() -> io::Result<Self> {
        Ok(Self { last: Watch::new()?, above: Watch::new()? })
    }

    fn of(&self, step: Step) -> &Watch {
        if step.is_last { &self.last } else { &self.above }
    }

    /// Waits for any event. Cancel safe.
    async fn changed(&self) -> io::Result<()> {
        tokio::select! {
            seen = self.last.changed() => seen,
            seen = self.above.changed() => seen,
        }
    }
}

impl Files {
    /// Starts watching a file. Returns whether it is newly watched, in which case an earlier read
    /// may be stale.
    pub(super) fn add(&mut self, place: Place) -> bool {
        if self.known.iter().any(|file| file.place == place) {
            return false;
        }
        match self.watch(place.clone()) {
            Ok(file) => {
                self.known.push(file);
                true
            }
            Err(error) => {
                let path = place.base.join(place.path);
                tracing::warn!(path = %path.display(), %error, "failed to watch a file that a template reads; it is reread only when another \
                 dependency changes");
                false
            }
        }
    }

    fn watch(&mut self, place: Place) -> io::Result<File> {
        if self.known.len() >= MOST {
            return Err(io::Error::other(format!("limit of {MOST} watched files reached")));
        }
        let watches = match self.watches.take() {
            Some(watches) => watches,
            None => Watches::new()?,
        };
        let watches = self.watches.insert(watches);
        let mut file = File { place, stamp: None, way: Vec::new() };
        file.follow(watches)?;
        file.stamp = stamp(&file.place);
        Ok(file)
    }

    /// Waits until a watched file changes, or forever if there is none. Cancel safe.
    pub(super) async fn changed(&mut self) {
        loop {
            let Some(watches) = self.watches.as_ref().filter(|_| !self.known.is_empty()) else {
                return std::future::pending().await;
            };
            let seen = watches.changed().await;
            if let Err(error) = seen {
                tracing::warn!(%error, "inotify failed; files that templates read are no longer watched");
                (self.known, self.watches) = (Vec::new(), None);
                return;
            }
            if self.look() {
                return;
            }
        }
    }

    /// Resolves all paths again. Returns whether any file has changed.
    fn look(&mut self) -> bool {
        let Some(watches) = &self.watches else { return false };
        let before: Vec<Step> = self.known.iter().flat_map(|file| file.way.clone()).collect();
        let mut is_news = false;
        self.known.retain_mut(|file| {
            if let Err(error) = file.follow(watches) {
                // The next render adds it again if it is still needed.
                tracing::debug!(%error, "lost the watch on a file that a template reads");
                is_news = true;
                return false;
            }
            let stamp = stamp(&file.place);
            is_news |= stamp != file.stamp;
            file.stamp = stamp;
            true
        });
        for old in before {
            if !self.known.iter().any(|file| file.way.contains(&old)) {
                watches.of(old).remove(old.watched);
            }
        }
        is_news
    }
}

/// Inode, size and modification time, or `None` if the file does not exist.
type Stamp = Option<(u64, i64, i64, i64)>;

#[derive(Debug)]
struct File {
    place: Place,
    stamp: Stamp,
    /// Watched directories along its path.
    way: Vec<Step>,
}

/// A watched directory on the path to a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Step {
    watched: Watched,
    is_last: bool,
}

impl File {
    /// Watches every existing directory on the file's path, since each can be created or replaced.
    /// Watches are added from the top down, so that no change is missed.
    fn follow(&mut self, watches: &Watches) -> io::Result<()> {
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        let base = open(&self.place.base, flags, Mode::empty())?;
        let replaced =
            Wanted::IN_CREATE | Wanted::IN_DELETE | Wanted::IN_MOVED_FROM | Wanted::IN_MOVED_TO;
        // Not `IN_CREATE`: the file is still empty then.
        let written = Wanted::IN_CLOSE_WRITE
            | Wanted::IN_DELETE
            | Wanted::IN_MOVED_FROM
            | Wanted::IN_MOVED_TO;
        let parents: Vec<_> = self.place.path.ancestors().skip(1).collect();
        self.way.clear();
        for (above, path) in parents.into_iter().enumerate().rev() {
            let path = Path::new(".").join(path);
            // If a directory is missing, the watch on its parent sees its creation.
            let Ok(dir) = open_beneath(&base, &path, flags, Mode::empty()) else { break };
            let watched = match above {
                0 => watches.last.add(&dir, written)?,
                _ => watches.above.add(&dir, replaced)?,
            };
            self.way.push(Step { watched, is_last: above == 0 });
        }
        Ok(())
    }
}

fn stamp(place: &Place) -> Stamp {
    let base = open(&place.base, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty()).ok()?;
    let file = open_beneath(&base, &place.path, OFlag::O_PATH, Mode::empty()).ok()?;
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
    async fn change(files: &mut Files) {
        tokio::time::timeout(Duration::from_mins(1), files.changed()).await.unwrap();
    }

    fn watched(dir: &tempfile::TempDir, path: &str) -> Files {
        let place = Place { base: dir.path().into(), path: path.into() };
        let mut files = Files::default();
        assert!(files.add(place.clone()) && !files.add(place));
        files
    }

    #[tokio::test]
    async fn a_change_is_told_whether_it_is_written_or_moved_there() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = watched(&dir, "app.conf");
        let path = dir.path().join("app.conf");
        write(&path, "one").unwrap();
        change(&mut files).await;
        write(dir.path().join("new"), "three").unwrap();
        rename(dir.path().join("new"), &path).unwrap();
        change(&mut files).await;
        remove_file(&path).unwrap();
        change(&mut files).await;
    }

    #[tokio::test]
    async fn a_file_is_followed_into_the_directory_that_replaces_its_own() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        let mut files = watched(&dir, "local/conf/app.conf");
        // The directories are created after the watch.
        create_dir(at("local")).unwrap();
        create_dir(at("local/conf")).unwrap();
        write(at("local/conf/app.conf"), "one").unwrap();
        change(&mut files).await;
        for (old, text) in [("old", "second"), ("older", "the third")] {
            create_dir(at("local/conf.new")).unwrap();
            write(at("local/conf.new/app.conf"), text).unwrap();
            rename(at("local/conf"), at("local").join(old)).unwrap();
            change(&mut files).await;
            rename(at("local/conf.new"), at("local/conf")).unwrap();
            change(&mut files).await;
            write(at("local/conf/app.conf"), format!("{text}, changed")).unwrap();
            change(&mut files).await;
        }
        // Replace an ancestor directory.
        rename(at("local"), at("away")).unwrap();
        change(&mut files).await;
        rename(at("away"), at("local")).unwrap();
        change(&mut files).await;
        remove_dir_all(at("local/conf")).unwrap();
        change(&mut files).await;
    }

    #[tokio::test]
    async fn a_file_is_followed_when_a_link_on_the_way_is_replaced() {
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
        change(&mut files).await;
        write(at("v2/app.conf"), "the third").unwrap();
        change(&mut files).await;
    }
}
