//! Restores items into temporary directories. Their journal never leaves the disposable phase, so
//! the end of the request, or the next agent, removes them.

use std::path::{Path, PathBuf};

use nix::sys::statvfs::statvfs;
use serde::{Deserialize, Serialize};
use stead_http::node_api::NodeApiResult;
use stead_model::fault::{FULL_PERCENT, percent_used};
use stead_sys::quota;

use super::download::SPACE_INTERVAL;
use super::journal::{Entry, Operation};
use super::survey::Survey;
use super::{Local, Repository};
use crate::manifest::Item;
use crate::worker::protocol::ItemPath;
use crate::{EngineError, Options, Session};

/// A fuller disk soon raises an alert, and then loses its trash and its ended allocations.
const MAX_USED_PERCENT: u64 = FULL_PERCENT - 5;

/// The result for one item.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Tested {
    Restored {
        files: u64,
    },
    /// All content was downloaded and verified, but the disk has no space for a second copy.
    OnlyRead,
    Failed(EngineError),
}

pub(super) async fn run(
    local: &Local<'_>,
    survey: &Survey,
    repository: &Repository,
    id: &str,
    items: &[Item],
) -> NodeApiResult<Vec<Tested>> {
    // The cache could hide damage that a new host would find.
    let options = Options { cache_dir: None, ..repository.options(local.cx) };
    let mut session = Session::open(&options).await?;
    let mut results = Vec::new();
    for item in items {
        let volume = survey.volumes.iter().find(|it| it.item.is_same(item));
        let path: PathBuf = volume.and_then(|it| it.real.as_ref()).unwrap_or(&local.dir).clone();
        let mut operation = Operation::new(id);
        let entry = operation.add(local, survey, Entry { path, ..Entry::default() }).await?;
        let dir = &entry.work_dir;
        let mut tested = Tested::OnlyRead;
        // The size of a node's images is unknown, so they are never written.
        if item.path != crate::images::PATH && has_room(dir, item.size_bytes) {
            tested = Box::pin(restore(local, &mut session, item, dir)).await;
            if matches!(tested, Tested::OnlyRead) {
                // The interruption has ended the worker.
                session.close().await;
                session = Session::open(&options).await?;
            }
        }
        operation.remove(local).await?;
        if matches!(tested, Tested::OnlyRead) {
            drop(local.phase(format!("verifying {}", item.label())));
            let read = session.export(ItemPath::new(item, ""), &mut tokio::io::sink()).await;
            tested = read.map_or_else(Tested::Failed, |()| Tested::OnlyRead);
        }
        results.push(tested);
    }
    Ok(results)
}

/// Returns `OnlyRead` if it has stopped for lack of room, so that the item must be read instead.
async fn restore(local: &Local<'_>, session: &mut Session, item: &Item, dir: &Path) -> Tested {
    let report = local.phase(format!("restoring a temporary copy of {}", item.label()));
    let copy = dir.join("test");
    let restored =
        session.restore(&item.snapshot, &item.path, &copy, |it| report(it.done, it.total));
    // Small files take more than their size, and the tasks keep writing.
    let filled = async {
        while has_room(dir, 0) {
            tokio::time::sleep(SPACE_INTERVAL).await;
        }
    };
    tokio::select! {
        restored = restored => match restored {
            Ok(restored) => Tested::Restored { files: restored.files },
            Err(error) => Tested::Failed(error),
        },
        () = filled => Tested::OnlyRead,
    }
}

/// Returns whether the disk stays below [`MAX_USED_PERCENT`] with `bytes` more.
pub(super) fn has_room(dir: &Path, bytes: u64) -> bool {
    let (Ok(space), Ok(stat)) = (quota::space(dir), statvfs(dir)) else { return false };
    let blocks =
        percent_used(space.used.saturating_add(bytes), space.available.saturating_sub(bytes));
    let inodes = percent_used(stat.files().saturating_sub(stat.files_free()), stat.files_free());
    blocks.max(inodes) < MAX_USED_PERCENT
}
