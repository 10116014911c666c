//! Grants and revokes leases, and detects the nodes that no longer renew them.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_client::fence::{NODE_ATTRIBUTE, needs_lease};
use stead_feature::{Store, decode, fail, feed};
use stead_http::feature_api::FeatureRequest;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::fencing::{DISK_FAULT, LEAVING, UNLIMITED, has_lost_disk};
use stead_model::{Allocation, ClientStatus, JobKey, Nanos, Node, NodeId, NodeStatus, duration};
use stead_operation::fencing::{Grant, Ledger, RENEWAL_INTERVAL};
use stead_state::State;
use stead_sys::clock::uptime;
use stead_sys::error::ErrorKind;

use super::{Holder, jobs_of};
use crate::feature::Moves;
use crate::feature::leader::users::may_follow;
use crate::feature::standby::record::Set;

const PREFIX: &str = "fence/";
/// Longest wait for a node after the leader's host has booted. Hosts take different times for that.
const BOOT_WAIT: Duration = Duration::from_mins(2);

/// While it is stored, the node gets no lease for the jobs.
#[derive(Debug, Serialize, Deserialize)]
struct Revocation {
    node: NodeId,
    jobs: Vec<JobKey>,
}

#[derive(Debug, Default)]
pub(crate) struct Grantor {
    /// The ledger of this server, with its term. Never held across an await.
    ledger: Mutex<Option<(u64, Ledger)>>,
    /// The term and the time of this server's election, if it found no leader after its start.
    cold_start: OnceLock<(u64, Duration)>,
}

impl Grantor {
    /// Calls `work` with the ledger of the current term, and the time.
    fn with<T>(
        &self,
        store: &Store,
        work: impl FnOnce(&mut Ledger, Duration) -> T,
    ) -> NodeApiResult<T> {
        let mut slot = self.ledger.lock().unwrap_or_else(PoisonError::into_inner);
        let term = store.0.raft().leadership().borrow().term().ok_or_else(not_leader)?;
        let now = uptime();
        slot.take_if(|(other, _)| *other != term);
        Ok(work(&mut slot.get_or_insert_with(|| (term, Ledger::new(now))).1, now))
    }
}

/// Records whether the cluster had a leader when this server started.
pub(crate) async fn note_cold_start(cx: Arc<Moves>) {
    let Some(raft) = cx.server.as_ref().map(stead_server::Server::raft) else { return };
    // The stored vote may name a leader, so only a contact counts.
    tokio::time::sleep(RENEWAL_INTERVAL * 2).await;
    while !raft.is_led() || raft.last_contact() > RENEWAL_INTERVAL {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
    }
    if let Some(term) = raft.leadership().borrow().term() {
        cx.grantor.cold_start.get_or_init(|| (term, uptime()));
    }
}

fn not_leader() -> NodeApiError {
    fail(ErrorKind::Unavailable, "the server is no longer the leader")
}

/// Serves a node's request. The order of the steps is what makes a revocation safe.
pub(crate) async fn renew(cx: &Moves, request: FeatureRequest<'_>) -> NodeApiResult<Vec<Grant>> {
    let (store, node) = (cx.store()?, feed::caller(&request));
    let holders: Vec<Holder> = decode(request.body)?;
    cx.grantor.with(&store, |ledger, now| ledger.record(&node, now))?;
    if !store.0.raft().is_newest().await {
        return Err(not_leader());
    }
    let revocations = store.list::<Revocation>(PREFIX)?.into_values();
    let revoked: Vec<JobKey> =
        revocations.filter(|it| it.node == node).flat_map(|it| it.jobs).collect();
    // A failover stops the allocations before it deletes its revocation.
    let state = store.0.state();
    let grant = |holder: &Holder| match state.alloc(&holder.alloc) {
        _ if holder.jobs.iter().any(|job| revoked.contains(job)) => Grant::Revoked,
        Some(alloc) if alloc.client_status == ClientStatus::Lost => Grant::Finish,
        Some(alloc) if alloc.node_id == node && !alloc.is_server_terminal() => Grant::Run,
        _ => Grant::Finish,
    };
    Ok(holders.iter().map(grant).collect())
}

/// Revokes the node's leases for `jobs`, and waits until they have expired. If [`is_fenced`] holds,
/// no task of the jobs runs there until [`reinstate`]. Repeatable and cancel-safe.
pub(crate) async fn revoke_and_wait(
    cx: &Moves,
    store: &Store,
    id: &str,
    node: &NodeId,
    jobs: &[JobKey],
) -> NodeApiResult<()> {
    let revocation = Revocation { node: node.clone(), jobs: jobs.to_vec() };
    store.put(&format!("{PREFIX}{id}"), &revocation).await?;
    let wait = cx.grantor.with(store, |ledger, now| ledger.expiry(node).saturating_sub(now))?;
    tokio::time::sleep(wait).await;
    Ok(())
}

/// Deletes a revocation. The allocations that the servers have not stopped then start again.
pub(crate) async fn reinstate(store: &Store, id: &str) -> NodeApiResult<()> {
    store.delete(&format!("{PREFIX}{id}")).await
}

fn allocs<'a>(state: &'a State, node: &NodeId, jobs: &[JobKey]) -> Vec<&'a Arc<Allocation>> {
    let is_own = |alloc: &&Arc<Allocation>| jobs_of(alloc).iter().any(|job| jobs.contains(job));
    state.allocs_by_node(node).filter(is_own).collect()
}

/// An older agent runs a job without its lease. A removed node had a current one when it was copied.
fn enforces_leases(node: Option<&Node>) -> bool {
    node.is_none_or(|it| {
        it.attributes.contains_key(NODE_ATTRIBUTE) && !it.attributes.contains_key(UNLIMITED)
    })
}

/// A node is initializing when it has just returned, and after a snapshot restore.
fn is_down(node: Option<&Node>) -> bool {
    node.is_none_or(|it| matches!(it.status, NodeStatus::Down | NodeStatus::Disconnected))
}

/// Returns whether every allocation of the jobs that may still run on the node needs a lease, or has
/// no data.
pub(crate) fn is_fenced(state: &State, node: &NodeId, jobs: &[JobKey]) -> bool {
    let allocs = allocs(state, node, jobs);
    let has_exited =
        |it: &Allocation| matches!(it.client_status, ClientStatus::Complete | ClientStatus::Failed);
    enforces_leases(state.node(node).map(Arc::as_ref))
        && allocs.iter().any(|it| needs_lease(it))
        && allocs.iter().all(|it| {
            needs_lease(it)
                || has_exited(it)
                || it.job.as_deref().is_some_and(|job| may_follow(state, job))
        })
}

/// Returns whether the servers have received one of the flags of [`stead_model::fencing`].
pub(crate) fn has_flag(state: &State, node: &NodeId, flag: &str) -> bool {
    state.node(node).is_some_and(|it| it.attributes.contains_key(flag))
}

/// Returns the time for which a cleanly stopped source is waited for.
pub(crate) fn wait(state: &State, set: &Set) -> Nanos {
    set.settings(state).iter().map(|it| it.wait).max().unwrap_or_default()
}

/// Describes the failed disk that has ended the leases of a set.
fn disk_fault<'a>(state: &'a State, set: &Set) -> Option<&'a String> {
    let node = state.node(&set.source).filter(|it| enforces_leases(Some(it)))?;
    let fault = node.attributes.get(DISK_FAULT)?;
    let own = allocs(state, &node.id, &Vec::from_iter(set.jobs.clone()));
    own.iter().any(|it| needs_lease(it) && has_lost_disk(node, &it.id)).then_some(fault)
}

/// A healthy node that runs none of the fenced jobs has no lease to renew.
fn holds_lease(state: &State, set: &Set) -> bool {
    let own = allocs(state, &set.source, &Vec::from_iter(set.jobs.clone()));
    own.iter().any(|it| needs_lease(it) && it.client_status == ClientStatus::Running)
}

/// Returns why the jobs of a set are fenced, if they are and no failover has begun.
pub(crate) fn explain(cx: &Moves, store: &Store, set: &Set) -> Option<String> {
    let (state, name) = (&*store.0.state(), &set.source_name);
    if set.failover.is_some() || !set.has_leases(state) {
        return None;
    }
    if let Some(fault) = disk_fault(state, set) {
        return Some(format!("the job is fenced on {name}, because {fault}"));
    }
    // A new leader takes longer to mark a node as down.
    let has_expired = cx.grantor.with(store, |ledger, now| ledger.expiry(&set.source) <= now);
    let is_silent = has_expired.unwrap_or_default() && holds_lease(state, set);
    let node = state
        .node(&set.source)
        .filter(|it| (is_silent || is_down(Some(it))) && enforces_leases(Some(it)))?;
    Some(if node.attributes.contains_key(LEAVING) {
        let wait = duration::format(wait(state, set));
        format!(
            "the job is fenced, because node {name} was stopped with its newest data; a failover waits {wait} for it"
        )
    } else {
        format!("the job is fenced, because node {name} is down")
    })
}

/// Returns whether the source has ended the leases of a set, or let them expire and is not expected
/// back. Call it every second.
pub(crate) fn is_lost(cx: &Moves, store: &Store, set: &Set) -> bool {
    if store.0.raft().last_contact() > store.0.raft().scaled(RENEWAL_INTERVAL) {
        return false;
    }
    let (state, node, jobs) = (store.0.state(), &set.source, Vec::from_iter(set.jobs.clone()));
    let wait = wait(&state, set).to_std();
    let term = store.0.raft().leadership().borrow().term();
    let cold_start = cx.grantor.cold_start.get().filter(|it| Some(it.0) == term);
    let is_overdue = cx.grantor.with(store, |ledger, now| {
        // The last node to stop had no quorum to record its departure.
        let is_booting = now < cold_start.map_or_else(|| wait.min(BOOT_WAIT), |it| it.1 + wait);
        ledger.is_overdue(node, now, has_flag(&state, node, LEAVING).then_some(wait))
            && (!is_booting || ledger.knows(node))
    });
    let is_missed = || is_down(state.node(node).map(Arc::as_ref)) || holds_lease(&state, set);
    ((is_overdue.unwrap_or_default() && is_missed()) || disk_fault(&state, set).is_some())
        && (!set.is_unlimited || state.node(node).is_some())
        && set.is_automatic(&state)
        && is_fenced(&state, node, &jobs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_agent_and_the_only_voter_do_not_count_as_fenced() {
        let mut node = Node::default();
        assert!(!enforces_leases(Some(&node)));
        node.attributes.insert(NODE_ATTRIBUTE.to_owned(), "1".to_owned());
        assert!(enforces_leases(Some(&node)));
        node.attributes.insert(UNLIMITED.to_owned(), "true".to_owned());
        assert!(!enforces_leases(Some(&node)));
    }

    #[test]
    fn an_initializing_node_is_not_lost() {
        let with = |status| is_down(Some(&Node { status, ..Node::default() }));
        assert!(!with(NodeStatus::Initializing) && !with(NodeStatus::Ready));
        assert!(with(NodeStatus::Down) && with(NodeStatus::Disconnected) && is_down(None));
    }
}
