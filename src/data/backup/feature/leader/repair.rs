//! Repairs a repository, and corrects the records of the backups that have lost files.

use stead_feature::Store;
use stead_http::node_api::NodeApiResult;

use super::queue::Operation;
use super::records::{self, HISTORY, Settings};
use super::repository;
use super::run::counted;
use super::targets::Results;
use crate::Repaired;
use crate::catalog::{self, Catalog};
use crate::feature::Backups;
use crate::manifest::Manifest;

/// Returns the summary. The lost files are in the operation's warnings.
pub(super) async fn repair(
    cx: &Backups,
    store: &Store,
    settings: &Settings,
    operation: &Operation,
) -> NodeApiResult<String> {
    let mut session = repository::open(cx, settings).await?;
    operation.phase("reading all data");
    let repaired = session.repair(|it| operation.progress(it.done, it.total)).await?;
    operation.phase("correcting the manifests");
    let (catalog, dropped) = Catalog::rewrite(&mut session).await?;
    for id in &dropped {
        let text = format!("backup {id} has lost its manifest");
        operation.warn(format!("{text}; restic can read its snapshots until the next prune"));
        revoke(store, settings, id, &text).await?;
    }
    let mut incomplete = dropped.len();
    for backup in &catalog.backups {
        incomplete += usize::from(report_losses(store, settings, backup, operation).await?);
    }
    operation.phase("checking the repository");
    session.check(0, |it| operation.progress(it.done, it.total)).await?;
    Results::update(store, &settings.name, |it| it.is_damaged = false).await?;
    Ok(summary(repaired, incomplete))
}

/// Returns whether the backup has lost files.
async fn report_losses(
    store: &Store,
    settings: &Settings,
    backup: &Manifest,
    operation: &Operation,
) -> NodeApiResult<bool> {
    let lost = backup.items.iter().filter(|item| catalog::has_lost_files(item));
    let lost: Vec<String> = lost.map(|it| format!("{}: {}", it.label(), it.reason)).collect();
    let Some(first) = lost.first() else { return Ok(false) };
    for text in &lost {
        operation.warn(format!("backup {}, {text}", backup.id));
    }
    revoke(store, settings, &backup.id, first).await?;
    if records::history(store)?.last_run.is_some_and(|run| run.id == backup.id) {
        records::put_items(store, backup).await?;
    }
    Ok(true)
}

async fn revoke(store: &Store, settings: &Settings, id: &str, error: &str) -> NodeApiResult<()> {
    Results::update(store, &settings.name, |it| it.history.revoke(id, error)).await?;
    let mut history = records::history(store)?;
    history.revoke(id, error);
    store.put(HISTORY, &history).await
}

fn summary(repaired: Repaired, incomplete: usize) -> String {
    let Repaired { packs, index_files, unlisted_packs, snapshots } = repaired;
    let changes = if repaired == Repaired::default() {
        "Found no damage".to_owned()
    } else if packs + index_files + snapshots == 0 {
        format!("Added {} to the index", counted(unlisted_packs, "intact pack"))
    } else {
        format!(
            "Repaired {}, {} and {}, and added {} to the index",
            counted(packs, "pack"),
            counted(index_files, "index file"),
            counted(snapshots, "snapshot"),
            counted(unlisted_packs, "pack"),
        )
    };
    match incomplete {
        0 => format!("{changes}; no file is lost"),
        count => format!(
            "{changes}; files are lost from {}, and the next backup uploads those that still exist",
            counted(count, "backup")
        ),
    }
}
