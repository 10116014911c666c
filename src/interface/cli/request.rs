//! Sends API requests for commands, decodes the responses, and turns errors into failures.
//!
//! `context` is always the prefix of the error message, such as `Error querying jobs`.

use std::path::Path;
use std::sync::Arc;

use http::Method;
use serde::de::DeserializeOwned;
use serde_json::Value;
use stead_api_client::{BoxFuture, Call, DecodeError, Transport};
use stead_remote::RemoteError;
use stead_remote::destination::SCHEME as SSH_SCHEME;
use stead_sys::error::chain;

use super::client::{BodyStream, Client, ClientError, RequestBody, Response, buffered};
use super::compat;
use super::exit::Failure;

impl Transport for Client {
    type Error = ClientError;

    fn carry(&self, call: Call) -> BoxFuture<'_, Result<Value, ClientError>> {
        Box::pin(async move {
            let response = self.respond(&call).await?;
            let is_empty = response.body.is_empty() && call.method != Method::GET;
            if is_empty { Ok(Value::Null) } else { response.json() }
        })
    }

    fn undecodable(&self, cause: DecodeError) -> ClientError {
        ClientError::Read { url: self.config().address.clone(), source: cause.into() }
    }
}

impl Client {
    /// Sends a request and decodes the response.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        call: Call<T>,
        context: &str,
    ) -> Result<T, Failure> {
        call.send(self).await.map_err(failed(context))
    }

    /// Reads optional information: any error gives `None`.
    pub(crate) async fn find<T: DeserializeOwned>(&self, call: Call<T>) -> Option<T> {
        call.send(self).await.ok()
    }

    /// Reads an object to change and write back, so never with a stale read.
    pub(crate) async fn newest<T, Json: DeserializeOwned>(
        &self,
        call: Call<T>,
    ) -> Result<Json, ClientError> {
        self.newest_json(&call.target()).await
    }

    /// Whether the agent reports that there is no such object. Any other error gives false.
    pub(crate) async fn lacks<T>(&self, call: Call<T>) -> bool {
        matches!(self.respond(&call).await, Err(ClientError::Status { status: 404, .. }))
    }

    /// Sends a blocking query that returns once the result is newer than `index`, and updates `index`.
    ///
    /// Cancel-safe: `index` only changes when a response has arrived.
    pub(crate) async fn watch<T: DeserializeOwned>(
        &self,
        call: Call<T>,
        index: &mut u64,
        context: &str,
    ) -> Result<T, Failure> {
        let call = call.with("index", &index.to_string());
        let response = self.respond(&call).await.map_err(failed(context))?;
        *index = response.index;
        decode(response.json().map_err(failed(context))?)
    }

    /// Sends a request, and returns the undecoded response with its index and pagination token.
    pub(crate) async fn respond<T>(&self, call: &Call<T>) -> Result<Response, ClientError> {
        if call.method == Method::GET {
            return self.get(&call.path, &call.pairs()).await;
        }
        self.send(call.method.clone(), &call.path, &call.pairs(), Some(call.payload().into())).await
    }

    /// Sends a request, and streams the response.
    pub(crate) async fn open<T>(&self, call: Call<T>) -> Result<BodyStream, ClientError> {
        self.upload(&call, buffered(call.payload().into())).await
    }

    /// Like [`Self::open`], with a body that is not JSON.
    pub(crate) async fn upload<T>(
        &self,
        call: &Call<T>,
        body: RequestBody,
    ) -> Result<BodyStream, ClientError> {
        self.exchange(call.method.clone(), &call.path, &call.pairs(), body).await
    }
}

/// Decodes a response with Go's rules: `null` and missing fields are zero values, and unknown
/// fields are ignored.
pub(super) fn decode<T: DeserializeOwned>(json: Value) -> Result<T, Failure> {
    stead_api::decode::from_value(json).map_err(|error| undecodable(&error))
}

fn undecodable(cause: &(dyn std::error::Error + 'static)) -> Failure {
    Failure::with_context("failed to decode the agent's response", cause)
        .hint("check that the agent and this binary have compatible versions")
}

/// Decodes the jobs of a version history.
pub(super) fn decode_versions(
    history: &stead_view::JobVersions,
) -> Result<Vec<stead_view::Job>, Failure> {
    history.versions.iter().cloned().map(decode).collect()
}

/// Returns a function that converts a request error to a failure, with a hint where one applies.
pub(super) fn failed(context: &str) -> impl Fn(ClientError) -> Failure + '_ {
    move |error| {
        let failure = Failure::with_context(context, &error);
        match error {
            ClientError::Status { status, body, reason } => {
                let is_plain =
                    is_rejection(status, &body) && !compat::prints_status_code(context, status);
                let text = if is_plain { format!("{context}: {body}") } else { failure.text };
                Failure { text, hint: reason, ..failure }
            }
            ClientError::Connect { source, url, .. } if url.starts_with(SSH_SCHEME) => {
                let hint = source.downcast_ref::<Arc<RemoteError>>().and_then(|it| it.hint());
                failure.hint(
                    hint.unwrap_or("check the agent with `systemctl status stead` on that host"),
                )
            }
            ClientError::Connect { source, url, .. } => {
                failure.hint(connect_hint(&chain(&*source), &url))
            }
            ClientError::Read { source, .. } if source.is::<DecodeError>() => undecodable(&*source),
            ClientError::Read { .. } => {
                failure.hint("the agent closed the connection, or the token expired or was revoked")
            }
            ClientError::Address { .. } => failure,
        }
    }
}

/// Whether an error response is the agent's own explanation of why it rejected a request.
///
/// Like Nomad, the agent uses status 500 for many ordinary rejections. Redirects, gateway errors,
/// HTML pages and empty bodies come from something else, such as a proxy, so their status matters.
fn is_rejection(status: u16, body: &str) -> bool {
    status >= 400
        && !matches!(status, 502 | 504)
        && !body.is_empty()
        && !body.trim_start().starts_with('<')
}

/// Whether `url` is a usual address of this host's agent, and the host has a unit for it.
fn is_installed_service(url: &str) -> bool {
    let has_unit = |dir: &str| Path::new(dir).join("systemd/system/stead.service").exists();
    ["unix://", "://127.0.0.1:4646/", "://localhost:4646/"].into_iter().any(|it| url.contains(it))
        && ["/etc", "/usr/lib", "/lib"].into_iter().any(has_unit)
}

/// Returns the hint for a connection error, chosen by its message.
fn connect_hint(message: &str, url: &str) -> &'static str {
    if message.contains("Permission denied") {
        "only the agent's user can open its Unix socket; use sudo, or pass -address \
         http://127.0.0.1:4646 -token <token>"
    } else if message.contains("certificate expired") {
        "the agent's certificate has expired; replace it (`stead tls cert create`) and the \
         agent reloads it without a restart"
    } else if message.contains("UnknownIssuer") {
        "pass the CA that signed the agent's certificate with -ca-cert"
    } else if message.contains("invalid HTTP version")
        || (message.contains("connection closed before") && url.starts_with("http://"))
    {
        "if the agent serves HTTPS, use an https:// address with -address"
    } else if message.contains("403 Forbidden") {
        "the token is not authorized: exec requires the `alloc-exec` capability in the \
         namespace, and `alloc-node-exec` for tasks without filesystem isolation"
    } else if is_installed_service(url) {
        "the stead service is stopped, waiting or failing; run `sudo systemctl start stead`, see \
         `sudo systemctl status stead`, or select another agent with -address"
    } else {
        "check that the agent is running; install and start it with `sudo stead setup`, or select \
         another with -address"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(context: &str, status: u16, body: &str) -> Failure {
        let reason = Some("a reason".to_owned());
        failed(context)(ClientError::Status { status, body: body.to_owned(), reason })
    }

    #[test]
    fn a_rejection_is_printed_without_its_status_code() {
        for status in [400, 403, 404, 409, 500, 501, 503] {
            let failure = failure("Error scaling job", status, "group not found");
            assert_eq!(failure.text, "Error scaling job: group not found");
            assert_eq!(failure.hint.as_deref(), Some("a reason"));
        }
    }

    #[test]
    fn a_closed_connection_suggests_https_only_for_plain_http() {
        let urls = ["http://nas:4646/v1/jobs", "https://nas:4646/v1/jobs", "unix:///run/a.sock"];
        let hints = urls.map(|url| connect_hint("connection closed before message completed", url));
        assert_eq!(hints.map(|hint| hint.contains("HTTPS")), [true, false, false]);
    }

    #[test]
    fn recorded_nomad_cases_keep_nomads_wording() {
        assert_eq!(
            failure("Error querying jobs", 403, "Permission denied").text,
            "Error querying jobs: Unexpected response code: 403 (Permission denied)"
        );
        assert_eq!(
            failure("Error querying jobs", 400, "bad filter").text,
            "Error querying jobs: bad filter"
        );
    }

    #[test]
    fn responses_from_a_proxy_keep_their_status_code() {
        for (status, body) in [(301, "moved"), (502, "Bad Gateway"), (404, "<html>"), (500, "")] {
            let expected =
                format!("Error scaling job: Unexpected response code: {status} ({body})");
            assert_eq!(failure("Error scaling job", status, body).text, expected);
        }
    }
}
