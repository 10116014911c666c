//! `/v1/client/allocation/<id>/exec`: runs a command in a task over a WebSocket, using Nomad's JSON
//! frames.

use std::time::Duration;

use axum::extract::FromRequestParts as _;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade};
use axum::http::Request;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::stream::SplitSink;
use futures::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use stead_api::decode::from_slice;
use stead_model::AllocId;
use stead_sys::error::ErrorKind;
use tokio::sync::mpsc;

use super::job_actions::ActionRef;
use crate::context::Context;
use crate::error::HttpError;
use crate::middleware::auth;
use crate::middleware::permissions::RouteAuth;
use crate::middleware::reauth::StreamAuth;
use crate::node_api::{ExecInput, ExecOutput, ExecRequest, ExecSession, NodeApiError};
use crate::query::Query;
use crate::response::HandlerResult;

/// Idle time after which a heartbeat frame is sent.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

/// Time limit for the handshake message that carries the token.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for the peer to close its side of a finished session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum message size. Clients send input in chunks of a few kilobytes, and the first message
/// arrives before authentication.
const MAX_MESSAGE_BYTES: usize = 1024 * 1024;

/// The command of a session.
#[derive(Debug)]
pub(super) enum Program {
    /// A program and its arguments, chosen by the caller.
    Command(Vec<String>),
    /// An `action` block of the task.
    Action(ActionRef),
    /// The operation in the caller's first message, which keeps its secrets out of the URL.
    Operation {
        /// Whether the URL declares a privileged command, so that the token was checked for one.
        is_privileged: bool,
    },
}

/// `GET /v1/client/allocation/<id>/exec`.
pub(crate) async fn run(
    cx: &Context,
    query: &Query,
    id: &str,
    request: &Request<Bytes>,
    route: &RouteAuth,
) -> HandlerResult {
    let command = stead_sys::json::from_str(query.text("command")).map_err(|error| {
        HttpError::bad_request(format!("invalid command: expected a JSON list of strings: {error}"))
    });
    upgrade(cx, query, id, command.map(Program::Command), request, route).await
}

/// `GET /v1/client/allocation/<id>/session`.
pub(crate) async fn operate(
    cx: &Context,
    query: &Query,
    id: &str,
    request: &Request<Bytes>,
    route: &RouteAuth,
) -> HandlerResult {
    let is_privileged = query.non_empty("privileged").is_some();
    upgrade(cx, query, id, Ok(Program::Operation { is_privileged }), request, route).await
}

/// Upgrades the connection and runs the program. Later errors are reported in the close frame. As in
/// Nomad, a missing upgrade is reported before an invalid `program`.
pub(super) async fn upgrade(
    cx: &Context,
    query: &Query,
    id: &str,
    program: Result<Program, HttpError>,
    request: &Request<Bytes>,
    route: &RouteAuth,
) -> HandlerResult {
    let (mut parts, _) = request.clone().into_parts();
    let upgrade = WebSocketUpgrade::from_request_parts(&mut parts, cx).await.map_err(|error| {
        tracing::debug!(%error, "exec request is not a WebSocket upgrade");
        HttpError::nomad(ErrorKind::Internal, "websocket connection not found in context")
    })?;
    let program = program?;
    let request = ExecRequest {
        task: query.text("task").to_owned(),
        command: Vec::new(),
        tty: query.flag("tty", false)?,
    };
    let handshake = query.flag("ws_handshake", false)?;
    let header_auth = (!handshake).then(|| StreamAuth::for_uri(cx, query, &parts.uri));
    let head = Request::from_parts(parts, ());
    let (cx, alloc, route) = (cx.clone(), AllocId::from(id), route.clone());
    let upgrade = upgrade.max_message_size(MAX_MESSAGE_BYTES).max_frame_size(MAX_MESSAGE_BYTES);
    Ok(upgrade.on_upgrade(move |socket| async move {
        let mut socket = socket;
        let authorized = match header_auth {
            Some(auth) => Ok(auth),
            None => authorize_handshake(&cx, &mut socket, &head, &route).await,
        };
        let result = match authorized {
            Ok(auth) => {
                let session = session(&cx, &mut socket, &alloc, program, request);
                tokio::select! {
                    biased;
                    result = session => result,
                    // Dropping the session kills the command.
                    () = auth.revoked() => {
                        let reason = "permission to exec has expired or was revoked";
                        Err(close_frame(CLOSE_POLICY_VIOLATION, reason))
                    }
                }
            }
            Err(denied) => Err(denied),
        };
        let frame = match result {
            Ok(()) => CloseFrame { code: 1000, reason: "".into() },
            Err(frame) => frame,
        };
        // The peer may have disconnected already.
        drop(socket.send(Message::Close(Some(frame))).await);
        // Closing with unread input would reset the connection, and discard the last output.
        let drained = async { while let Some(Ok(_)) = socket.recv().await {} };
        tokio::time::timeout(CLOSE_TIMEOUT, drained).await.unwrap_or_default();
    }))
}

/// Reads and authorizes the handshake message: `{"version": 1, "auth_token": "…"}`.
async fn authorize_handshake(
    cx: &Context,
    socket: &mut WebSocket,
    head: &Request<()>,
    route: &RouteAuth,
) -> Result<StreamAuth, CloseFrame> {
    let message = match tokio::time::timeout(HANDSHAKE_TIMEOUT, socket.recv()).await {
        Ok(Some(Ok(message))) => message.into_text().unwrap_or_default(),
        Ok(Some(Err(_)) | None) | Err(_) => {
            return Err(close_frame(CLOSE_POLICY_VIOLATION, "failed to read handshake"));
        }
    };
    let hello: Handshake = from_slice(message.as_bytes()).unwrap_or_default();
    if hello.version != 1 {
        return Err(close_frame(CLOSE_POLICY_VIOLATION, "unexpected handshake value"));
    }
    let token = hello.auth_token.as_str();
    let authorized = auth::authorize_deferred(cx, head, token, route).await;
    Box::pin(crate::audit::deferred(cx, head, token, route, authorized.is_ok())).await;
    authorized
        .map(|query| StreamAuth::for_uri(cx, &query, head.uri()))
        .map_err(|denied| close_frame(CLOSE_POLICY_VIOLATION, denied.text()))
}

/// Close code for a rejected request (RFC 6455, section 7.4.1).
const CLOSE_POLICY_VIOLATION: u16 = 1008;
/// Close code for a failure while running the command.
const CLOSE_INTERNAL_ERROR: u16 = 1011;

fn close_frame(code: u16, text: &str) -> CloseFrame {
    // A control frame holds at most 125 bytes, two of them the code (RFC 6455, section 5.5).
    const MAX_REASON_BYTES: usize = 123;
    const ELLIPSIS: &str = "…";
    let reason = if text.len() <= MAX_REASON_BYTES {
        text.to_owned()
    } else {
        format!(
            "{}{ELLIPSIS}",
            &text[..text.floor_char_boundary(MAX_REASON_BYTES - ELLIPSIS.len())]
        )
    };
    CloseFrame { code, reason: reason.into() }
}

async fn session(
    cx: &Context,
    socket: &mut WebSocket,
    alloc: &AllocId,
    program: Program,
    mut request: ExecRequest,
) -> Result<(), CloseFrame> {
    if matches!(&program, Program::Command(command) if command.is_empty()) {
        return Err(close_frame(CLOSE_POLICY_VIOLATION, "command is not present"));
    }
    if let Some(watch) = &cx.watch
        && watch.state().alloc(alloc).is_none()
    {
        return Err(close_frame(
            CLOSE_POLICY_VIOLATION,
            &format!("Unknown allocation \"{alloc}\""),
        ));
    }
    let Ok(local) = cx.local() else {
        return Err(close_frame(CLOSE_POLICY_VIOLATION, "client is not enabled on this agent"));
    };
    request.command = match program {
        Program::Command(command) => command,
        Program::Operation { is_privileged } => {
            let operation = read_operation(cx, socket, alloc).await?;
            if !is_privileged && may_be_privileged(&operation) {
                let text = "a privileged command needs `privileged=true` in the URL";
                return Err(close_frame(CLOSE_POLICY_VIOLATION, text));
            }
            let failed = |error: NodeApiError| close_frame(CLOSE_INTERNAL_ERROR, &error.text);
            let session = local.session(alloc.clone(), request.task, operation).await;
            return relay(socket, session.map_err(failed)?, &[]).await.map_err(failed);
        }
        Program::Action(action) => {
            let found = local.allocation(alloc);
            let found = found.ok_or_else(|| format!("Unknown allocation \"{alloc}\""));
            let command = found.and_then(|alloc| action.command(&alloc, &request.task));
            command.map_err(|text| close_frame(CLOSE_POLICY_VIOLATION, &text))?
        }
    };
    // A terminal merges stdout and stderr.
    let streams: Streams = if request.tty { &["stdout"] } else { &["stdout", "stderr"] };
    let opened = local.exec(alloc.clone(), request).await;
    let session = opened.map_err(|error| close_frame(CLOSE_INTERNAL_ERROR, &error.text))?;
    relay(socket, session, streams)
        .await
        .map_err(|error| close_frame(CLOSE_INTERNAL_ERROR, &error.text))
}

/// Serde also decodes the options from a list, in which they have no names.
fn may_be_privileged(operation: &Value) -> bool {
    operation.get("Exec").is_some_and(|exec| !exec[1].is_object() || exec[1]["privileged"] == true)
}

/// Reads the operation. Refuses to write to the files of a leased job.
async fn read_operation(
    cx: &Context,
    socket: &mut WebSocket,
    alloc: &AllocId,
) -> Result<Value, CloseFrame> {
    let refused = |text: &str| close_frame(CLOSE_POLICY_VIOLATION, text);
    let Ok(Some(Ok(message))) = tokio::time::timeout(HANDSHAKE_TIMEOUT, socket.recv()).await else {
        return Err(refused("failed to read the operation"));
    };
    let operation: Value = serde_json::from_slice(&message.into_data())
        .map_err(|_| refused("invalid operation: expected JSON"))?;
    if let Some(server) = cx.server.as_ref().filter(|_| operation.get("Write").is_some()) {
        server.check_alloc_lease(alloc).map_err(|it| refused(HttpError::from(it).text()))?;
    }
    Ok(operation)
}

/// Names of the command's output streams.
type Streams = &'static [&'static str];

/// Relays input and output until the command exits or the peer disconnects. The two directions run
/// concurrently, because a command may block on its output before it reads more input.
async fn relay(
    socket: &mut WebSocket,
    session: ExecSession,
    streams: Streams,
) -> Result<(), NodeApiError> {
    let (mut to_peer, mut from_peer) = socket.split();
    let ExecSession { input, output } = session;
    let receive = async {
        loop {
            match from_peer.next().await {
                Some(Ok(Message::Text(text))) => forward_input(&input, &text).await,
                Some(Ok(Message::Binary(bytes))) => {
                    forward_input(&input, &String::from_utf8_lossy(&bytes)).await;
                }
                Some(Ok(Message::Ping(_) | Message::Pong(_))) => {}
                Some(Ok(Message::Close(_)) | Err(_)) | None => return,
            }
        }
    };
    // Dropping the session kills the command.
    tokio::select! {
        biased;
        // Polled first, so that a disconnect is noticed while the command prints continuously.
        () = receive => Ok(()),
        result = send_output(&mut to_peer, output, streams) => result,
    }
}

/// Sends the command's output and exit status to the peer.
async fn send_output(
    peer: &mut Peer<'_>,
    mut output: mpsc::Receiver<Result<ExecOutput, NodeApiError>>,
    streams: Streams,
) -> Result<(), NodeApiError> {
    loop {
        let frame = match tokio::time::timeout(HEARTBEAT_INTERVAL, output.recv()).await {
            Ok(Some(Ok(ExecOutput::Stdout(data)))) => frame("stdout", &data),
            Ok(Some(Ok(ExecOutput::Stderr(data)))) => frame("stderr", &data),
            Ok(Some(Ok(ExecOutput::Exited(code)))) => return send_exit(peer, code, streams).await,
            Ok(Some(Err(error))) => return Err(error),
            Ok(None) => {
                let text = "the command's exit status is unknown".to_owned();
                return Err(NodeApiError { kind: ErrorKind::Internal, text });
            }
            Err(_) => json!({}),
        };
        if send(peer, frame).await.is_err() {
            return Ok(());
        }
    }
}

async fn send_exit(peer: &mut Peer<'_>, code: i32, streams: Streams) -> Result<(), NodeApiError> {
    let result = if code == 0 { json!({}) } else { json!({ "exit_code": code }) };
    let closed = streams.iter().map(|stream| json!({ *stream: { "close": true } }));
    for frame in closed.chain([json!({ "exited": true, "result": result })]) {
        // Ignore errors: the peer may have disconnected.
        drop(send(peer, frame).await);
    }
    Ok(())
}

fn frame(stream: &str, data: &Bytes) -> Value {
    json!({ stream: { "data": STANDARD.encode(data) } })
}

stead_api_client::views! { "snake_case"
    struct Handshake { version: u64, auth_token: String }
    struct InputFrame { stdin: Stdin, tty_size: TtySize }
    struct Stdin { data: Option<String>, close: bool }
    struct TtySize { width: Option<i64>, height: Option<i64> }
}

type Peer<'a> = SplitSink<&'a mut WebSocket, Message>;

async fn send(peer: &mut Peer<'_>, frame: Value) -> Result<(), axum::Error> {
    peer.send(Message::Text(frame.to_string().into())).await
}

/// Passes one frame from the peer to the command. An empty object is a heartbeat.
async fn forward_input(command: &mpsc::Sender<ExecInput>, text: &str) {
    let Ok(InputFrame { stdin, tty_size }) = from_slice(text.as_bytes()) else { return };
    let mut inputs = Vec::new();
    if let Some(data) = stdin.data.and_then(|data| STANDARD.decode(data).ok()) {
        inputs.push(ExecInput::Stdin(Bytes::from(data)));
    }
    if stdin.close {
        inputs.push(ExecInput::Close);
    }
    let size = |cells: Option<i64>| u16::try_from(cells?).ok();
    if let (Some(width), Some(height)) = (size(tty_size.width), size(tty_size.height)) {
        inputs.push(ExecInput::Resize { width, height });
    }
    for input in inputs {
        // The command has exited, and its exit status follows on the output channel.
        if command.send(input).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn privileged_command_is_recognized_in_each_encoding() {
        let check = |options: Value| may_be_privileged(&json!({ "Exec": [{}, options] }));
        assert!(check(json!({ "privileged": true })) && check(json!([null, null, true, false])));
        assert!(!check(json!({ "privileged": false })) && !may_be_privileged(&json!("Attach")));
    }
}
