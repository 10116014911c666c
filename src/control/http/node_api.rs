//! The interface to the local node behind the `/v1/client/` routes. `agent` implements it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use stead_model::gauge::Gauge;
use stead_model::node::MetaChange;
use stead_model::{AllocId, Allocation, NodeId};
use stead_sys::error::ErrorKind;
pub use stead_sys::node_api_error::NodeApiError;
use tokio::sync::mpsc;

use super::image_api::{Archive, ImageApi};
pub use super::v1::log_lines::{LinesRequest, LogLine, LogLines};

/// Result of a node operation.
pub type NodeApiResult<T> = Result<T, NodeApiError>;

/// Metadata of a file in an allocation directory.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FileInfo {
    /// File name.
    pub name: String,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// Size in bytes.
    pub size: u64,
    /// Mode string, as printed by `ls -l`.
    pub file_mode: String,
    /// Modification time, in RFC 3339 format.
    pub mod_time: String,
    /// Detected content type. Empty in directory listings.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub content_type: String,
}

/// Start position for reading a file or log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// Offset in bytes from the start.
    Start(u64),
    /// Offset in bytes before the end.
    End(u64),
}

/// An operation on an allocation. The result is JSON in Nomad's format, or null if the operation
/// has none.
#[derive(Debug, Clone)]
pub enum AllocRequest {
    /// Lists a directory. Returns a list of [`FileInfo`].
    Ls {
        /// Path relative to the allocation directory.
        path: String,
    },
    /// Returns the [`FileInfo`] of one file.
    Stat {
        /// Path relative to the allocation directory.
        path: String,
    },
    /// Returns resource usage as `AllocResourceUsage`.
    Stats {
        /// Task name, or `None` for all tasks.
        task: Option<String>,
    },
    /// Returns the latest `AllocCheckStatus` of each check, by ID.
    Checks,
    /// Restarts running tasks.
    Restart {
        /// Task name, or `None` for all running tasks.
        task: Option<String>,
    },
    /// Restarts all tasks, including those that have exited.
    RestartAll,
    /// Sends a signal to tasks.
    Signal {
        /// Task name, or `None` for all tasks.
        task: Option<String>,
        /// Signal name.
        signal: String,
    },
    /// Garbage-collects the allocation if it is terminal.
    Collect,
}

/// An operation on the node. The result is JSON, as for [`AllocRequest`].
#[derive(Debug, Clone)]
pub enum NodeRequest {
    /// Returns host resource usage as `HostStats`.
    Stats,
    /// Applies a metadata change. Returns the merged `Meta`, the configured `Static` and the
    /// `Dynamic` overrides.
    Metadata(MetaChange),
    /// Garbage-collects all terminal allocations.
    Collect,
}

/// The series in a usage history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HistorySubject {
    /// The node.
    Node,
    /// The tasks of an allocation, which may have left the node.
    Alloc(AllocId),
    /// The tasks of a job and of the jobs that it launched.
    Job {
        /// Namespace of the job.
        namespace: String,
        /// ID or alias of the job.
        id: String,
    },
    /// CPU and memory of the node and of each job.
    Summary,
}

/// A query of the usage that the node has recorded.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct HistoryRequest {
    /// The series to return.
    pub subject: HistorySubject,
    /// End of the period, in Unix seconds.
    pub end: u64,
    /// Length of the period.
    pub range_secs: u64,
    /// Maximum number of points per series.
    pub points: u64,
}

/// A streamed read from an allocation.
#[derive(Debug, Clone)]
pub enum ReadRequest {
    /// Reads a byte range of a file.
    File {
        /// Path relative to the allocation directory.
        path: String,
        /// Start offset in bytes.
        offset: u64,
        /// Maximum length in bytes.
        limit: Option<u64>,
    },
    /// Streams a file.
    Stream {
        /// Path relative to the allocation directory.
        path: String,
        /// Start position.
        origin: Origin,
        /// Whether to keep streaming as the file grows.
        follow: bool,
    },
    /// Streams a task's log across rotated files.
    Log {
        /// Task name.
        task: String,
        /// Whether to read stderr instead of stdout.
        stderr: bool,
        /// Start position.
        origin: Origin,
        /// Whether to keep streaming as the log grows.
        follow: bool,
    },
}

/// A chunk of a file.
#[derive(Debug, Clone, Default)]
pub struct FileChunk {
    /// Path relative to the allocation directory.
    pub file: String,
    /// File offset of the end of the chunk.
    pub offset: u64,
    /// Contents.
    pub data: Bytes,
    /// `file deleted`, `file truncated` or empty.
    pub event: String,
}

/// A stream of chunks. Dropping it stops the read.
pub type FileStream = BoxStream<'static, NodeApiResult<FileChunk>>;

/// Input to an exec session.
#[derive(Debug)]
pub enum ExecInput {
    /// Data for stdin.
    Stdin(Bytes),
    /// Closes stdin.
    Close,
    /// Resizes the terminal.
    Resize {
        /// Columns.
        width: u16,
        /// Rows.
        height: u16,
    },
}

/// Output of an exec session.
#[derive(Debug)]
pub enum ExecOutput {
    /// Data from stdout.
    Stdout(Bytes),
    /// Data from stderr.
    Stderr(Bytes),
    /// The command exited with this code.
    Exited(i32),
}

/// A command running in a task.
#[derive(Debug)]
pub struct ExecSession {
    /// Input channel. Dropping it closes stdin.
    pub input: mpsc::Sender<ExecInput>,
    /// Output channel. The last item is the exit code or an error.
    pub output: mpsc::Receiver<NodeApiResult<ExecOutput>>,
}

/// A command to run in a task.
#[derive(Debug, Clone)]
pub struct ExecRequest {
    /// Task name.
    pub task: String,
    /// Program and arguments.
    pub command: Vec<String>,
    /// Whether to allocate a terminal.
    pub tty: bool,
}

/// The operations that the API needs from the local node.
pub trait NodeApi: fmt::Debug + Send + Sync {
    /// Returns whether `node` is this node.
    fn is(&self, node: &NodeId) -> bool;
    /// Returns whether the allocation is on this node.
    fn has(&self, alloc: &AllocId) -> bool;
    /// Returns an allocation of this node, with its job. By default, the node describes none.
    fn allocation(&self, _id: &AllocId) -> Option<Arc<Allocation>> {
        None
    }
    /// Runs an operation on an allocation.
    fn alloc(&self, id: AllocId, request: AllocRequest) -> BoxFuture<'_, NodeApiResult<Value>>;
    /// Changes the state of a project's container. By default, the node has none.
    fn control_container(
        &self,
        _alloc: AllocId,
        _request: stead_model::container::Control,
    ) -> BoxFuture<'_, NodeApiResult<()>> {
        let text = "this node cannot control containers".to_owned();
        Box::pin(std::future::ready(Err(NodeApiError { kind: ErrorKind::NotFound, text })))
    }
    /// Runs an operation on the node.
    fn node(&self, request: NodeRequest) -> BoxFuture<'_, NodeApiResult<Value>>;
    /// Streams a file or log of an allocation.
    fn read(
        &self,
        alloc: AllocId,
        request: ReadRequest,
    ) -> BoxFuture<'_, NodeApiResult<FileStream>>;
    /// Streams lines of a task's stdout and stderr in the order of their times.
    fn log_lines(&self, _alloc: &AllocId, _request: LinesRequest) -> NodeApiResult<LogLines> {
        let text = "this node cannot merge logs".to_owned();
        Err(NodeApiError { kind: ErrorKind::NotFound, text })
    }
    /// Returns the time of each line in a chunk of a log, in Unix nanoseconds, if they are known.
    fn log_times(&self, _alloc: &AllocId, _chunk: &FileChunk) -> BoxFuture<'static, Vec<i64>> {
        Box::pin(std::future::ready(Vec::new()))
    }
    /// Builds images from an upload, and streams events as lines of JSON.
    fn build(&self, _upload: Archive) -> BoxFuture<'_, NodeApiResult<BoxStream<'static, Bytes>>> {
        let text = "this node cannot build images".to_owned();
        Box::pin(std::future::ready(Err(NodeApiError { kind: ErrorKind::NotFound, text })))
    }
    /// Streams the ephemeral disk of an allocation as a tar archive. By default, the node has none.
    fn disk_archive(
        &self,
        _alloc: &AllocId,
    ) -> NodeApiResult<BoxStream<'static, std::io::Result<Bytes>>> {
        let text = "this node cannot archive the disk of an allocation".to_owned();
        Err(NodeApiError { kind: ErrorKind::NotFound, text })
    }
    /// Runs a command in a task of an allocation.
    fn exec(
        &self,
        alloc: AllocId,
        request: ExecRequest,
    ) -> BoxFuture<'_, NodeApiResult<ExecSession>>;
    /// Starts the driver's `Operation` on a task. By default, the node has none.
    fn session(
        &self,
        _alloc: AllocId,
        _task: String,
        _operation: Value,
    ) -> BoxFuture<'_, NodeApiResult<ExecSession>> {
        let text = "this node has no container sessions".to_owned();
        Box::pin(async { Err(NodeApiError { kind: ErrorKind::NotFound, text }) })
    }
    /// Returns the counters of a running task. By default, the node has none.
    fn task_usage(&self, _alloc: AllocId, _task: String) -> BoxFuture<'_, NodeApiResult<Value>> {
        let text = "this node has no counters of tasks".to_owned();
        Box::pin(async { Err(NodeApiError { kind: ErrorKind::NotFound, text }) })
    }
    /// Returns the age and the TTL of the last heartbeat, if the node sends any.
    fn heartbeat(&self) -> Option<(Duration, Duration)> {
        None
    }
    /// Returns the node's metrics.
    fn gauges(&self) -> BoxFuture<'_, NodeApiResult<Vec<Gauge>>>;
    /// Returns the image store, or an error if the node has none.
    fn images(&self) -> NodeApiResult<&dyn ImageApi>;
    /// Returns recorded usage. By default, the node records none.
    fn usage_history(&self, _request: HistoryRequest) -> BoxFuture<'_, NodeApiResult<Value>> {
        Box::pin(std::future::ready(Ok(serde_json::json!({ "Disabled": true, "Series": [] }))))
    }
}
