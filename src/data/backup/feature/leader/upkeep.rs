//! Checks and prunes repositories, and starts repairs.

use futures::FutureExt as _;
use stead_feature::{Store, fail, now};
use stead_http::node_api::NodeApiResult;
use stead_sys::error::{Error, ErrorKind};
use stead_view::BackupPrune;
use tokio::io::AsyncWriteExt as _;

use super::queue::{Operation, Work};
use super::records::Settings;
use super::repair::repair;
use super::repository::{self, Scratch};
use super::restore::recent;
use super::run::counted;
use super::status::backup_view;
use super::targets::{self, Results};
use crate::catalog::{Catalog, ORPHAN_AGE};
use crate::feature::{Backups, RestoredState};
use crate::manifest::{Kind, Manifest};
use crate::target::Target;
use crate::{EngineError, Failure, Prune, history, retention};

/// An operation on repositories alone.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Task {
    /// Reads this percentage of the data.
    Check(u8),
    /// With `now`, deletes unused data without the grace period.
    Prune {
        now: bool,
    },
    Repair,
}

impl Task {
    pub(super) fn kind(self) -> &'static str {
        match self {
            Self::Check(_) => history::CHECK,
            Self::Prune { .. } => history::PRUNE,
            Self::Repair => history::REPAIR,
        }
    }
}

impl From<Task> for Work {
    fn from(task: Task) -> Self {
        Self::Upkeep(Box::new(Upkeep { task, name: String::new(), access: None }))
    }
}

/// A task and its targets.
#[derive(Debug, Clone)]
pub(crate) struct Upkeep {
    pub task: Task,
    /// Name of the target, or empty for all.
    pub name: String,
    /// The target with credentials that can delete. They are never stored.
    pub access: Option<Target>,
}

impl Upkeep {
    /// Returns the targets that allow the task, and a notice about each of the others.
    pub(crate) fn targets(&self, store: &Store) -> NodeApiResult<(Vec<Settings>, Vec<String>)> {
        if let Some(target) = self.access.clone() {
            let settings = Settings::of_target(store, &self.name)?;
            if target.to_string() != settings.target.to_string() {
                return Err(fail(ErrorKind::Invalid, "the credentials are for another target"));
            }
            return Ok((vec![Settings { target, ..settings }], Vec::new()));
        }
        let allows =
            |it: &Settings| matches!(self.task, Task::Check(_)) || !it.target.is_append_only();
        let (allowed, others): (Vec<_>, Vec<_>) =
            Settings::select(store, &self.name)?.into_iter().partition(allows);
        let notice = |Settings { name, .. }| {
            format!(
                "target {name} is append-only; hint: run `stead backup {} -target {name}` with a \
                 -credentials-file or -ssh-key that can delete",
                self.task.kind()
            )
        };
        let notices: Vec<String> = others.into_iter().map(notice).collect();
        match notices.first().filter(|_| allowed.is_empty()) {
            Some(notice) => Err(fail(ErrorKind::Invalid, notice)),
            None => Ok((allowed, notices)),
        }
    }
}

pub(super) async fn execute(
    cx: &Backups,
    store: &Store,
    upkeep: Box<Upkeep>,
    operation: &Operation,
) -> NodeApiResult<String> {
    let (targets, notices) = upkeep.targets(store)?;
    let result = targets::on_each(store, operation, &targets, |it| match upkeep.task {
        Task::Check(percent) => check(cx, store, it, percent, operation).boxed(),
        Task::Prune { now } => prune(cx, store, it, now, operation).boxed(),
        Task::Repair => repair(cx, store, it, operation).boxed(),
    });
    let result = result.await;
    operation.update(|view| view.warnings.extend(notices));
    result
}

/// Verifies the repository's structure, a sample of its data, and the newest state.
async fn check(
    cx: &Backups,
    store: &Store,
    settings: &Settings,
    percent: u8,
    operation: &Operation,
) -> NodeApiResult<String> {
    let mut session = repository::open(cx, settings).await?;
    operation.phase("checking the repository");
    let checked = session.check(percent, |it| operation.progress(it.done, it.total));
    let checked = checked.await;
    let is_damaged = matches!(checked, Err(EngineError { failure: Failure::Damaged, .. }));
    if is_damaged || (checked.is_ok() && percent == 100) {
        Results::update(store, &settings.name, |it| it.is_damaged = is_damaged).await?;
    }
    checked?;
    // Another sample can miss the damage.
    refuse_damage(store, settings)?;
    let catalog = Catalog::read(&mut session).await?;
    if let Some(fault) = catalog.faults().first() {
        return Err(fail(ErrorKind::Internal, fault));
    }
    let Some(backup) = catalog.backups.iter().find(|it| it.find(Kind::State).is_some()) else {
        let text = "the repository has no backup";
        return Err(Error::not_found(text).hint("run `stead backup run`").into());
    };

    let restored = restore_state(cx, store, settings, session, backup, operation).await?;
    Ok(format!(
        "Checked {} and {percent}% of the data, and restored the state of {} with {}, {}, {} and {}",
        counted(catalog.backups.len(), "backup"),
        backup.id,
        counted(restored.jobs, "job"),
        counted(restored.variables, "variable"),
        counted(restored.tokens, "token"),
        counted(restored.nodes, "node"),
    ))
}

/// Restores the cluster state of a backup into a temporary server.
pub(super) async fn restore_state(
    cx: &Backups,
    store: &Store,
    settings: &Settings,
    mut session: crate::Session,
    backup: &Manifest,
    operation: &Operation,
) -> NodeApiResult<RestoredState> {
    let missing = || fail(ErrorKind::NotFound, "the backup lacks the cluster state");
    let state = backup.find(Kind::State).ok_or_else(missing)?;
    operation.phase("restoring the state into a scratch agent");
    let scratch = Scratch::create(store).await?;
    let path = scratch.path().join("state.snap");
    let mut file = tokio::fs::File::create(&path).await.map_err(|it| Scratch::error(&it))?;
    session.dump(&state.snapshot, &state.path, &mut file, |_| {}).await?;
    file.flush().await.map_err(|it| Scratch::error(&it))?;
    session.close().await;
    let restored = cx.recovery.check_snapshot(&path, settings.key.expose(), scratch.path()).await;
    restored.map_err(|error| {
        let text = format!("failed to restore the state of backup {}: {error}", backup.id);
        fail(ErrorKind::Internal, text)
    })
}

fn refuse_damage(store: &Store, settings: &Settings) -> NodeApiResult<()> {
    if Results::read(store, &settings.name)?.is_damaged {
        return Err(fail(ErrorKind::Conflict, targets::damage_notice(&settings.name)));
    }
    Ok(())
}

/// Fails, and records the damage, if a backup lacks an index entry, a tree or a pack.
async fn check_structure(
    store: &Store,
    settings: &Settings,
    session: &mut crate::Session,
    operation: &Operation,
) -> NodeApiResult<()> {
    operation.phase("checking the repository");
    let planned = session.prune(Prune { dry_run: true, ..Prune::default() }, |_| {}).await;
    if matches!(planned, Err(EngineError { failure: Failure::Damaged, .. })) {
        targets::record_damage(store, Some(&settings.repository_id), operation).await?;
    }
    Ok(planned.map(drop)?)
}

/// Returns the backups that a prune would keep and remove.
pub(crate) async fn plan_prune(
    cx: &Backups,
    store: &Store,
    name: &str,
) -> NodeApiResult<BackupPrune> {
    let settings = Settings::of_target(store, name)?;
    let catalog = repository::read_catalog(cx, &settings).await?;
    let (keep, remove) = divide(cx, store, &settings, &catalog)?;
    let views = |backups: Vec<&Manifest>| backups.into_iter().map(backup_view).collect();
    Ok(BackupPrune { keep: views(keep), remove: views(remove), operation: None })
}

/// Removes expired backups, the snapshots of interrupted runs, and the data that only they use.
async fn prune(
    cx: &Backups,
    store: &Store,
    settings: &Settings,
    is_forced: bool,
    operation: &Operation,
) -> NodeApiResult<String> {
    // A damaged backup must not displace the older ones. A repair can need the unused space.
    if !is_forced {
        refuse_damage(store, settings)?;
    }
    let mut session = repository::open(cx, settings).await?;
    check_structure(store, settings, &mut session, operation).await?;
    let catalog = Catalog::read(&mut session).await?;
    // The queue excludes the backups of this cluster, so only others need the grace period.
    let own = store.0.state().cluster_id().unwrap_or_default().to_owned();
    let is_exclusive = catalog.backups.iter().all(|backup| backup.cluster_id == own);
    let is_full = Results::read(store, &settings.name)?.is_full();
    let is_immediate = is_forced || (is_exclusive && is_full);

    operation.phase("removing expired backups");
    let planning = cx.planning.write().await;
    let (mut keep, mut remove) = divide(cx, store, settings, &catalog)?;
    if Results::read(store, &settings.name)?.is_damaged {
        keep.append(&mut remove);
        operation.update(|view| view.warnings.push(targets::damage_notice(&settings.name)));
    }
    if let Some(fault) = keep.iter().find_map(|backup| catalog.defect_of(backup)) {
        return Err(fail(ErrorKind::Internal, fault));
    }
    let time = now() + if is_immediate && is_exclusive { ORPHAN_AGE + 1 } else { 0 };
    // The manifests go first, so that an interruption leaves no backup without its data.
    let (manifests, rest) = catalog.removable(&remove, time);
    session.forget(&[manifests, rest].concat()).await?;
    if !Results::read(store, &settings.name)?.is_damaged {
        Box::pin(thin(cx, store, settings, &catalog, &keep, &mut session)).await?;
    }
    drop(planning);

    operation.phase("deleting unused data");
    let progress = |it: crate::Progress| operation.progress(it.done, it.total);
    let at_once = Prune { dry_run: false, grace_seconds: 0 };
    let options = if is_immediate { at_once } else { Prune::default() };
    let pruned = match session.prune(options, progress).await {
        Err(error) if error.failure == Failure::Full && is_exclusive && !is_immediate => {
            session.prune(at_once, progress).await
        }
        result => result,
    };
    let pruned = pruned?;
    let later = match pruned.pending_bytes >> 20 {
        0 => String::new(),
        mib => format!(", and a prune after 23 hours or with -now frees {mib} MiB"),
    };
    let (removed, freed) = (counted(remove.len(), "backup"), pruned.freed_bytes >> 20);
    Ok(format!("Removed {removed} and kept {}; freed {freed} MiB{later}", keep.len()))
}

/// Returns the backups that the retention, a loss of files or a restore keeps, and those to remove.
fn divide<'a>(
    cx: &Backups,
    store: &Store,
    settings: &Settings,
    catalog: &'a Catalog,
) -> NodeApiResult<(Vec<&'a Manifest>, Vec<&'a Manifest>)> {
    let state = store.0.state();
    let cluster_id = state.cluster_id().unwrap_or_default();
    let kept = retention::kept(&catalog.backups, &settings.config, cluster_id);
    let needed = needed(cx, store, catalog)?;
    Ok(catalog
        .backups
        .iter()
        .partition(|it| kept.contains(it.id.as_str()) || needed.contains(&it.id)))
}

fn newest<'a>(store: &Store, catalog: &'a Catalog) -> Option<&'a Manifest> {
    catalog
        .backups
        .iter()
        .find(|it| it.cluster_id == store.0.state().cluster_id().unwrap_or_default())
}

/// Returns the IDs of the backups that a loss of files or a restore keeps.
fn needed(cx: &Backups, store: &Store, catalog: &Catalog) -> NodeApiResult<Vec<String>> {
    let doubts = newest(store, catalog).into_iter().flat_map(|it| &catalog.details(&it.id).doubts);
    Ok([
        cx.queue.needed_backups(),
        recent::bases(store)?,
        newest(store, catalog)
            .map(|it| retention::before_reuse(&catalog.backups, it))
            .unwrap_or_default(),
        doubts.map(|it| it.backup_id.clone()).collect(),
    ]
    .concat())
}

/// Reduces the backups that stay only for a last copy to the data of its job.
async fn thin(
    cx: &Backups,
    store: &Store,
    settings: &Settings,
    catalog: &Catalog,
    kept: &[&Manifest],
    session: &mut crate::Session,
) -> NodeApiResult<()> {
    let Some(newest) = newest(store, catalog).filter(|it| it.is_complete()) else { return Ok(()) };
    let whole = retention::kept_whole(&catalog.backups, &settings.config, &newest.cluster_id);
    let needed = needed(cx, store, catalog)?;
    for backup in kept {
        if !whole.contains(backup.id.as_str()) && !needed.contains(&backup.id) {
            catalog.replace(session, retention::thinned(backup, newest)).await?;
        }
    }
    Ok(())
}
