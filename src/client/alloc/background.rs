//! Slow operations that the allocation runner polls alongside its mailbox. Each returns a
//! [`Completion`].

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use stead_model::{Allocation, TaskGroup};

use super::dir::AllocDir;
use super::setup;
use crate::context::Site;
use crate::journal::AllocRow;
use crate::status::StatusBoard;
use crate::task::prepare::Attached;

/// Maximum time to wait for the servers to deregister the services before tasks are stopped.
const LEAVE: Duration = Duration::from_secs(2);

/// Maximum time to wait for templates on this node to stop referencing the allocation.
const FORGET: Duration = Duration::from_secs(5);

/// Time allowed for templates on other nodes to do the same. They need about 50 ms. Services with
/// slower consumers should set `shutdown_delay`.
const ELSEWHERE: Duration = Duration::from_millis(500);

/// Delay before retrying the setup of a recovered allocation whose tasks are running.
const ATTACH_AGAIN: Duration = Duration::from_secs(5);

/// Result of a background operation.
pub(super) enum Done {
    /// Setup of the directory and network finished or failed.
    Attached(Result<Box<(Attached, AllocRow)>, String>),
    /// Teardown finished, with these errors.
    Detached(Vec<String>),
    /// Removal finished, with these errors.
    Removed(Vec<String>),
    /// The services are deregistered, or the wait timed out.
    Left,
}

/// Inputs of setup, teardown and removal.
pub(super) type Parts = (Arc<Site>, AllocRow, AllocDir);

pub(super) async fn attached((site, row, dir): Parts, is_journaled: bool) -> Done {
    Done::Attached(setup::attach(site, row, dir, is_journaled).await.map(Box::new))
}

/// Retries the setup of a recovered allocation after a delay.
pub(super) async fn attached_later(parts: Parts) -> Done {
    tokio::time::sleep(ATTACH_AGAIN).await;
    attached(parts, true).await
}

/// Waits until traffic has moved away from the allocation: the servers have deregistered its
/// services, local templates no longer reference it, and other nodes have had time to update
/// theirs.
pub(super) async fn left(
    board: Option<Arc<StatusBoard>>,
    site: Arc<Site>,
    alloc: Arc<Allocation>,
) -> Done {
    if let Some(board) = board {
        // After a timeout, the deregistration is still sent once a server is reachable.
        drop(tokio::time::timeout(LEAVE, board.delivered()).await);
    }
    let serves = |group: &TaskGroup| {
        !group.services.is_empty() || group.tasks.iter().any(|task| !task.services.is_empty())
    };
    if site.has_neighbours.load(Ordering::Relaxed) && alloc.group().is_some_and(serves) {
        tokio::time::sleep(ELSEWHERE).await;
    }
    if tokio::time::timeout(FORGET, site.mentions.forgotten(&alloc.id)).await.is_err() {
        tracing::warn!(alloc = %alloc.id, "stopping allocation while other tasks' templates still reference it");
    }
    Done::Left
}

pub(super) async fn detached((site, row, dir): Parts) -> Done {
    Done::Detached(setup::detach(site, row, dir).await)
}

pub(super) async fn removed((site, row, dir): Parts) -> Done {
    Done::Removed(setup::remove(site, row, dir).await)
}
