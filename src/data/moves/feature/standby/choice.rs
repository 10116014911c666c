//! Chooses the node that keeps a copy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::{Node, NodeId};
use stead_state::State;
use stead_sys::clock;
use stead_sys::error::ErrorKind;
use stead_sys::sort::Order as _;

use super::duty;
use super::record::Set;
use super::refresh::promptly;
use crate::feature::journal::Journal;
use crate::feature::leader::plan::standby::{Fit, Source};
use crate::feature::leader::plan::{check_start, find_node};
use crate::feature::{Moves, conflict};

/// Number of failed passes after which the other nodes get their turn.
const MAX_FAILURES: u32 = 3;
/// Number of nodes whose refusal an error quotes.
const MAX_REASONS: usize = 3;
/// Shortest time between two dry runs of unchanged jobs on one node.
const DRY_RUN_INTERVAL: Duration = Duration::from_secs(10);

/// The results of the earlier rounds of one set.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The failed passes to each node since its last success.
    pub failures: BTreeMap<NodeId, u32>,
    /// The time and the blocker of each node's last dry run. Cleared when a job or a node changes.
    pub starts: BTreeMap<NodeId, (Instant, String)>,
}

impl History {
    /// Returns the reason why the tasks would not start on the target of `plan`, or an empty string.
    async fn start_blocker(
        &mut self,
        cx: &Moves,
        store: &Store,
        plan: &Journal,
    ) -> NodeApiResult<String> {
        let recent = self.starts.get(&plan.target).filter(|it| it.0.elapsed() < DRY_RUN_INTERVAL);
        if let Some((_, blocker)) = recent {
            return Ok(blocker.clone());
        }
        let blocker = match check_start(cx, store, plan).await {
            Ok(()) => String::new(),
            Err(error) if error.kind == ErrorKind::Unavailable => return Err(error),
            Err(error) => error.text,
        };
        self.starts.insert(plan.target.clone(), (clock::monotonic(), blocker.clone()));
        Ok(blocker)
    }
}

/// Returns the node that the jobs name. After a failover it is the source, and any other will do.
fn named(state: &State, set: &Set) -> NodeApiResult<Option<Arc<Node>>> {
    let name = set.settings(state).into_iter().find_map(|it| it.node).unwrap_or_default();
    Ok(find_node(state, &name)?.filter(|node| node.id != set.source))
}

/// Returns the nodes to try, the best first.
fn candidates(state: &State, set: &Set, history: &History) -> NodeApiResult<Vec<Arc<Node>>> {
    let sets = Set::all(state);
    let is_usable = |node: &Node| {
        duty::is_up(state, &node.id) && !duty::is_outdated(&sets, &set.owner, &node.id)
    };
    if let Some(node) = named(state, set)? {
        let text = format!("node {} is down; hint: start it, or name another standby", node.name);
        return if is_usable(&node) {
            Ok(vec![node])
        } else {
            Err(fail(ErrorKind::Unavailable, text))
        };
    }
    let mut nodes: Vec<Arc<Node>> = state.nodes().cloned().collect();
    nodes.retain(|node| node.id != set.source && is_usable(node));
    nodes.retain(|node| node.is_ready() || set.standby() == Some(&node.id));
    let known = [set.preferred.as_ref(), set.standby(), set.next.as_ref().map(|it| &it.target)];
    nodes.order_by_cached_key(|node| {
        let id = Some(&node.id);
        (
            history.failures.get(&node.id).map_or(0, |count| count / MAX_FAILURES),
            known.iter().position(|it| *it == id).unwrap_or(known.len()),
            sets.iter().filter(|other| other.standby() == id).count(),
            state.allocs_by_node_non_terminal(&node.id).count(),
            node.name.clone(),
        )
    });
    Ok(nodes)
}

/// Returns the standby if a directory has become empty since its copy. No other node can check
/// whether the app has emptied it or its disk is missing.
fn witness(state: &State, set: &Set, source: &Source) -> Option<Arc<Node>> {
    let copy = set.copy.as_ref().filter(|copy| !copy.filled.is_subset(&source.filled()))?;
    state.node(&copy.plan.target).filter(|node| duty::is_up(state, &node.id)).cloned()
}

/// Returns the plan for the best node that can run the jobs. Without one, a copy that needs a fix
/// before a failover is better than none, but the data does not leave its node pool for that.
pub(super) async fn choose(
    cx: &Moves,
    store: &Store,
    set: &Set,
    source: &Source,
    history: &mut History,
) -> NodeApiResult<Fit> {
    let state = store.0.state();
    let is_deploying = is_deploying(&state, set);
    let is_named = named(&state, set)?.is_some();
    let pool = state.node(&set.source).map(|node| node.node_pool.clone()).unwrap_or_default();
    let (mut fallback, mut reasons): (Option<Fit>, Vec<String>) = (None, Vec::new());
    let nodes = match witness(&state, set, source) {
        Some(node) => vec![node],
        None => candidates(&state, set, history)?,
    };
    for node in nodes {
        let has_copy = set.standby() == Some(&node.id);
        let fit = match promptly(&node.name, Box::pin(source.fit(cx, store, &node))).await {
            Ok(Fit { plan, blocker }) if blocker.is_empty() => {
                let blocker =
                    promptly(&node.name, Box::pin(history.start_blocker(cx, store, &plan))).await;
                blocker.map(|blocker| Fit { plan, blocker })
            }
            // The scheduler holds placements back during a deployment.
            Ok(fit) if has_copy && is_deploying && node.is_ready() => {
                return Ok(Fit { blocker: set.blocker.clone(), ..fit });
            }
            other => other,
        };
        match fit {
            Ok(fit) if fit.blocker.is_empty() => {
                if !has_copy && set.copy.is_some() {
                    reasons.extend(fallback.map(|it| it.blocker));
                    let (job, reason) = (&set.owner.id, reasons.join("; "));
                    tracing::info!(%job, node = %node.name, %reason, "changing the standby");
                }
                return Ok(fit);
            }

            Ok(fit) if fallback.is_none() && (has_copy || is_named || node.node_pool == pool) => {
                fallback = Some(fit);
            }
            Ok(fit) => reasons.push(fit.blocker),
            Err(error) => reasons.push(error.text),
        }
    }
    reasons.truncate(MAX_REASONS);
    if let Some(fit) = fallback {
        reasons.insert(0, fit.blocker);
        return Ok(Fit { plan: fit.plan, blocker: reasons.join("; ") });
    }
    if reasons.is_empty() {
        reasons.push("no other node is ready; hint: see `stead node status`".to_owned());
    }
    Err(conflict(reasons.join("; ")))
}

pub(super) fn is_deploying(state: &State, set: &Set) -> bool {
    set.jobs.iter().any(|key| state.latest_deployment(key).is_some_and(|it| it.is_active()))
}
