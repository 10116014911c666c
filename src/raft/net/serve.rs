//! Inbound Raft RPCs.

use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, TransferLeaderError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_state::Watch;
use stead_sys::clock;
use tokio::sync::Mutex;

use super::snapshot::{self, Incoming};
use super::wire::{
    self, Append, Appended, AskVote, GiveVote, Part, PartTaken, Transfer, Transferred,
};
use super::{RpcKind, divergence};
use crate::error::RpcError;
use crate::fencing::Outcast;
use crate::format::{Ballot, LineError, Position};
use crate::log::LogStore;
use crate::members;
use crate::types::{LogId, Openraft, Snapshot, Types, Vote};

/// State needed to handle Raft RPCs.
#[derive(Debug)]
pub(crate) struct Desk {
    pub(crate) own: u64,
    pub(crate) raft: Openraft,
    pub(crate) watch: Watch,
    log: LogStore,
    outcast: Arc<Outcast>,
    /// The snapshot being received. Held while a chunk is added and during installation, so that
    /// two senders cannot interleave.
    incoming: Mutex<Option<Incoming>>,
    /// Time of the last message from a leader. Never held across an await.
    heard: std::sync::Mutex<Instant>,
}

impl Desk {
    pub(crate) fn new(
        own: u64,
        raft: Openraft,
        watch: Watch,
        (log, outcast): (LogStore, Arc<Outcast>),
    ) -> Self {
        let heard = std::sync::Mutex::new(clock::monotonic());
        Self { own, raft, watch, log, outcast, incoming: Mutex::default(), heard }
    }

    /// Returns the time since the last message from a leader, or since startup if there was none.
    pub(crate) fn silence(&self) -> Duration {
        clock::monotonic() - *self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn hear(&self) {
        *self.heard.lock().unwrap_or_else(PoisonError::into_inner) = clock::monotonic();
    }

    fn open<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, RpcError> {
        let state = self.watch.state();
        let is_member = |id| members::list(&self.raft).iter().any(|member| member.id == id);
        let cluster = state.cluster_id();
        wire::open::<T>(body, self.own, cluster, is_member, self.log.lost()).map(|one| one.body)
    }

    /// Fails if this server is fenced because its log diverged.
    fn check_standing(&self) -> Result<(), RpcError> {
        let barred = self.outcast.why().filter(|why| why.is_barred());
        barred.map_or(Ok(()), |why| Err(RpcError::Barred(why.text())))
    }

    /// Decodes an `AppendEntries` request and checks it for divergence.
    async fn appended(&self, body: &[u8]) -> Result<AppendEntriesRequest<Types>, RpcError> {
        let append = self.open::<Append>(body)?;
        let leader = (append.known.map(LogId::from), append.last.map(LogId::from));
        let request = append.into_request().map_err(malformed_entry)?;
        let applied = self.raft.metrics().borrow_watched().last_applied;
        // A read error surfaces when the entries are written.
        let fault =
            divergence::fault(&self.log, applied, leader, &request).await.unwrap_or_default();
        // A deposed leader legitimately lacks later entries, and is rejected by its vote instead.
        // Check this last, because it may be deposed during the call.
        let newest = self.log.vote().map(|vote| vote.leader_id);
        let is_replaced = newest.is_some_and(|newest| newest > request.vote.leader_id);
        if let Some(why) = fault.filter(|_| !is_replaced) {
            self.outcast.tell(request.vote.leader_id.node_id, why);
        }
        self.check_standing().map(|()| request)
    }
}

/// Handles a Raft RPC from another server.
pub(crate) async fn serve(desk: &Desk, kind: RpcKind, body: &[u8]) -> Result<Bytes, RpcError> {
    match answer(desk, kind, body).await {
        Err(RpcError::Lost { told: true, .. }) => Ok(Bytes::from_static(wire::GIVEN_UP)),
        answered => answered,
    }
}

async fn answer(desk: &Desk, kind: RpcKind, body: &[u8]) -> Result<Bytes, RpcError> {
    desk.check_standing()?;
    match kind {
        RpcKind::Append => {
            let request = desk.appended(body).await?;
            let answer = desk.raft.append_entries(request).await.map_err(stopped)?;
            if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
                desk.hear();
            }
            write(&Appended::from(answer))
        }
        RpcKind::Vote => {
            let request = desk.open::<AskVote>(body)?.into();
            write(&GiveVote::from(desk.raft.vote(request).await.map_err(stopped)?))
        }
        RpcKind::PreVote => {
            let request = desk.open::<AskVote>(body)?.into();
            write(&GiveVote::from(desk.raft.pre_vote(request).await.map_err(stopped)?))
        }
        RpcKind::Snapshot => write(&take_part(desk, desk.open::<Part>(body)?).await?),
        RpcKind::TransferLeader => {
            let request = desk.open::<Transfer>(body)?.into();
            let answer = desk.raft.handle_transfer_leader(request).await.map_err(stopped)?;
            write(&match answer {
                Ok(()) => Transferred::Begun,
                Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                    let (expected, actual) = (Ballot::from(&expected), Ballot::from(&actual));
                    Transferred::VoteChanged { expected, actual }
                }
                Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                    let position = |id: Option<_>| id.map(Position::from);
                    Transferred::NotFlushed {
                        expected: position(expected),
                        actual: position(actual),
                    }
                }
            })
        }
    }
}

async fn take_part(desk: &Desk, part: Part) -> Result<PartTaken, RpcError> {
    let vote = Vote::from(part.vote);
    let mut incoming = desk.incoming.lock().await;
    let Some((meta, state)) = snapshot::take(&mut incoming, part)? else {
        return Ok(PartTaken { vote: None });
    };
    let snapshot = Snapshot { meta, snapshot: Arc::new(state) };
    let answer = desk.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
    Ok(answer.into())
}

fn write<T: Serialize>(answer: &T) -> Result<Bytes, RpcError> {
    serde_json::to_vec(answer).map(Bytes::from).map_err(|source| RpcError::Malformed { source })
}

fn malformed_entry(LineError { index, source }: LineError) -> RpcError {
    RpcError::Entry { index, source }
}

fn stopped(error: impl std::fmt::Display) -> RpcError {
    RpcError::Stopped(error.to_string())
}
