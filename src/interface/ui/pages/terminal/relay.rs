//! Moves input to the command, and its output through the screen to the browser.
//!
//! A command can print faster than any browser can draw. The screen absorbs the output, and the
//! browser gets a frame only after it has acknowledged the previous one. Emulation rests longer
//! than it works, which blocks the command's writes and leaves the runtime's worker to other tasks.
//!
//! The buffers on the way from the task are then full, and would delay the effect of Ctrl-C. For a
//! while after that key, the relay therefore reads ahead and skips lines that would scroll away.

use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::ws::{Message, WebSocket};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::stream::SplitStream;
use futures::{SinkExt as _, StreamExt as _};
use serde_json::json;
use stead_sys::clock;
use stead_view::ExecFrame;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::{self, Message as ExecMessage};

use super::exec::Connection;
use super::screen::{Screen, Size};
use crate::context::Context;

const FRAME_INTERVAL: Duration = Duration::from_millis(25);
/// Work after which the relay rests.
const WORK_SLICE: Duration = Duration::from_millis(2);
/// Emulation rests this many times as long as it worked.
const REST_FACTOR: u32 = 3;
const MAX_REST: Duration = Duration::from_millis(20);
const CTRL_C: u8 = 3;
/// Time after Ctrl-C during which output is read ahead.
const READ_AHEAD_TIME: Duration = Duration::from_secs(10);
const READ_AHEAD_BYTES: usize = 128 * 1024;
/// Output between two readings of the clock. Two bytes can erase the whole screen.
const FEED_BYTES: usize = 256;
/// Maximum number of messages that wait for the command to read its input.
const MAX_QUEUED_INPUTS: usize = 512;
/// Interval of the check for a logout, and of pings.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Silence after which a browser counts as disconnected. It responds to pings even while hidden.
const BROWSER_TIMEOUT: Duration = Duration::from_mins(1);
const DISCONNECTED: &str = "The browser has disconnected.";

/// The command's exit code, or a message for the user.
type End = Result<i64, String>;

struct Relay<'a> {
    browser: &'a mut WebSocket,
    input: mpsc::Sender<String>,
    screen: Screen,
    /// Output that the screen has not been given yet.
    backlog: Vec<u8>,
    /// The size that the screen has not been given yet.
    new_size: Option<Size>,
    /// Set when the output has ended. The backlog is shown first.
    end: Option<End>,
    read_ahead_until: Instant,
    /// End of the current rest.
    next_work: Option<Instant>,
    /// Earliest time of the next frame. `None` until the browser has acknowledged the last one.
    next_frame: Option<Instant>,
    last_received: Instant,
    /// Time spent since the last rest.
    worked: Duration,
}

fn now() -> Instant {
    clock::monotonic().into()
}

/// Completes at once for `None`, which a timer would round up to a millisecond.
async fn wait_until(time: Option<Instant>) {
    if let Some(time) = time {
        tokio::time::sleep_until(time).await;
    }
}

/// Relays until the command exits or either side disconnects.
pub(super) async fn run(
    cx: &Context,
    browser: &mut WebSocket,
    connection: Connection,
    size: Size,
) -> End {
    let screen = Screen::new(size).ok_or("Invalid terminal size.")?;
    let (mut stdin, output) = connection.split();
    let (input, mut queue) = mpsc::channel::<String>(MAX_QUEUED_INPUTS);
    // Concurrent with the output, because a command may read only after it has written.
    let write = async {
        while let Some(frame) = queue.recv().await {
            if stdin.send(ExecMessage::text(frame)).await.is_err() {
                break;
            }
        }
        // The output reports why the connection closed.
        std::future::pending().await
    };
    let mut relay = Relay {
        browser,
        input,
        screen,
        backlog: Vec::new(),
        new_size: None,
        end: None,
        read_ahead_until: now(),
        next_work: None,
        next_frame: Some(now()),
        last_received: now(),
        worked: Duration::ZERO,
    };
    relay.send_size();
    tokio::select! {
        end = relay.run(cx, output) => end,
        end = write => end,
    }
}

impl Relay<'_> {
    async fn run(&mut self, cx: &Context, mut output: SplitStream<Connection>) -> End {
        let mut checks = tokio::time::interval_at(now() + CHECK_INTERVAL, CHECK_INTERVAL);
        let end = loop {
            if let Some(end) = self.end.take_if(|_| self.backlog.is_empty()) {
                break end;
            }
            let frame_time = self.next_frame.filter(|_| self.screen.has_changed());
            let limit = if now() < self.read_ahead_until { READ_AHEAD_BYTES } else { 0 };
            let wants_output = self.end.is_none() && self.backlog.len() <= limit;
            let has_work = !self.backlog.is_empty() || self.new_size.is_some();
            let flow = tokio::select! {
                biased;
                _ = checks.tick() => self.check(cx).await,
                message = self.browser.recv() => self.on_browser(message.and_then(Result::ok)),
                () = wait_until(frame_time), if frame_time.is_some() => {
                    let frame = self.measure(Screen::frame);
                    self.next_frame = None;
                    self.send(Message::text(frame)).await
                }
                message = output.next(), if wants_output => {
                    self.end = self.on_output(message).break_value();
                    Continue(())
                }
                () = wait_until(self.next_work), if has_work => {
                    self.work();
                    Continue(())
                }
            };
            if let Break(end) = flow {
                return end;
            }
        };
        let frame = self.screen.last_frame();
        drop(self.send(Message::text(frame)).await);
        end
    }

    fn measure<T>(&mut self, work: impl FnOnce(&mut Screen) -> T) -> T {
        let started = now();
        let result = work(&mut self.screen);
        self.worked += now() - started;
        result
    }

    /// Updates the screen until the backlog is empty or it is time to rest.
    fn work(&mut self) {
        if let Some(size) = self.new_size.take() {
            self.measure(|screen| screen.resize(size));
            self.send_size();
        }
        let mut backlog = std::mem::take(&mut self.backlog);
        let mut done = self.measure(|screen| screen.skippable(&backlog));
        for bytes in backlog[done..].chunks(FEED_BYTES) {
            let replies = self.measure(|screen| screen.feed(bytes));
            // A command that sends queries without reading must not displace the user's input.
            if !replies.is_empty() && self.input.capacity() > MAX_QUEUED_INPUTS / 2 {
                self.send_input(replies.as_bytes());
            }
            done += bytes.len();
            if self.worked >= WORK_SLICE {
                break;
            }
        }
        backlog.drain(..done);
        self.backlog = backlog;
        self.next_work = (self.worked >= WORK_SLICE).then(|| {
            let factor = if now() < self.read_ahead_until { 0 } else { REST_FACTOR };
            now() + (std::mem::take(&mut self.worked) * factor).clamp(WORK_SLICE, MAX_REST)
        });
    }

    /// Returns false if the queue is full.
    fn send_input(&self, bytes: &[u8]) -> bool {
        let frame = json!({ "stdin": { "data": STANDARD.encode(bytes) } });
        self.input.try_send(frame.to_string()).is_ok()
    }

    fn send_size(&self) {
        let Size { cols, rows } = self.screen.size();
        // A full queue ends the session with the next input.
        drop(
            self.input
                .try_send(json!({ "tty_size": { "width": cols, "height": rows } }).to_string()),
        );
    }

    fn on_browser(&mut self, message: Option<Message>) -> ControlFlow<End> {
        self.last_received = now();
        match message {
            Some(Message::Binary(bytes)) if !self.send_input(&bytes) => {
                // Dropping a part of the input could turn it into another command.
                return Break(Err(
                    "The command does not read its input, and too much is waiting.".into()
                ));
            }
            Some(Message::Text(text)) if text.as_str() == "ack" => {
                self.next_frame.get_or_insert_with(|| now() + FRAME_INTERVAL);
            }
            Some(Message::Text(text)) => self.new_size = stead_sys::json::from_str(&text).ok(),
            Some(Message::Binary(bytes)) if bytes.contains(&CTRL_C) => {
                self.read_ahead_until = now() + READ_AHEAD_TIME;
            }
            Some(Message::Binary(_) | Message::Ping(_) | Message::Pong(_)) => {}
            Some(Message::Close(_)) | None => return Break(Err(DISCONNECTED.into())),
        }
        Continue(())
    }

    fn on_output(&mut self, message: Option<tungstenite::Result<ExecMessage>>) -> ControlFlow<End> {
        match message {
            Some(Ok(ExecMessage::Text(text))) => {
                let frame: ExecFrame = stead_sys::json::from_str(&text).unwrap_or_default();
                if frame.exited {
                    return Break(Ok(frame.result.exit_code));
                }
                let data = frame.stdout.data.or(frame.stderr.data).unwrap_or_default();
                self.backlog.extend(STANDARD.decode(data).unwrap_or_default());
            }
            Some(Ok(ExecMessage::Close(Some(frame)))) if !frame.reason.is_empty() => {
                return Break(Err(frame.reason.to_string()));
            }
            Some(Ok(ExecMessage::Close(_)) | Err(_)) | None => {
                return Break(Err("The connection to the node was lost.".into()));
            }
            Some(Ok(_)) => {}
        }
        Continue(())
    }

    async fn check(&mut self, cx: &Context) -> ControlFlow<End> {
        if !cx.ui.sessions.is_active(&cx.session).await {
            return Break(Err("You have been logged out.".into()));
        }
        if now() - self.last_received > BROWSER_TIMEOUT {
            return Break(Err(DISCONNECTED.into()));
        }
        self.send(Message::Ping(Bytes::new())).await
    }

    async fn send(&mut self, message: Message) -> ControlFlow<End> {
        match tokio::time::timeout(BROWSER_TIMEOUT, self.browser.send(message)).await {
            Ok(Ok(())) => Continue(()),
            Ok(Err(_)) | Err(_) => Break(Err(DISCONNECTED.into())),
        }
    }
}
