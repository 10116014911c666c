//! Turns a request into the journal of a move, without changing anything.
//!
//! `source` selects the data and its users, and `target` checks that a node can take them.

mod inventory;
mod read_only;
mod snapshots;
mod source;
pub(crate) mod standby;
mod start;
mod target;
mod whole;

use std::sync::Arc;

use stead_http::node_api::NodeApiResult;
use stead_model::Node;
use stead_model::host_volume::HostVolume;
use stead_server::ServerError;
use stead_state::State;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::sort::Order as _;
use stead_sys::text::excerpt;
use stead_view::MoveRequest;

pub(crate) use self::inventory::{inventory, outlook};
pub(crate) use self::snapshots::following;
pub(crate) use self::source::check_on_source;
pub(crate) use self::start::check_start;
pub(crate) use self::target::check_placement;
use crate::feature::journal::Journal;
use crate::feature::{Moves, conflict};
use stead_feature::Store;
use stead_feature::fail;

/// The use of a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Move,
    /// The jobs keep running, and later fail over with all their instances on the source.
    Standby,
}

impl Purpose {
    fn verb(self) -> &'static str {
        match self {
            Self::Move => "move",
            Self::Standby => "copy",
        }
    }
}

/// Returns the node with this name or ID prefix, or `None` for an empty word.
pub(crate) fn find_node(state: &State, word: &str) -> NodeApiResult<Option<Arc<Node>>> {
    if word.is_empty() {
        return Ok(None);
    }
    let mut found: Vec<_> = state.nodes().filter(|node| node.name == word).collect();
    if found.is_empty() {
        found.extend(state.nodes().filter(|node| node.id.as_str().starts_with(word)));
    }
    let error = match found[..] {
        [node] => return Ok(Some(Arc::clone(node))),
        [] => Error::not_found(format!("no node has the name or ID `{}`", excerpt(word))),
        _ => Error::invalid(format!("`{}` matches several nodes", excerpt(word))),
    };
    Err(error.hint("`stead node status` lists the nodes and their IDs").into())
}

/// Returns the move, or `None` if the request names only a node, and that has no data left.
pub(crate) async fn plan(
    cx: &Moves,
    store: &Store,
    request: &MoveRequest,
) -> NodeApiResult<Option<Journal>> {
    let state = store.0.state();
    state.check_records::<HostVolume>("").map_err(ServerError::from)?;
    super::claims::check(&state)?;
    let is_drain = request.job.is_empty() && request.volume.is_empty();
    let required = if is_drain { &request.from } else { &request.to };
    if required.is_empty() || (!request.job.is_empty() && !request.volume.is_empty()) {
        let text = "invalid request: expected `To` with either `Job` or `Volume`, or else `From`";
        return Err(fail(ErrorKind::Invalid, text));
    }
    let Some(selected) = source::select(cx, store, request, Purpose::Move).await? else {
        return Ok(None);
    };
    if let Some(node) = find_node(&state, &request.to)? {
        return target::fit(cx, store, &selected, &node).await.map(Some);
    }
    let mut nodes: Vec<&Arc<Node>> = state.nodes().collect();
    nodes.retain(|node| node.is_ready() && node.id != selected.node.id);
    nodes.order_by_key(|node| state.allocs_by_node_non_terminal(&node.id).count());
    let mut reasons = Vec::new();
    for node in nodes {
        match target::fit(cx, store, &selected, node).await {
            Ok(journal) => return Ok(Some(journal)),
            Err(error) => reasons.push(error.text),
        }
    }
    reasons.truncate(3);
    let reasons =
        if reasons.is_empty() { "none is eligible".to_owned() } else { reasons.join("; ") };
    Err(conflict(format!("no other node can take the data of {}: {reasons}", selected.node.name)))
}

/// Fails if the jobs have changed since `journal` was planned, in a way that affects the move.
pub(crate) async fn check_unchanged(
    cx: &Moves,
    store: &Store,
    journal: &Journal,
) -> NodeApiResult<()> {
    // Snapshots that follow a failover have no request.
    if journal.request == MoveRequest::default() {
        return Ok(());
    }
    let selected = source::select(cx, store, &journal.request, Purpose::Move).await?;
    if selected.is_none_or(|selected| selected.outline() != journal.outline) {
        let text = "the jobs that use the data have changed";
        return Err(Error::conflict(text).hint("run the command again").into());
    }
    check_start(cx, store, journal).await
}
