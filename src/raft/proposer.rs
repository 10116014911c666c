//! Batches waiting commands into one log entry, which needs one consensus round and one fsync.
//!
//! A command that arrives while nothing is in flight is proposed immediately. Otherwise commands
//! queue, with at most [`MAX_IN_FLIGHT`] entries in flight, so that one is written while the next
//! fills. A long queue is split evenly between them.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use stead_model::Index;
use stead_state::{Command, Reply, Watch};
use stead_sys::clock;
use stead_sys::tasks::{Stop, after_the_ready};
use tokio::sync::{mpsc, oneshot};

use super::apply::Answers;
use super::batch::Batch;
use super::error::ProposeError;
use super::leadership::Peer;
use super::types::{Openraft, Types};

/// Maximum entries in flight.
const UNDER_WAY: usize = 2;
/// Maximum commands per entry.
const COMMANDS: usize = 512;
/// Batches up to this size are not split. Applying them is cheaper than another fsync.
const FEW: usize = 16;
/// Approximate size limit of an entry.
const BYTES: usize = 1 << 20;
/// Time a write is retried while the leader's lease is expired.
const PATIENCE: Duration = Duration::from_secs(2);
/// Delay between those retries.
const AGAIN: Duration = Duration::from_millis(50);
/// Maximum queued proposals.
const MAILBOX: usize = 4096;

pub(crate) type Answer = Result<(Index, Reply), ProposeError>;

/// A command, its JSON encoding and the channel for its reply.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub(crate) command: Command,
    pub(crate) text: Option<String>,
    pub(crate) answer: oneshot::Sender<Answer>,
}

pub(crate) fn mailbox() -> (mpsc::Sender<Proposal>, mpsc::Receiver<Proposal>) {
    mpsc::channel(MAILBOX)
}

/// Batches and proposes commands until `stop`, or until all senders are dropped.
pub(crate) async fn run(raft: Openraft, mut mailbox: mpsc::Receiver<Proposal>, stop: Stop) {
    let mut under_way = FuturesUnordered::new();
    let (mut left, mut carried) = (None, 0);
    loop {
        let first = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancel-safe: the futures stay in `in_flight`.
            Some(count) = under_way.next() => {
                carried -= count;
                continue;
            }
            // Cancel-safe: a proposal is dequeued only when this completes.
            first = next(&mut left, &mut mailbox), if under_way.len() < UNDER_WAY => first,
        };
        let Some(first) = first else { return };
        // Callers that got their replies together also return together. Yield, so that the first
        // does not get an fsync to itself.
        after_the_ready().await;
        let most = share(1 + mailbox.len(), carried);
        let (batch, answers) = pack(first, most, &mut mailbox, &mut left);
        carried += answers.len();
        under_way.push(propose(&raft, batch, answers));
    }
}

/// Returns the size of the next batch, given the queued commands and those already in flight. A
/// long queue is split evenly, so that the disk and the CPU work in parallel instead of in turns.
fn share(waiting: usize, carried: usize) -> usize {
    (waiting + carried).div_ceil(UNDER_WAY).clamp(FEW, COMMANDS).min(waiting)
}

async fn next(
    left: &mut Option<Proposal>,
    mailbox: &mut mpsc::Receiver<Proposal>,
) -> Option<Proposal> {
    match left.take() {
        Some(proposal) => Some(proposal),
        None => mailbox.recv().await,
    }
}

/// Builds a batch from `first` and the queue, up to `max_commands` and the size limit.
fn pack(
    first: Proposal,
    most: usize,
    mailbox: &mut mpsc::Receiver<Proposal>,
    left: &mut Option<Proposal>,
) -> (Batch, Vec<oneshot::Sender<Answer>>) {
    let (mut commands, mut texts, mut answers) =
        (Vec::with_capacity(most), Vec::with_capacity(most), Vec::with_capacity(most));
    let mut bytes = 0;
    let mut take = |proposal: Proposal| {
        commands.push(proposal.command);
        texts.extend(proposal.text);
        answers.push(proposal.answer);
    };
    bytes += first.text.as_ref().map_or(0, String::len);
    take(first);
    for _ in 1..most {
        let Ok(proposal) = mailbox.try_recv() else { break };
        bytes += proposal.text.as_ref().map_or(0, String::len);
        if bytes > BYTES {
            *left = Some(proposal);
            break;
        }
        take(proposal);
    }
    (Batch::new(commands, &texts), answers)
}

/// Commits a batch, sends the replies and returns their number.
async fn propose(raft: &Openraft, batch: Batch, answers: Vec<oneshot::Sender<Answer>>) -> usize {
    let count = answers.len();
    let results: Vec<Answer> = match write(raft, batch).await {
        Ok(Answers(results)) => results.into_iter().map(Ok).collect(),
        Err(error) => vec![Err(error); count],
    };
    for (answer, result) in answers.into_iter().zip(results) {
        // The caller may have timed out.
        let _gone = answer.send(result).is_err();
    }
    count
}

/// Commits one command while no other is in flight, and applies it speculatively during the fsync.
pub(crate) async fn alone(
    raft: &Openraft,
    watch: &Watch,
    command: Command,
    text: Option<String>,
) -> Answer {
    let batch = Batch::new(vec![command], text.as_slice());
    let ahead = async {
        // Let openraft hand the entry to the log writer first.
        tokio::task::yield_now().await;
        batch.speculate(watch.state());
        std::future::pending().await
    };
    let written = tokio::select! {
        biased;
        written = write(raft, batch.clone()) => written,
        // Cancel-safe: without a speculative result, the state machine applies the command itself.
        never = ahead => never,
    };
    let no_reply = || ProposeError::Stopped("a command was applied without a reply".to_owned());
    written?.0.pop().ok_or_else(no_reply)
}

/// Commits a batch. Retries while the lease is expired, in which case nothing was appended. A
/// follower's disk may stall for a second.
async fn write(raft: &Openraft, batch: Batch) -> Result<Answers, ProposeError> {
    let deadline = clock::monotonic() + PATIENCE;
    loop {
        let refused = match raft.client_write(batch.clone()).await {
            Ok(response) => return Ok(response.data),
            Err(error) => refusal(error),
        };
        if refused != ProposeError::no_quorum() || clock::monotonic() > deadline {
            return Err(refused);
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// Converts openraft's write error.
fn refusal(error: RaftError<Types, ClientWriteError<Types>>) -> ProposeError {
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
    fn a_few_go_together_and_a_crowd_in_halves() {
        assert_eq!([share(1, 0), share(12, 0), share(3, 60)], [1, 12, 3]);
        assert_eq!([share(64, 0), share(63, 1), share(32, 32)], [32; 3]);
        assert_eq!(share(MAILBOX, 0), COMMANDS);
    }
}
