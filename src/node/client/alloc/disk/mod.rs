//! Hands a sticky ephemeral disk from an allocation to its successor.
//!
//! On one node the directories are renamed. Between nodes, `export` packs them with `archive`, and
//! `import` unpacks them beside the successor's directories before the same rename.
//!
//! A successor has a journal record from before its directory exists until it has the disk. While it
//! has one, its setup repeats the handover, and its own successor looks further back.

mod archive;
mod export;
mod import;
mod rename;
mod snapshot;

use std::sync::{Arc, OnceLock};

pub(crate) use export::serve;

use stead_model::ephemeral_disk::{DiskState, is_sticky};
use stead_model::{AllocId, Allocation, ClientStatus};
use stead_sys::error;
use stead_sys::tasks::TaskSet;
use tokio::sync::watch;

use super::dir::AllocDir;
use super::handle::AllocHandle;
use crate::context::ClientContext;
use crate::journal::{AllocRow, Entry};
use crate::run::AllocHandles;
use crate::volume::local_data::{self, Part};

/// Kind of the journal records of allocations that wait for their disk.
const PENDING: &str = "pending_disk";

/// State that the disk handovers of a node share.
#[derive(Debug)]
pub(crate) struct Disks {
    allocs: OnceLock<watch::Receiver<AllocHandles>>,
    exports: Arc<export::Exports>,
}

impl Disks {
    pub(crate) fn new(tasks: &TaskSet) -> Self {
        Self { allocs: OnceLock::new(), exports: Arc::new(export::Exports::new(tasks.clone())) }
    }

    /// Provides the node's allocations. Call it before the first one is started.
    pub(crate) fn attach(&self, allocs: watch::Receiver<AllocHandles>) {
        self.allocs.get_or_init(|| allocs);
    }

    /// Returns the runners of the node's allocations.
    pub(crate) fn allocs(&self) -> AllocHandles {
        self.allocs.get().map(|allocs| allocs.borrow().clone()).unwrap_or_default()
    }

    /// Returns the runner of an allocation whose directory exists, once it is known.
    async fn handle(&self, id: &AllocId) -> Option<AllocHandle> {
        // Allocations are recovered one by one. A directory without a runner is about to be removed.
        const RECOVERY_WAIT: std::time::Duration = std::time::Duration::from_secs(10);
        let mut allocs = self.allocs.get()?.clone();
        let known =
            async { allocs.wait_for(|all| all.contains_key(id)).await.ok()?.get(id).cloned() };
        tokio::time::timeout(RECOVERY_WAIT, known).await.ok()?
    }
}

/// Records that `alloc` inherits a disk. Call it before `dir` is created.
pub(super) async fn expect(
    client: &ClientContext,
    alloc: &Allocation,
    dir: &AllocDir,
) -> Result<(), String> {
    let has_predecessor = !alloc.previous_allocation.is_empty() || alloc.handover.is_some();
    if !has_predecessor || !alloc.group().is_some_and(is_sticky) || dir.exists() {
        return Ok(());
    }
    let written = client.journal.put_record(PENDING, alloc.id.as_str(), &()).await;
    written.map_err(|error| error::chain(&error))
}

pub(crate) fn is_pending(client: &ClientContext, alloc: &AllocId) -> bool {
    client.journal.record::<()>(PENDING, alloc.as_str()).is_some()
}

/// Removes the record of an allocation that has its disk, or whose directory is gone.
pub(super) async fn settle(client: &ClientContext, alloc: &AllocId) -> Result<(), String> {
    if !is_pending(client, alloc) {
        return Ok(());
    }
    let removed = client.journal.remove_record(PENDING, alloc.as_str()).await;
    removed.map_err(|error| error::chain(&error))
}

/// Whether a terminal allocation has a disk that a successor may still take, and must therefore not
/// be garbage-collected.
pub(crate) fn is_awaited(client: &ClientContext, alloc: &Allocation) -> bool {
    let is_replaced = alloc.is_server_terminal() || alloc.client_status != ClientStatus::Complete;
    is_replaced
        && alloc.group().is_some_and(is_sticky)
        && !is_pending(client, &alloc.id)
        && AllocDir::new(&client.settings.alloc_dir, &alloc.id).shared().join("data").is_dir()
}

/// Returns the state of the disk of a predecessor on this node.
async fn state(client: &ClientContext, source: &AllocId) -> DiskState {
    let dir = AllocDir::new(&client.settings.alloc_dir, source);
    if source.is_empty() || is_pending(client, source) || !dir.exists() {
        return DiskState::Missing;
    }
    match client.disks.handle(source).await {
        None => DiskState::Missing,
        Some(handle) if handle.snapshot.borrow().ended => DiskState::Ready,
        Some(_) => DiskState::InUse,
    }
}

/// Gives an allocation the disk of its predecessor, or else a restored one.
pub(crate) async fn receive(client: &ClientContext, row: &AllocRow) -> Result<(), String> {
    if !row.alloc.group().is_some_and(is_sticky) {
        return Ok(());
    }
    // Without its row, the next agent would remove the allocation's directory, and the data with it.
    let written = client.journal.commit(vec![Entry::Alloc(row)]).await;
    written.map_err(|error| error::chain(&error))?;
    import::receive(client, row).await?;
    let adopted = local_data::adopt(client, &row.alloc, |it| !matches!(it, Part::Layer(_))).await;
    adopted.map_err(|error| format!("failed to take over the restored ephemeral disk: {error}"))
}
