//! Sends the snapshots and earlier images after the jobs that have failed over, once their old node
//! responds. The jobs can then be undone as before.

use std::collections::BTreeMap;
use std::time::Duration;

use stead_backup::feature::node::trash;
use stead_feature::{Store, now};
use stead_http::node_api::NodeApiResult;
use stead_model::fencing::LEAVING;
use stead_model::node::NodeStatus;
use stead_operation::phases::Phase as _;
use stead_project::points;
use stead_state::records::RECORD_TOPIC;
use stead_state::{State, Table, Topic};
use stead_view::{Move, MoveRequest};

use super::entry::Entry;
use super::{POLL_INTERVAL, responds};
use crate::feature::journal::{Journal, Step};
use crate::feature::leader::remote::Remote;
use crate::feature::leader::{plan, undo_images};
use crate::feature::{Moves, fence, routes};

/// Number of moves that one failover starts in one term.
const MAX_ATTEMPTS: u8 = 3;
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Returns the failovers that have put jobs where they are, if both nodes are there to stay.
fn candidates(state: &State) -> Vec<Entry> {
    let mut all = Entry::all(state);
    all.retain(|entry| {
        let stays = |id| {
            state.node(id).is_some_and(|it| it.status == NodeStatus::Ready)
                && !fence::has_flag(state, id, LEAVING)
        };
        stays(&entry.plan.source)
            && stays(&entry.plan.target)
            && Entry::pending(state, &entry.set).is_none()
            && Entry::last_switch(state, &entry.set).is_some_and(|it| it.view.id == entry.view.id)
    });
    all
}

#[expect(clippy::infinite_loop, reason = "the caller cancels it")]
pub(super) async fn watch(cx: &Moves, store: &Store) {
    let changes = store.0.watch().wait_for(&[RECORD_TOPIC, Topic::Table(Table::Nodes)]);
    let mut attempts = BTreeMap::<String, u8>::new();
    loop {
        let mut due = candidates(&store.0.state());
        attempts.retain(|id, _| due.iter().any(|it| it.view.id == *id));
        due.retain(|it| attempts.get(&it.view.id).is_none_or(|count| *count < MAX_ATTEMPTS));
        if due.is_empty() {
            changes.changed().await;
        }
        for Entry { view, plan, .. } in due {
            if !responds(cx, store, &plan.source).await || is_busy(store, &plan) {
                continue;
            }
            let count = attempts.entry(view.id).or_default();
            *count += 1;
            match Box::pin(follow(cx, store, plan)).await {
                Ok(true) => *count = MAX_ATTEMPTS,
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(%error, "failed to copy the snapshots of a job that has failed over");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn is_busy(store: &Store, plan: &Journal) -> bool {
    let is_running = |it: &Journal| it.step.is_active() && it.source == plan.source;
    !Journal::list(store).is_ok_and(|all| !all.iter().any(is_running))
}

/// Returns whether the destination has everything. Otherwise a move has started.
async fn follow(cx: &Moves, store: &Store, plan: Journal) -> NodeApiResult<bool> {
    let [source, target] =
        [&plan.source, &plan.target].map(|node| Remote { cx, store, node, move_id: "" });
    undo_images::transfer(source, target, &plan.jobs()).await?;
    let mut operations = Vec::new();
    for key in plan.jobs() {
        operations.extend(points::of(store, &key)?.into_iter().map(|it| it.operation));
    }
    if operations.is_empty() {
        return Ok(true);
    }
    let mut here = trash(&cx.backups, &source.lookup()?).await?;
    here.retain(|it| operations.contains(&it.operation));
    let items = plan::following(&plan.items, &here, &trash(&cx.backups, &target.lookup()?).await?);
    if items.is_empty() {
        return Ok(true);
    }
    let view = Move {
        from: plan.view.from.clone(),
        to: plan.view.to.clone(),
        volumes: items.iter().map(|it| it.name.clone()).collect(),
        started: now(),
        ..Move::default()
    };
    let journal = Journal {
        view,
        step: Step::Queued,
        request: MoveRequest::default(),
        items,
        static_volumes: Vec::new(),
        instances: Vec::new(),
        substitutions: Vec::new(),
        pins: Vec::new(),
        planned_index: store.0.state().index(),
        ..plan
    };
    let _lock = cx.requests.lock().await;
    routes::submit(cx, store, journal).await.map(|_| false)
}
