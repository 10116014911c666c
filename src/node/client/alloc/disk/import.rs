//! Finds the predecessor that holds an allocation's disk, and moves or downloads the disk.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use serde_json::Value;
use stead_model::ephemeral_disk::{DiskState, NodeCall, Operation, ServerCall, Source};
use stead_model::{AllocId, Allocation};
use stead_sys::error::{self, ErrorKind};
use stead_sys::tasks::blocking;
use stead_sys::{ids, remove_tree};
use tokio::sync::mpsc;

use super::archive;
use super::rename::{self, Part};
use crate::alloc::dir::AllocDir;
use crate::context::ClientContext;
use crate::journal::AllocRow;
use crate::task::event::TaskEventKind;
use crate::task::handle::TaskCommand;
use crate::upstream::{UpstreamError, retry_after};

/// Failed attempts after which the allocation fails. The disk then stays with its predecessor.
const MAX_ATTEMPTS: usize = 8;

/// Interval of checks whether the predecessor's tasks have stopped.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Failure of one attempt.
#[derive(Debug, thiserror::Error)]
enum ImportError {
    #[error("{}", .0.reason)]
    Server(#[from] UpstreamError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Result of looking at one predecessor.
enum Outcome {
    /// The search is over.
    Finished(Received),
    /// The predecessor has no disk.
    Missing,
    /// The predecessor's disk cannot be fetched, for this reason. If there is an earlier predecessor,
    /// this one never ran, and the earlier one may still have the data.
    OutOfReach(String),
    /// The predecessor is still running.
    InUse,
}

/// The end of a handover.
struct Received {
    /// Text of the task event.
    message: String,
    /// The predecessor on another node whose copy is now obsolete.
    copied_from: Option<AllocId>,
}

impl Received {
    fn empty(reason: &str) -> Self {
        Self { message: format!("Starting with an empty disk: {reason}"), copied_from: None }
    }
}

struct Import<'a> {
    client: &'a ClientContext,
    alloc: &'a Allocation,
    root: PathBuf,
    parts: Vec<Part>,
}

/// Gives an allocation the disk of its predecessor, unless it already has it or inherits none.
pub(super) async fn receive(client: &ClientContext, row: &AllocRow) -> Result<(), String> {
    let alloc = &*row.alloc;
    let Some(group) = alloc.group().filter(|_| super::is_pending(client, &alloc.id)) else {
        return Ok(());
    };

    let root = AllocDir::new(&client.settings.alloc_dir, &alloc.id).root().to_owned();
    let parts = Part::all(group.tasks.iter().map(|task| &task.name));
    let import = Import { client, alloc, root, parts };
    let (mut failures, mut is_waiting) = (0, false);
    let received = loop {
        let pause = match Box::pin(import.attempt()).await {
            Ok(Some(received)) => break received,
            Ok(None) => {
                if !std::mem::replace(&mut is_waiting, true) {
                    import.emit("Waiting for the previous allocation to stop".to_owned()).await;
                }
                STOP_POLL_INTERVAL
            }
            Err(error) => {
                failures += 1;
                let kind =
                    if let ImportError::Server(error) = &error { Some(error.kind) } else { None };
                if kind == Some(ErrorKind::Denied)
                    || (failures >= MAX_ATTEMPTS && kind != Some(ErrorKind::Unavailable))
                {
                    return Err(format!(
                        "failed to take over the ephemeral disk: {}; hint: the previous \
                         allocation still has the data, so copy it from there with `stead alloc \
                         fs`; to start without it, purge the job and run it again",
                        error::chain(&error)
                    ));
                }
                retry_after(failures)
            }
        };
        tokio::time::sleep(pause).await;
    };
    super::settle(client, &alloc.id).await?;
    if let Some(source) = &received.copied_from
        && let Err(error) = import.forward::<Value>(source, Operation::Release).await
    {
        tracing::warn!(alloc = %source, %error, "failed to delete the migrated ephemeral disk");
    }
    import.emit(received.message).await;
    Ok(())
}

impl Import<'_> {
    /// Returns `None` while the predecessor with the disk is running.
    async fn attempt(&self) -> Result<Option<Received>, ImportError> {
        // The usual case needs no server.
        match self.move_from(&self.alloc.previous_allocation).await? {
            Outcome::Finished(received) => return Ok(Some(received)),
            Outcome::Missing | Outcome::OutOfReach(_) | Outcome::InUse => {}
        }
        let mut reason = "no previous allocation has the data".to_owned();
        let call = ServerCall::Sources(self.alloc.id.clone());
        for source in self.client.call_server::<Vec<Source>>(call).await? {
            let outcome = if source.node == self.alloc.node_id {
                self.move_from(&source.alloc).await?
            } else {
                self.copy_from(&source).await?
            };
            match outcome {
                Outcome::Finished(received) => return Ok(Some(received)),
                Outcome::InUse => return Ok(None),
                Outcome::OutOfReach(cause) => reason = cause,
                Outcome::Missing => {}
            }
        }
        Ok(Some(Received::empty(&reason)))
    }

    async fn move_from(&self, source: &AllocId) -> Result<Outcome, ImportError> {
        match super::state(self.client, source).await {
            DiskState::Missing => return Ok(Outcome::Missing),
            DiskState::InUse => return Ok(Outcome::InUse),
            DiskState::Ready => {}
        }
        let from = AllocDir::new(&self.client.settings.alloc_dir, source).root().to_owned();
        let (parts, root) = (self.parts.clone(), self.root.clone());
        blocking(move || rename::move_parts(&parts, &from, &root)).await?;
        let message = format!("Moved the data of allocation {}", source.short());
        Ok(Outcome::Finished(Received { message, copied_from: None }))
    }

    async fn copy_from(&self, source: &Source) -> Result<Outcome, ImportError> {
        let (id, node) = (source.alloc.short(), &source.node_name);
        if !self.alloc.group().is_some_and(|group| group.ephemeral_disk.migrate) {
            let reason = format!("allocation {id} ran on node {node}, and `migrate` is not set");
            return Ok(Outcome::OutOfReach(reason));
        }
        if !source.is_reachable {
            let reason = format!("node {node} of allocation {id} is down or runs version 0.1");
            return Ok(Outcome::OutOfReach(reason));
        }
        match self.forward(&source.alloc, Operation::Probe).await? {
            DiskState::Missing => return Ok(Outcome::Missing),
            DiskState::InUse => return Ok(Outcome::InUse),
            DiskState::Ready => {}
        }
        self.emit(format!("Copying the data of allocation {id} from node {node}")).await;
        self.download(&source.alloc).await?;
        let message = format!("Copied the data of allocation {id} from node {node}");
        Ok(Outcome::Finished(Received { message, copied_from: Some(source.alloc.clone()) }))
    }

    /// Unpacks the disk in a directory that only root can enter, and moves it into place.
    async fn download(&self, source: &AllocId) -> Result<(), ImportError> {
        let (sender, chunks) = mpsc::channel(1);
        let (parts, root) = (self.parts.clone(), self.root.clone());
        let reader = ChunkReader { chunks, current: io::Cursor::default() };
        let unpacked = blocking(move || {
            // No task has this directory, because a task name cannot contain a backslash.
            let staging = root.join("disk\\incoming");
            let moved = archive::unpack(reader, &staging)
                .and_then(|()| rename::move_parts(&parts, &staging, &root));
            let removed = remove_tree::remove(&staging);
            moved.and(removed)
        });
        let fetched = async move {
            let transfer = ids::uuid();
            for chunk in 0.. {
                let read = Operation::Read { transfer: transfer.clone(), chunk };
                let data: String = self.forward(source, read).await?;
                let data = STANDARD.decode(data).map_err(io::Error::other)?;
                if data.is_empty() || sender.send(data).await.is_err() {
                    break;
                }
            }
            Ok::<(), ImportError>(())
        };
        let (unpacked, fetched) = tokio::join!(unpacked, fetched);
        fetched?;
        Ok(unpacked?)
    }

    async fn forward<T: DeserializeOwned>(
        &self,
        source: &AllocId,
        operation: Operation,
    ) -> Result<T, UpstreamError> {
        let call = NodeCall { source: source.clone(), operation };
        self.client.call_server(ServerCall::Forward { alloc: self.alloc.id.clone(), call }).await
    }

    /// Adds an event to every task.
    async fn emit(&self, message: String) {
        let handle = self.client.disks.handle(&self.alloc.id).await;
        for task in handle.iter().flat_map(|handle| handle.tasks.values()) {
            let event =
                TaskEventKind::Source { source: "Ephemeral Disk", message: message.clone() };
            task.send(TaskCommand::Emit(event)).await;
        }
    }
}

/// Reads the chunks of an archive on a blocking thread. The archive has an end marker, so running
/// out of chunks is an error.
struct ChunkReader {
    chunks: mpsc::Receiver<Vec<u8>>,
    current: io::Cursor<Vec<u8>>,
}

impl io::Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.current.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            let next = self.chunks.blocking_recv().ok_or(io::ErrorKind::UnexpectedEof)?;
            self.current = io::Cursor::new(next);
        }
    }
}
