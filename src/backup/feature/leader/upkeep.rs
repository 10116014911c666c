//! Checks and prunes the repository.

use stead_feature::{Store, fail, now};
use stead_http::node_api::NodeApiResult;
use stead_sys::error::ErrorKind;
use stead_view::BackupPrune;
use tokio::io::AsyncWriteExt as _;

use super::queue::Operation;
use super::records::Settings;
use super::repository::{self, Scratch, engine_error};
use super::run::counted;
use super::status::backup_view;
use crate::catalog::Catalog;
use crate::feature::Backups;
use crate::manifest::{Kind, Manifest};
use crate::{Prune, retention};

/// Verifies the repository's structure, a sample of its data, and the newest state.
pub(crate) async fn check(
    cx: &Backups,
    settings: &Settings,
    percent: u8,
    operation: &Operation,
) -> NodeApiResult<String> {
    let mut session = repository::open(cx, settings).await?;
    operation.phase("checking the repository");
    let checked = session.check(percent, |it| operation.progress(it.done, it.total));
    checked.await.map_err(engine_error)?;
    let catalog = Catalog::read(&mut session).await.map_err(engine_error)?;
    if let Some(fault) = catalog.faults().first() {
        return Err(fail(ErrorKind::Internal, fault));
    }
    let state = catalog.backups.iter().find_map(|it| Some((it, it.find(Kind::State)?)));
    let Some((backup, state)) = state else {
        let text = "the repository has no backup; hint: run `stead backup run`";
        return Err(fail(ErrorKind::NotFound, text));
    };

    operation.phase("restoring the state into a scratch agent");
    let scratch = Scratch::create(&cx.store()?).await?;
    let path = scratch.path().join("state.snap");
    let mut file = tokio::fs::File::create(&path).await.map_err(|it| Scratch::error(&it))?;
    session.dump(&state.snapshot, &state.path, &mut file, |_| {}).await.map_err(engine_error)?;
    file.flush().await.map_err(|it| Scratch::error(&it))?;
    session.close().await;
    let restored = cx.recovery.check_snapshot(&path, settings.key.expose(), scratch.path()).await;
    let restored = restored.map_err(|error| {
        let text = format!("failed to restore the state of backup {}: {error}", backup.id);
        fail(ErrorKind::Internal, text)
    })?;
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

/// Returns the backups that a prune would keep and remove.
pub(crate) async fn plan_prune(cx: &Backups, store: &Store) -> NodeApiResult<BackupPrune> {
    let settings = Settings::require(store)?;
    let catalog = repository::read_catalog(cx, &settings).await?;
    let (keep, remove) = divide(store, &settings, &catalog);
    let views = |backups: Vec<&Manifest>| backups.into_iter().map(backup_view).collect();
    Ok(BackupPrune { keep: views(keep), remove: views(remove), operation: None })
}

/// Removes expired backups, the snapshots of interrupted runs, and the data that only they use.
pub(crate) async fn prune(
    cx: &Backups,
    store: &Store,
    settings: &Settings,
    operation: &Operation,
) -> NodeApiResult<String> {
    let mut session = repository::open(cx, settings).await?;
    let catalog = Catalog::read(&mut session).await.map_err(engine_error)?;
    let (keep, remove) = divide(store, settings, &catalog);
    // A backup that has lost data must not displace the older ones.
    let newest = keep.first().into_iter().chain(keep.iter().find(|backup| backup.is_complete()));
    if let Some(fault) = newest.filter_map(|backup| catalog.fault_of(backup)).min() {
        return Err(fail(ErrorKind::Internal, fault));
    }
    operation.phase("removing expired backups");
    // The manifests go first, so that an interruption leaves no backup without its data.
    let (manifests, rest) = catalog.removable(&remove, now());
    for snapshots in [manifests, rest].iter().filter(|snapshots| !snapshots.is_empty()) {
        session.forget(snapshots).await.map_err(engine_error)?;
    }
    operation.phase("deleting unused data");
    let pruned = session.prune(Prune::default(), |it| operation.progress(it.done, it.total));
    let pruned = pruned.await.map_err(engine_error)?;
    Ok(format!(
        "Removed {} and kept {}; freed {} MiB, and the next prune frees {} MiB",
        counted(remove.len(), "backup"),
        keep.len(),
        pruned.freed_bytes >> 20,
        pruned.pending_bytes >> 20,
    ))
}

/// Returns the backups to keep, and those to remove.
fn divide<'a>(
    store: &Store,
    settings: &Settings,
    catalog: &'a Catalog,
) -> (Vec<&'a Manifest>, Vec<&'a Manifest>) {
    let state = store.0.state();
    let cluster_id = state.cluster_id().unwrap_or_default();
    let kept = retention::kept(&catalog.backups, &settings.config, cluster_id);
    catalog.backups.iter().partition(|backup| kept.contains(backup.id.as_str()))
}
