//! Reads usage history from nodes, with a timeout.

use std::time::Duration;

use axum::http::StatusCode;
use futures::StreamExt as _;
use stead_api_client::Call;
use stead_view::UsageHistory;

use crate::api;
use crate::context::Context;

/// Time within which all nodes must respond.
const TIMEOUT: Duration = Duration::from_secs(2);
const MAX_CONCURRENT_REQUESTS: usize = 16;

/// The reason why a node's history is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Missing {
    Denied,
    /// Recording is turned off.
    Disabled,
    /// The agent is too old to have the route.
    Unsupported,
    Unreachable,
}

/// Sends the requests concurrently. The results are in the same order.
pub(super) async fn all(
    cx: &Context,
    calls: Vec<Call<UsageHistory>>,
) -> Vec<Result<UsageHistory, Missing>> {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let mut requests = Vec::new();
    for call in calls {
        requests.push(Box::pin(one(cx, call, deadline)));
    }
    futures::stream::iter(requests).buffered(MAX_CONCURRENT_REQUESTS).collect().await
}

async fn one(
    cx: &Context,
    call: Call<UsageHistory>,
    deadline: tokio::time::Instant,
) -> Result<UsageHistory, Missing> {
    let read = async { api::bytes(cx.api.open(call).await?).await };
    let body = match tokio::time::timeout_at(deadline, read).await {
        Ok(Ok(body)) => body,
        Ok(Err(error)) if error.is_denied() => return Err(Missing::Denied),
        Ok(Err(error)) if is_unknown_route(error.status, &error.message) => {
            return Err(Missing::Unsupported);
        }
        Ok(Err(_)) | Err(_) => return Err(Missing::Unreachable),
    };
    match stead_sys::json::from_slice::<UsageHistory>(&body) {
        Ok(history) if history.disabled => Err(Missing::Disabled),
        Ok(history) if history.step > 0 => Ok(history),
        Ok(_) | Err(_) => Err(Missing::Unsupported),
    }
}

/// An unknown node or allocation gives a 404 too, but with a text of its own.
fn is_unknown_route(status: StatusCode, message: &str) -> bool {
    status == StatusCode::NOT_FOUND && message.to_ascii_lowercase().ends_with("not found")
}
