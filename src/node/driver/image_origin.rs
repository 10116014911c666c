//! Decides whether a task has changed the directory of a `VOLUME` path.
//!
//! A file beside the directories has a digest of what the image ships in each path. It covers the
//! names and the contents, so it stays valid in a backup and on another node.
//! Owners, modes and times do not count, because many entrypoints set those at each start.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use stead_model::image_volume::{dir_name, target_of};
use stead_sys::tree::{Entry, Shape};

use crate::StoredHandle;
use crate::shim::state_files::{StateDir, Task, Workload};

const FILE: &str = "image.json";

/// A summary of the files in a tree.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Files {
    count: u64,
    bytes: u64,
    /// Empty if there are no files.
    digest: String,
}

/// The content of one path in the image that the task last started with.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// Digest of the names of the image's layers.
    pub image: String,
    /// The task's mounts below the path, for which the runtime creates empty files.
    pub mount_points: BTreeSet<PathBuf>,
    files: Files,
    /// Whether changed data has kept files of a newer image from the task.
    pub is_hidden: bool,
}

/// The origins in a volume, by the name of their directory.
pub(crate) type Origins = BTreeMap<String, Origin>;

/// Receives each directory before it is read.
type OnDir<'a> = &'a mut dyn FnMut(&Entry);

impl Origin {
    /// Returns the origin of `path` without its files. `targets` are those of the task's mounts.
    pub(crate) fn new(layers: &[PathBuf], path: &Path, targets: &[PathBuf]) -> Self {
        let names: Vec<&[u8]> = layers.iter().map(|layer| layer.as_os_str().as_bytes()).collect();
        let below = targets.iter().filter_map(|target| target.strip_prefix(path).ok());
        Self {
            image: format!("{:x}", Sha256::digest(names.join(&0))),
            mount_points: below.map(Path::to_owned).collect(),
            ..Self::default()
        }
    }

    /// Records the files in the image's directory.
    pub(crate) fn read(&mut self, dir: &Entry) -> io::Result<()> {
        self.files = self.scan(dir, None, &mut |_| ())?;
        Ok(())
    }

    /// Whether the image has other files than the `earlier` one. An entrypoint may copy the program
    /// into an empty path, so there any other image counts.
    pub(crate) fn may_have_new_files(&self, earlier: &Self) -> bool {
        if self.files.bytes > 0 {
            self.files != earlier.files
        } else {
            !earlier.image.is_empty() && self.image != earlier.image
        }
    }

    /// Whether `dir` has exactly the image's files. One that cannot be read has not.
    pub(crate) fn matches(&self, dir: &Path, on_dir: OnDir<'_>) -> bool {
        let found = Entry::root(dir).and_then(|dir| self.scan(&dir, Some(&self.files), on_dir));
        found.is_ok_and(|found| found == self.files)
    }

    /// Fails as soon as the files exceed `limit`, so that a database is never read.
    fn scan(&self, dir: &Entry, limit: Option<&Files>, on_dir: OnDir<'_>) -> io::Result<Files> {
        let (mut files, mut hash) = (Files::default(), Sha256::new());
        dir.walk(&mut |path, entry| {
            let link = match entry.shape()? {
                Shape::Directory => {
                    on_dir(entry);
                    if path.file_name().is_none()
                        || self.mount_points.iter().any(|it| it.starts_with(path))
                    {
                        return Ok(());
                    }
                    None
                }
                Shape::Special { .. } => return Ok(()),
                Shape::File if entry.meta.len() == 0 && self.mount_points.contains(path) => {
                    return Ok(());
                }
                Shape::File => None,
                Shape::Symlink(target) => Some(target),
            };
            let length = if entry.meta.is_file() { entry.meta.len() } else { 0 };
            (files.count, files.bytes) = (files.count + 1, files.bytes.saturating_add(length));
            if limit.is_some_and(|limit| files.count > limit.count || files.bytes > limit.bytes) {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            for part in [path, &link.unwrap_or_default()] {
                hash.update([part.as_os_str().as_bytes(), &[0]].concat());
            }
            hash.update([u8::from(entry.meta.is_dir())]);
            hash.update(length.to_le_bytes());
            if length > 0 {
                io::copy(&mut io::Read::take(entry.read()?, length), &mut hash)?;
            }
            Ok(())
        })?;
        if files.count > 0 {
            files.digest = format!("{:x}", hash.finalize());
        }
        Ok(files)
    }
}

/// Without a valid file, every directory counts as data.
pub(crate) fn load(volume: &Path) -> Origins {
    let text = crate::container::rootfs::read_in_root(volume, FILE);
    text.ok().and_then(|text| stead_sys::json::from_str(&text).ok()).unwrap_or_default()
}

pub(crate) fn save(volume: &Path, origins: &Origins) -> io::Result<()> {
    stead_sys::fs::write_atomic(&volume.join(FILE), &serde_json::to_vec(origins)?, 0o600)
}

/// The result of [`examine`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// The volume has the files of the image, and no others.
    Unchanged,
    /// Like `Unchanged`, but the image has no content for one of the paths.
    Empty,
    /// The volume has data. Holds a changed path in which the image has files, if there is one.
    Changed(Option<String>),
}

/// Compares a volume with its image. `on_dir` receives each directory before it is read, except
/// those of a path that only the task has filled. Blocks.
pub fn examine(volume: &Path, on_dir: &mut dyn FnMut(&Entry)) -> io::Result<Verdict> {
    let volume = volume.canonicalize()?;
    let top = Entry::root(&volume)?;
    on_dir(&top);
    let origins = load(&volume);
    let (mut is_changed, mut has_files) = (origins.is_empty(), true);
    for name in top.root_names()?.iter().filter(|name| *name != FILE) {
        let name = name.to_string_lossy();
        let origin = origins.get(&*name);
        let ships_files = origin.is_some_and(|origin| origin.files.bytes > 0);
        let dir = volume.join(&*name);
        let is_same = origin.is_some_and(|it| {
            (ships_files || it.matches(&dir, &mut |_| ())) && it.matches(&dir, on_dir)
        });
        if ships_files && !is_same {
            return Ok(Verdict::Changed(target_of(&name)));
        }
        (is_changed, has_files) = (is_changed || !is_same, has_files && ships_files);
    }
    Ok(match (is_changed, has_files) {
        (true, _) => Verdict::Changed(None),
        (false, true) => Verdict::Unchanged,
        (false, false) => Verdict::Empty,
    })
}

/// Returns the paths in which the volume's data hides files of a newer image. Blocks.
pub fn hidden_paths(volume: &Path) -> Vec<String> {
    load(volume)
        .iter()
        .filter(|(_, it)| it.is_hidden)
        .filter_map(|(name, _)| target_of(name))
        .collect()
}

/// Records the origins of a running task that version 0.3.0 has started. Only the top layer with a
/// path is read, so a path that several layers fill counts as changed. Blocks.
pub fn adopt(task: &StoredHandle, volume: &Path) -> io::Result<()> {
    let Task { context, workload: Workload::Container(plan) } =
        StateDir::new(&task.state).task()?
    else {
        return Ok(());
    };
    let volumes = plan.image_volumes.as_ref().filter(|it| it.dir == volume && !it.follows_image);
    let Some((volumes, image)) = volumes.zip(context.image.as_ref()) else { return Ok(()) };
    if fs::exists(volume.join(FILE))? {
        return Ok(());
    }
    let targets =
        plan.mounts.iter().map(|it| &it.target).chain(context.mounts.iter().map(|it| &it.target));
    let (targets, mut origins): (Vec<PathBuf>, _) = (targets.cloned().collect(), Origins::new());
    for path in &volumes.paths {
        let path: PathBuf = path.components().collect();
        let relative = path.strip_prefix("/").unwrap_or(&path);
        let open = |layer: &PathBuf| Entry::root(&layer.canonicalize().ok()?.join(relative)).ok();
        // Without the image's name, the next start reads the whole image.
        let mut origin = Origin::new(&[], &path, &targets);
        image.layers.iter().rev().find_map(open).map(|dir| origin.read(&dir)).transpose()?;
        origins.insert(dir_name(&path), origin);
    }
    save(volume, &origins)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn only_names_and_contents_make_a_volume_data() {
        type Change = fn(&Path) -> io::Result<()>;
        let cases: [(Change, bool); 9] = [
            (|dir| fs::create_dir(dir.join("album")), true),
            (|dir| fs::set_permissions(dir.join("page"), fs::Permissions::from_mode(0o600)), false),
            (|dir| fs::write(dir.join("mounted"), ""), false),
            (|dir| fs::write(dir.join("mounted"), "data"), true),
            (|dir| fs::write(dir.join("page"), "two"), true),
            (|dir| fs::write(dir.join("new"), ""), true),
            (|dir| fs::rename(dir.join("page"), dir.join("other")), true),
            (|dir| fs::remove_file(dir.join("page")), true),
            (|dir| symlink("page", dir.join("link")), true),
        ];
        for (index, (change, is_data)) in cases.into_iter().enumerate() {
            let volume = tempfile::tempdir().unwrap();
            let (dir, verdict) =
                (volume.path().join("+www"), || examine(volume.path(), &mut |_| ()).unwrap());
            fs::create_dir(&dir).and_then(|()| fs::write(dir.join("page"), "one")).unwrap();
            assert_eq!(verdict(), Verdict::Changed(None));
            let mut origin = Origin::new(&[], Path::new("/www"), &["/www/mounted".into()]);
            origin.read(&Entry::root(&dir).unwrap()).unwrap();
            save(volume.path(), &[("+www".to_owned(), origin)].into()).unwrap();
            change(&dir).unwrap();
            let expected =
                if is_data { Verdict::Changed(Some("/www".into())) } else { Verdict::Unchanged };
            assert_eq!(verdict(), expected, "case {index}");
        }
    }
}
