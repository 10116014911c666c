//! ◇ What routes below `/v1/client/` ask of the node that this agent is. The agent implements it.

use std::fmt;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use stead_model::gauge::Gauge;
use stead_model::node::MetaChange;
use stead_model::{AllocId, NodeId};
pub use stead_sys::node_api_error::NodeApiError;
use tokio::sync::mpsc;

use super::image_api::Images;

/// What a node answers.
pub type LocalResult<T> = Result<T, NodeApiError>;

/// A file of an allocation.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FileInfo {
    /// Its name.
    pub name: String,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// Bytes.
    pub size: u64,
    /// As `ls` shows it.
    pub file_mode: String,
    /// RFC 3339.
    pub mod_time: String,
    /// What it seems to hold; only of a single file.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub content_type: String,
}

/// From where a file or log is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// So many bytes after the beginning.
    Start(u64),
    /// So many bytes before the end.
    End(u64),
}

/// What is asked of a node about an allocation, or done to it. The answer is JSON in Nomad's form, null where there is
/// nothing to say.
#[derive(Debug, Clone)]
pub enum AllocRequest {
    /// The files of a directory below the allocation's: a list of [`FileInfo`].
    Ls {
        /// The directory.
        path: String,
    },
    /// One file: a [`FileInfo`].
    Stat {
        /// The file.
        path: String,
    },
    /// What it uses, or one of its tasks: `AllocResourceUsage`.
    Stats {
        /// The task.
        task: Option<String>,
    },
    /// What its checks found last: `AllocCheckStatus`, by id.
    Checks,
    /// Starts a task again, or all that run.
    Restart {
        /// The task.
        task: Option<String>,
    },
    /// Starts all tasks again, whatever they do.
    RestartAll,
    /// Signals a task, or all.
    Signal {
        /// The task.
        task: Option<String>,
        /// The signal.
        signal: String,
    },
    /// Removes what it left, if it has ended.
    Collect,
}

/// What is asked of a node about itself. The answer is as for an [`AllocRequest`].
#[derive(Debug, Clone)]
pub enum NodeRequest {
    /// What its machine uses: `HostStats`.
    Stats,
    /// Changes its metadata, and tells all of it: `Meta`, of which `Static` is configured and `Dynamic` is not.
    Metadata(MetaChange),
    /// Removes every allocation that has ended.
    Collect,
}

/// What is read of an allocation, in pieces.
#[derive(Debug, Clone)]
pub enum ReadRequest {
    /// A part of a file.
    File {
        /// The file.
        path: String,
        /// Where the part begins.
        offset: u64,
        /// Its length at most.
        limit: Option<u64>,
    },
    /// A file from an origin on.
    Stream {
        /// The file.
        path: String,
        /// From where.
        origin: Origin,
        /// Whether to go on as more is written.
        follow: bool,
    },
    /// A task's log, across its files.
    Log {
        /// The task.
        task: String,
        /// Whether stderr is meant.
        stderr: bool,
        /// From where.
        origin: Origin,
        /// Whether to go on as more is written.
        follow: bool,
    },
}

/// A piece of a file.
#[derive(Debug, Clone, Default)]
pub struct Piece {
    /// The file's name below the allocation's directory.
    pub file: String,
    /// Where in it the piece ends.
    pub offset: u64,
    /// The bytes.
    pub data: Bytes,
    /// `file deleted`, `file truncated`, or nothing.
    pub event: String,
}

/// Pieces as they come; dropping it ends the reading.
pub type Pieces = BoxStream<'static, LocalResult<Piece>>;

/// What a command in a task is told.
#[derive(Debug)]
pub enum ExecInput {
    /// For its stdin.
    Stdin(Bytes),
    /// Its stdin ends.
    Close,
    /// Its terminal has this size now.
    Resize {
        /// Columns.
        width: u16,
        /// Rows.
        height: u16,
    },
}

/// What a command in a task tells.
#[derive(Debug)]
pub enum ExecOutput {
    /// From its stdout.
    Stdout(Bytes),
    /// From its stderr.
    Stderr(Bytes),
    /// It ended with this code.
    Exited(i32),
}

/// A command that runs in a task.
#[derive(Debug)]
pub struct ExecSession {
    /// What it is told. Dropping it closes its stdin.
    pub input: mpsc::Sender<ExecInput>,
    /// What it tells; the last is that it ended, or why it could not run.
    pub output: mpsc::Receiver<LocalResult<ExecOutput>>,
}

/// What a command is to be.
#[derive(Debug, Clone)]
pub struct ExecRequest {
    /// The task.
    pub task: String,
    /// Program and arguments.
    pub command: Vec<String>,
    /// Whether it gets a terminal.
    pub tty: bool,
}

/// A node, as the API needs it.
pub trait Local: fmt::Debug + Send + Sync {
    /// Whether it is that node.
    fn is(&self, node: &NodeId) -> bool;
    /// Whether that allocation is on it.
    fn has(&self, alloc: &AllocId) -> bool;
    /// Asks about an allocation.
    fn alloc(&self, id: AllocId, request: AllocRequest) -> BoxFuture<'_, LocalResult<Value>>;
    /// Asks about the node itself.
    fn node(&self, request: NodeRequest) -> BoxFuture<'_, LocalResult<Value>>;
    /// Reads files and logs of an allocation.
    fn read(&self, alloc: AllocId, request: ReadRequest) -> BoxFuture<'_, LocalResult<Pieces>>;
    /// Runs a command in a task of an allocation.
    fn exec(&self, alloc: AllocId, request: ExecRequest)
    -> BoxFuture<'_, LocalResult<ExecSession>>;
    /// What monitoring keeps of it.
    fn gauges(&self) -> BoxFuture<'_, LocalResult<Vec<Gauge>>>;
    /// Its images, or why there are none.
    fn images(&self) -> LocalResult<&dyn Images>;
}
