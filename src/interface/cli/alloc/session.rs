//! Client side of an `alloc exec` session: Nomad's JSON frames with base64 data, over a WebSocket.

use std::io::{Read, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::OptionFuture;
use futures::stream::SplitSink;
use futures::{SinkExt as _, StreamExt as _};
use nix::sys::termios::{self, SetArg, Termios};
use serde_json::{Value, json};
use stead_view::ExecFrame;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::Message;

use crate::client::Socket;
use crate::exit::{Failure, Outcome};
use crate::output;

/// The exit code of a process that SIGPIPE has killed.
const EXIT_BROKEN_PIPE: u8 = 141;

/// Session settings.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Options {
    /// Whether stdin is forwarded.
    pub(crate) stdin: bool,
    /// Whether the command has a pseudo-terminal.
    pub(crate) tty: bool,
    /// Escape character, recognized at the start of a line.
    pub(crate) escape: Option<u8>,
}

/// Puts the terminal in raw mode, and restores the saved settings on drop.
struct RawModeGuard(Termios);

impl RawModeGuard {
    fn enter() -> Option<Self> {
        let before = termios::tcgetattr(std::io::stdin()).ok()?;
        let mut raw = before.clone();
        termios::cfmakeraw(&mut raw);
        termios::tcsetattr(std::io::stdin(), SetArg::TCSANOW, &raw).ok()?;
        Some(Self(before))
    }
}

impl Drop for RawModeGuard {
    fn drop(&mut self) {
        // This only fails if the terminal is gone.
        termios::tcsetattr(std::io::stdin(), SetArg::TCSANOW, &self.0).unwrap_or_default();
    }
}

/// Runs the session until the command exits, and returns its exit code.
pub(crate) async fn run(socket: Socket, options: Options) -> Outcome {
    let raw = options.tty.then(RawModeGuard::enter).flatten();
    let escape = options.escape.filter(|_| options.tty);
    let input = if options.stdin { read(std::io::stdin(), escape) } else { closed() };
    let print = |stdout: &[u8], stderr: &[u8]| {
        output::raw(stdout);
        output::raw_error(stderr);
        Ok(output::is_closed().then_some(EXIT_BROKEN_PIPE))
    };
    let outcome = relay(socket, input, options.tty, print).await;
    drop(raw);
    outcome
}

/// Runs a session on other streams. Fails with its stderr unless it exits with 0.
pub(crate) async fn transfer(
    socket: Socket,
    input: impl Read + Send + 'static,
    mut output: impl Write,
) -> Result<(), Failure> {
    let mut message = String::new();
    let collect = |stdout: &[u8], stderr: &[u8]| {
        message.push_str(&String::from_utf8_lossy(stderr));
        let written = output.write_all(stdout);
        written
            .map(|()| None)
            .map_err(|error| Failure::with_context("failed to write the output", &error))
    };
    match relay(socket, read(input, None), false, collect).await? {
        0 => Ok(()),
        _ => Err(Failure::new(format!("Error: {message}"))),
    }
}

/// `deliver` gets stdout and stderr, and may end the session with an exit code.
async fn relay(
    socket: Socket,
    input: mpsc::Receiver<Input>,
    tty: bool,
    mut deliver: impl FnMut(&[u8], &[u8]) -> Result<Option<u8>, Failure>,
) -> Outcome {
    let (mut to_task, mut from_task) = socket.split();
    if tty && let Some(size) = terminal_size() {
        let frame = json!({ "tty_size": size }).to_string();
        to_task.send(Message::text(frame)).await.map_err(|error| connection_lost(&error))?;
    }
    let print = async {
        loop {
            match from_task.next().await {
                Some(Ok(Message::Text(text))) => {
                    let frame: ExecFrame =
                        stead_api::decode::from_slice(text.as_bytes()).map_err(|error| {
                            Failure::with_context("failed to exec into task", &error)
                        })?;
                    let [stdout, stderr] = [frame.stdout.data, frame.stderr.data]
                        .map(|data| STANDARD.decode(data.unwrap_or_default()).unwrap_or_default());
                    let exit =
                        frame.exited.then(|| u8::try_from(frame.result.exit_code).unwrap_or(1));
                    if let Some(code) = deliver(&stdout, &stderr)?.or(exit) {
                        return Ok(code);
                    }
                }
                Some(Ok(Message::Close(close))) => return Err(closed_by_agent(close)),
                Some(Ok(_)) => {}
                Some(Err(error)) => return Err(connection_lost(&error)),
                None => {
                    let text = "failed to exec into task: the agent closed the connection";
                    return Err(Failure::new(text));
                }
            }
        }
    };
    // Input and output run concurrently, because the command may not read more input until its
    // output is drained.
    tokio::select! {
        biased;
        outcome = print => outcome,
        () = forward_input(input, to_task, tty) => Ok(1),
    }
}

/// Forwards input and window size changes. Completes only when the user types the disconnect
/// escape.
async fn forward_input(
    mut input: mpsc::Receiver<Input>,
    mut to_task: SplitSink<Socket, Message>,
    has_window: bool,
) {
    let resized = has_window.then(|| signal(SignalKind::window_change()).ok());
    let mut resized = resized.flatten();
    loop {
        let event = tokio::select! {
            event = input.recv() => event,
            Some(Some(())) = OptionFuture::from(resized.as_mut().map(Signal::recv)) => {
                if let Some(size) = terminal_size() {
                    let frame = json!({ "tty_size": size }).to_string();
                    // A send failure is reported by the receiving half.
                    drop(to_task.send(Message::text(frame)).await);
                }
                continue;
            }
        };
        let frame = match &event {
            Some(Input::Bytes(bytes)) => json!({ "stdin": { "data": STANDARD.encode(bytes) } }),
            Some(Input::Escape) => return,
            None => json!({ "stdin": { "close": true } }),
        };
        let sent = to_task.send(Message::text(frame.to_string())).await;
        if sent.is_err() || event.is_none() {
            // The receiving half reports the connection error or the exit code.
            return std::future::pending().await;
        }
    }
}

enum Input {
    Bytes(Vec<u8>),
    Escape,
}

fn closed() -> mpsc::Receiver<Input> {
    mpsc::channel(1).1
}

/// Reads the input on a detached thread, because a blocking terminal read cannot be cancelled.
fn read(mut input: impl Read + Send + 'static, escape: Option<u8>) -> mpsc::Receiver<Input> {
    let (sender, receiver) = mpsc::channel(8);
    drop(std::thread::spawn(move || {
        let mut buffer = vec![0; 32 << 10];
        let mut keys = EscapeFilter { escape, line_start: true, pending: false };
        while let Ok(count @ 1..) = input.read(&mut buffer) {
            let Some(bytes) = keys.filter(&buffer[..count]) else {
                sender.blocking_send(Input::Escape).unwrap_or_default();
                return;
            };
            if !bytes.is_empty() && sender.blocking_send(Input::Bytes(bytes)).is_err() {
                return;
            }
        }
    }));
    receiver
}

/// Removes escape sequences from terminal input.
struct EscapeFilter {
    escape: Option<u8>,
    line_start: bool,
    pending: bool,
}

impl EscapeFilter {
    /// Returns the bytes to forward, or `None` on the disconnect escape.
    fn filter(&mut self, input: &[u8]) -> Option<Vec<u8>> {
        let Some(escape) = self.escape else { return Some(input.to_vec()) };
        let mut out = Vec::with_capacity(input.len());
        for &byte in input {
            if std::mem::take(&mut self.pending) {
                match byte {
                    b'.' => return None,
                    byte if byte == escape => out.push(escape),
                    byte => out.extend([escape, byte]),
                }
                self.line_start = byte == b'\r' || byte == b'\n';
            } else if self.line_start && byte == escape {
                self.pending = true;
            } else {
                out.push(byte);
                self.line_start = byte == b'\r' || byte == b'\n';
            }
        }
        Some(out)
    }
}

fn connection_lost(error: &tokio_tungstenite::tungstenite::Error) -> Failure {
    Failure::with_context("failed to exec into task", error)
}

fn closed_by_agent(close: Option<tokio_tungstenite::tungstenite::protocol::CloseFrame>) -> Failure {
    let reason = close.map(|close| close.reason.to_string()).unwrap_or_default();
    Failure::new(format!("failed to exec into task: {reason}"))
}

fn terminal_size() -> Option<Value> {
    stty_size().map(|(height, width)| json!({ "height": height, "width": width }))
}

/// Returns the terminal's rows and columns. Runs `stty size`, because the ioctl would need unsafe
/// code.
pub(crate) fn stty_size() -> Option<(u16, u16)> {
    let mut command = stead_sys::command::command("stty");
    let out = command.arg("size").stdin(std::process::Stdio::inherit()).output().ok()?;
    let text = String::from_utf8(out.stdout).ok()?;
    let (rows, columns) = text.trim().split_once(' ')?;
    Some((rows.parse().ok()?, columns.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::EscapeFilter;

    #[test]
    fn escape_disconnects_only_at_the_start_of_a_line() {
        let mut keys = EscapeFilter { escape: Some(b'~'), line_start: true, pending: false };
        assert_eq!(keys.filter(b"ls ~.\r"), Some(b"ls ~.\r".to_vec()));
        assert_eq!(keys.filter(b"~~x\r"), Some(b"~x\r".to_vec()));
        assert_eq!(keys.filter(b"~"), Some(Vec::new()));
        assert_eq!(keys.filter(b"."), None);
    }
}
