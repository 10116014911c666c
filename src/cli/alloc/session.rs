//! Client side of an `alloc exec` session: Nomad's JSON frames with base64 data, over a WebSocket.

use std::io::Read as _;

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

/// Session settings.
#[derive(Debug, Clone, Copy)]
pub(super) struct Options {
    /// Whether stdin is forwarded.
    pub(super) stdin: bool,
    /// Whether the command has a pseudo-terminal.
    pub(super) tty: bool,
    /// Escape character, recognized at the start of a line.
    pub(super) escape: Option<u8>,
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
pub(super) async fn run(socket: Socket, options: Options) -> Outcome {
    let raw = options.tty.then(RawModeGuard::enter).flatten();
    let outcome = relay(socket, options).await;
    drop(raw);
    outcome
}

async fn relay(socket: Socket, options: Options) -> Outcome {
    let (mut to_task, mut from_task) = socket.split();
    let input =
        if options.stdin { read_stdin(options.escape.filter(|_| options.tty)) } else { closed() };
    if options.tty
        && let Some(size) = terminal_size()
    {
        let frame = json!({ "tty_size": size }).to_string();
        to_task.send(Message::text(frame)).await.map_err(|error| connection_lost(&error))?;
    }
    let print = async {
        loop {
            match from_task.next().await {
                Some(Ok(Message::Text(text))) => {
                    if let Some(code) = handle_frame(&text)? {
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
        () = forward_input(input, to_task, options.tty) => Ok(1),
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

/// Reads stdin on a detached thread, because a blocking terminal read cannot be cancelled.
fn read_stdin(escape: Option<u8>) -> mpsc::Receiver<Input> {
    let (sender, receiver) = mpsc::channel(8);
    drop(std::thread::spawn(move || {
        let mut buffer = [0; 4096];
        let mut keys = EscapeFilter { escape, line_start: true, pending: false };
        while let Ok(count @ 1..) = std::io::stdin().read(&mut buffer) {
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

/// Prints a frame's output. Returns the exit code if the command has exited.
fn handle_frame(text: &str) -> Result<Option<u8>, Failure> {
    let frame: ExecFrame = stead_api::decode::from_slice(text.as_bytes())
        .map_err(|error| Failure::with_context("failed to exec into task", &error))?;
    if let Some(data) = frame.stdout.data {
        output::raw(&STANDARD.decode(data).unwrap_or_default());
    }
    if let Some(data) = frame.stderr.data {
        output::raw_error(&STANDARD.decode(data).unwrap_or_default());
    }
    Ok(frame.exited.then(|| u8::try_from(frame.result.exit_code).unwrap_or(1)))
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
fn stty_size() -> Option<(u16, u16)> {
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
