//! Errors of the node's API. Messages that Nomad's clients match use Nomad's text.

use stead_driver::DriverError;
use stead_model::reason::FileRefusal;
use stead_sys::error::{self, ErrorKind};
use stead_sys::node_api_error::NodeApiError;

/// Failure of a request to the node.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The allocation is not on this node.
    #[error("{cause}\"{0}\"", cause = stead_model::reason::Symptom::UnknownAlloc.text())]
    UnknownAlloc(String),
    /// The allocation has no such task.
    #[error("Could not find task runner for task: {0}")]
    UnknownTask(String),
    /// The allocation has no such task. Nomad uses this text for signals.
    #[error("Task not found")]
    TaskNotFound,
    /// Several tasks failed the request.
    #[error("{}", error::multierror(.0))]
    Several(Vec<String>),
    /// A path escapes the allocation directory.
    #[error("{}", FileRefusal::Escapes.text())]
    Escapes,
    /// The path is in a task's secrets directory.
    #[error("{phrase}: {0}", phrase = FileRefusal::Secret.text())]
    Secret(String),
    /// A directory was opened as a file.
    #[error("file {0:?} is a directory")]
    IsDirectory(String),
    /// The path is a FIFO, socket or device.
    #[error("file {0:?} is not a regular file")]
    NotAFile(String),
    /// A file could not be opened or inspected.
    #[error("{text}")]
    File {
        /// Message in Go's format.
        text: String,
        /// Whether the file does not exist.
        missing: bool,
    },
    /// The task is not running.
    #[error("Task not running")]
    NotRunning,
    /// The allocation is terminal or stopping.
    #[error("restart of an alloc that should not run")]
    ShouldNotRun,
    /// The signal name is unknown.
    #[error("invalid signal `{0}`")]
    UnknownSignal(String),
    /// The allocation to garbage-collect is still running, or unknown.
    #[error("No such allocation on client, or allocation not eligible for GC")]
    NotCollectable,
    /// Another request is in progress. The caller should retry.
    #[error("alloc {0}: busy")]
    Busy(String),
    /// The agent is shutting down.
    #[error("alloc {0}: the agent is stopping")]
    Stopping(String),
    /// The driver failed. Its error names the task and the operation.
    #[error(transparent)]
    Driver(DriverError),
}

impl From<ClientError> for NodeApiError {
    fn from(error: ClientError) -> Self {
        Self { kind: error.kind(), text: error::chain(&error) }
    }
}

impl ClientError {
    /// Returns the error class, which determines the HTTP status.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::UnknownAlloc(_) => ErrorKind::NotFound,
            Self::File { missing: true, .. } => ErrorKind::NotFound,
            Self::UnknownSignal(_) | Self::IsDirectory(_) | Self::NotAFile(_) => ErrorKind::Invalid,
            Self::Secret(_) => ErrorKind::Denied,
            Self::UnknownTask(_)
            | Self::TaskNotFound
            | Self::NotRunning
            | Self::ShouldNotRun
            | Self::Several(_)
            | Self::NotCollectable => ErrorKind::Conflict,
            Self::Escapes | Self::File { missing: false, .. } => ErrorKind::Internal,
            Self::Busy(_) => ErrorKind::Busy,
            Self::Stopping(_) => ErrorKind::Unavailable,
            Self::Driver(error) => error.kind(),
        }
    }
}
