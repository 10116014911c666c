//! A task's API socket, handed from the client that opens it to the HTTP server that serves it.

use tokio::net::UnixListener;

use crate::tasks::CancellationToken;

/// A listening socket in a task's secrets directory.
#[derive(Debug)]
pub struct TaskSocket {
    /// Accepts the task's connections.
    pub listener: UnixListener,
    /// Cancelled when the task has stopped.
    pub stop: CancellationToken,
}
