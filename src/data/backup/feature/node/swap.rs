//! Replaces the data of volumes with staged data, and back. Each step is journaled before it is
//! performed, and a hold keeps tasks off the volumes until all are complete.
//!
//! Where a rename is possible, the two trees exchange their places atomically. A mount point or a
//! directory with a quota must stay, so its data is saved and then overwritten. A [`patch`]
//! replaces single entries. The data that is left over at the end goes to the trash.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use stead_client::volume::local_data::is_slot;
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_sys::clock;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::tasks::{blocking, cpu_bound};

use super::journal::{self, Entry, Operation, Phase, Step};
use super::{Local, capture, failed, in_volume, leftovers, patch, snapshots, spared, survey};
use crate::local::copier::{self, Copier, Pair, Request, Source};
use crate::local::paths;

/// Time for which a swap waits until no task uses its volumes.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn swap(
    local: &Local<'_>,
    id: &str,
    ends_failed_update: bool,
) -> NodeApiResult<()> {
    let staged = Operation::load(local, id).await?.filter(|it| !has_ended(it.phase));
    let mut operation = staged.ok_or_else(|| {
        fail(ErrorKind::NotFound, format!("the node has no local copy with the ID {id}"))
    })?;
    operation.ends_failed_update = ends_failed_update;
    operation.release_reserve(local);
    match operation.phase {
        Phase::Undoing => return Err(fail(ErrorKind::Conflict, "the operation is being undone")),
        Phase::Swapped | Phase::Disposable | Phase::Committed | Phase::Undone => {}
        Phase::Staged | Phase::Swapping => {
            begin(local, &mut operation, Phase::Swapping).await?;
            for index in 0..operation.entries.len() {
                swap_entry(local, &mut operation, index).await?;
            }
            local.client.waive_disks(id, &operation.without_disk).await;
            operation.phase = Phase::Swapped;
            operation.save(local)?;
        }
    }
    if ends_failed_update {
        leftovers::relieve(local, operation).await?;
    }
    local.client.release_paths(id).await;
    Ok(())
}

pub(super) async fn undo(local: &Local<'_>, id: &str, cause: &str) -> NodeApiResult<()> {
    let Some(operation) = Operation::load(local, id).await? else { return Ok(()) };
    undo_operation(local, operation, cause).await
}

async fn undo_operation(
    local: &Local<'_>,
    mut operation: Operation,
    cause: &str,
) -> NodeApiResult<()> {
    if !has_ended(operation.phase) {
        cause.clone_into(&mut operation.cause);
        if operation.phase == Phase::Swapped {
            operation.was_swapped = true;
            save_overwritten(local, &mut operation).await?;
        }
        if operation.phase != Phase::Staged {
            begin(local, &mut operation, Phase::Undoing).await?;
            for index in (0..operation.entries.len()).rev() {
                if let Some(progress) = &mut operation.entries[index].patch {
                    *progress = progress.reverse(operation.was_swapped);
                    operation.save(local)?;
                    patch::apply(local, &mut operation, index).await?;
                }
                undo_entry(&operation.entries[index]).await?;
                snapshots::evict_traded(local, &operation.entries[index]);
            }
        }
        // A download that no task has used can be repeated.
        let is_unique = operation.was_swapped || operation.locations.is_empty();
        if !is_unique && operation.phase == Phase::Staged {
            return operation.remove(local).await;
        }
        for entry in &mut operation.entries {
            entry.leftover = is_unique.then(|| entry.own_copy());
        }
        operation.phase = Phase::Undone;
        operation.save(local)?;
    }
    end(local, operation).await
}

pub(super) async fn commit(
    local: &Local<'_>,
    id: &str,
    cause: &str,
    keep: bool,
) -> NodeApiResult<()> {
    let Some(mut operation) = Operation::load(local, id).await? else { return Ok(()) };
    operation.release_reserve(local);
    match operation.phase {
        Phase::Swapping | Phase::Undoing => {
            let text =
                format!("the data of operation {id} is partly replaced, so its copies are kept");
            return Err(fail(ErrorKind::Conflict, text));
        }
        Phase::Staged if keep => {
            for entry in &mut operation.entries {
                entry.subject.entry.is_snapshot = true;
            }
            return undo_operation(local, operation, cause).await;
        }
        Phase::Swapped => {
            for entry in
                operation.entries.iter_mut().filter(|it| keep && !(it.is_new && it.patch.is_some()))
            {
                entry.leftover = Some(entry.swapped_out());
            }
            (operation.phase, operation.was_swapped) = (Phase::Committed, true);
            cause.clone_into(&mut operation.cause);
            operation.save(local)?;
        }
        Phase::Staged | Phase::Disposable | Phase::Committed | Phase::Undone => {}
    }
    end(local, operation).await
}

/// Moves the leftovers to the trash, and removes the operation.
async fn end(local: &Local<'_>, operation: Operation) -> NodeApiResult<()> {
    local.client.end_disk_waiver(&operation.id, operation.phase == Phase::Committed).await;
    local.client.release_paths(&operation.id).await;
    leftovers::put(local, operation.clone()).await?;
    operation.remove(local).await
}

/// Removes the copies of a request that failed or was cancelled.
pub(super) async fn discard_unfinished(local: &Local<'_>, id: &str) {
    capture::release(local).await;
    if let Ok(Some(operation)) = Operation::load(local, id).await
        && operation.phase == Phase::Disposable
        && !local.cx.volumes.warm().contains(id)
        && let Err(error) = operation.remove(local).await
    {
        tracing::warn!(%error, "failed to remove a local copy of a volume");
    }
}

/// Completes the step that each operation was in.
pub(super) async fn recover(local: &Local<'_>) -> NodeApiResult<()> {
    let mut ids = local.client.holds();
    ids.retain(|id| id != capture::HOLD_ID && !id.starts_with(super::MOVE_HOLD_PREFIX));
    for id in ids.into_iter().chain(journal::ids(local).await?) {
        let _lock = local.cx.volumes.lock(&id).await;
        let recovered = match Operation::load(local, &id).await {
            Ok(Some(it)) if it.phase == Phase::Swapping => {
                swap(local, &id, it.ends_failed_update).await
            }
            Ok(Some(it)) if it.phase == Phase::Undoing => undo(local, &id, &it.cause).await,
            Ok(Some(it)) if matches!(it.phase, Phase::Committed | Phase::Undone) => {
                end(local, it).await
            }
            Ok(Some(it)) if needs_hold(it.phase, &it.entries) => Ok(()),
            Ok(_) => {
                local.client.release_paths(&id).await;
                discard_unfinished(local, &id).await;
                Ok(())
            }
            Err(error) => Err(error),
        };
        if let Err(error) = recovered {
            tracing::error!(%id, %error, "failed to complete the replacement of a volume's data");
        }
    }
    Ok(())
}

fn has_ended(phase: Phase) -> bool {
    matches!(phase, Phase::Disposable | Phase::Committed | Phase::Undone)
}

/// Returns whether a volume is partly replaced, or contains staged data.
fn needs_hold(phase: Phase, entries: &[Entry]) -> bool {
    matches!(phase, Phase::Swapping | Phase::Undoing)
        || (phase == Phase::Staged && entries.iter().any(|it| it.inner_dir.is_some()))
}

/// Holds the volumes, waits until their tasks have exited, and records `phase`.
async fn begin(local: &Local<'_>, operation: &mut Operation, phase: Phase) -> NodeApiResult<()> {
    let paths: Vec<PathBuf> = operation.entries.iter().flat_map(|it| it.aliases.clone()).collect();
    let (id, before) = (operation.id.clone(), operation.phase);
    let begun = async {
        let held = local.client.hold_paths(&id, paths.clone()).await;
        held.map_err(|reason| fail(ErrorKind::Internal, reason))?;
        wait_until_unused(local, &paths).await?;
        if matches!(
            (before, phase),
            (Phase::Staged, Phase::Swapping) | (Phase::Swapped, Phase::Undoing)
        ) {
            catch_up(local, operation).await?;
        }
        operation.phase = phase;
        operation.save(local)
    };
    let begun = begun.await;
    if begun.is_err() && !needs_hold(before, &operation.entries) {
        local.client.release_paths(&id).await;
    }
    begun
}

/// Accounts for the work of the tasks, which have just exited.
async fn catch_up(local: &Local<'_>, operation: &mut Operation) -> NodeApiResult<()> {
    for entry in &mut operation.entries {
        let has_data = || {
            entry.path.is_file() || entry.path.read_dir().is_ok_and(|mut it| it.next().is_some())
        };
        if entry.only_if_missing && !operation.was_swapped && has_data() {
            let text = format!(
                "{} was created during the download; hint: repeat the command",
                entry.path.display()
            );
            return Err(fail(ErrorKind::Conflict, text));
        }
        if is_slot(&entry.path) {
            super::allocations::vacate(local, &entry.path)?;
            // The allocation that took the restored data may have copied or deleted it.
            if let Step::Exchange(restored) = &mut entry.step {
                let now = paths::create_empty(&entry.path, false).and_then(|()| inode(&entry.path));
                *restored =
                    now.map_err(failed("create the directory for the data"))?.unwrap_or_default();
            }
        }
        if entry.patch.is_some() {
            let tree = if operation.was_swapped { entry.replaced() } else { entry.staged() };
            Box::pin(patch::complete(local, entry, &tree)).await?;
        }
    }
    Ok(())
}

async fn wait_until_unused(local: &Local<'_>, paths: &[PathBuf]) -> NodeApiResult<()> {
    let started = clock::monotonic();
    loop {
        // A task stops counting as starting only after it counts as running.
        let is_starting = local.client.is_starting_on(paths);
        let user = survey::active_users(local.client).await?.into_iter().find(|task| {
            task.mounts.iter().any(|mount| paths.iter().any(|path| mount.source.starts_with(path)))
        });
        if user.is_none() && !is_starting {
            return Ok(());
        }
        if started.elapsed() > IDLE_TIMEOUT {
            let job =
                user.map_or_else(|| "a job".to_owned(), |it| format!("job {:?}", it.alloc.job_id));
            let text = format!("failed to replace the data: {job} uses it");
            return Err(Error::conflict(text).hint("stop the job").into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn inode(path: &Path) -> io::Result<Option<u64>> {
    Ok(paths::inspect(path)?.map(|meta| meta.ino()))
}

async fn swap_entry(
    local: &Local<'_>,
    operation: &mut Operation,
    index: usize,
) -> NodeApiResult<()> {
    let mut entry = operation.entries[index].clone();
    let action = format!("replace {}", entry.path.display());
    if entry.step == Step::Untouched && entry.patch.is_none_or(|it| it.step == patch::Step::Begin) {
        spared::stage(&entry, &operation.spared).await?;
    }
    let is_final = operation.ends_failed_update;
    let may_discard = is_final && copier::check_space(&entry.path, 0).is_err();
    let mut record = |entry: &Entry| {
        operation.entries[index] = entry.clone();
        operation.save(local)
    };
    if entry.step == Step::Untouched {
        if !entry.is_new && inode(&entry.path).map_err(failed(&action))?.is_none() {
            entry.is_new = true;
            record(&entry)?;
        }
        create(local, &entry).await?;
        if entry.patch.is_some() {
            return patch::apply(local, operation, index).await;
        }
        let is_possible = paths::can_exchange(&entry.path, &entry.staged(), &entry.keep);
        let is_possible = is_possible.map_err(failed(&action))?
            && Box::pin(snapshots::unshare(local, &entry, is_final)).await;
        let staged = inode(&entry.staged()).map_err(failed(&action))?;
        if let Some(staged) = staged.filter(|_| is_possible) {
            entry.step = Step::Exchange(staged);
            record(&entry)?;
        }
    }
    if let Step::Exchange(staged) = entry.step {
        let is_done = |entry: &Entry| inode(&entry.path).map(|now| now == Some(staged));
        if is_done(&entry).map_err(failed(&action))? {
            return Ok(());
        }
        let exchanged = exchange(&entry).await;
        if is_done(&entry).map_err(failed(&action))? {
            return exchanged.map_err(failed(action));
        }
    }
    if !matches!(entry.step, Step::Overwrite | Step::Fill) {
        let (from, keep) = (entry.path.clone(), entry.keep.clone());
        match save(local, Pair { from, to: entry.replaced(), keep }).await {
            Err(error) if may_discard && copier::is_out_of_space(&error.text) => {
                tracing::warn!(%error, "discarding the data of a failed update");
                journal::remove_dir(&entry.replaced()).await?;
            }
            saved => saved?,
        }
        entry.step = Step::Overwrite;
        record(&entry)?;
    }
    if entry.inner_dir.is_some() {
        if entry.step == Step::Overwrite {
            cpu_bound(|| in_volume::clear(&entry)).map_err(failed(&action))?;
            entry.step = Step::Fill;
            record(&entry)?;
        }
        return blocking(move || in_volume::fill(&entry)).await.map_err(failed(action));
    }
    copy(&[Request::Replace(Pair { from: entry.staged(), to: entry.path, keep: entry.keep })]).await
}

/// Creates the entry's volume and path, if they are missing.
async fn create(local: &Local<'_>, entry: &Entry) -> NodeApiResult<()> {
    let (volumes, _) = local.client.dynamic_volumes().await;
    let volume = entry.definition.as_ref();
    let is_known = volume.is_some_and(|it| volumes.iter().any(|known| known.volume.id == it.id));
    // A built-in plugin creates the directory of a new volume, with its quota.
    if entry.is_new && volume.is_none_or(|it| is_known || it.plugin_id.is_empty()) {
        let action = format!("create {}", entry.path.display());
        paths::create_empty(&entry.path, entry.is_file).map_err(failed(action))?;
    }
    match volume.filter(|_| entry.is_new || !is_known) {
        Some(volume) => {
            let provided = local.client.provide_volume(volume.clone()).await;
            provided.map_err(|reason| fail(ErrorKind::Internal, reason))
        }
        None => Ok(()),
    }
}

/// Copies the data that an undo would overwrite. After a failure, the swap can still be committed.
async fn save_overwritten(local: &Local<'_>, operation: &mut Operation) -> NodeApiResult<()> {
    begin(local, operation, Phase::Swapped).await?;
    let saved = async {
        for entry in &operation.entries {
            if !matches!(entry.step, Step::Exchange(_)) && entry.patch.is_none() {
                let (from, to) = (entry.path.clone(), entry.own_copy());
                journal::remove_dir(&to).await?;
                save(local, Pair { from, to, keep: entry.keep.clone() }).await?;
            }
        }
        NodeApiResult::Ok(())
    };
    let saved = saved.await;
    if saved.is_err() {
        local.client.release_paths(&operation.id).await;
    }
    saved
}

async fn undo_entry(entry: &Entry) -> NodeApiResult<()> {
    let action = format!("put back {}", entry.path.display());
    match entry.step {
        Step::Exchange(staged) if inode(&entry.path).map_err(failed(&action))? == Some(staged) => {
            exchange(entry).await.map_err(failed(action))?;
        }
        Step::Untouched | Step::Exchange(_) => {}
        Step::Overwrite | Step::Fill => {
            let (to, keep) = (entry.path.clone(), entry.keep.clone());
            copy(&[Request::Replace(Pair { from: entry.replaced(), to, keep })]).await?;
        }
    }
    // An empty volume must not remain, because a job would start on it.
    if entry.is_new { journal::remove_dir(&entry.path).await } else { Ok(()) }
}

/// Durably copies data that is not changing. Unlike `Replace`, this checks the free space.
pub(super) async fn save(local: &Local<'_>, pair: Pair) -> NodeApiResult<()> {
    snapshots::make_room(local, vec![Source { pair: pair.clone(), base: None }]).await;
    let to = pair.to.clone();
    copy(&[Request::Begin(vec![pair]), Request::Finish]).await?;
    blocking(move || paths::sync(&to)).await.map_err(failed("sync the local copy"))
}

async fn exchange(entry: &Entry) -> io::Result<()> {
    let (path, staged) = (entry.path.clone(), entry.staged());
    blocking(move || paths::exchange(&path, &staged)).await
}

pub(super) async fn copy(requests: &[Request]) -> NodeApiResult<()> {
    let mut copier = Copier::start().map_err(failed("start the copy process"))?;
    for request in requests {
        let results = copier.call(request, |_, _| {}).await.map_err(failed("copy the data"))?;
        if let Some(reason) = results.into_iter().find_map(Result::err) {
            return Err(fail(ErrorKind::Internal, reason));
        }
    }
    Ok(())
}
