//! Relays data between the agent's socket and an exec command's pipes or terminal until the command
//! exits.
//!
//! Input that the command has not read is buffered here, and reading from the agent pauses until
//! the buffer is empty. A command that writes before it reads therefore cannot deadlock the two
//! sides.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::os::unix::net::UnixStream;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::pty::Winsize;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;

use super::wire::{FrameHeader, FrameType, TerminalSize};
use crate::process::{ExitStatus, Process, ProcessId};

/// A started command and the helper's ends of its standard streams.
pub(super) struct Command {
    pub pid: i32,
    pub stdin: OwnedFd,
    pub stdout: OwnedFd,
    /// `None` with a terminal, in which case `stdin` and `stdout` are both the PTY master.
    pub stderr: Option<OwnedFd>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// Reaps the process, and kills it if the agent disconnects.
    Owner,
    /// Leaves the process to the shim.
    Attached,
}

pub(super) struct Relay {
    role: Role,
    agent: UnixStream,
    /// Bytes from the agent that do not yet form a complete frame.
    received: Vec<u8>,
    agent_readable: bool,
    pid: i32,
    process: Option<Process>,
    tty: bool,
    stdin: Option<File>,
    /// Input that the command has not yet read.
    pending_input: Vec<u8>,
    /// The command's outputs that are still open.
    outputs: Vec<(FrameType, File)>,
}

impl Relay {
    pub(super) fn new(agent: UnixStream, command: Command, tty: bool) -> io::Result<Self> {
        let mut outputs = vec![(FrameType::Stdout, nonblocking(command.stdout)?)];
        if let Some(stderr) = command.stderr {
            outputs.push((FrameType::Stderr, nonblocking(stderr)?));
        }
        let process = ProcessId::from_pid(command.pid).ok().map(Process::open);
        Ok(Self {
            role: Role::Owner,
            agent,
            received: Vec::new(),
            agent_readable: true,
            pid: command.pid,
            process: process.transpose()?.flatten(),
            tty,
            stdin: Some(nonblocking(command.stdin)?),
            pending_input: Vec::new(),
            outputs,
        })
    }

    /// Makes this a relay of the task's main process.
    pub(super) fn attached(self) -> Self {
        Self { role: Role::Attached, ..self }
    }
}

fn nonblocking(fd: OwnedFd) -> io::Result<File> {
    let flags = OFlag::from_bits_retain(fcntl(&fd, FcntlArg::F_GETFL)?);
    fcntl(&fd, FcntlArg::F_SETFL(flags | OFlag::O_NONBLOCK))?;
    Ok(File::from(fd))
}

/// Result of one poll.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "one flag per descriptor")]
struct Ready {
    exited: bool,
    agent: bool,
    agent_gone: bool,
    stdin: bool,
    outputs: Vec<bool>,
}

pub(super) fn relay(mut relay: Relay) -> io::Result<()> {
    let mut buffer = [0_u8; 16 * 1024];
    loop {
        let ready = relay.poll();
        if ready.agent_gone && relay.role == Role::Attached {
            return Ok(());
        }
        relay.forward_outputs(&ready, &mut buffer);
        if ready.agent_gone {
            relay.kill();
            drop(relay);
            reap_all_children();
            return Ok(());
        }
        if ready.agent {
            relay.read_agent(&mut buffer);
        }
        if ready.stdin || !relay.pending_input.is_empty() {
            relay.write_stdin();
        }
        if ready.exited {
            return relay.finish(&mut buffer);
        }
    }
}

impl Relay {
    fn poll(&self) -> Ready {
        let mut fds = Vec::with_capacity(5);
        // Backpressure: do not read from the agent while input is pending.
        let should_read = self.agent_readable && self.pending_input.is_empty();
        let events = if should_read { PollFlags::POLLIN } else { PollFlags::empty() };
        fds.push(PollFd::new(self.agent.as_fd(), events));
        for (_, output) in &self.outputs {
            fds.push(PollFd::new(output.as_fd(), PollFlags::POLLIN));
        }
        let process_at = fds.len();
        if let Some(process) = &self.process {
            fds.push(PollFd::new(process.fd(), PollFlags::POLLIN));
        }
        let stdin_at = fds.len();
        if let Some(stdin) = self.stdin.as_ref().filter(|_| !self.pending_input.is_empty()) {
            fds.push(PollFd::new(stdin.as_fd(), PollFlags::POLLOUT));
        }
        if poll(&mut fds, PollTimeout::NONE).is_err() {
            return Ready { outputs: vec![false; self.outputs.len()], ..Ready::default() };
        }
        let events =
            |at: usize| fds.get(at).and_then(PollFd::revents).unwrap_or(PollFlags::empty());
        let gone = PollFlags::POLLHUP | PollFlags::POLLERR;
        Ready {
            exited: self.process.is_none() || !events(process_at).is_empty(),
            agent: should_read && events(0).contains(PollFlags::POLLIN),
            agent_gone: events(0).intersects(gone),
            stdin: !events(stdin_at).is_empty(),
            outputs: (0..self.outputs.len()).map(|at| !events(at + 1).is_empty()).collect(),
        }
    }

    fn forward_outputs(&mut self, ready: &Ready, buffer: &mut [u8]) {
        let mut closed = Vec::new();
        for (at, (tag, output)) in self.outputs.iter_mut().enumerate() {
            if !ready.outputs.get(at).copied().unwrap_or(false) {
                continue;
            }
            match output.read(buffer) {
                Ok(0) => closed.push(at),
                Ok(count) => send(&mut self.agent, *tag, &buffer[..count]),
                Err(error) if is_retryable(&error) => {}
                // A PTY master returns EIO once the slave is closed.
                Err(_) => closed.push(at),
            }
        }
        for at in closed.into_iter().rev() {
            self.outputs.remove(at);
        }
    }

    fn read_agent(&mut self, buffer: &mut [u8]) {
        match self.agent.read(buffer) {
            Ok(0) => {
                self.agent_readable = false;
                self.close_input();
            }
            Ok(count) => {
                self.received.extend(&buffer[..count]);
                self.take_frames();
            }
            Err(error) if is_retryable(&error) => {}
            Err(_) => self.agent_readable = false,
        }
    }

    fn take_frames(&mut self) {
        while let Some(head) = self.received.first_chunk::<{ FrameHeader::SIZE }>() {
            let Ok(head) = FrameHeader::parse(*head) else {
                self.agent_readable = false;
                return;
            };
            let frame_len = FrameHeader::SIZE + head.length;
            if self.received.len() < frame_len {
                return;
            }
            let frame: Vec<u8> = self.received.drain(..frame_len).skip(FrameHeader::SIZE).collect();
            match head.tag {
                FrameType::Stdin => self.pending_input.extend(frame),
                FrameType::StdinEnd => self.close_input(),
                FrameType::Resize => self.resize(&frame),
                FrameType::Request | FrameType::Started | FrameType::Failed => {}
                FrameType::Stdout | FrameType::Stderr | FrameType::Exited => {}
            }
        }
    }

    fn write_stdin(&mut self) {
        let Some(stdin) = &mut self.stdin else {
            self.pending_input.clear();
            return;
        };
        match stdin.write(&self.pending_input) {
            Ok(count) => drop(self.pending_input.drain(..count)),
            Err(error) if is_retryable(&error) => {}
            // The command closed its stdin. Discard further input.
            Err(_) => {
                self.pending_input.clear();
                self.stdin = None;
            }
        }
        if self.pending_input.is_empty() && !self.agent_readable && !self.tty {
            self.stdin = None;
        }
    }

    /// Closes a stdin pipe once the pending input is written, or sends EOF to a terminal.
    fn close_input(&mut self) {
        if self.tty {
            const END_OF_TRANSMISSION: u8 = 4;
            self.pending_input.push(END_OF_TRANSMISSION);
        } else {
            self.agent_readable = false;
            if self.pending_input.is_empty() {
                self.stdin = None;
            }
        }
    }

    fn resize(&self, frame: &[u8]) {
        if let (true, Some(terminal), [w0, w1, h0, h1]) = (self.tty, &self.stdin, frame) {
            let width = u16::from_le_bytes([*w0, *w1]);
            let height = u16::from_le_bytes([*h0, *h1]);
            set_size(terminal, TerminalSize { width, height });
        }
    }

    fn kill(&self) {
        // The command is a session leader, so this does not kill the helper.
        let _ = killpg(Pid::from_raw(self.pid), Signal::SIGKILL);
        if let Some(process) = &self.process {
            drop(process.signal(libc::SIGKILL));
        }
    }

    fn finish(mut self, buffer: &mut [u8]) -> io::Result<()> {
        let status = match self.role {
            Role::Owner => wait(self.pid),
            Role::Attached => self.process.as_ref().and_then(Process::status),
        };
        let code = match status {
            Some(ExitStatus::Exited(code)) => code,
            Some(ExitStatus::Signaled(signal)) => 128 + signal,
            None => 1,
        };
        // Drain only the buffered output. Any remaining writers are background processes of the
        // command.
        for (tag, output) in &mut self.outputs {
            while let Ok(count) = output.read(buffer) {
                if count == 0 {
                    break;
                }
                send(&mut self.agent, *tag, &buffer[..count]);
            }
        }
        let sent =
            self.agent.write_all(&FrameHeader::frame(FrameType::Exited, &code.to_le_bytes()));
        if self.role == Role::Owner {
            drop(self);
            reap_all_children();
        }
        sent
    }
}

/// Waits for and reaps all children.
///
/// A zombie that joined a container blocks the container's init from exiting. Background processes
/// of a host command are reparented to this helper and are killed with the task at the latest. In a
/// container, they are reparented to its init.
pub(super) fn reap_all_children() {
    while wait(-1).is_some() {}
}

/// Kills and reaps all children, after a failed start.
pub(super) fn kill_children() {
    // The `children` file needs `CONFIG_PROC_CHILDREN`. Without it, the children are reparented to
    // the agent.
    let Ok(children) = std::fs::read_to_string("/proc/thread-self/children") else { return };
    for pid in children.split_whitespace().filter_map(|pid| pid.parse().ok()) {
        let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
    }
    reap_all_children();
}

/// Ignores write errors. The next poll detects that the agent has disconnected.
fn send(agent: &mut UnixStream, tag: FrameType, bytes: &[u8]) {
    drop(agent.write_all(&FrameHeader::frame(tag, bytes)));
}

fn is_retryable(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

/// Waits for the child `pid`, or for any child if it is -1.
#[expect(unsafe_code, reason = "nix's waitpid fails on real-time signals")]
fn wait(pid: i32) -> Option<ExitStatus> {
    let mut status = 0;
    // SAFETY: writes one integer.
    let waited = unsafe { libc::waitpid(pid, &raw mut status, 0) };
    (waited > 0).then(|| ExitStatus::from_wait_status(status))
}

#[expect(unsafe_code, reason = "TIOCSWINSZ is an ioctl")]
fn set_size(terminal: &File, size: TerminalSize) {
    let size = winsize(size);
    // SAFETY: the descriptor is a terminal, and the kernel reads one struct.
    unsafe { libc::ioctl(terminal.as_raw_fd(), libc::TIOCSWINSZ, &raw const size) };
}

/// Converts the size for `TIOCSWINSZ`.
pub(super) fn winsize(size: TerminalSize) -> Winsize {
    Winsize { ws_row: size.height, ws_col: size.width, ws_xpixel: 0, ws_ypixel: 0 }
}
