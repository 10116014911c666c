//! Delivers a message to a channel, and sends heartbeats.
//!
//! An error is shown in the status and the log. It never contains a URL, and only the plain words
//! of a response, because servers quote the request in their errors.

mod http;
mod mail;
pub(crate) mod reply;

use std::time::Duration;

use futures::TryFutureExt as _;

pub use self::http::HeartbeatClient;
use crate::config::{Channel, Invalid, Kind};
use crate::message::Message;

/// Timeout of one delivery, including the connection.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Failure of a delivery.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// The settings are not valid.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The connection or the TLS handshake failed.
    #[error("failed to connect: {0}")]
    Connect(String),
    /// The server responded with an error.
    #[error("the server responded with {status}; hint: {hint}")]
    Refused {
        /// The HTTP status or the SMTP code.
        status: String,
        /// The likely fix.
        hint: &'static str,
    },
    /// The delivery took too long.
    #[error("the server did not respond within {} s", TIMEOUT.as_secs())]
    Timeout,
}

/// A failed delivery.
#[derive(Debug)]
pub(crate) struct Failure {
    pub error: SendError,
    /// The delay that the server requested, or zero.
    pub retry_after: Duration,
}

impl From<SendError> for Failure {
    fn from(error: SendError) -> Self {
        Self { error, retry_after: Duration::ZERO }
    }
}

impl From<Invalid> for Failure {
    fn from(error: Invalid) -> Self {
        SendError::Invalid(error).into()
    }
}

/// Sends a message once.
pub async fn send(channel: &Channel, message: &Message) -> Result<(), SendError> {
    deliver(channel, message).await.map_err(|failure| failure.error)
}

/// Like [`send`], with the server's `Retry-After`.
pub(crate) async fn deliver(channel: &Channel, message: &Message) -> Result<(), Failure> {
    match channel.kind {
        Kind::Ntfy => in_time(http::ntfy(channel, message)).await,
        Kind::Webhook => in_time(http::webhook(channel, message)).await,
        Kind::Email => in_time(Box::pin(mail::send(channel, message)).err_into()).await,
    }
}

async fn in_time(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    tokio::time::timeout(TIMEOUT, work).await.map_err(|_| SendError::Timeout)?
}
