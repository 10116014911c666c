//! One request: its parameters, its blocking query, its response, and the writes that it causes.

use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, Request, StatusCode, header};
use axum::response::Response;
use serde::Serialize;
use serde_json::Value;
use stead_api::filter::{FieldType, Filter};
use stead_model::audit::{Channel, Origin};
use stead_model::consul::{self, Query};
use stead_model::{Index, Nanos, duration};
use stead_sys::error::ErrorKind;
use stead_sys::tasks::cpu_bound;

use super::reply::{Failure, Reply};
use super::{Api, Peer};

/// Default and maximum wait of a blocking query.
const MAX_WAIT: Duration = Duration::from_mins(5);
/// Maximum size of a response of stead's API to a write.
const MAX_RESULT_BYTES: usize = 64 << 10;

pub(super) struct Call<'a> {
    pub(super) api: &'a Api,
    pub(super) head: &'a Parts,
    peer: Peer,
    params: Vec<(String, String)>,
}

impl<'a> Call<'a> {
    pub(super) fn new(api: &'a Api, head: &'a Parts, peer: Peer) -> Self {
        let query = head.uri.query().unwrap_or_default().as_bytes();
        Self { api, head, peer, params: form_urlencoded::parse(query).into_owned().collect() }
    }

    /// Returns the values of a repeatable parameter.
    pub(super) fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.params.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn has(&self, name: &'static str) -> bool {
        self.all(name).next().is_some()
    }

    /// Returns a parameter that is present and not empty.
    pub(super) fn text(&self, name: &'static str) -> Option<&str> {
        self.all(name).next().filter(|value| !value.is_empty())
    }

    /// Returns a boolean parameter. Without a value, it is true.
    pub(super) fn flag(&self, name: &'static str) -> Result<bool, Failure> {
        match self.all(name).next().map(str::to_ascii_lowercase).as_deref() {
            Some("" | "1" | "t" | "true") => Ok(true),
            None | Some("0" | "f" | "false") => Ok(false),
            Some(_) => Err(Failure::bad_request(format!("Invalid value for ?{name}"))),
        }
    }

    pub(super) fn number(&self, name: &'static str) -> Result<Option<u64>, Failure> {
        let parsed = self.text(name).map(str::parse).transpose();
        parsed.map_err(|_| Failure::bad_request(format!("Invalid {name}")))
    }

    /// Runs `query`, and blocks as the parameters `index` and `wait` request.
    pub(super) async fn watch(&self, query: Query) -> Result<(Index, consul::Response), Failure> {
        self.block(|after| self.read(query.clone(), after)).await
    }

    /// Like [`Self::watch`], for a `read` that blocks while its result has the given index.
    pub(super) async fn block<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        read: impl Fn(Index) -> F,
    ) -> Result<T, Failure> {
        let after = self.number("index")?.unwrap_or_default();
        let wait = self.text("wait").map(duration::parse).transpose();
        let wait = wait.map_err(|_| Failure::bad_request("Invalid wait time"))?;
        let wait = wait.filter(|wait| *wait > Nanos::ZERO).map_or(MAX_WAIT, Nanos::to_std);
        if after > 0
            && let Ok(result) = tokio::time::timeout(wait.min(MAX_WAIT), read(after)).await
        {
            return result;
        }
        read(0).await
    }

    pub(super) async fn read(
        &self,
        query: Query,
        after: Index,
    ) -> Result<(Index, consul::Response), Failure> {
        let request = consul::Request { query, datacenter: self.text("dc").map(str::to_owned) };
        let read = if matches!(request.query, Query::Tree(_)) && self.has("keys") {
            self.api.backend.read_keys(request, after)
        } else {
            self.api.backend.read(request, after)
        };
        read.await.map_err(|(kind, text)| {
            // A 404 would mean that a key does not exist.
            if kind == ErrorKind::Invalid {
                Failure::bad_request(text)
            } else {
                Failure::internal(text)
            }
        })
    }

    /// Keeps the rows whose `view` matches the parameter `filter`.
    pub(super) fn filter<T>(
        &self,
        rows: Vec<T>,
        view: impl Fn(&T) -> Value,
    ) -> Result<Vec<T>, Failure> {
        let Some(text) = self.text("filter") else { return Ok(rows) };
        let invalid = |error: String| Failure::bad_request(format!("invalid filter: {error}"));
        let filter = Filter::parse(text).map_err(|error| invalid(error.to_string()))?;
        cpu_bound(|| {
            let mut kept = Vec::new();
            for row in rows {
                let matches = filter.matches(&view(&row), &FieldType::Free);
                if matches.map_err(|error| invalid(error.to_string()))? {
                    kept.push(row);
                }
            }
            Ok(kept)
        })
    }

    /// Responds with JSON.
    pub(super) fn json(&self, value: &impl Serialize) -> Reply {
        let json = if self.has("pretty") {
            serde_json::to_vec_pretty(value)
        } else {
            serde_json::to_vec(value)
        };
        self.bytes("application/json", json.map_err(|error| Failure::internal(error.to_string()))?)
    }

    /// Responds with JSON and the index for the next blocking query.
    pub(super) fn indexed(&self, index: Index, value: &impl Serialize) -> Reply {
        Ok(with_index(self.json(value)?, index))
    }

    pub(super) fn bytes(&self, content_type: &'static str, bytes: Vec<u8>) -> Reply {
        let mut response = Response::new(self.api.limits.body(bytes)?);
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        Ok(response)
    }

    pub(super) fn token(&self) -> Option<&str> {
        let text = |name: &str| self.head.headers.get(name)?.to_str().ok();
        let bearer = text("authorization").and_then(|text| text.split_once(' '));
        let bearer = bearer.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        let given = [text("x-consul-token"), bearer.map(|(_, token)| token), self.text("token")];
        given.into_iter().flatten().map(str::trim).find(|token| !token.is_empty())
    }

    /// Rejects a write that cannot be authorized, before its body is read. Without ACLs there are
    /// no tokens, so only the host itself may write, as with stead's API on its default address.
    pub(super) fn check_writer(&self) -> Result<(), Failure> {
        let is_for_task = self.head.headers.contains_key("x-stead-task");
        match (self.api.backend.has_acl(), self.token()) {
            (true, None) => Err(Failure::denied(
                "a write needs a stead ACL token; hint: set CONSUL_HTTP_TOKEN to one",
            )),
            (false, _) if !self.peer.is_host || is_for_task => Err(Failure::denied(
                "ACLs are disabled, so only programs in the host's network can write; hint: enable \
                 ACLs, and set CONSUL_HTTP_TOKEN",
            )),
            (true, Some(_)) | (false, _) => Ok(()),
        }
    }

    /// Sends a request to stead's API with the caller's token, and returns the response's body. A
    /// failure has the status of the response.
    pub(super) async fn send(
        &self,
        method: Method,
        uri: &str,
        body: Body,
    ) -> Result<String, Failure> {
        let origin = Origin { channel: Channel::Consul, address: Some(self.peer.address) };
        let mut request = Request::builder().method(method).uri(uri).extension(origin);
        if let Some(token) = self.token().filter(|_| self.head.method != Method::GET) {
            request = request.header("x-nomad-token", token);
        }
        let request =
            request.body(body).map_err(|error| Failure::bad_request(error.to_string()))?;
        let (head, body) = self.api.backend.send(request).await.into_parts();
        let body = axum::body::to_bytes(body, MAX_RESULT_BYTES).await.unwrap_or_default();
        let text = String::from_utf8_lossy(&body).into_owned();
        match head.status {
            status if status.is_success() => Ok(text),
            StatusCode::FORBIDDEN => {
                let reason = head.headers.get("x-stead-reason").and_then(|it| it.to_str().ok());
                Err(Failure::denied(reason.unwrap_or(&text)))
            }
            status => Err(Failure::new(status, text)),
        }
    }
}

/// Adds the headers of a blocking query.
pub(super) fn with_index(mut response: Response, index: Index) -> Response {
    let headers = response.headers_mut();
    headers.insert("x-consul-index", HeaderValue::from(index));
    headers.insert("x-consul-knownleader", HeaderValue::from_static("true"));
    headers.insert("x-consul-lastcontact", HeaderValue::from_static("0"));
    response
}
