//! Batches waiting commands into one log entry, which needs one consensus round and one fsync.
//!
//! A command that arrives while nothing is in flight is proposed immediately. Otherwise commands
//! queue, with at most [`MAX_IN_FLIGHT`] entries in flight, so that one is written while the next
//! fills. A long queue is split evenly between them.

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use stead_model::Index;
use stead_state::{Command, Reply, Watch};
use stead_sys::tasks::{CancellationToken, yield_to_ready};
use stead_sys::{clock, metrics};
use tokio::sync::{mpsc, oneshot};

use super::apply::BatchReplies;
use super::batch::Batch;
use super::error::ProposeError;
use super::leadership::Peer;
use super::types::{Openraft, Types};

/// Maximum entries in flight.
const MAX_IN_FLIGHT: usize = 2;
/// Maximum commands per entry.
const MAX_BATCH_COMMANDS: usize = 512;
/// Batches up to this size are not split. Applying them is cheaper than another fsync.
const MIN_SPLIT_COMMANDS: usize = 16;
/// Approximate size limit of an entry.
const MAX_BATCH_BYTES: usize = 1 << 20;
/// Maximum queued proposals.
const MAILBOX_CAPACITY: usize = 4096;

pub(crate) type ProposeResult = Result<(Index, Reply), ProposeError>;

/// A command, its JSON encoding and the channel for its reply.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub(crate) command: Command,
    pub(crate) text: Option<String>,
    pub(crate) reply: oneshot::Sender<ProposeResult>,
}

pub(crate) fn mailbox() -> (mpsc::Sender<Proposal>, mpsc::Receiver<Proposal>) {
    mpsc::channel(MAILBOX_CAPACITY)
}

/// Batches and proposes commands until `stop`, or until all senders are dropped.
pub(crate) async fn run(
    raft: Openraft,
    mut mailbox: mpsc::Receiver<Proposal>,
    stop: CancellationToken,
) {
    let mut in_flight = FuturesUnordered::new();
    let (mut overflow, mut commands_in_flight) = (None, 0);
    loop {
        let first = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancel-safe: the futures stay in `in_flight`.
            Some(count) = in_flight.next() => {
                commands_in_flight -= count;
                continue;
            }
            // Cancel-safe: a proposal is dequeued only when this completes.
            first = next(&mut overflow, &mut mailbox), if in_flight.len() < MAX_IN_FLIGHT => first,
        };
        let Some(first) = first else { return };
        // Callers that got their replies together also return together. Yield, so that the first
        // does not get an fsync to itself.
        yield_to_ready().await;
        let max_commands = batch_size(1 + mailbox.len(), commands_in_flight);
        let (batch, replies) = pack(first, max_commands, &mut mailbox, &mut overflow);
        commands_in_flight += replies.len();
        in_flight.push(propose(&raft, batch, replies));
    }
}

/// Returns the size of the next batch, given the queued commands and those already in flight. A
/// long queue is split evenly, so that the disk and the CPU work in parallel instead of in turns.
fn batch_size(waiting: usize, commands_in_flight: usize) -> usize {
    (waiting + commands_in_flight)
        .div_ceil(MAX_IN_FLIGHT)
        .clamp(MIN_SPLIT_COMMANDS, MAX_BATCH_COMMANDS)
        .min(waiting)
}

async fn next(
    overflow: &mut Option<Proposal>,
    mailbox: &mut mpsc::Receiver<Proposal>,
) -> Option<Proposal> {
    match overflow.take() {
        Some(proposal) => Some(proposal),
        None => mailbox.recv().await,
    }
}

/// Builds a batch from `first` and the queue, up to `max_commands` and the size limit.
fn pack(
    first: Proposal,
    max_commands: usize,
    mailbox: &mut mpsc::Receiver<Proposal>,
    overflow: &mut Option<Proposal>,
) -> (Batch, Vec<oneshot::Sender<ProposeResult>>) {
    let (mut commands, mut texts, mut replies) = (
        Vec::with_capacity(max_commands),
        Vec::with_capacity(max_commands),
        Vec::with_capacity(max_commands),
    );
    let mut bytes = 0;
    let mut take = |proposal: Proposal| {
        commands.push(proposal.command);
        texts.extend(proposal.text);
        replies.push(proposal.reply);
    };
    bytes += first.text.as_ref().map_or(0, String::len);
    take(first);
    for _ in 1..max_commands {
        let Ok(proposal) = mailbox.try_recv() else { break };
        bytes += proposal.text.as_ref().map_or(0, String::len);
        if bytes > MAX_BATCH_BYTES {
            *overflow = Some(proposal);
            break;
        }
        take(proposal);
    }
    (Batch::new(commands, &texts), replies)
}

/// Commits a batch, sends the replies and returns their number.
async fn propose(
    raft: &Openraft,
    batch: Batch,
    replies: Vec<oneshot::Sender<ProposeResult>>,
) -> usize {
    let count = replies.len();
    let results: Vec<ProposeResult> = match write(raft, batch).await {
        Ok(BatchReplies(results)) => results.into_iter().map(Ok).collect(),
        Err(error) => vec![Err(error); count],
    };
    for (reply, result) in replies.into_iter().zip(results) {
        // The caller may have timed out.
        let _gone = reply.send(result).is_err();
    }
    count
}

/// Commits one command while no other is in flight, and applies it speculatively during the fsync.
pub(crate) async fn propose_single(
    raft: &Openraft,
    watch: &Watch,
    command: Command,
    text: Option<String>,
) -> ProposeResult {
    let batch = Batch::new(vec![command], text.as_slice());
    let speculation = async {
        // Let openraft hand the entry to the log writer first.
        tokio::task::yield_now().await;
        batch.speculate(watch.state());
        std::future::pending().await
    };
    let written = tokio::select! {
        biased;
        written = write(raft, batch.clone()) => written,
        // Cancel-safe: without a speculative result, the state machine applies the command itself.
        never = speculation => never,
    };
    let no_reply = || ProposeError::Stopped("a command was applied without a reply".to_owned());
    written?.0.pop().ok_or_else(no_reply)
}

/// Commits a batch.
async fn write(raft: &Openraft, batch: Batch) -> Result<BatchReplies, ProposeError> {
    let started = clock::monotonic();
    let response = raft.client_write(batch).await.map_err(propose_error)?;
    metrics::observe("nomad.raft.commitTime", &[], started.elapsed());
    Ok(response.data)
}

/// Converts openraft's write error.
fn propose_error(error: RaftError<Types, ClientWriteError<Types>>) -> ProposeError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            if forward.reason == ForwardReason::LeaseExpired {
                return ProposeError::no_quorum();
            }
            let known = forward.leader_id.zip(forward.leader_node);
            ProposeError::NotLeader { leader: known.map(|(id, member)| Peer { id, member }) }
        }
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => ProposeError::Unknown,
        RaftError::APIError(
            error @ (ClientWriteError::ChangeMembershipError(_)
            | ClientWriteError::PreconditionFailed(_)),
        ) => ProposeError::Invalid(error.to_string()),
        RaftError::Fatal(fatal) => ProposeError::Stopped(fatal.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_queues_are_one_batch_and_long_queues_are_halved() {
        assert_eq!([batch_size(1, 0), batch_size(12, 0), batch_size(3, 60)], [1, 12, 3]);
        assert_eq!([batch_size(64, 0), batch_size(63, 1), batch_size(32, 32)], [32; 3]);
        assert_eq!(batch_size(MAILBOX_CAPACITY, 0), MAX_BATCH_COMMANDS);
    }
}
