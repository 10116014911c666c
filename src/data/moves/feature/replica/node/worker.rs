//! The agent's handle to the process of one side of a standby copy.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use stead_http::node_api::NodeApiResult;
use stead_transfer::message::{Frame, Header};
use stead_transfer::standby::{Command, Reply, Summary, VERB};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, ChildStdin, ChildStdout};

use super::superseded;
use crate::feature::node::internal;
use crate::feature::node::worker::{exited, spawn, unexpected};
use crate::feature::protocol::read_payload;

/// The leader has at most this many batches that the other node lacks.
const RETAINED_BATCHES: usize = 2;
/// Time for which a read waits for the process, and so blocks the other requests of its set.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The process, which is killed when this is dropped.
pub(super) struct Worker {
    child: Child,
    input: ChildStdin,
    output: BoxStream<'static, Frame<Reply>>,
    has_failed: bool,
    /// The result of the latest command, or `None` while it runs.
    result: Option<Summary>,
    /// The number of batches that the process has produced, and the last of them as messages.
    produced: u64,
    retained: VecDeque<Bytes>,
    /// The number of the next batch for the process.
    pub consumed: u64,
}

fn encode<C: serde::Serialize>(frame: Frame<C>) -> NodeApiResult<Bytes> {
    let (header, payload) = frame.encode().map_err(internal)?;
    Ok([&header[..], &payload[..]].concat().into())
}

impl Worker {
    /// Starts a process, and runs its first command.
    pub(super) async fn start(command: Command) -> NodeApiResult<(Self, Summary)> {
        let (child, input, output) = spawn(VERB, &[])
            .map_err(|error| internal(format!("failed to start the copy process: {error}")))?;
        let next = |mut output: ChildStdout| async move {
            let (header, payload) = read_payload(&mut output).await.ok()?;
            Some((header.frame::<Reply>(payload).ok()?, output))
        };
        let mut worker = Self {
            child,
            input,
            output: stream::unfold(output, next).fuse().boxed(),
            has_failed: false,
            result: Some(Summary::default()),
            produced: 0,
            retained: VecDeque::new(),
            consumed: 0,
        };
        let summary = worker.call(command).await?;
        Ok((worker, summary))
    }

    pub(super) fn is_alive(&mut self) -> bool {
        !self.has_failed && matches!(self.child.try_wait(), Ok(None))
    }

    /// Returns whether [`Self::read`] can continue with this batch.
    pub(super) fn has(&self, batch: u64) -> bool {
        self.produced.checked_sub(batch).is_some_and(|it| it <= self.retained.len() as u64)
    }

    /// Returns the next response. Cancel safe.
    pub(super) async fn next(&mut self) -> NodeApiResult<Frame<Reply>> {
        let error = match self.output.next().await {
            Some(Frame::Control(Reply::Failed(cause))) => internal(cause),
            Some(frame) => {
                if let Frame::Control(Reply::Done(summary)) = &frame {
                    self.result = Some(summary.clone());
                }
                return Ok(frame);
            }
            None => exited(),
        };
        self.has_failed = true;
        Err(error)
    }

    async fn send(&mut self, header: &[u8], payload: &[u8]) -> NodeApiResult<()> {
        if self.result.is_none() {
            return Err(superseded());
        }
        // A cancelled write leaves a part of a message.
        self.has_failed = true;
        let mut written: io::Result<()> = self.input.write_all(header).await;
        if written.is_ok() {
            written = self.input.write_all(payload).await;
        }
        if written.is_err() {
            // The process reports the cause before it exits.
            return self.next().await.and_then(|_| Err(exited()));
        }
        self.has_failed = false;
        Ok(())
    }

    /// Starts a command, after the other node has received all batches.
    pub(super) async fn begin(&mut self, command: Command) -> NodeApiResult<()> {
        let (header, payload) = Frame::Control(command).encode().map_err(internal)?;
        self.send(&header, &payload).await?;
        self.result = None;
        self.retained.clear();
        Ok(())
    }

    /// Runs a command that produces no batches.
    pub(super) async fn call(&mut self, command: Command) -> NodeApiResult<Summary> {
        self.begin(command).await?;
        self.next().await?;
        self.result.clone().ok_or_else(unexpected)
    }

    /// Passes a batch to the process. A later request reports a failure to apply it.
    pub(super) async fn write(&mut self, batch: u64, records: &[u8]) -> NodeApiResult<()> {
        if batch != self.consumed {
            return Err(superseded());
        }
        self.send(&Header::of_records(records.len()).encode(), records).await?;
        self.consumed += 1;
        Ok(())
    }

    /// Returns the message with a batch or with the end of the command, or nothing after a timeout.
    pub(super) async fn read(&mut self, batch: u64) -> NodeApiResult<Bytes> {
        while batch == self.produced {
            if let Some(summary) = &self.result {
                return encode(Frame::Control(Reply::Done(summary.clone())));
            }
            let Ok(frame) = tokio::time::timeout(READ_TIMEOUT, self.next()).await else {
                return Ok(Bytes::new());
            };
            if let records @ Frame::Records(_) = frame? {
                self.retained.push_front(encode(records)?);
                self.retained.truncate(RETAINED_BATCHES);
                self.produced += 1;
            }
        }
        let mut numbered = (0..self.produced).rev().zip(&self.retained);
        let found = numbered.find(|(number, _)| *number == batch);
        found.map(|(_, message)| message.clone()).ok_or_else(superseded)
    }

    /// Returns once the process can no longer write.
    pub(super) async fn kill(mut self) {
        // The process may have exited.
        drop(self.child.kill().await);
    }
}
