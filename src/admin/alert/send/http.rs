//! The requests to ntfy, webhooks and the heartbeat's monitor. Redirects are not followed, because
//! they would turn a POST request into a GET request, or take credentials to another host.

use std::time::Duration;

use reqwest::header::{CONTENT_TYPE, RETRY_AFTER};
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder};
use serde_json::json;
use stead_sys::error::chain;
use stead_sys::http_client::HttpClientConfig;

use super::{Failure, SendError, in_time, reply};
use crate::config::{Channel, Heartbeat, http_url};
use crate::event::Severity;
use crate::message::Message;

/// Size of the part of a response that is read.
const MAX_RESPONSE_BYTES: usize = 4_096;
/// Time for the body of a response. After it, the status alone decides.
const BODY_TIMEOUT: Duration = Duration::from_secs(5);

/// Publishes as JSON, which has no restrictions on the characters of the title.
pub(super) async fn ntfy(channel: &Channel, message: &Message) -> Result<(), Failure> {
    let (url, topic) = channel.topic()?;
    let (priority, tag) = match message.severity {
        _ if message.is_recovery() => (2, "white_check_mark"),
        Severity::Info => (2, "information_source"),
        Severity::Warning => (3, "warning"),
        Severity::Critical => (4, "rotating_light"),
    };
    let body = json!({
        "topic": topic,
        "title": message.title,
        "message": message.text,
        "click": message.link,
        "priority": priority,
        "tags": [tag, message.server.as_str()],
    });
    let mut request = client(&channel.ca).await?.post(url);
    if !channel.secret.is_empty() {
        request = request.bearer_auth(&channel.secret);
    }
    let request = request.header(CONTENT_TYPE, "application/json").body(body.to_string());
    perform(request, &reply::secrets(channel)).await
}

pub(super) async fn webhook(channel: &Channel, message: &Message) -> Result<(), Failure> {
    let (url, headers) = (http_url(&channel.url)?, channel.header_map()?);
    let body = message.body(&channel.template, &headers)?;
    let request = client(&channel.ca).await?.post(url).headers(headers).body(body);
    perform(request, &reply::secrets(channel)).await
}

/// Sends the requests of one heartbeat, and loads the CA certificates only once.
#[derive(Debug, Default)]
pub struct HeartbeatClient(Option<Client>);

impl HeartbeatClient {
    /// Sends one request.
    pub async fn ping(&mut self, heartbeat: &Heartbeat) -> Result<(), SendError> {
        let client = match self.0.take() {
            Some(client) => client,
            None => client(&heartbeat.ca).await?,
        };
        let request = self.0.insert(client).get(http_url(&heartbeat.url)?);
        in_time(perform(request, &heartbeat.url)).await.map_err(|failure| failure.error)
    }
}

async fn client(ca: &str) -> Result<Client, SendError> {
    let built = HttpClientConfig::default().client_trusting(ca, Policy::none()).await;
    built.map_err(|error| SendError::Connect(chain(&error)))
}

async fn perform(request: RequestBuilder, secrets: &str) -> Result<(), Failure> {
    let response = request.send().await;
    let mut response = response.map_err(|it| SendError::Connect(chain(&it.without_url())))?;
    let mut body = Vec::new();
    let read = async {
        while body.len() < MAX_RESPONSE_BYTES
            && let Ok(Some(chunk)) = response.chunk().await
        {
            body.extend_from_slice(&chunk);
        }
    };
    tokio::time::timeout(BODY_TIMEOUT, read).await.unwrap_or_default();
    body.truncate(MAX_RESPONSE_BYTES);
    let header = response.headers().get(RETRY_AFTER).and_then(|it| it.to_str().ok());
    let delay = header.and_then(|it| reply::retry_after(it, stead_feature::now()));
    reply::check(response.status(), &String::from_utf8_lossy(&body), secrets)
        .map_err(|error| Failure { error, retry_after: delay.unwrap_or_default() })
}
