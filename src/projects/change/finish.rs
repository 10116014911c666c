//! Ends a change whose lease is released: moves its copies to the trash, and stores their point and
//! the result. Every step can be repeated.

use std::time::Duration;

use stead_backup::feature::node as volumes;
use stead_backup::trashed;
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_plan::api::Status;
use stead_plan::point::Point;
use stead_project::{Record, points};
use stead_view::TrashEntry;

use crate::journal::{Journal, Paths};
use crate::{Changes, Proposal, ahead, alerts, copies, node, result};

const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Attempts to reach a node, as after a restart. [`copies::retire_leftovers`] does the rest.
const RETIRE_ATTEMPTS: u32 = 15;

/// The end of a copy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Delete,
    Trash,
    /// Like `Trash`, and no later snapshot may evict it.
    OnlyCopy,
}

pub(crate) async fn record(
    cx: &Changes,
    store: &Store,
    mut journal: Journal,
    proposal: &Proposal,
) -> NodeApiResult<()> {
    let status = journal.progress.status;
    // Whether the new version has replaced the previous one for good.
    let stays = journal.progress.applied.is_some()
        && journal.returned_at.is_none()
        && status != Status::Abandoned;
    if status == Status::Applied && journal.data.is_undo {
        journal.progress.text = result::describe_return(&journal);
    }
    // A rollback of the code leaves the snapshot for an undo, even if the caller wanted none.
    let has_left_data = status == Status::RolledBack && journal.stay.is_some();
    journal.no_trash &= !has_left_data;
    let (time, is_replaced) = (journal.point_time(), stays && proposal.ahead.is_none());
    let stays = stays || has_left_data;
    let entries = dispose(cx, store, &mut journal, stays).await;
    dispose_shared(cx, store, &mut journal, stays).await;
    let Journal { scopes, data, progress, no_trash, .. } = &mut journal;
    for (scope, part) in scopes.iter_mut().zip(&proposal.parts) {
        if is_replaced && (data.is_undo || !scope.renewed.is_empty()) {
            ahead::conclude(store, scope).await?;
        }
        let (key, point) = (scope.key(), &mut scope.point);
        if status == Status::Failed {
            let _guard = cx.projects.lock(&key).await;
            Record::read(store, &key)?.note_failure(&progress.id).await?;
        }
        *point = Point {
            operation: data.copy.clone(),
            time,
            left_out: data.left_out.clone(),
            shared: if data.is_undo { [].into() } else { data.shared_names.clone() },
            is_restore: data.is_of_restore,
            is_staged: status == Status::Abandoned,
            // The retry of a rollback replaces the data of the failed version.
            has_failed: data.is_undo && data.entries.is_empty() && !data.own.is_empty(),
            ..point.clone()
        };
        for (id, paths) in &data.own {
            let names = match entries.as_ref().filter(|_| !*no_trash) {
                Some(all) => all
                    .iter()
                    .filter(|it| {
                        it.node_id == id.as_str()
                            && (proposal.parts.len() == 1 || scope.paths.contains(&it.host_path))
                    })
                    .map(|it| it.name.clone())
                    .collect(),
                None => paths.iter().filter(|it| scope.paths.contains(*it)).cloned().collect(),
            };
            point.volumes.insert(id.to_string(), names);
        }
        // An undo must notice that these are missing.
        point.volumes.insert(String::new(), data.omitted.clone());
        point.volumes.retain(|_, names| !names.is_empty());
        // Only the point has the images of a job that is no project.
        let is_needed =
            !point.volumes.is_empty() || !point.shared.is_empty() || point.create_index > 0;
        if is_needed && (stays || (point.is_staged && !data.is_undo)) {
            points::put(store, &key, point).await?;
        } else if status == Status::RolledBack && !point.volumes.is_empty() {
            let images = part.after.images.clone();
            points::put(store, &key, &Point { images, has_failed: true, ..point.clone() }).await?;
        }
    }
    let is_failure = matches!(status, Status::RolledBack | Status::Abandoned);
    // The source of an unattended change reports its failure, but does not know the way back.
    if is_failure && (!proposal.is_unattended() || journal.progress.is_down) {
        alerts::of_failure(cx, &journal).await;
    }
    tracing::info!(change = journal.progress.id, ?status, "change finished");
    journal.close(store).await
}

/// Moves the copy that is no longer needed to the trash, and adds that to the result. Returns `None`
/// if it stays beside the volumes.
async fn dispose(
    cx: &Changes,
    store: &Store,
    journal: &mut Journal,
    stays: bool,
) -> Option<Vec<TrashEntry>> {
    let Journal { data, progress, .. } = &*journal;
    let is_swapped = progress.status == Status::RolledBack && !journal.has_kept_data;
    // The retry of an abandoned rollback shares its snapshot with the change before it.
    let is_lent = data.is_undo && data.entries.is_empty() && !stays;
    if progress.status == Status::Abandoned || is_lent {
        drop(store.put(copies::LEFTOVERS, &true).await);
        return None;
    }
    let fate = match (stays || is_swapped, journal.no_trash) {
        (true, false) => Fate::Trash,
        (false, _) if data.is_undo => Fate::Trash,
        _ => Fate::Delete,
    };
    let job = journal.scopes.first().map_or("", |it| &it.job);
    let cause = format!(
        "{}{} of job {job}",
        if is_swapped { "rollback of " } else { "" },
        journal.lease().holder()
    );
    let entries = retire(cx, store, &data.own, &data.copy, &cause, fate).await;
    let notice = match entries.as_deref() {
        None => "A copy of the volumes stays on a node that does not respond".to_owned(),
        Some([]) => return entries,
        // The result has the command already.
        Some(_) if progress.status == Status::RolledBack && stays => return entries,
        Some(_)
            if let Some(point) =
                journal.scopes.iter().map(|it| &it.point).find(|it| it.ahead.is_some()) =>
        {
            format!(
                "It is in the trash for 7 days, during which {} returns to it",
                result::undo_command(journal, point.version)
            )
        }
        Some(_) if stays => format!(
            "The previous data is in the trash for 7 days, during which `stead undo {job}` returns to it"
        ),
        Some(entries) => format!(
            "The writes to {} since the snapshot are in the trash for 7 days",
            stead_model::trash::names(entries)
        ),
    };
    journal.progress.text = format!("{}. {notice}", progress.text);
    entries
}

/// Like [`dispose`], for the copy of the shared volumes.
async fn dispose_shared(cx: &Changes, store: &Store, journal: &mut Journal, stays: bool) {
    let data = &journal.data;
    let is_returned = if data.is_undo {
        stays
    } else {
        !stays && !journal.failure.is_empty() && !journal.has_kept_data
    };
    let (fate, state) = match (is_returned, stays && !journal.no_trash) {
        (true, _) => {
            (Fate::OnlyCopy, "The shared volumes still have the writes of the newer version")
        }
        (false, true) => {
            (Fate::Trash, "A rollback does not restore the volumes that other jobs use")
        }
        (false, false) => (Fate::Delete, ""),
    };
    let cause = format!("shared data before {}", journal.lease().holder());
    let notice =
        match retire(cx, store, &data.shared, &data.shared_copy, &cause, fate).await.as_deref() {
            _ if data.shared.is_empty() || fate == Fate::Delete => return,
            None => "Their copy stays on a node that does not respond".to_owned(),
            Some([]) => "The trash has no copy of them; see `stead backup restore`".to_owned(),
            Some(entries) => format!("{}, for all jobs that use it", trashed::notice(entries)),
        };
    journal.progress.text = format!("{}. {state}. {notice}", journal.progress.text);
}

/// Ends a copy on its nodes, and returns its trash entries, also those of an earlier call.
async fn retire(
    cx: &Changes,
    store: &Store,
    paths: &Paths,
    copy: &str,
    cause: &str,
    fate: Fate,
) -> Option<Vec<TrashEntry>> {
    let attempt = || async {
        let mut entries = Vec::new();
        for id in paths.keys() {
            let Ok(node) = node(store, id) else { continue };
            entries.extend(if fate == Fate::OnlyCopy {
                volumes::undo(&cx.backups, &node, copy, cause).await?
            } else {
                volumes::commit(&cx.backups, &node, copy, cause, fate == Fate::Trash).await?
            });
        }
        NodeApiResult::Ok(entries)
    };
    for _ in 0..RETIRE_ATTEMPTS {
        match attempt().await {
            Ok(entries) => return Some(entries),
            Err(error) => tracing::warn!(%error, "failed to free the snapshot of a change"),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    drop(store.put(copies::LEFTOVERS, &true).await);
    None
}
