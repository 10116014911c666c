//! Accepts the browser's WebSocket, and authorizes and starts its session.

use std::time::Duration;

use axum::extract::FromRequestParts as _;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::http::request::Parts;
use axum::response::Response;
use futures::StreamExt as _;
use serde::Deserialize;
use serde_json::json;
use stead_api_client::Call;
use tokio::sync::Semaphore;

use super::screen::Size;
use super::{actions, command, exec, relay};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::format;
use crate::session::{csrf, origin_key};

/// Maximum number of terminals per agent.
const MAX_SESSIONS: usize = 32;
/// Maximum size of a message from the browser, which splits longer input.
const MAX_MESSAGE_BYTES: usize = 8 * 1024;
const START_TIMEOUT: Duration = Duration::from_secs(10);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

static SESSIONS: Semaphore = Semaphore::const_new(MAX_SESSIONS);

/// The browser's first message.
#[derive(Deserialize)]
struct Start {
    csrf: String,
    #[serde(default)]
    key: String,
    task: String,
    #[serde(default)]
    command: String,
    #[serde(default)]
    action: String,
    #[serde(default)]
    allocation: String,
    #[serde(flatten)]
    size: Size,
}

/// Returns the API call of the session that the browser requests, or a message for the user.
type SessionCall = fn(&Context, &Start) -> std::result::Result<Call, String>;

/// `allocations/*/terminal/socket`.
pub(super) async fn upgrade(cx: Context, request: Parts) -> Result<Response> {
    let call: SessionCall = |cx, start| {
        let command = command::split(&start.command);
        let command = command.ok_or("The command has a quote that is not closed.")?;
        Ok(exec::call(cx.param(0), &start.task, &command))
    };
    accept(cx, request, call).await
}

/// `jobs/*/actions/socket`.
pub(super) async fn upgrade_for_action(cx: Context, request: Parts) -> Result<Response> {
    let call: SessionCall =
        |cx, start| Ok(actions::call(cx, &start.allocation, &start.task, &start.action));
    accept(cx, request, call).await
}

/// Nothing runs until the first message presents the CSRF token.
async fn accept(cx: Context, mut request: Parts, call: SessionCall) -> Result<Response> {
    // Checks only the origin, because a browser cannot add a header to this request.
    csrf::check(&cx, &csrf::token(&cx))?;
    let upgrade = WebSocketUpgrade::from_request_parts(&mut request, &()).await;
    let upgrade = upgrade.map_err(|_| UiError::invalid("This address expects a WebSocket."))?;
    let permit = cx.ui.limits.stream(cx.caller())?;
    let upgrade = upgrade
        .read_buffer_size(MAX_MESSAGE_BYTES)
        .max_message_size(MAX_MESSAGE_BYTES)
        .max_frame_size(MAX_MESSAGE_BYTES);
    Ok(upgrade.on_upgrade(move |browser| {
        let tasks = cx.ui.settings.tasks.clone();
        tasks.spawn("terminal", async move {
            Box::pin(serve(&cx, browser, call)).await;
            drop(permit);
        });
        std::future::ready(())
    }))
}

async fn serve(cx: &Context, mut browser: WebSocket, call: SessionCall) {
    let result = tokio::select! {
        () = cx.ui.settings.stop.cancelled() => Err("The agent is shutting down.".to_owned()),
        result = run(cx, &mut browser, call) => result,
    };
    let last = match result {
        Ok(code) => json!({ "exit": code }),
        Err(error) => json!({ "error": format::capitalize(&format::truncate(&error, 500)) }),
    };
    let close = async {
        browser.send(Message::text(last.to_string())).await?;
        browser.send(Message::Close(None)).await?;
        // Closing with unread input would reset the connection, and could discard the message.
        while let Some(Ok(_)) = browser.next().await {}
        Ok::<_, axum::Error>(())
    };
    // The browser may have disconnected already.
    drop(tokio::time::timeout(CLOSE_TIMEOUT, close).await);
}

/// Returns the command's exit code, or a message for the user.
async fn run(
    cx: &Context,
    browser: &mut WebSocket,
    call: SessionCall,
) -> std::result::Result<i64, String> {
    let start = match tokio::time::timeout(START_TIMEOUT, browser.recv()).await {
        Ok(Some(Ok(Message::Text(text)))) => stead_sys::json::from_str::<Start>(&text).ok(),
        _ => None,
    };
    let start = start.ok_or("The browser did not start a session.")?;
    csrf::check(cx, &start.csrf).map_err(|error| format!("{error} Reload the page."))?;
    origin_key::check(cx, &start.key).map_err(|error| format!("{error} Log in again."))?;
    let call = call(cx, &start)?;
    if !cx.api.may(call.clone()).await {
        return Err(super::page::NEEDED_ROLE.to_owned());
    }
    let _permit = SESSIONS.try_acquire().map_err(|_| {
        format!("This agent already has {MAX_SESSIONS} terminals open. Close one and try again.")
    })?;
    let connection = exec::connect(&cx.api, &call.target()).await?;
    relay::run(cx, browser, connection, start.size).await
}
