//! Handle of a running Raft server: proposals, membership changes and shutdown.

pub(crate) mod open;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use openraft::LinearizerOption;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::ReadPolicy;
use stead_model::{Index, Timestamp, sparse_json};
use stead_state::{Command, Operation, Reply, State, Watch};
use stead_sys::clock;
use stead_sys::tasks::TaskSet;
use tokio::sync::{mpsc, oneshot, watch};

use super::config::Timing;
use super::disk_space::DiskSpace;
use super::error::{OpenError, ProposeError, RpcError};
use super::fencing::FenceReason;
use super::leadership::Leadership;
use super::log::{DiskState, LogStore};
use super::members::{self, MemberChange, MemberStatus, MembershipError, Progress};
use super::net::{ReachableSince, RpcHandler, RpcKind, SnapshotProgress, serve};
use super::proposer::{self, Proposal};
use super::state_writer::StateWriter;
use super::stats::RaftStats;
use super::types::{Member, Openraft};
use crate::lock;

/// Time the background tasks have to stop.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);
/// Time for a quorum to confirm the leader. A follower responds only after its pending fsync.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(2500);
/// Time without a leader after which requests fail immediately. Nomad's `rpc_hold_timeout`.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(5);
/// Time a proposal keeps waiting after a disk error. The peers may commit it, or the disk may
/// recover.
const DISK_FAILURE_GRACE: Duration = Duration::from_secs(3);
/// Nearly all proposals complete within this time and need only one timer. The other timeouts start
/// after it.
const FAST_PATH_TIMEOUT: Duration = Duration::from_millis(50);
/// Slack added when polling for the loss of the leader.
const LEADERLESS_POLL_SLACK: Duration = Duration::from_millis(50);
/// Error for adding peers to an in-memory server.
const IN_MEMORY_ONLY: &str = "this server keeps its log in memory only and cannot replicate it";

/// Handle of a Raft server. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub struct RaftHandle {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    id: u64,
    handler: Arc<RpcHandler>,
    log: LogStore,
    state_writer: Option<StateWriter>,
    proposals: mpsc::Sender<Proposal>,
    /// Number of proposals in flight. The only one in flight bypasses the proposer task.
    in_flight: AtomicUsize,
    leadership: watch::Receiver<Leadership>,
    members: watch::Receiver<Vec<MemberStatus>>,
    snapshot_progress: SnapshotProgress,
    reached: ReachableSince,
    started: Timestamp,
    returned: watch::Sender<BTreeMap<String, bool>>,
    /// The reason with which the cluster rejected this server. Never held across an await.
    refusal: Mutex<Option<String>>,
    disk_space: DiskSpace,
    tasks: TaskSet,
}

pub(crate) fn is_only_voter(raft: &Openraft, id: u64) -> bool {
    let metrics = raft.server_metrics();
    let current = metrics.borrow_watched();
    let sets = current.membership_config.membership().get_joint_config();
    !sets.is_empty() && sets.iter().all(|voters| voters.iter().eq([&id]))
}

async fn bootstrap(raft: &Openraft, members: BTreeMap<u64, Member>) -> Result<(), OpenError> {
    let bootstrap_error = |text: String| OpenError::Bootstrap(text);
    if raft.is_initialized().await.map_err(|error| bootstrap_error(error.to_string()))? {
        return Ok(());
    }
    raft.initialize(members).await.map_err(|error| bootstrap_error(error.to_string()))
}

impl RaftHandle {
    /// Returns this server's ID. It is random, stored in its directory and never reused.
    pub fn id(&self) -> u64 {
        self.inner.id
    }

    /// Returns the latest state snapshot on this server. It may be slightly stale on a follower.
    pub fn state(&self) -> Arc<State> {
        self.inner.handler.watch.state()
    }

    /// Returns the watch for blocking on state changes.
    pub fn watch(&self) -> &Watch {
        &self.inner.handler.watch
    }

    /// Subscribes to leadership changes.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// Returns the time since the last message from a leader or, on the leader, since the last
    /// quorum acknowledgement.
    pub fn last_contact(&self) -> Duration {
        if !self.inner.leadership.borrow().is_leader() {
            return self.inner.handler.silence();
        }
        self.inner.handler.quorum_silence().filter(|_| !self.is_alone()).unwrap_or_default()
    }

    /// Extends a timeout that suits a LAN by the factor by which Raft's own timeouts are extended.
    #[doc(hidden)]
    pub fn scaled(&self, timeout: Duration) -> Duration {
        let default = Duration::from_millis(Timing::default().election_max_ms);
        timeout.mul_f64(self.lease().div_duration_f64(default).max(1.0))
    }

    fn lease(&self) -> Duration {
        self.inner.handler.timers.lease()
    }

    /// Covers the lease, an election timeout and the election.
    fn leaderless_timeout(&self) -> Duration {
        LEADERLESS_TIMEOUT.max(self.lease() * 4)
    }

    /// Returns whether a leader is known and was in contact recently. A leader without a quorum may
    /// already have a successor.
    pub fn is_led(&self) -> bool {
        let is_known =
            !matches!(*self.inner.leadership.borrow(), Leadership::Follower { leader: None });
        is_known && self.last_contact() <= self.lease()
    }

    /// Returns whether this server holds the leader lease. Followers wait at least
    /// `election_min_ms` before electing another leader.
    pub fn is_sure_to_lead(&self) -> bool {
        let timers = &self.inner.handler.timers;
        // An older follower adopts no longer lease.
        let timeout = Duration::from_millis(
            timers.timing.election_min_ms.min(Timing::default().election_min_ms),
        );
        self.inner.leadership.borrow().is_leader() && self.last_contact() < timeout
    }

    /// Returns whether this server is the only voter.
    fn is_alone(&self) -> bool {
        is_only_voter(&self.inner.handler.raft, self.inner.id)
    }

    /// Returns whether the server is fenced or has had no leader for longer than an election takes.
    /// Waiting for a leader is then pointless.
    pub fn is_lost(&self) -> bool {
        // A single voter always becomes leader, however long its log replay takes.
        self.is_outcast() || !self.is_alone() && self.last_contact() > self.leaderless_timeout()
    }

    /// Returns whether the cluster rejected this server.
    pub fn is_refused(&self) -> bool {
        lock(&self.inner.refusal).is_some()
    }

    /// Returns whether this server is fenced.
    pub fn is_outcast(&self) -> bool {
        self.inner.handler.fence.reason().is_some()
    }

    /// Returns the servers that forced recoveries on this server removed, and that must be fenced.
    pub fn removed_by_recovery(&self) -> &BTreeSet<u64> {
        &self.inner.log.removed_peers().fenced
    }

    /// Returns the names of the servers that run although a forced recovery removed them, each with
    /// whether it is fenced. The caller that probes them keeps the list current.
    #[doc(hidden)]
    pub fn returned_servers(&self) -> &watch::Sender<BTreeMap<String, bool>> {
        &self.inner.returned
    }

    /// Fences this server, which a forced recovery on `survivor` removed. An earlier fence stays.
    pub fn fence_as_removed(&self, survivor: u64) {
        if !self.is_outcast() {
            self.inner.handler.fence.set(survivor, FenceReason::Recovered);
        }
    }

    /// Completes when [`RaftHandle::is_lost`] becomes true.
    pub async fn lost(&self) {
        while !self.is_lost() {
            // Sleep until the earliest time at which that can happen.
            tokio::time::sleep(
                self.leaderless_timeout().saturating_sub(self.last_contact())
                    + LEADERLESS_POLL_SLACK,
            )
            .await;
        }
    }

    /// Confirms leadership with a quorum (`ReadIndex`), because a paused leader may have been
    /// replaced. On success, the local state contains every write acknowledged before the call.
    /// Call this only on the leader.
    pub async fn is_newest(&self) -> bool {
        let timeout = if self.is_lost() { self.lease() } else { CONFIRM_TIMEOUT.max(self.lease()) };
        let policy = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(timeout);
        self.is_alone() || self.inner.handler.raft.ensure_linearizable(policy).await.is_ok()
    }

    /// Proposes an operation and waits until it is applied locally. Returns the resulting state
    /// index and the reply. A rejection by the state machine is a reply, not an error.
    pub async fn propose(&self, intent: Operation) -> Result<(Index, Reply), ProposeError> {
        self.in_time(pin!(self.submit(intent))).await?
    }

    /// Like [`RaftHandle::propose`], but without a timeout.
    pub async fn submit(&self, intent: Operation) -> Result<(Index, Reply), ProposeError> {
        self.submit_with(intent, false).await
    }

    /// Like [`RaftHandle::submit`]. With `may_use_reserve`, a command that adds data is accepted
    /// for as long as the log is writable.
    pub async fn submit_with(
        &self,
        intent: Operation,
        may_use_reserve: bool,
    ) -> Result<(Index, Reply), ProposeError> {
        let needs_space = intent.adds() && !may_use_reserve;
        let disk_error = if needs_space { self.disk_trouble() } else { self.log_error() };
        if let Some(disk_error) = self.fenced_error().or(disk_error) {
            return Err(disk_error);
        }
        self.check_quorum().await?;
        let time = Timestamp(clock::unix_nanos());
        let command = Command { time, intent }.detached();
        let text = self.inner.log.is_durable().then(|| sparse_json::text(&command));
        let text = text.transpose().map_err(|error| ProposeError::Invalid(error.to_string()))?;
        self.propose_text(command, text).await.map_err(|error| self.with_cause(error))
    }

    /// Fails on a leader whose lease has expired and cannot be renewed. An entry that it appended
    /// could commit long after its caller had received an error.
    async fn check_quorum(&self) -> Result<(), ProposeError> {
        let is_expired = || {
            let is_leader = self.inner.leadership.borrow().is_leader();
            is_leader && !self.is_alone() && !self.is_led()
        };
        if is_expired() && !Box::pin(self.is_newest()).await && is_expired() {
            return Err(self.with_cause(ProposeError::no_quorum()));
        }
        Ok(())
    }

    /// Applies the proposal timeout to `proposal`. A proposal that times out may still commit
    /// later.
    pub async fn in_time<T>(
        &self,
        proposal: impl Future<Output = T> + Unpin,
    ) -> Result<T, ProposeError> {
        let timed_out = async {
            tokio::time::sleep(FAST_PATH_TIMEOUT).await;
            Box::pin(self.proposal_deadline()).await;
        };
        tokio::select! {
            biased;
            // Cancelling does not withdraw the entry from the log.
            proposed = proposal => Ok(proposed),
            () = timed_out => Err(self.with_cause(ProposeError::no_quorum())),
        }
    }

    /// Completes when waiting for a proposal has become pointless.
    async fn proposal_deadline(&self) {
        let timeout = Duration::from_millis(self.inner.handler.timers.timing.propose_ms);
        tokio::select! {
            biased;
            () = tokio::time::sleep(timeout) => {}
            () = self.lost(), if !self.is_alone() => {}
            () = self.disk_keeps_failing() => {}
        }
    }

    /// Completes when the log's disk keeps failing.
    async fn disk_keeps_failing(&self) {
        while self.log_error().is_none() {
            self.inner.log.failed().await;
            tokio::time::sleep(DISK_FAILURE_GRACE).await;
        }
    }

    async fn propose_text(
        &self,
        command: Command,
        text: Option<String>,
    ) -> Result<(Index, Reply), ProposeError> {
        // With nothing else in flight, bypassing the proposer task saves two wake-ups.
        let in_flight = InFlightGuard::enter(&self.inner.in_flight);
        if in_flight.is_alone {
            let handler = &self.inner.handler;
            // Boxed, because the future is kilobytes large and would be moved with every proposal.
            return Box::pin(proposer::propose_single(
                &handler.raft,
                &handler.watch,
                command,
                text,
            ))
            .await;
        }
        let (reply, reply_rx) = oneshot::channel();
        let proposal = Proposal { command, text, reply };
        self.inner.proposals.try_send(proposal).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ProposeError::Busy,
            mpsc::error::TrySendError::Closed(_) => ProposeError::Stopped("shut down".to_owned()),
        })?;
        reply_rx.await.unwrap_or_else(|_| Err(ProposeError::Stopped("shut down".to_owned())))
    }

    /// Replaces a bare `Unavailable` with the most specific known cause.
    fn with_cause(&self, error: ProposeError) -> ProposeError {
        match error {
            ProposeError::Unavailable { .. } => self
                .fenced_error()
                .or_else(|| self.log_error())
                .unwrap_or_else(|| ProposeError::Unavailable { reason: self.quorum() }),
            ProposeError::NotLeader { .. }
            | ProposeError::Busy
            | ProposeError::NoSpace
            | ProposeError::NoWrites
            | ProposeError::Unknown
            | ProposeError::Invalid(_)
            | ProposeError::Stopped(_) => error,
        }
    }

    fn fenced_error(&self) -> Option<ProposeError> {
        let reason = self.inner.handler.fence.reason()?;
        Some(ProposeError::Unavailable { reason: reason.message().to_owned() })
    }

    /// Returns the error if the log is currently unwritable.
    fn log_error(&self) -> Option<ProposeError> {
        match self.inner.log.disk() {
            DiskState::Good => None,
            DiskState::Full => Some(ProposeError::NoSpace),
            DiskState::Failing => Some(ProposeError::NoWrites),
        }
    }

    /// Returns the error if the log's disk cannot take new data. If the free space is unknown, the
    /// write itself reports the failure.
    pub fn disk_trouble(&self) -> Option<ProposeError> {
        self.log_error()
            .or_else(|| self.inner.disk_space.is_full().then_some(ProposeError::NoSpace))
    }

    /// Describes why there is no quorum, and the remedy.
    pub fn quorum(&self) -> String {
        if let Some(reason) = self.inner.handler.fence.reason() {
            return reason.message().to_owned();
        }
        if let Some(refusal) = lock(&self.inner.refusal).clone() {
            return refusal;
        }
        let members = self.members();
        let voters = members.iter().filter(|m| m.role == members::Role::Voter);
        let names: Vec<&str> = voters.map(|voter| voter.member.name.as_str()).collect();
        let voters = names.len();
        if voters == 0 {
            return "this server is not in a cluster yet and is waiting for its peers; hint: its log \
             lists the servers discovered so far; if they are gone for good, remove \
             `server_join` and `bootstrap_expect` from its configuration, delete \
             `servers.json` in its data directory and restart it".to_owned();
        }
        format!(
            "{} of {voters} voting servers must be reachable ({}); hint: start the others; if \
             all addresses changed, pass one to `stead server join`; if the others are \
             permanently lost, run `stead operator raft recover` on a surviving server",
            voters / 2 + 1,
            names.join(", ")
        )
    }

    /// Returns the cluster members known to this server.
    pub fn members(&self) -> Vec<MemberStatus> {
        let (mut members, is_led) = (members::list(&self.inner.handler.raft), self.is_led());
        for member in &mut members {
            member.is_leader &= is_led;
        }
        members
    }

    /// Subscribes to membership changes.
    pub fn follow_members(&self) -> watch::Receiver<Vec<MemberStatus>> {
        self.inner.members.clone()
    }

    /// Bootstraps a cluster of `members`. Does nothing on a server that is already in a cluster.
    pub async fn bootstrap(&self, members: BTreeMap<u64, Member>) -> Result<(), OpenError> {
        if members.len() > 1 && !self.inner.log.is_durable() {
            return Err(OpenError::Bootstrap(IN_MEMORY_ONLY.to_owned()));
        }
        bootstrap(&self.inner.handler.raft, members).await
    }

    /// Returns the replication progress of each peer. Empty unless this server is the leader.
    pub fn progress(&self) -> BTreeMap<u64, Progress> {
        members::progress(&self.inner.handler.raft, &self.inner.snapshot_progress)
    }

    /// Returns whether the last RPC to server `id` failed.
    pub fn is_away(&self, id: u64) -> bool {
        self.reached().get(&id) == Some(&None)
    }

    /// Returns whether any other member satisfies the predicate.
    pub fn has_other(&self, is: impl Fn(&Member) -> bool) -> bool {
        let members = self.inner.members.borrow();
        members.iter().any(|one| one.id != self.inner.id && is(&one.member))
    }

    /// Returns since when server `id` has been reachable, or this server's start time for its own
    /// ID. `None` if the last RPC failed or none was sent.
    pub fn reached_since(&self, id: u64) -> Option<Timestamp> {
        let own = (id == self.id()).then_some(self.inner.started);
        own.or_else(|| self.reached().get(&id).copied().flatten())
    }

    fn reached(&self) -> MutexGuard<'_, BTreeMap<u64, Option<Timestamp>>> {
        lock(&self.inner.reached)
    }

    /// Records or clears the cluster's rejection of this server. A rejected server starts no
    /// elections.
    pub fn note_refusal(&self, refusal: Option<String>) {
        let before = std::mem::replace(&mut *lock(&self.inner.refusal), refusal.clone());
        if before != refusal {
            self.inner.handler.timers.is_refused.store(refusal.is_some(), Ordering::Relaxed);
            refusal.inspect(|refusal| tracing::error!("{refusal}"));
        }
    }

    /// Returns whether a joint membership change is in progress.
    pub fn is_changing(&self) -> bool {
        members::is_changing(&self.inner.handler.raft)
    }

    /// Changes the membership, with the proposal timeout. Without it, a leader that moved and was
    /// replaced would wait forever.
    ///
    /// The change continues after a timeout or cancellation, because it may have two steps and must
    /// not stop between them.
    pub async fn change_members(&self, change: MemberChange) -> Result<(), MembershipError> {
        let attempt = change.attempt();
        if matches!(change, MemberChange::TakeIn(..)) && !self.inner.log.is_durable() {
            return Err(MembershipError { attempt, reason: IN_MEMORY_ONLY.to_owned() });
        }
        let failure = |error: ProposeError| MembershipError { attempt, reason: error.to_string() };
        self.check_quorum().await.map_err(failure)?;
        let changing =
            self.inner.tasks.persist("members", change.commit(self.inner.handler.raft.clone()));
        self.in_time(changing).await.map_err(failure)?
    }

    /// Starts a leadership transfer to another voter. [`RaftHandle::leadership`] reports the
    /// outcome.
    pub async fn transfer_leader(&self, to: u64) -> Result<(), ProposeError> {
        let triggered = self.inner.handler.raft.trigger().transfer_leader(to).await;
        triggered.map_err(|fatal| ProposeError::Stopped(fatal.to_string()))
    }

    /// Triggers a snapshot, which syncs the state and allows the log to be purged.
    pub async fn snapshot(&self) -> Result<(), ProposeError> {
        let triggered = self.inner.handler.raft.trigger().snapshot().await;
        triggered.map_err(|fatal| ProposeError::Stopped(fatal.to_string()))
    }

    /// Handles a Raft RPC. The transport passes the body unchanged.
    pub async fn handle_rpc(&self, kind: RpcKind, body: &[u8]) -> Result<Bytes, RpcError> {
        serve(&self.inner.handler, kind, body).await
    }

    /// Returns counters for `agent-info` and metrics.
    pub fn stats(&self) -> RaftStats {
        let metrics = self.inner.handler.raft.metrics();
        let current = metrics.borrow_watched();
        let (transactions, entries) = self.inner.log.written();
        RaftStats {
            term: current.current_term,
            last_log_index: current.last_log_index.unwrap_or_default(),
            applied_index: current.last_applied.map_or(0, |id| id.index),
            snapshot_index: current.snapshot.map_or(0, |id| id.index),
            purged_index: current.purged.map_or(0, |id| id.index),
            transactions,
            entries,
        }
    }

    /// Stops Raft. Everything committed is on disk when this returns.
    pub async fn shutdown(&self) {
        let inner = &self.inner;
        if !inner.tasks.shutdown(SHUTDOWN_GRACE).await {
            tracing::warn!("raft tasks did not stop within the grace period");
        }
        if let Err(error) = inner.handler.raft.shutdown().await {
            tracing::warn!(%error, "raft did not shut down cleanly");
        }
        inner.log.close().await;
        if let Some(state_writer) = &inner.state_writer {
            state_writer.close().await;
        }
    }
}

/// Counts a proposal as in flight, and records whether it is the only one.
struct InFlightGuard<'a> {
    count: &'a AtomicUsize,
    is_alone: bool,
}

impl<'a> InFlightGuard<'a> {
    fn enter(count: &'a AtomicUsize) -> Self {
        let is_alone = count.fetch_add(1, Ordering::Relaxed) == 0;
        Self { count, is_alone }
    }
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Ordering::Relaxed);
    }
}
