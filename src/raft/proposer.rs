//! Commands that wait together become one entry of the log: one agreement and one sync for all of them.
//!
//! A command that comes while nothing is under way goes at once. While entries are under way the others
//! gather, at most [`UNDER_WAY`] entries at a time, so that one is being written while the next fills. A crowd
//! is shared out among them.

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

/// Entries that may be under way.
const UNDER_WAY: usize = 2;
/// Commands in one entry.
const COMMANDS: usize = 512;
/// So many are not split: applying them takes less time than another sync.
const FEW: usize = 16;
/// Bytes in one entry, more or less.
const BYTES: usize = 1 << 20;
/// How long others that are slow are waited for …
const PATIENCE: Duration = Duration::from_secs(2);
/// … and how often they are looked at.
const AGAIN: Duration = Duration::from_millis(50);
/// Proposals that may wait.
const MAILBOX: usize = 4096;

pub(crate) type Answer = Result<(Index, Reply), ProposeError>;

/// A command, its text, and who waits for it.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub(crate) command: Command,
    pub(crate) text: Option<String>,
    pub(crate) answer: oneshot::Sender<Answer>,
}

pub(crate) fn mailbox() -> (mpsc::Sender<Proposal>, mpsc::Receiver<Proposal>) {
    mpsc::channel(MAILBOX)
}

/// Packs and proposes what comes, until it stops or nobody can propose any more.
pub(crate) async fn run(raft: Openraft, mut mailbox: mpsc::Receiver<Proposal>, stop: Stop) {
    let mut under_way = FuturesUnordered::new();
    let (mut left, mut carried) = (None, 0);
    loop {
        let first = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Dropping it loses nothing: the entries stay in `under_way`.
            Some(count) = under_way.next() => {
                carried -= count;
                continue;
            }
            // Dropping it loses nothing: a proposal is taken only when this returns.
            first = next(&mut left, &mut mailbox), if under_way.len() < UNDER_WAY => first,
        };
        let Some(first) = first else { return };
        // Those who were answered together come back together. Without this the first of them has a sync to itself.
        after_the_ready().await;
        let most = share(1 + mailbox.len(), carried);
        let (batch, answers) = pack(first, most, &mut mailbox, &mut left);
        carried += answers.len();
        under_way.push(propose(&raft, batch, answers));
    }
}

/// How many of those `waiting` go into the next entry while so many are `carried` by others. A crowd is split evenly: in one entry it
/// would keep the disk and the processor busy in turns, never both.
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

/// The first and those behind it, `most` together, as far as they fit into one entry.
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

/// Has an entry agreed on and answers those who wait for it; says how many they were.
async fn propose(raft: &Openraft, batch: Batch, answers: Vec<oneshot::Sender<Answer>>) -> usize {
    let count = answers.len();
    let results: Vec<Answer> = match write(raft, batch).await {
        Ok(Answers(results)) => results.into_iter().map(Ok).collect(),
        Err(error) => vec![Err(error); count],
    };
    for (answer, result) in answers.into_iter().zip(results) {
        // Whoever asked may have stopped waiting.
        let _gone = answer.send(result).is_err();
    }
    count
}

/// Has one command agreed on while no other is under way, and applies it ahead while it is written.
pub(crate) async fn alone(
    raft: &Openraft,
    watch: &Watch,
    command: Command,
    text: Option<String>,
) -> Answer {
    let batch = Batch::new(vec![command], text.as_slice());
    let ahead = async {
        // First openraft hands it to the log's writer.
        tokio::task::yield_now().await;
        batch.speculate(watch.state());
        std::future::pending().await
    };
    let written = tokio::select! {
        biased;
        written = write(raft, batch.clone()) => written,
        // Dropping it loses nothing: without the copy the state machine applies it itself.
        never = ahead => never,
    };
    let no_reply = || ProposeError::Stopped("a command was applied without a reply".to_owned());
    written?.0.pop().ok_or_else(no_reply)
}

/// Has it agreed on. While the others are slow to answer nothing is taken into the log, and it is tried again: a disk may
/// stand still for a second.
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

/// Why openraft did not take a write.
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
