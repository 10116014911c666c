//! Replaces only the files of a volume that differ from a backup. See [`crate::local::patch`].
//!
//! Tasks change the volume between a download and its swap, and between a swap and its undo. Each
//! patch is therefore completed from the repository just before it is applied.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_client::volume::local_data::is_slot;
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::mount_table;
use stead_sys::tasks::{blocking, cpu_bound};
use stead_trash::Worth;

use super::destination::{Destination, relative_to};
use super::journal::{Entry, Operation};
use super::{Local, Repository, failed, in_volume};
use crate::error::{name_files, unless_lost};
use crate::local::copier::check_space;
use crate::local::patch::{Patch, Scope};
use crate::local::{databases, paths};
use crate::repository::Difference;
use crate::{EngineError, Failure, Salvaged, Session};

/// With less unchanged data, the whole volume is staged, so that an undo needs no repository.
const MIN_UNCHANGED_BYTES: u64 = 8 << 20;

/// The next step of applying a patch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Step {
    /// Empties the tree of the inverse patch. The volume is unchanged.
    #[default]
    Begin,
    /// Moves or copies the volume's entries into that tree.
    Save,
    /// Removes the copied entries from the volume.
    Clear,
    /// Moves or copies the patch's entries into the volume.
    Fill,
    /// Moves back the entries that an interrupted `Save` has moved.
    Return,
    Done,
}

/// The journaled state of an entry that is staged as a patch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub step: Step,
    /// Whether `step` is that of the inverse patch.
    pub is_undo: bool,
}

impl Progress {
    /// Returns the progress of the undo. It saves the volume's entries only if `was_used`.
    pub(super) fn reverse(self, was_used: bool) -> Self {
        let step = match self.step {
            _ if self.is_undo => self.step,
            Step::Begin | Step::Return => Step::Done,
            Step::Save => Step::Return,
            Step::Done if was_used => Step::Begin,
            Step::Clear | Step::Fill | Step::Done => Step::Clear,
        };
        Self { step, is_undo: true }
    }
}

/// A patch with the entries that it lacks.
pub(super) struct Draft {
    pub patch: Patch,
    pub difference: Difference,
    /// The paths that were not compared.
    pub keep: Vec<String>,
}

impl Draft {
    /// Compares a destination with its backup. Returns `None` if it is better replaced as a whole.
    /// The others of `all` that are within it get patches or copies of their own.
    pub(super) async fn new(
        session: &mut Session,
        repository: &Repository,
        Destination { wanted, entry, .. }: &Destination<'_>,
        all: &[Destination<'_>],
        verifies: bool,
    ) -> NodeApiResult<Option<Self>> {
        let (data, mut keep) =
            (wanted.data(), relative_to(&entry.path, all.iter().map(|it| it.entry.path.clone())));
        let is_small = data.size_bytes < MIN_UNCHANGED_BYTES && wanted.piece.is_none();
        let is_there = entry.path.is_dir() && keep.iter().all(|it| entry.path.join(it).exists());
        if is_slot(&entry.path) || is_small || data.is_file || data.snapshot.is_empty() || !is_there
        {
            return Ok(None);
        }
        keep.extend_from_slice(&entry.keep);
        let patch = Patch {
            repository: repository.id.clone(),
            snapshot: data.snapshot,
            path: data.path,
            verifies,
            ..Patch::default()
        };
        let difference = unless_lost(session.compare(&patch, Some(&entry.path), &keep).await)?
            .filter(|it| it.unchanged_bytes >= MIN_UNCHANGED_BYTES);
        Ok(difference.map(|difference| Self { patch, difference, keep }))
    }

    /// Downloads the missing entries into `tree`.
    pub(super) async fn download(
        &self,
        session: &mut Session,
        tree: &Path,
        report: impl Fn(u64, u64) + Send + Sync,
    ) -> Result<Salvaged, EngineError> {
        let Difference { changes, bytes, .. } = &self.difference;
        session
            .add_to_patch(&self.patch, changes.clone(), tree, |it| {
                report(it.done, it.done.max(*bytes));
            })
            .await
    }

    /// Records that the entry's tree has the downloaded entries.
    pub(super) fn commit(self, entry: &Entry) -> NodeApiResult<()> {
        let mut changes = self.patch.changes.with(self.difference.changes);
        if self.patch.is_single {
            changes.dirs.clear();
        }
        let patch = Patch { changes, compared: Some(self.difference.started), ..self.patch };
        cpu_bound(|| patch.write(&file(entry))).map_err(failed("record the changed files"))
    }
}

/// Returns the path of the entry's [`Patch`].
pub(super) fn file(entry: &Entry) -> PathBuf {
    entry.work_dir.join("patch.json")
}

/// Adds to the `tree` of the entry's patch the files that have changed in the volume meanwhile.
pub(super) async fn complete(local: &Local<'_>, entry: &Entry, tree: &Path) -> NodeApiResult<()> {
    let patch = cpu_bound(|| Patch::read(&file(entry)))
        .map_err(failed("read the list of changed files"))?;
    if patch.scope == Scope::Missing && tree == entry.staged() {
        // A task may have created one of the files since the download.
        let narrow = || {
            let changes = patch.changes.missing_in(&entry.path)?;
            let is_torn =
                |path: &Path| tree.join(path).exists() && databases::would_join(&entry.path, path);
            if changes.entries.len() < patch.changes.entries.len()
                && changes.entries.iter().map(Path::new).any(is_torn)
            {
                return Err(io::Error::other(
                    "the app has created a new database there; hint: restore that without -missing",
                ));
            }
            Patch { changes, ..patch }.with_added(tree)?.write(&file(entry))
        };
        return cpu_bound(narrow).map_err(failed("record the missing files"));
    }
    if !patch.added.is_empty() && tree == entry.staged() {
        return cpu_bound(|| patch.sparing_newer(&entry.path, tree)?.write(&file(entry)))
            .map_err(failed("list the restored files"));
    }
    if patch.is_single {
        return Ok(());
    }
    let path = entry.path.display();
    let unavailable = |cause: &str| {
        let text = format!(
            "the copy of {path} has only the files that differ from a backup, and {cause}; \
             hint: `stead trash list -verbose` shows where those files are"
        );
        fail(ErrorKind::Conflict, text)
    };
    let repository = local.repositories.iter().find(|it| it.id == patch.repository);
    let repository =
        repository.ok_or_else(|| unavailable("that backup's target must be set up again"))?;
    let mut session = Session::open(&repository.options(local.cx)).await?;
    let mounts = mount_table::points_under(&entry.path).map_err(failed("read the mount table"))?;
    let keep = [relative_to(&entry.path, mounts.into_iter()), entry.keep.clone()].concat();
    let difference = match session.compare(&patch, Some(&entry.path), &keep).await {
        Err(error) if error.failure == Failure::NotFound => {
            return Err(unavailable("that has expired"));
        }
        compared => compared?,
    };
    if difference.changes.entries.is_empty()
        && difference.changes.dirs.is_subset(&patch.changes.dirs)
    {
        return Ok(());
    }
    let (dir, bytes) = (tree.to_owned(), difference.bytes);
    // The download reports a full disk. An undo may use the space that is reserved for tasks.
    drop(
        local.client.trash().run(move |it| it.make_room_up_to(&dir, bytes, Worth::Snapshot)).await,
    );
    let draft = Draft { patch, difference, keep };
    let salvaged = draft.download(&mut session, tree, |_, _| {}).await?;
    if salvaged.damaged_count > 0 {
        let names = name_files(&salvaged.damaged, salvaged.damaged_count);
        let text = format!("the backup of {path} has damage in {names}");
        return Err(Error::conflict(text).hint("stop its jobs before the restore").into());
    }
    draft.commit(entry)
}

/// Performs the remaining steps of the entry at `index`, and journals each before it begins.
pub(super) async fn apply(
    local: &Local<'_>,
    operation: &mut Operation,
    index: usize,
) -> NodeApiResult<()> {
    while let Some(progress) = operation.entries[index].patch.filter(|it| it.step != Step::Done) {
        let entry = operation.entries[index].clone();
        let action = format!("replace the files of {}", entry.path.display());
        let step = blocking(move || perform(&entry, progress)).await.map_err(failed(action))?;
        operation.entries[index].patch = Some(Progress { step, ..progress });
        operation.save(local)?;
    }
    cpu_bound(|| in_volume::remove(&operation.entries[index]))
        .map_err(failed("remove the download"))
}

/// Performs one step, and returns the next. Blocks.
fn perform(entry: &Entry, Progress { step, is_undo }: Progress) -> io::Result<Step> {
    let (changes, volume) = (Patch::read(&file(entry))?.changes, entry.path.as_path());
    let (tree, inverse) = if is_undo {
        (entry.replaced(), entry.own_copy())
    } else {
        (entry.staged(), entry.replaced())
    };
    match step {
        Step::Begin => {
            paths::remove(&inverse)?;
            paths::create_empty(&inverse, false)?;
            paths::sync(&inverse).map(|()| Step::Save)
        }
        Step::Save => changes
            .transfer(volume, &inverse, &mut |_| {
                if is_undo { Ok(()) } else { check_space(&inverse, 0) }
            })
            .map(|()| Step::Clear),
        Step::Clear => changes.remove(volume).map(|()| Step::Fill),
        Step::Fill => changes.transfer(&tree, volume, &mut |_| Ok(())).map(|()| Step::Done),
        Step::Return => changes
            .missing_in(volume)?
            .transfer(&tree, volume, &mut |_| Ok(()))
            .map(|()| Step::Done),
        Step::Done => Ok(step),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;

    use super::*;

    fn files(root: &Path) -> BTreeMap<PathBuf, Option<String>> {
        let mut found = BTreeMap::new();
        stead_sys::tree::Entry::root(root)
            .unwrap()
            .walk(&mut |path, it| {
                found.insert(path.to_owned(), fs::read_to_string(it.path()).ok());
                Ok(())
            })
            .unwrap();
        found
    }

    fn write(root: &Path, names: &str, content: &str) {
        for path in names.split(' ').map(|name| root.join(name)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
    }

    /// Performs up to `count` steps twice each, as after a crash before the journal's write.
    fn run(entry: &Entry, mut progress: Progress, count: usize) -> Progress {
        for _ in 0..count {
            perform(entry, progress).unwrap();
            progress.step = perform(entry, progress).unwrap();
        }
        progress
    }

    #[test]
    fn a_patch_is_undone_from_every_step_on_one_file_system_and_across_two() {
        let cases = (0..=4).flat_map(|steps| [false, true].map(|it| (steps, it)));
        let parents = [std::env::temp_dir(), "/dev/shm".into()];
        for ((steps, is_unjournaled), parent) in
            cases.flat_map(|it| std::iter::repeat(it).zip(&parents))
        {
            let [volume, work, expected] =
                [&parents[1], parent, &parents[1]].map(|it| tempfile::tempdir_in(it).unwrap());
            let entry = Entry {
                path: volume.path().into(),
                work_dir: work.path().into(),
                ..Entry::default()
            };
            write(&entry.path, "same d/changed extra/file was-file", "old");
            write(expected.path(), "same", "old");
            for root in [expected.path(), &entry.staged()] {
                write(root, "d/changed d/added was-file/file", "new");
            }
            let mut patch = Patch::default();
            for path in ["d/changed", "d/added", "extra", "was-file"] {
                patch.changes.add_entry(Path::new(path));
            }
            patch.write(&file(&entry)).unwrap();
            let before = files(&entry.path);
            let progress = run(&entry, Progress::default(), steps);
            run(&entry, progress, is_unjournaled.into());
            assert!(steps < 4 || files(&entry.path) == files(expected.path()));
            assert_eq!(run(&entry, progress.reverse(is_unjournaled), 4).step, Step::Done);
            assert_eq!(files(&entry.path), before, "after {steps} steps");
        }
    }
}
