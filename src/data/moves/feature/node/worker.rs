//! The agent's handle to the process that sends or receives the data of one move.

use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use stead_feature::fail;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_sys::error::ErrorKind;
use stead_transfer::message::{Control, Header, Message};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::feature::protocol::read_message;

/// The process, which is killed when this is dropped. It is unusable after a cancelled call.
#[derive(Debug)]
pub(crate) struct Worker {
    child: Mutex<Child>,
    pipes: Arc<Mutex<Pipes>>,
}

#[derive(Debug)]
struct Pipes {
    input: ChildStdin,
    output: ChildStdout,
}

pub(crate) fn exited() -> NodeApiError {
    fail(ErrorKind::Internal, "the copy process exited unexpectedly")
}

/// Returns the error for a response of the wrong type.
pub(crate) fn unexpected() -> NodeApiError {
    fail(ErrorKind::Internal, "unexpected response of the copy process")
}

impl Pipes {
    async fn write(&mut self, header: &[u8], payload: &[u8]) -> NodeApiResult<()> {
        let input = &mut self.input;
        if input.write_all(header).await.is_ok() && input.write_all(payload).await.is_ok() {
            return Ok(());
        }
        // The process reports the cause before it exits.
        self.read().await.and_then(|_| Err(exited()))
    }

    async fn send(&mut self, command: Control) -> NodeApiResult<()> {
        let (header, payload) = encode(Message::Control(command))?;
        self.write(&header, &payload).await
    }

    async fn read(&mut self) -> NodeApiResult<Control> {
        match read_message(&mut self.output).await {
            Ok(Message::Control(Control::Failed(cause))) => Err(fail(ErrorKind::Internal, cause)),
            Ok(Message::Control(response)) => Ok(response),
            Ok(Message::Records(_)) | Err(_) => Err(exited()),
        }
    }
}

fn encode(message: Message) -> NodeApiResult<(Vec<u8>, Vec<u8>)> {
    let encoded = message.encode().map(|(header, payload)| (header.to_vec(), payload));
    encoded
        .map_err(|error| fail(ErrorKind::Internal, format!("failed to encode a message: {error}")))
}

/// Starts this binary with `verb`. The process is killed when it is dropped.
pub(crate) fn spawn(verb: &str, paths: &[PathBuf]) -> io::Result<(Child, ChildStdin, ChildStdout)> {
    let mut command = Command::from(stead_sys::command::command("/proc/self/exe"));
    command.arg0("stead").arg(verb).args(paths).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn()?;
    let pipes = child.stdin.take().zip(child.stdout.take());
    let (input, output) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
    Ok((child, input, output))
}

impl Worker {
    pub(super) fn start(cuts: &[PathBuf]) -> io::Result<Self> {
        let (child, input, output) = spawn(stead_transfer::worker::VERB, cuts)?;
        Ok(Self { child: Mutex::new(child), pipes: Arc::new(Mutex::new(Pipes { input, output })) })
    }

    /// Runs a command that has a single response.
    pub(super) async fn call(&self, command: Control) -> NodeApiResult<Control> {
        let mut pipes = self.pipes.lock().await;
        pipes.send(command).await?;
        pipes.read().await
    }

    /// Passes records to a receiver. A later call reports a failure to apply them.
    pub(crate) async fn write(&self, records: &[u8]) -> NodeApiResult<()> {
        self.pipes.lock().await.write(&Header::of_records(records.len()).encode(), records).await
    }

    /// Runs a pass of a sender, and returns its encoded messages.
    pub(crate) async fn pass(
        &self,
        is_final: bool,
    ) -> NodeApiResult<BoxStream<'static, NodeApiResult<Bytes>>> {
        let mut pipes = Arc::clone(&self.pipes).lock_owned().await;
        pipes.send(Control::Pass { is_final }).await?;
        let next = |pipes: Option<OwnedMutexGuard<Pipes>>| async move {
            let mut pipes = pipes?;
            let message = read_message(&mut pipes.output).await;
            let message =
                message.unwrap_or_else(|_| Message::Control(Control::Failed(exited().text)));
            let is_last =
                matches!(message, Message::Control(Control::Sent(_) | Control::Failed(_)));
            let chunks = match encode(message) {
                Ok((header, payload)) => vec![Ok(header.into()), Ok(payload.into())],
                Err(error) => vec![Err(error)],
            };
            Some((stream::iter::<Vec<NodeApiResult<Bytes>>>(chunks), (!is_last).then_some(pipes)))
        };
        Ok(stream::unfold(Some(pipes), next).flatten().boxed())
    }

    /// Returns once the process can no longer write.
    pub(super) async fn kill(&self) {
        // The process may have exited.
        drop(self.child.lock().await.kill().await);
    }
}
