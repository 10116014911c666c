//! Restores items into temporary directories. Their journal never leaves the disposable phase, so
//! the end of the request, or the next agent, removes them.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_http::node_api::NodeApiResult;

use super::download::until_full;
use super::journal::{Entry, Operation};
use super::survey::Survey;
use super::{Local, Repository, engine_error};
use crate::local::copier::check_space;
use crate::manifest::Item;
use crate::worker::protocol::ItemPath;
use crate::{EngineError, Options, Session};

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
    let mut session = Session::open(&options).await.map_err(engine_error)?;
    let mut results = Vec::new();
    for item in items {
        let volume = survey.volumes.iter().find(|it| it.item.is_same(item));
        let path: PathBuf = volume.and_then(|it| it.real.as_ref()).unwrap_or(&local.dir).clone();
        let mut operation = Operation::new(id);
        let entry = operation.add(local, survey, Entry { path, ..Entry::default() }).await?;
        let tested = Box::pin(restore(local, &mut session, item, &entry.work_dir)).await;
        results.push(tested.unwrap_or_else(Tested::Failed));
        operation.remove(local).await?;
    }
    Ok(results)
}

async fn restore(
    local: &Local<'_>,
    session: &mut Session,
    item: &Item,
    dir: &Path,
) -> Result<Tested, EngineError> {
    let report = local.phase(format!("restoring a temporary copy of {}", item.label()));
    // The size of a node's images is unknown, so they are never written.
    if item.path == crate::images::PATH || check_space(dir, item.size_bytes).is_err() {
        session.export(ItemPath::new(item, ""), &mut tokio::io::sink()).await?;
        return Ok(Tested::OnlyRead);
    }
    let copy = dir.join("test");
    tokio::select! {
        restored = session.restore(&item.snapshot, &item.path, &copy, |it| report(it.done, it.total)) => {
            Ok(Tested::Restored { files: restored?.files })
        }
        error = until_full(dir) => Err(EngineError::local("write the copy", error)),
    }
}
