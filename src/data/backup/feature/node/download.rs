//! Downloads the items of a restore, beside the data that they will replace. Damage in the repository
//! costs only the files that it touches.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::{blocking, cpu_bound};
use stead_sys::{mount_table, quota};
use stead_trash::{Worth, disk};

use super::destination::{self, Destination, Wanted};
use super::extent::{self, Extent};
use super::journal::{Entry, Operation};
use super::patch::{Draft, Progress};
use super::survey::Survey;
use super::{Local, Repository, failed, in_volume, space, spared, stage};
use crate::details::{Link, Place};
use crate::local::copier::check_space;
use crate::local::links::{self, Resolved};
use crate::local::patch::Scope;
use crate::local::{directories, paths};
use crate::manifest::{Item, Kind};
use crate::{Session, damage};
use stead_plan::counts::Counts;

/// Interval of the checks of the free space during a download.
pub(super) const SPACE_INTERVAL: Duration = Duration::from_millis(200);

/// The data that a node stages for an existing volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Staging {
    /// All of it. A leader of version 0.3.0 sends no repository with a swap or an undo.
    #[default]
    Whole,
    Difference,
}

/// One node's part of a restore.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Order {
    /// A volume precedes the mounts within it.
    pub wanted: Vec<Wanted>,
    /// The [`Staged::links`] of the dry run, which also had the items that stay as they are.
    pub links: Vec<Link>,
    pub beside: bool,
    /// Whether only the destinations are checked.
    pub dry_run: bool,
    pub staging: Staging,
    /// The [`Staged::evicting`] of the dry run.
    pub evicting: Vec<String>,
}

/// The result of an [`Order`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Staged {
    /// For each item, its host path or the name of its new volume. Empty if it is not restored.
    pub locations: Vec<String>,
    /// Describes the data that could not be restored.
    pub missing: Vec<String>,
    pub warnings: Vec<String>,
    /// The missing symlinks that lead to the items.
    pub links: Vec<Link>,
    /// Whether an undo needs the backup.
    pub has_patches: bool,
    /// The items that fit only if entries of the trash are deleted.
    pub evicting: Vec<String>,
    /// For each item of a dry run.
    pub counts: Vec<Option<Counts>>,
}

struct Download<'a> {
    local: &'a Local<'a>,
    survey: &'a Survey,
    session: Session,
    /// `None` if volumes are staged as a whole.
    patch_source: Option<&'a Repository>,
    operation: Operation,
    result: Staged,
}

/// Stages the items of an order. The file of a dump is in place at once.
pub(super) async fn run(
    local: &Local<'_>,
    survey: &Survey,
    repository: &Repository,
    id: &str,
    order: &Order,
) -> NodeApiResult<Staged> {
    if let Some(Operation { locations, missing, .. }) = stage::finished(local, id).await? {
        return Ok(Staged { locations, missing, ..Staged::default() });
    }
    let (all, mut links) =
        cpu_bound(|| destination::find(local, survey, id, &order.wanted, order.beside))?;
    let paths = |without_disk: bool| -> Vec<PathBuf> {
        let selected = all.iter().filter(|it| it.wanted.without_disk == without_disk);
        selected.map(|it| it.entry.path.clone()).collect()
    };
    // The node also knows the disks that no backup has recorded.
    let checked = local.client.check_disks(&paths(false)).await;
    checked.map_err(|cause| fail(ErrorKind::Conflict, cause))?;
    let mut locations = vec![String::new(); order.wanted.len()];
    for destination in &all {
        locations[destination.index].clone_from(&destination.location);
    }
    let mut result = Staged { locations, evicting: order.evicting.clone(), ..Staged::default() };
    let mut session = Session::open(&repository.options(local.cx)).await?;
    if order.dry_run {
        result.counts.resize(order.wanted.len(), None);
        for it in &all {
            let (counts, is_needed) = Box::pin(extent::count(&mut session, it, &all)).await?;
            result.counts[it.index] = counts;
            if !is_needed {
                result.locations[it.index].clear();
            }
        }
        let evicting =
            Box::pin(space::check(local, survey, repository, &mut session, &all, &result.counts))
                .await?;
        return Ok(Staged { links, evicting, ..result });
    }
    links.extend_from_slice(&order.links);
    let patch_source = (order.staging == Staging::Difference).then_some(repository);
    let mut download =
        Download { local, survey, session, patch_source, operation: Operation::new(id), result };
    for destination in &all {
        if !order.beside {
            let created = cpu_bound(|| create_parents(survey, destination, &all, &links));
            created.map_err(failed(format!("restore {}", destination.wanted.item.name)))?;
        }
        if !download.stage(destination, &all).await? {
            download.result.locations[destination.index].clear();
        }
    }
    cpu_bound(|| links.iter().try_for_each(links::create)).map_err(failed("create a symlink"))?;
    let Download { mut operation, result, .. } = download;
    (operation.locations, operation.missing) = (result.locations.clone(), result.missing.clone());
    if !operation.entries.is_empty() {
        operation.without_disk = paths(true);
    }
    stage::complete(local, operation).await.map(|()| result)
}

/// Like [`run`], for a leader of version 0.2.0, which cannot report missing data.
pub(super) async fn run_whole(
    local: &Local<'_>,
    survey: &Survey,
    repository: &Repository,
    id: &str,
    items: Vec<Item>,
    beside: bool,
) -> NodeApiResult<Vec<String>> {
    let wanted = items.into_iter().map(|item| Wanted { item, ..Wanted::default() }).collect();
    let order = Order { wanted, beside, ..Order::default() };
    let Staged { locations, missing, .. } = run(local, survey, repository, id, &order).await?;
    let failure = || fail(ErrorKind::Internal, missing.join("; "));
    missing.is_empty().then_some(locations).ok_or_else(failure)
}

/// Creates the missing parents of a destination with their former owners, except those that the
/// restore of another item creates.
fn create_parents(
    survey: &Survey,
    Destination { wanted, entry, .. }: &Destination<'_>,
    all: &[Destination<'_>],
    links: &[Link],
) -> io::Result<()> {
    if let Some(piece) = &wanted.piece {
        let volume = entry.path.ancestors().nth(piece.parents.len() + 1);
        let volume = volume.ok_or(io::ErrorKind::InvalidInput)?;
        return directories::create_within(volume, Path::new(""), &piece.parents);
    }
    let accepted = wanted.place.as_ref().map_or(&[][..], Place::accepted_links);
    for parent in wanted.place.iter().flat_map(|place| &place.parents) {
        let real = Resolved::accepting(&parent.path, links, accepted, &survey.writable)?.real;
        let mut needed = links.iter().map(|link| &link.path).chain([&entry.path]);
        if needed.any(|path| path.starts_with(&real))
            && !all.iter().any(|it| real.starts_with(&it.entry.path))
        {
            directories::create_like(&real, parent)?;
        }
    }
    Ok(())
}

impl Download<'_> {
    /// Returns false if nothing of the item is readable.
    async fn stage(
        &mut self,
        destination @ Destination { wanted, entry, .. }: &Destination<'_>,
        all: &[Destination<'_>],
    ) -> NodeApiResult<bool> {
        let data = wanted.data();
        let outer = self.operation.entries.iter().position(|outer| stage::is_nested(entry, outer));
        if let Some(outer) = outer.filter(|_| data.kind != Kind::Dump) {
            return self.stage_nested(wanted, entry.clone(), outer).await;
        }
        match Extent::of(destination) {
            Extent::Whole => {}
            Extent::Part(scope) => return Box::pin(self.stage_part(destination, all, scope)).await,
            Extent::Nothing { .. } => return Ok(false),
        }
        let mut draft = match self.patch_source {
            Some(it) => {
                Draft::new(&mut self.session, it, destination, all, wanted.piece.is_some()).await?
            }
            None => None,
        };
        let hidden = draft.as_mut().map(|it| std::mem::take(&mut it.difference.hidden));
        let entry = Entry { only_if_missing: wanted.only_missing, ..entry.clone() };
        let Some(entry) = self.stage_alone(wanted, entry, draft).await? else {
            return Ok(false);
        };
        if data.kind == Kind::Dump {
            let (from, to) = (entry.staged(), entry.path.clone());
            let placed = blocking(move || place_dump(&from, &to)).await;
            placed.map_err(failed(format!("write {}", entry.path.display())))?;
            return self.drop_last().await.map(|()| true);
        }
        for (kept, is_file) in hidden.unwrap_or_else(|| hidden_paths(&entry)) {
            let path = entry.path.join(&kept);
            if all.iter().all(|other| other.entry.path != path) {
                self.stage_kept(&data, &entry, &kept, is_file).await?;
            }
        }
        Ok(true)
    }

    async fn stage_part(
        &mut self,
        it: &Destination<'_>,
        all: &[Destination<'_>],
        scope: Scope,
    ) -> NodeApiResult<bool> {
        let (is_database, damaged) = (scope != Scope::Missing, self.result.missing.len());
        let found =
            extent::draft(&mut self.session, self.survey, &self.operation.id, it, all, scope)
                .await?;
        let Some((entry, draft)) = found else {
            self.result
                .missing
                .push(format!("{}, which has a damaged directory", it.wanted.data().name));
            return Ok(false);
        };
        let wanted = Wanted { excluded: Vec::new(), ..it.wanted.clone() };
        let is_staged = self.stage_alone(&wanted, entry, Some(draft)).await?.is_some();
        if is_staged && is_database && self.result.missing.len() > damaged {
            return self.drop_last().await.map(|()| false);
        }
        Ok(is_staged)
    }

    async fn stage_alone(
        &mut self,
        wanted: &Wanted,
        mut entry: Entry,
        draft: Option<Draft>,
    ) -> NodeApiResult<Option<Entry>> {
        if let Some(draft) = &draft {
            (entry.keep, entry.patch) = (draft.keep.clone(), Some(Progress::default()));
            self.result.has_patches |= !draft.patch.is_single;
        }
        let entry = self.operation.add(self.local, self.survey, entry).await?;
        let bytes = draft.as_ref().map_or(wanted.item.size_bytes, |it| it.difference.bytes);
        in_volume::prepare(self.local, self.survey, &mut self.operation, bytes).await?;
        let entry = self.operation.entries.last().cloned().unwrap_or(entry);
        let is_readable = match draft {
            Some(draft) => self.fill_patch(wanted, &entry, draft).await?,
            None => self.fill(wanted, &entry).await?,
        };
        if is_readable {
            return Ok(Some(entry));
        }
        self.drop_last().await.map(|()| None)
    }

    /// Like [`Self::fill`], for a patch.
    async fn fill_patch(
        &mut self,
        wanted: &Wanted,
        entry: &Entry,
        draft: Draft,
    ) -> NodeApiResult<bool> {
        let data = wanted.data();
        if !self.fetch(&data, &entry.staged(), entry, Some(&draft)).await? {
            return Ok(false);
        }
        // An excluded directory goes with its parent if the patch replaces that.
        for excluded in &wanted.excluded {
            let offset = excluded.path.strip_prefix(&data.host_path);
            let root = if offset.is_ok_and(|it| draft.difference.changes.covers(it)) {
                entry.staged()
            } else {
                entry.path.clone()
            };
            directories::create_within(
                &root,
                Path::new(&data.host_path),
                std::slice::from_ref(excluded),
            )
            .map_err(failed(format!("restore {}", data.name)))?;
        }
        draft.commit(entry).map(|()| true)
    }

    async fn drop_last(&mut self) -> NodeApiResult<()> {
        let Some(entry) = self.operation.entries.pop() else { return Ok(()) };
        entry.remove().await
    }

    /// Handles the backup's data for a path that the swap of `outer` leaves as it is.
    async fn stage_kept(
        &mut self,
        data: &Item,
        outer: &Entry,
        kept: &str,
        is_file: bool,
    ) -> NodeApiResult<()> {
        let path = outer.path.join(kept);
        let points = mount_table::points_under(&path).map_err(failed("read the mount table"))?;
        if !points.contains(&path) {
            let text = format!("{} was not restored, because it is excluded now", path.display());
            self.result.warnings.push(text);
            return Ok(());
        }
        // A disk was mounted there since the backup.
        let name = format!("{}/{kept}", data.name);
        let item = Item { name, path: format!("{}/{kept}", data.path), is_file, ..data.clone() };
        let below = outer.keep.iter().filter_map(|it| it.strip_prefix(kept)?.strip_prefix('/'));
        let keep = below.map(str::to_owned).collect();
        let entry = Entry { path, keep, is_file, ..Entry::default() };
        self.stage_alone(&Wanted { item, ..Wanted::default() }, entry, None).await.map(drop)
    }

    /// Downloads an item into the staged data of the entry at `index`, which may lack it or hold
    /// another version.
    async fn stage_nested(
        &mut self,
        wanted: &Wanted,
        inner: Entry,
        index: usize,
    ) -> NodeApiResult<bool> {
        let outer = &mut self.operation.entries[index];
        let offset: PathBuf = inner.path.strip_prefix(&outer.path).iter().collect();
        let to = outer.staged().join(&offset);
        if offset.as_os_str().is_empty() || (wanted.item.snapshot.is_empty() && to.exists()) {
            return Ok(true);
        }
        outer.keep.extend(inner.keep.iter().map(|kept| offset.join(kept).display().to_string()));
        outer.aliases.extend(inner.aliases.iter().cloned());
        let inner = Entry { work_dir: outer.staging_dir().join("nested"), ..inner };
        let action = format!("restore {}", wanted.item.name);
        paths::create_private(&inner.work_dir).map_err(failed(&action))?;
        let is_readable = self.fill(wanted, &inner).await?;
        let moved = blocking(move || {
            if is_readable {
                paths::remove(&to)?;
                paths::create_empty(to.parent().unwrap_or(&to), false)?;
                fs::rename(inner.staged(), to)?;
            }
            paths::remove(&inner.work_dir)
        });
        moved.await.map(|()| is_readable).map_err(failed(action))
    }

    /// Creates the staged data of an entry. Returns false if nothing of it is readable.
    async fn fill(&mut self, wanted: &Wanted, entry: &Entry) -> NodeApiResult<bool> {
        let (data, place, staged) = (wanted.data(), wanted.place.as_ref(), entry.staged());
        let filled = if data.snapshot.is_empty() {
            match place.and_then(|place| place.own.as_ref()) {
                Some(own) => directories::create_like(&staged, own),
                None => paths::create_empty(&staged, false),
            }
        } else {
            let dir = if data.is_file { entry.work_dir.join("download") } else { staged.clone() };
            if !self.fetch(&data, &dir, entry, None).await? {
                return Ok(false);
            }
            if data.is_file {
                place_file(&data, &dir, entry)
            } else {
                directories::create_within(&staged, Path::new(&data.host_path), &wanted.excluded)
            }
        };
        filled.map(|()| true).map_err(failed(format!("restore {}", data.name)))
    }

    async fn fetch(
        &mut self,
        item: &Item,
        dir: &Path,
        entry: &Entry,
        draft: Option<&Draft>,
    ) -> NodeApiResult<bool> {
        let work_dir = entry.staging_dir();
        let report = self.local.phase(format!("downloading {} {}", item.kind.as_str(), item.name));
        let (near, mut bytes) =
            (work_dir.to_owned(), draft.map_or(item.size_bytes, |it| it.difference.bytes));
        if draft.is_none() && (bytes == 0 || disk::shortage(work_dir, bytes).is_ok_and(|it| it > 0))
        {
            bytes = self.session.needed_bytes(&item.snapshot, &item.path).await.unwrap_or_default();
        }
        let limit = if self.result.evicting.is_empty() { Worth::Snapshot } else { Worth::Deleted };
        let freed = self
            .local
            .client
            .trash()
            .run(move |trash| trash.make_room_up_to(&near, bytes, limit))
            .await;
        freed.map_err(failed("check the free disk space"))?;
        let free = quota::space(work_dir).map_or(0, |it| it.available) >> 20;
        let salvaged = async {
            match draft {
                Some(draft) => draft.download(&mut self.session, dir, report).await,
                None => {
                    self.session
                        .salvage(&item.snapshot, &item.path, dir, |it| report(it.done, it.total))
                        .await
                }
            }
        };
        // The tasks keep writing, and the file system may compress the data.
        let filled = async {
            while check_space(work_dir, 0).is_ok() {
                tokio::time::sleep(SPACE_INTERVAL).await;
            }
            io::Error::other(format!(
                "not enough disk space in {}: {} MiB are needed beside a reserve, and {free} MiB \
                 were free; {}",
                work_dir.display(),
                bytes.div_ceil(1 << 20),
                in_volume::HINT
            ))
        };
        let salvaged = tokio::select! {
            salvaged = salvaged => salvaged,
            error = filled => return Err(failed(format!("restore {}", item.name))(error)),
        };
        if let Some(salvaged) = salvaged.as_ref().ok().filter(|it| it.damaged_count > 0) {
            let found = cpu_bound(|| spared::find(entry, &salvaged.damaged));
            if !found.is_empty() {
                let (name, kept, all) = (&item.name, found.len(), salvaged.damaged_count);
                self.result.warnings.push(format!(
                    "{name} keeps its current version of {kept} of {all} damaged files"
                ));
            }
            self.operation.spared.extend(found);
        }
        let outcome = damage::assess(item, salvaged)?;
        self.result.missing.extend(outcome.missing);
        self.result.warnings.extend(outcome.warnings);
        Ok(outcome.is_readable)
    }
}

/// Returns the existing kept paths at which the staged data has content, and whether that is a file.
fn hidden_paths(entry: &Entry) -> Vec<(String, bool)> {
    let hidden = |kept: &String| {
        let staged = entry.staged().join(kept);
        let meta = paths::inspect(&staged).ok()??;
        let is_empty = staged.read_dir().is_ok_and(|mut entries| entries.next().is_none());
        (entry.path.join(kept).exists() && !is_empty).then(|| (kept.clone(), meta.is_file()))
    };
    entry.keep.iter().filter_map(hidden).collect()
}

/// Makes the file in `dir` the staged data, or the only file of a new volume.
fn place_file(item: &Item, dir: &Path, entry: &Entry) -> io::Result<()> {
    if entry.is_file {
        let name = Path::new(&item.path).file_name().unwrap_or_default();
        return fs::rename(dir.join(name), entry.staged());
    }
    fs::set_permissions(dir, std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
    fs::rename(dir, entry.staged())
}

fn place_dump(from: &Path, to: &Path) -> io::Result<()> {
    paths::create_private(to.parent().unwrap_or(to))?;
    fs::rename(from, to).or_else(|_| fs::copy(from, to).map(drop))?;
    paths::sync(to)
}
