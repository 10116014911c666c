//! Moves input to the command, and its output through the screen to the browser.
//!
//! A command can print faster than any browser can draw. The screen absorbs the output, and the
//! browser gets a frame only after it has acknowledged the previous one. Emulation rests as long as
//! it works, which blocks the command's writes and leaves the runtime's worker to other tasks.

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
const MAX_REST: Duration = Duration::from_millis(50);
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
    backlog: Bytes,
    /// Earliest time of the next frame. `None` until the browser has acknowledged the last one.
    next_frame: Option<Instant>,
    last_received: Instant,
    /// Time spent since the last rest.
    worked: Duration,
}

fn now() -> Instant {
    clock::monotonic().into()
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
        backlog: Bytes::new(),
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
        loop {
            let frame_time = self.next_frame.filter(|_| self.screen.has_changed());
            let flow = tokio::select! {
                biased;
                _ = checks.tick() => self.check(cx).await,
                message = self.browser.recv() => self.on_browser(message.and_then(Result::ok)),
                () = tokio::time::sleep_until(frame_time.unwrap_or_else(now)), if frame_time.is_some() => {
                    let frame = self.measure(Screen::frame);
                    self.next_frame = None;
                    self.send(Message::text(frame)).await
                }
                message = output.next(), if self.backlog.is_empty() => self.on_output(message),
                () = std::future::ready(()), if !self.backlog.is_empty() => Continue(()),
            };
            if let Break(end) = flow {
                if !matches!(&end, Err(error) if error == DISCONNECTED) {
                    let frame = self.screen.last_frame();
                    drop(self.send(Message::text(frame)).await);
                }
                return end;
            }
            self.feed();
            if self.worked >= WORK_SLICE {
                tokio::time::sleep(std::mem::take(&mut self.worked).min(MAX_REST)).await;
            }
        }
    }

    fn measure<T>(&mut self, work: impl FnOnce(&mut Screen) -> T) -> T {
        let started = now();
        let result = work(&mut self.screen);
        self.worked += now() - started;
        result
    }

    fn feed(&mut self) {
        while !self.backlog.is_empty() && self.worked < WORK_SLICE {
            let bytes = self.backlog.split_to(self.backlog.len().min(FEED_BYTES));
            let replies = self.measure(|screen| screen.feed(&bytes));
            // A command that sends queries without reading must not displace the user's input.
            if !replies.is_empty() && self.input.capacity() > MAX_QUEUED_INPUTS / 2 {
                self.send_input(replies.as_bytes());
            }
        }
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
            Some(Message::Text(text)) => {
                if let Ok(size) = serde_json::from_str(&text) {
                    self.measure(|screen| screen.resize(size));
                    self.send_size();
                }
            }
            Some(Message::Binary(_) | Message::Ping(_) | Message::Pong(_)) => {}
            Some(Message::Close(_)) | None => return Break(Err(DISCONNECTED.into())),
        }
        Continue(())
    }

    fn on_output(&mut self, message: Option<tungstenite::Result<ExecMessage>>) -> ControlFlow<End> {
        match message {
            Some(Ok(ExecMessage::Text(text))) => {
                let frame: ExecFrame = serde_json::from_str(&text).unwrap_or_default();
                if frame.exited {
                    return Break(Ok(frame.result.exit_code));
                }
                let data = frame.stdout.data.or(frame.stderr.data).unwrap_or_default();
                self.backlog = STANDARD.decode(data).unwrap_or_default().into();
            }
            Some(Ok(ExecMessage::Close(Some(frame)))) if !frame.reason.is_empty() => {
                return Break(Err(frame.reason.to_string()));
            }
            Some(Ok(ExecMessage::Close(_)) | Err(_)) | None => {
                return Break(Err("The connection to the allocation's node was lost.".into()));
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
