//! Compares the clocks of all hosts with the leader's.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use stead_feature::{Store, now};
use stead_model::{Node, NodeStatus};
use stead_sys::{clock, cluster_clock};

use crate::Alert;
use crate::detect::clocks::{self, MIN_ERROR, Offsets};
use crate::feature::Alerts;

const INTERVAL: Duration = Duration::from_secs(20);
/// Also bounds the error of a measurement.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
const SECOND: i64 = 1_000_000_000;
/// Time for which a jump is reported.
const JUMP_WINDOW: i64 = 3600 * SECOND;

pub(crate) async fn watch(cx: &Alerts, store: &Store) {
    let stop = cx.tasks.stop_token();
    while !stop.is_cancelled() {
        let offsets = measure(cx, store).await;
        cx.journal.edit(store, |ledger| {
            clocks::scan(ledger, &offsets, now());
            if let Some((alert, id)) = recent_jump(cx) {
                ledger.notify(alert, &id.to_string(), now());
            }
        });
        cluster_clock::sleep(INTERVAL).await;
    }
}

/// Describes the wrong clocks and a recent jump, for `stead doctor`.
pub(crate) async fn faults(cx: &Alerts, store: &Store) -> Vec<String> {
    let wrong = clocks::faults(&measure(cx, store).await).into_iter();
    wrong.chain(recent_jump(cx).map(|(alert, _)| alert)).map(|alert| alert.title).collect()
}

/// Returns the last jump, with a number that identifies it.
fn recent_jump(cx: &Alerts) -> Option<(Alert, i64)> {
    let timeline = cluster_clock::lead();
    let secs = timeline.last_jump()? / SECOND;
    (secs.abs() >= MIN_ERROR && timeline.steady_for() < JUMP_WINDOW)
        .then(|| (clocks::jump(&cx.config.name, secs), timeline.total_jump()))
}

async fn measure(cx: &Alerts, store: &Store) -> Offsets {
    let nodes: Vec<Arc<Node>> =
        store.0.state().nodes().filter(|it| it.status == NodeStatus::Ready).cloned().collect();
    let reports = join_all(nodes.iter().map(|node| query(cx, node))).await;
    let (raft, mut offsets) = (store.0.raft(), Offsets::new());
    for server in raft.members().into_iter().filter(|it| raft.reached_since(it.id).is_some()) {
        let offset = cx.others.as_ref().map_or(0, |others| others.clock_offset(server.id));
        offsets.insert(server.member.name, offset / SECOND);
    }
    offsets.extend(reports.into_iter().flatten());
    offsets.insert(cx.config.name.clone(), 0);
    offsets
}

async fn query(cx: &Alerts, node: &Arc<Node>) -> Option<(String, i64)> {
    let call = cx.get_node::<i64>(node, "client/alerts/clock");
    let time = tokio::time::timeout(QUERY_TIMEOUT, call).await.ok()?.ok()?;
    Some((node.name.clone(), time.saturating_sub(clock::unix_nanos()) / SECOND))
}
