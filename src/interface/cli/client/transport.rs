//! Carries the requests of `stead import` and `stead job check`, to stead and to the sources.

use std::time::Duration;

use futures::future::LocalBoxFuture;
use http_body_util::{BodyExt as _, Limited};
use stead_migrate::{ApiError, MAX_RESPONSE_BYTES, Method, Reply, Transport};
use stead_sys::backoff::Backoff;
use stead_sys::error;

use super::{Client, buffered};

/// Time limit of a request, including its response.
const TIMEOUT: Duration = Duration::from_mins(2);
/// Number of retries of a request that hit a rate limit.
const MAX_RETRIES: u32 = 8;
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::MAX);

impl Transport for Client {
    fn send<'a>(
        &'a self,
        method: Method,
        target: &'a str,
        body: Vec<u8>,
    ) -> LocalBoxFuture<'a, Result<Reply, ApiError>> {
        Box::pin(async move {
            let (body, mut retries) = (bytes::Bytes::from(body), 0);
            loop {
                let sent = self.bounded(method, target, body.clone());
                let reply = tokio::time::timeout(TIMEOUT, sent).await.map_err(|_| {
                    ApiError::Unreachable(format!("{}: no response in time", self.config.address))
                })??;
                if reply.status != 429 || retries == MAX_RETRIES {
                    return Ok(reply);
                }
                tokio::time::sleep(RETRY_BACKOFF.delay(retries)).await;
                retries += 1;
            }
        })
    }
}

impl Client {
    async fn bounded(
        &self,
        method: Method,
        target: &str,
        body: bytes::Bytes,
    ) -> Result<Reply, ApiError> {
        let method = match method {
            Method::Get => http::Method::GET,
            Method::Put => http::Method::PUT,
            Method::Delete => http::Method::DELETE,
        };
        let sent = self.request(method, target, &[], buffered(body)).await;
        let (response, url) = sent.map_err(|cause| ApiError::Unreachable(error::chain(&cause)))?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await.map_err(|cause| {
            if cause.is::<http_body_util::LengthLimitError>() {
                return ApiError::Invalid(format!(
                    "the response exceeds {MAX_RESPONSE_BYTES} bytes"
                ));
            }
            ApiError::Unreachable(format!("failed to read the response from {url:?}: {cause}"))
        })?;
        let header = |name: &str| {
            let value =
                head.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
            value.unwrap_or_default().into_owned()
        };
        Ok(Reply {
            status: head.status.as_u16(),
            index: header("x-nomad-index").parse().unwrap_or_default(),
            next_token: header("x-nomad-nexttoken"),
            body: body.to_bytes().into(),
        })
    }

    /// Returns a client of the same server that sends no token. It keeps the `Authorization` header,
    /// which is for a proxy.
    pub(crate) fn anonymous(&self) -> Self {
        let mut client = self.clone();
        client.config.token.clear();
        client.headers.retain(|(name, _)| name == "Authorization");
        client
    }
}
