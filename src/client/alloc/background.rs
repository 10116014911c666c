//! ◇ What an allocation's runner has done beside it; each piece says how it went.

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

/// How long tasks that are to end wait for the servers to take their services out of the catalogue.
const LEAVE: Duration = Duration::from_secs(2);

/// How long they wait for the tasks of this node that are sent to them to be told of it.
const FORGET: Duration = Duration::from_secs(5);

/// How long they let the tasks of other nodes have for that. Those need some 50 ms; whose readers are slower has a `shutdown_delay`.
const ELSEWHERE: Duration = Duration::from_millis(500);

/// How soon it is tried again to take over what tasks that run share.
const ATTACH_AGAIN: Duration = Duration::from_secs(5);

/// How it went.
pub(super) enum Done {
    /// What the tasks share is there, or cannot be made.
    Attached(Result<Box<(Attached, AllocRow)>, String>),
    /// It is undone; the failures.
    Detached(Vec<String>),
    /// Nothing is left; the failures.
    Removed(Vec<String>),
    /// The catalogue has nothing of it, or could not be reached in time.
    Left,
}

/// What an allocation is made from.
pub(super) type Parts = (Arc<Site>, AllocRow, AllocDir);

pub(super) async fn attached((site, row, dir): Parts, is_journaled: bool) -> Done {
    Done::Attached(setup::attach(site, row, dir, is_journaled).await.map(Box::new))
}

/// The same for tasks of an earlier agent, after a while.
pub(super) async fn attached_later(parts: Parts) -> Done {
    tokio::time::sleep(ATTACH_AGAIN).await;
    attached(parts, true).await
}

/// Completes when the servers know that nothing of the allocation is to be found any more, and the tasks of this node whose
/// files named it have been told so; those of other nodes have had the time for it.
pub(super) async fn left(
    board: Option<Arc<StatusBoard>>,
    site: Arc<Site>,
    alloc: Arc<Allocation>,
) -> Done {
    if let Some(board) = board {
        // What is killed nevertheless is told of as soon as a server is reached.
        drop(tokio::time::timeout(LEAVE, board.delivered()).await);
    }
    let serves = |group: &TaskGroup| {
        !group.services.is_empty() || group.tasks.iter().any(|task| !task.services.is_empty())
    };
    if site.has_neighbours.load(Ordering::Relaxed) && alloc.group().is_some_and(serves) {
        tokio::time::sleep(ELSEWHERE).await;
    }
    if tokio::time::timeout(FORGET, site.mentions.forgotten(&alloc.id)).await.is_err() {
        tracing::warn!(alloc = %alloc.id, "ends although files of other tasks still name it");
    }
    Done::Left
}

pub(super) async fn detached((site, row, dir): Parts) -> Done {
    Done::Detached(setup::detach(site, row, dir).await)
}

pub(super) async fn removed((site, row, dir): Parts) -> Done {
    Done::Removed(setup::remove(site, row, dir).await)
}
