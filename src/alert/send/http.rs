//! The requests to ntfy, webhooks and the heartbeat's monitor. Redirects are not followed, because
//! they would turn a POST request into a GET request, or take credentials to another host.

use reqwest::header::CONTENT_TYPE;
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder};
use serde_json::json;
use stead_sys::error::chain;
use stead_sys::http_client::HttpClientConfig;

use super::{SendError, in_time};
use crate::config::{Channel, Heartbeat, http_url};
use crate::event::Severity;
use crate::message::Message;

/// Publishes as JSON, which has no restrictions on the characters of the title.
pub(super) async fn ntfy(channel: &Channel, message: &Message) -> Result<(), SendError> {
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
        "priority": priority,
        "tags": [tag, message.server.as_str()],
    });
    let mut request = client(&channel.ca).await?.post(url);
    if !channel.secret.is_empty() {
        request = request.bearer_auth(&channel.secret);
    }
    perform(request.header(CONTENT_TYPE, "application/json").body(body.to_string())).await
}

pub(super) async fn webhook(channel: &Channel, message: &Message) -> Result<(), SendError> {
    let (url, headers) = (http_url(&channel.url)?, channel.header_map()?);
    let body = message.body(&channel.template, &headers)?;
    perform(client(&channel.ca).await?.post(url).headers(headers).body(body)).await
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
        in_time(perform(request)).await
    }
}

async fn client(ca: &str) -> Result<Client, SendError> {
    let built = HttpClientConfig::default().client_trusting(ca, Policy::none()).await;
    built.map_err(|error| SendError::Connect(chain(&error)))
}

async fn perform(request: RequestBuilder) -> Result<(), SendError> {
    let response = request.send().await;
    let status = response.map_err(|it| SendError::Connect(chain(&it.without_url())))?.status();
    let hint = match status.as_u16() {
        200..=299 => return Ok(()),
        300..=399 => "use the URL to which the server redirects",
        401 | 403 => "check the token",
        404 | 405 | 410 => "check the URL",
        429 => "the server limits the rate of messages",
        400..=499 => "check that the body has the form that the server expects",
        _ => "check the server's log",
    };
    Err(SendError::Refused { status: status.to_string(), hint })
}
