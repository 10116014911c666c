//! Sends the leader's messages and heartbeats. Each channel has its own loop, so that a slow server
//! delays no other.

use std::sync::PoisonError;
use std::time::Duration;

use http::Method;
use stead_feature::calls::read_json;
use stead_feature::{Store, now};
use stead_http::Body;
use stead_sys::tasks::CancellationToken;
use stead_view::IngressStatus;

use crate::config::{Channel, Heartbeat};
use crate::feature::Alerts;
use crate::message::Message;
use crate::send::{self, HeartbeatClient};

/// Longest time for which a loop trusts the wall clock.
const MAX_SLEEP_SECONDS: u64 = 60;
/// Longest delay after a failed heartbeat. Healthchecks.io ignores more than five a minute.
const HEARTBEAT_RETRY_SECONDS: u64 = 20;
/// Longest time for which a message waits for the web UI's host name, as without a leader.
const ORIGIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of the heartbeats that this agent has sent.
#[derive(Debug, Clone, Default)]
pub(crate) struct LastPing {
    pub success: i64,
    pub error: String,
}

/// Delivers the alerts of a channel until `outdated` is cancelled.
pub(crate) async fn channel(
    cx: &Alerts,
    store: &Store,
    channel: &Channel,
    outdated: &CancellationToken,
) {
    let (journal, name) = (&cx.journal, channel.name.as_str());
    let mut changes = journal.subscribe();
    while !outdated.is_cancelled() {
        let time = now();
        let next =
            journal.edit(store, |it| (it.delay(name, time), it.batch(name, &cx.config.name, time)));
        let (delay, batch) = next.unwrap_or_default();
        if let Some(batch) = batch.filter(|_| journal.may_deliver(store)) {
            let (error, retry_after) =
                attempt_with_delay(cx, channel, &batch.message).await.unzip();
            journal.edit(store, |it| it.record(name, Some(&batch), error.as_deref(), now()));
            if let Some(delay) = retry_after {
                outdated.run_until_cancelled(tokio::time::sleep(delay)).await;
            }
            continue;
        }
        let seconds = delay.unwrap_or_default().unsigned_abs().clamp(1, MAX_SLEEP_SECONDS);
        tokio::select! {
            () = outdated.cancelled() => {}
            _ = changes.changed() => {}
            () = tokio::time::sleep(Duration::from_secs(seconds)), if delay.is_some() => {}
        }
    }
}

/// Sends a message once, and returns the error.
pub(crate) async fn attempt(cx: &Alerts, channel: &Channel, message: &Message) -> Option<String> {
    attempt_with_delay(cx, channel, message).await.map(|(error, _)| error)
}

/// Like [`attempt`], and also returns the delay that the server requested.
async fn attempt_with_delay(
    cx: &Alerts,
    channel: &Channel,
    message: &Message,
) -> Option<(String, Duration)> {
    let (name, title) = (channel.name.as_str(), message.title.as_str());
    let public = ui_origin(cx).await;
    let origin = public.as_ref().or(cx.own_ui_url.as_ref());
    let linked = origin.map(|origin| message.linked(origin, public.is_some()));
    let failure = send::deliver(channel, linked.as_ref().unwrap_or(message)).await.err();
    let error = failure.map(|it| (it.error.to_string(), it.retry_after));
    if let Some((error, _)) = &error {
        tracing::warn!(channel = name, title, %error, "failed to send an alert");
    } else {
        tracing::info!(channel = name, title, "sent an alert");
    }
    error
}

/// Returns the web UI's URL on the ingress.
async fn ui_origin(cx: &Alerts) -> Option<String> {
    let read = async {
        let response =
            cx.call_api(Method::GET, "ingress/status?brief=true&namespace=*", Body::empty());
        let status: IngressStatus = read_json(response.await.ok()?).await.ok()?;
        status.ui_origin().map(str::to_owned)
    };
    let public = tokio::time::timeout(ORIGIN_TIMEOUT, Box::pin(read)).await;
    public.ok().flatten()
}

/// Sends heartbeats while this server has a quorum.
pub(crate) async fn heartbeat(cx: &Alerts, store: &Store, heartbeat: Option<&Heartbeat>) {
    let Some(heartbeat) = heartbeat else { return };
    let (mut client, stop) = (HeartbeatClient::default(), cx.tasks.stop_token());
    while !stop.is_cancelled() {
        let is_sent = store.0.raft().is_led() && ping(cx, &mut client, heartbeat).await.is_none();
        let limit = if is_sent { u64::MAX } else { HEARTBEAT_RETRY_SECONDS };
        tokio::time::sleep(Duration::from_secs(heartbeat.interval_seconds.clamp(1, limit))).await;
    }
}

/// Sends one heartbeat, records the result, and returns the error.
pub(crate) async fn ping(
    cx: &Alerts,
    client: &mut HeartbeatClient,
    heartbeat: &Heartbeat,
) -> Option<String> {
    let error = client.ping(heartbeat).await.err().map(|error| error.to_string());
    let mut last = cx.heartbeat.lock().unwrap_or_else(PoisonError::into_inner);
    match &error {
        Some(error) if last.error.is_empty() => {
            tracing::warn!(%error, "failed to send a heartbeat");
        }
        Some(_) => {}
        None => last.success = now(),
    }
    last.error = error.clone().unwrap_or_default();
    error
}
