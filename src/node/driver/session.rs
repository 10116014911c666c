//! Agent side of an exec session: a command running inside a task.
//!
//! The peer is the shim's `exec` helper process. The two exchange the frames defined in
//! `shim::wire` over a socket pair.

use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::Path;
use std::process::Stdio;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};

use super::plan::PlanKind;
use super::shim::attach;
use super::shim::launch::Program;
use super::shim::state_files::{Task, Workload};
use super::shim::wire::{FrameHeader, FrameType, HelperRequest, TerminalSize};
use super::{Driver, DriverError, Operation, Plan, TaskContext, layer};

/// A running command. Dropping both halves kills it.
#[derive(Debug)]
pub struct ExecSession {
    pub input: ExecInput,
    pub output: ExecOutput,
}

/// Input half of an exec session.
#[derive(Debug)]
pub struct ExecInput {
    task: String,
    socket: OwnedWriteHalf,
}

/// Output half of an exec session.
#[derive(Debug)]
pub struct ExecOutput {
    socket: OwnedReadHalf,
    /// Tokio reaps the helper after this is dropped.
    helper: Option<tokio::process::Child>,
}

/// Output chunk or exit status of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecEvent {
    Stdout(Vec<u8>),
    Stderr(Vec<u8>),
    /// The final event. The code is 128 plus the signal number if a signal killed the command.
    Exited(i32),
}

impl ExecInput {
    /// Writes to the command's stdin. Waits if the command is not reading.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), DriverError> {
        for part in bytes.chunks(FrameHeader::MAX_PAYLOAD) {
            self.send(FrameType::Stdin, part).await?;
        }
        Ok(())
    }

    /// Closes the command's stdin.
    pub async fn close(&mut self) -> Result<(), DriverError> {
        self.send(FrameType::StdinEnd, &[]).await
    }

    /// Resizes the command's terminal. Does nothing if there is no terminal.
    pub async fn resize(&mut self, size: TerminalSize) -> Result<(), DriverError> {
        let [width, height] = [size.width.to_le_bytes(), size.height.to_le_bytes()];
        self.send(FrameType::Resize, &[width[0], width[1], height[0], height[1]]).await
    }

    async fn send(&mut self, tag: FrameType, bytes: &[u8]) -> Result<(), DriverError> {
        let frame = FrameHeader::frame(tag, bytes);
        let sent = self.socket.write_all(&frame).await;
        sent.map_err(|source| DriverError::Session { task: self.task.clone(), source })
    }
}

impl ExecOutput {
    /// Returns the next event, or `None` after the final event or a connection failure.
    pub async fn next(&mut self) -> Option<ExecEvent> {
        let (tag, bytes) = receive(&mut self.socket).await.ok()?;
        match tag {
            FrameType::Stdout => Some(ExecEvent::Stdout(bytes)),
            FrameType::Stderr => Some(ExecEvent::Stderr(bytes)),
            FrameType::Exited => {
                // The helper can stay alive for the command's background processes. Tokio then
                // reaps it later.
                drop(self.helper.as_mut().map(tokio::process::Child::try_wait));
                let code = bytes.try_into().map_or(1, i32::from_le_bytes);
                Some(ExecEvent::Exited(code))
            }
            FrameType::Request | FrameType::Started | FrameType::Failed => None,
            FrameType::Stdin | FrameType::StdinEnd | FrameType::Resize => None,
        }
    }
}

async fn receive(socket: &mut OwnedReadHalf) -> io::Result<(FrameType, Vec<u8>)> {
    let mut head = [0; FrameHeader::SIZE];
    socket.read_exact(&mut head).await?;
    let head = FrameHeader::parse(head)?;
    let mut bytes = vec![0; head.length];
    socket.read_exact(&mut bytes).await?;
    Ok((head.tag, bytes))
}

/// Starts `request` in the task whose state directory is `state`.
pub(crate) async fn exec(
    program: &Program,
    task: &str,
    state: &Path,
    request: &HelperRequest,
) -> Result<ExecSession, DriverError> {
    let session_error = |source| DriverError::Session { task: task.to_owned(), source };
    let (agent_end, helper_end) = std::os::unix::net::UnixStream::pair().map_err(session_error)?;
    agent_end.set_nonblocking(true).map_err(session_error)?;
    let stdin = Stdio::from(OwnedFd::from(helper_end));
    let command = program.command("exec", state, stdin, Stdio::null()).map_err(session_error)?;
    let helper = tokio::process::Command::from(command)
        .spawn()
        .map_err(|source| DriverError::Spawn { task: task.to_owned(), source })?;
    let (read, socket) = UnixStream::from_std(agent_end).map_err(session_error)?.into_split();
    let mut input = ExecInput { task: task.to_owned(), socket };
    let text =
        serde_json::to_vec(request).map_err(|error| session_error(io::Error::other(error)))?;
    input.send(FrameType::Request, &text).await?;
    let command = match &request.operation {
        Operation::Exec(request, _) => request.command.join(" "),
        _ => String::new(),
    };
    started(
        ExecSession { input, output: ExecOutput { socket: read, helper: Some(helper) } },
        command,
    )
    .await
}

impl Driver {
    /// Starts a copy to or from a container that does not run, and whose [`layer`] is kept.
    pub async fn open_files(
        &self,
        plan: Plan,
        context: TaskContext,
        operation: &Operation,
    ) -> Result<ExecSession, DriverError> {
        let PlanKind::Container(plan) = plan.work else {
            return Err(DriverError::ForeignPlan { driver: self.name() });
        };
        self.check_host_access(&plan, &context)?;
        let (name, dir) = (context.task.clone(), layer::dir(&context.dirs.state));
        let stopped = Some(Box::new(Task { context, workload: Workload::Container(plan) }));
        exec(
            &self.shared.program,
            &name,
            &dir,
            &HelperRequest { operation: operation.clone(), stopped },
        )
        .await
    }
}

/// Connects to the shim of a container with the option `attach`.
pub(crate) async fn attach(task: &str, state: &Path) -> Result<ExecSession, DriverError> {
    let session_error = |source| DriverError::Session { task: task.to_owned(), source };
    // The full path may be too long for a socket address.
    let dir = std::fs::File::open(state).map_err(session_error)?;
    let path = format!("/proc/self/fd/{}/{}", dir.as_raw_fd(), attach::SOCKET);
    let (read, socket) = UnixStream::connect(path).await.map_err(session_error)?.into_split();
    let input = ExecInput { task: task.to_owned(), socket };
    started(ExecSession { input, output: ExecOutput { socket: read, helper: None } }, String::new())
        .await
}

/// Waits for the first frame.
async fn started(mut session: ExecSession, command: String) -> Result<ExecSession, DriverError> {
    let task = session.input.task.clone();
    let reason = match receive(&mut session.output.socket).await {
        Ok((FrameType::Started, _)) => return Ok(session),
        Ok((FrameType::Failed, reason)) => String::from_utf8_lossy(&reason).into_owned(),
        Ok((tag, _)) => format!("unexpected {tag:?} frame from the exec helper"),
        Err(source) => return Err(DriverError::Session { task, source }),
    };
    Err(DriverError::Exec { task, command, reason })
}
