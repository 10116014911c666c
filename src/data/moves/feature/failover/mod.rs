//! Failovers: the leader starts the jobs of a set from its standby copy.
//!
//! ```text
//! routes ──┐
//!          ├──▶ plan ──▶ entry ──▶ run ──▶ preempt, allocs, retire, back
//! trigger ─┘
//! ```
//!
//! A failover is the second half of a move whose copy already exists, and directs the jobs with the
//! same claims. `FailoverPhase` has the order of its steps.

mod allocs;
mod back;
pub(super) mod departure;
mod entry;
mod follow;
mod plan;
mod preempt;
mod retire;
pub(super) mod routes;
mod run;
mod trigger;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use stead_feature::Store;
use stead_model::{NodeId, NodeStatus};
use stead_operation::Lease;
use stead_operation::feature::drive_on;
use stead_operation::phases::{FailoverPhase, Phase as _};
use stead_state::records::RECORD_TOPIC;
use stead_state::{State, Table, Topic};

use self::entry::Entry;
pub(super) use self::entry::NODE_ID_PREFIX;
pub(super) use self::preempt::has_superseded;
use super::Moves;
use super::leader::remote::Remote;
use super::protocol::{Action, Found};

/// Timeout of a request that a healthy node answers at once.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Starts and drives the failovers during one term.
pub(super) async fn lead(cx: &Arc<Moves>, store: &Store) {
    let changes = store.0.watch().wait_for(&[RECORD_TOPIC, Topic::Table(Table::Nodes)]);
    let unfinished = || {
        let state = store.0.state();
        state.check_records::<Entry>("").map_err(stead_server::ServerError::from)?;
        let is_due = |it: &Entry| {
            it.step.is_active()
                || (it.step == FailoverPhase::Waiting && retire::awaited(&state, it).is_none())
                || Lease::find(&state, &it.view.id).is_some()
        };
        Ok(Entry::all(&state).into_iter().filter(is_due).map(|it| it.view.id).collect())
    };
    let driven = drive_on(changes, unfinished, |id| run::drive(cx, store, id).boxed());
    tokio::join!(driven, trigger::watch(cx, store).boxed(), follow::watch(cx, store).boxed());
}

/// Returns whether a node sends heartbeats, as far as the servers have noticed.
fn is_up(state: &State, node: &NodeId) -> bool {
    state
        .node(node)
        .is_some_and(|it| matches!(it.status, NodeStatus::Ready | NodeStatus::Initializing))
}

async fn responds(cx: &Moves, store: &Store, node: &NodeId) -> bool {
    let remote = Remote { cx, store, node, move_id: "" };
    let probe = remote.call::<Vec<Found>>(Action::InspectSource(Vec::new()));
    matches!(tokio::time::timeout(PROBE_TIMEOUT, probe).await, Ok(Ok(_)))
}
