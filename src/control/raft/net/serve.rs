//! Inbound Raft RPCs.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderError, VoteRequest,
};
use openraft::{Instant as _, ServerState};
use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_state::Watch;
use tokio::sync::Mutex;

use super::snapshot::{self, PartialSnapshot};
use super::wire::{
    self, AppendEntriesMsg, AppendEntriesReply, InstallSnapshotMsg, InstallSnapshotReply,
    TransferLeaderMsg, TransferLeaderReply, VoteMsg, VoteReply,
};
use super::{RpcKind, divergence};
use crate::error::RpcError;
use crate::fencing::Fence;
use crate::format::{DecodeError, StoredLogId, StoredVote};
use crate::handle::is_only_voter;
use crate::log::LogStore;
use crate::timers::Timers;
use crate::types::{Openraft, Snapshot, Types, Vote};
use crate::{lock, members};

/// State needed to handle Raft RPCs.
#[derive(Debug)]
pub(crate) struct RpcHandler {
    pub(crate) own_id: u64,
    pub(crate) raft: Openraft,
    pub(crate) watch: Watch,
    log: LogStore,
    pub(crate) fence: Arc<Fence>,
    pub(crate) timers: Arc<Timers>,
    /// The snapshot being received. Held while a chunk is added and during installation, so that
    /// two senders cannot interleave.
    incoming: Mutex<Option<PartialSnapshot>>,
    /// Time of the last message from a leader. Never held across an await.
    last_contact: std::sync::Mutex<Duration>,
}

impl RpcHandler {
    pub(crate) fn new(
        own_id: u64,
        raft: Openraft,
        watch: Watch,
        log: LogStore,
        fence: Arc<Fence>,
        timers: Arc<Timers>,
    ) -> Self {
        let last_contact = std::sync::Mutex::new(timers.now());
        Self { own_id, raft, watch, log, fence, timers, incoming: Mutex::default(), last_contact }
    }

    /// Returns the time since the last message from a leader, or since startup if there was none.
    pub(crate) fn silence(&self) -> Duration {
        self.timers.now().saturating_sub(*lock(&self.last_contact))
    }

    /// On the leader, returns the age of the newest message that a quorum has acknowledged.
    pub(crate) fn quorum_silence(&self) -> Option<Duration> {
        let metrics = self.raft.metrics();
        let current = metrics.borrow_watched();
        current.last_quorum_acked.map(|at| at.into_inner().elapsed())
    }

    /// Handles a vote or a pre-vote, with the current lease in place of openraft's fixed one. A
    /// fenced server grants neither, so that it completes no quorum of its old membership.
    async fn vote(&self, kind: RpcKind, body: &[u8]) -> Result<VoteReply, RpcError> {
        let mut request: VoteRequest<Types> = self.open::<VoteMsg>(body)?.into();
        // Has no effect, and returns this server's vote and last entry.
        let mut reply = self.raft.pre_vote(request.clone()).await.map_err(stopped)?;
        let leads = self.raft.server_metrics().borrow_watched().state == ServerState::Leader;
        let silence = if leads { self.quorum_silence() } else { Some(self.silence()) };
        let is_leased = reply.vote.committed && silence.is_some_and(|it| it <= self.timers.lease())
            || leads && is_only_voter(&self.raft, self.own_id);
        let may_vote = (request.leadership_transfer || !is_leased) && self.fence.reason().is_none();
        if may_vote && kind == RpcKind::Vote {
            // The flag only skips openraft's check of the lease.
            request.leadership_transfer = true;
            return Ok(self.raft.vote(request).await.map_err(stopped)?.into());
        }
        reply.vote_granted =
            may_vote && request.last_log_id >= reply.last_log_id && request.vote >= reply.vote;
        Ok(reply.into())
    }

    fn record_contact(&self) {
        *lock(&self.last_contact) = self.timers.now();
    }

    fn open<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, RpcError> {
        let state = self.watch.state();
        let is_member = |id| members::list(&self.raft).iter().any(|member| member.id == id);
        let cluster = state.cluster_id();
        wire::open::<T>(body, self.own_id, cluster, is_member, self.log.removed_peers())
            .map(|one| one.body)
    }

    /// Fails if this server is fenced because its log diverged.
    fn check_not_barred(&self) -> Result<(), RpcError> {
        let barred = self.fence.reason().filter(|reason| reason.is_barred());
        barred.map_or(Ok(()), |reason| Err(RpcError::Barred(reason.message())))
    }

    /// Decodes an `AppendEntries` request and checks it for divergence.
    async fn checked_append(&self, body: &[u8]) -> Result<AppendEntriesRequest<Types>, RpcError> {
        let append = self.open::<AppendEntriesMsg>(body)?;
        let (leader, lease) = (append.leader_view(), Duration::from_millis(append.lease_ms.into()));
        let request = append.into_request().map_err(malformed_entry)?;
        let applied = self.raft.metrics().borrow_watched().last_applied;
        // A read error surfaces when the entries are written.
        let divergence =
            divergence::detect(&self.log, applied, leader, &request).await.unwrap_or_default();
        // A deposed leader legitimately lacks later entries, and is rejected by its vote instead.
        // Check this last, because it may be deposed during the call.
        let newest = self.log.vote().map(|vote| vote.leader_id);
        let is_replaced = newest.is_some_and(|newest| newest > request.vote.leader_id);
        if let Some(reason) = divergence.filter(|_| !is_replaced) {
            self.fence.set(request.vote.leader_id.node_id, reason);
        }
        self.check_not_barred()?;
        if !is_replaced {
            // The lease starts now, although the response may wait for the disk.
            self.record_contact();
            self.timers.with(|latency, now| latency.agree(lease, now));
        }
        Ok(request)
    }
}

/// Handles a Raft RPC from another server.
pub(crate) async fn serve(
    handler: &RpcHandler,
    kind: RpcKind,
    body: &[u8],
) -> Result<Bytes, RpcError> {
    match dispatch(handler, kind, body).await {
        Err(RpcError::Lost { told: true, .. }) => Ok(Bytes::from_static(wire::REMOVED_REPLY)),
        result => result,
    }
}

async fn dispatch(handler: &RpcHandler, kind: RpcKind, body: &[u8]) -> Result<Bytes, RpcError> {
    handler.check_not_barred()?;
    match kind {
        RpcKind::Append => {
            let request = handler.checked_append(body).await?;
            let reply = handler.raft.append_entries(request).await.map_err(stopped)?;
            if !matches!(reply, AppendEntriesResponse::HigherVote(_)) {
                handler.record_contact();
            }
            encode(&AppendEntriesReply::from(reply))
        }
        RpcKind::Vote | RpcKind::PreVote => encode(&handler.vote(kind, body).await?),
        RpcKind::Snapshot => {
            encode(&install_chunk(handler, handler.open::<InstallSnapshotMsg>(body)?).await?)
        }
        RpcKind::TransferLeader => {
            let request = handler.open::<TransferLeaderMsg>(body)?.into();
            let reply = handler.raft.handle_transfer_leader(request).await.map_err(stopped)?;
            encode(&match reply {
                Ok(()) => TransferLeaderReply::Begun,
                Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                    let (expected, actual) =
                        (StoredVote::from(&expected), StoredVote::from(&actual));
                    TransferLeaderReply::VoteChanged { expected, actual }
                }
                Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                    let position = |id: Option<_>| id.map(StoredLogId::from);
                    TransferLeaderReply::NotFlushed {
                        expected: position(expected),
                        actual: position(actual),
                    }
                }
            })
        }
    }
}

async fn install_chunk(
    handler: &RpcHandler,
    chunk: InstallSnapshotMsg,
) -> Result<InstallSnapshotReply, RpcError> {
    let vote = Vote::from(chunk.vote);
    let mut incoming = handler.incoming.lock().await;
    let Some((meta, state)) = snapshot::add_chunk(&mut incoming, chunk)? else {
        return Ok(InstallSnapshotReply { vote: None });
    };
    let snapshot = Snapshot { meta, snapshot: Arc::new(state) };
    let reply = handler.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
    Ok(reply.into())
}

fn encode<T: Serialize>(reply: &T) -> Result<Bytes, RpcError> {
    serde_json::to_vec(reply).map(Bytes::from).map_err(|source| RpcError::Malformed { source })
}

fn malformed_entry(DecodeError { index, source }: DecodeError) -> RpcError {
    RpcError::Entry { index, source }
}

fn stopped(error: impl std::fmt::Display) -> RpcError {
    RpcError::Stopped(error.to_string())
}
