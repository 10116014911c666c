//! The agent's side of the control sockets of one directory.

use std::io;
use std::os::fd::{OwnedFd, RawFd};
use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::{Daemon, LOG_DIR, wire};
use crate::backoff::Backoff;

/// Delays before the restarts of a process that keeps exiting.
pub const RESTART_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(20), Duration::from_secs(5));

/// Finds, starts, calls and stops the processes of one directory. Processes are named by their
/// sockets. A handle has no state, so it also reaches the processes of an earlier agent, and dropping
/// it leaves them running.
#[derive(Debug, Clone)]
pub struct Handle {
    daemon: Daemon,
    dir: PathBuf,
    program: PathBuf,
    call_timeout: Duration,
}

impl Handle {
    /// Returns a handle without any I/O. `dir` is created with the first process, and `program` is
    /// the stead binary.
    pub fn new(daemon: Daemon, dir: PathBuf, program: PathBuf, call_timeout: Duration) -> Self {
        Self { daemon, dir, program, call_timeout }
    }

    /// Returns the sockets of all processes, including those that have exited.
    pub fn sockets(&self) -> Vec<String> {
        super::sockets(&self.dir)
    }

    /// Returns the only directory that the processes can write.
    pub fn log_dir(&self) -> PathBuf {
        self.dir.join(LOG_DIR)
    }

    /// Returns the [`build_id`](super::build_id) that a new process would have.
    pub fn build_id(&self) -> io::Result<String> {
        super::build_id(&self.program)
    }

    /// Starts a process, and returns its socket, which already accepts connections.
    pub async fn start(&self) -> io::Result<String> {
        self.daemon.start(&self.dir, &self.program).await
    }

    /// Opens a connection for several calls.
    pub async fn connect(&self, socket: &str) -> io::Result<Connection> {
        let stream = super::connect(&self.dir, socket).await?;
        Ok(Connection { stream, call_timeout: self.call_timeout })
    }

    /// Sends a request that has no reply on a new connection.
    pub async fn send(&self, socket: &str, request: &impl Serialize) -> io::Result<Connection> {
        let mut connection = self.connect(socket).await?;
        wire::send(&mut connection.stream, request, &[]).await?;
        Ok(connection)
    }

    /// Like [`Connection::call`], on a new connection.
    pub async fn call<R: DeserializeOwned>(
        &self,
        socket: &str,
        request: &impl Serialize,
        fds: &[RawFd],
    ) -> io::Result<(R, Vec<OwnedFd>)> {
        let exchange = async { self.connect(socket).await?.exchange(request, fds).await };
        timeout(self.call_timeout, exchange).await?
    }

    /// Sends a request that has no reply, and returns when the process has exited.
    pub async fn wait_for_exit(&self, socket: &str, request: &impl Serialize) {
        if let Ok(mut connection) = self.send(socket, request).await {
            connection.closed().await;
        }
    }

    /// Sends `stop` to each process, waits for its exit or the call timeout, and deletes its socket.
    pub async fn stop_all(&self, stop: &impl Serialize) {
        for socket in self.sockets() {
            let exited = self.wait_for_exit(&socket, stop);
            timeout(self.call_timeout, exited).await.unwrap_or_default();
            self.discard(&socket);
        }
    }

    /// Deletes a socket, which makes its process exit if it still runs.
    pub fn discard(&self, socket: &str) {
        std::fs::remove_file(self.dir.join(socket)).unwrap_or_default();
    }
}

/// A connection to a control socket.
#[derive(Debug)]
pub struct Connection {
    stream: UnixStream,
    call_timeout: Duration,
}

impl Connection {
    /// Sends a request with copies of `fds`, and returns the reply with its descriptors. Fails with
    /// `TimedOut` after the call timeout.
    pub async fn call<R: DeserializeOwned>(
        &mut self,
        request: &impl Serialize,
        fds: &[RawFd],
    ) -> io::Result<(R, Vec<OwnedFd>)> {
        timeout(self.call_timeout, self.exchange(request, fds)).await?
    }

    /// Returns when the process closes the connection. Cancel-safe.
    pub async fn closed(&mut self) {
        wire::closed(&mut self.stream).await;
    }

    async fn exchange<R: DeserializeOwned>(
        &mut self,
        request: &impl Serialize,
        fds: &[RawFd],
    ) -> io::Result<(R, Vec<OwnedFd>)> {
        wire::send(&mut self.stream, request, fds).await?;
        wire::receive(&mut self.stream).await
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::fd::AsRawFd as _;
    use std::path::Path;

    use tokio::net::UnixListener;

    use super::*;

    const SOCKET: &str = "earlier.sock";

    /// Returns a handle, and the socket of a process that an earlier agent has left.
    fn adopt(dir: &Path, call_timeout: Duration) -> (Handle, UnixListener) {
        let listener = crate::fs::listen_in(File::open(dir).unwrap(), SOCKET).unwrap();
        listener.set_nonblocking(true).unwrap();
        let daemon = Daemon { name: "test", verb: "test", description: "test", env: &[] };
        let handle = Handle::new(daemon, dir.to_owned(), PathBuf::new(), call_timeout);
        (handle, UnixListener::from_std(listener).unwrap())
    }

    #[tokio::test]
    async fn a_process_of_an_earlier_agent_is_found_called_and_stopped() {
        let dir = tempfile::tempdir().unwrap();
        let (handle, listener) = adopt(dir.path(), Duration::from_mins(1));
        let process = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let (number, fds) = wire::receive::<u32>(&mut stream).await.unwrap();
            wire::send(&mut stream, &(number + 1), &[fds[0].as_raw_fd()]).await.unwrap();
            let (mut stream, _) = listener.accept().await.unwrap();
            wire::receive::<String>(&mut stream).await.unwrap().0
        };
        let agent = async {
            assert_eq!(handle.sockets(), [SOCKET]);
            let file = File::open(dir.path()).unwrap();
            let (reply, fds) = handle.call::<u32>(SOCKET, &1, &[file.as_raw_fd()]).await.unwrap();
            assert_eq!((reply, fds.len()), (2, 1));
            handle.stop_all(&"stop").await;
        };
        assert_eq!(tokio::join!(process, agent).0, "stop");
        assert!(handle.sockets().is_empty());
    }

    #[tokio::test]
    async fn a_process_that_hangs_times_out_and_loses_its_socket() {
        let dir = tempfile::tempdir().unwrap();
        let (handle, _listener) = adopt(dir.path(), Duration::from_millis(10));
        let error = handle.call::<u32>(SOCKET, &1, &[]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        handle.stop_all(&"stop").await;
        assert!(handle.sockets().is_empty());
    }
}
