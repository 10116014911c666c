//! JSON requests to the source and to stead, over a transport that the CLI provides.
//!
//! The importers reach a source only through a [`Reader`], which can send nothing but GET.

use std::collections::BTreeSet;
use std::fmt;

use futures::future::LocalBoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use serde::de::DeserializeOwned;
use serde_json::Value;
use stead_api_client::{Call, escape, v1};
use stead_model::Index;
use stead_model::reason::Refusal;

use crate::source::nomad::Stub;

/// Maximum size of a response.
pub const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// Maximum number of objects of one kind.
pub(crate) const MAX_OBJECTS: usize = 100_000;
/// Maximum number of characters that are shown of an error response.
const MAX_ERROR_CHARS: usize = 600;
const PAGE_SIZE: usize = 100;
const MAX_CONCURRENT_REQUESTS: usize = 8;

/// A response with any status. The `Debug` output hides the body.
#[derive(Default)]
pub struct Reply {
    /// HTTP status code.
    pub status: u16,
    /// `X-Nomad-Index`, or 0 if absent.
    pub index: Index,
    /// `X-Nomad-NextToken`. Empty on the last page.
    pub next_token: String,
    /// At most [`MAX_RESPONSE_BYTES`].
    pub body: Vec<u8>,
}

stead_sys::redacted_debug!(Reply, status);

/// The method of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    Get,
    Put,
    Delete,
}

/// A connection to one server, with that server's credentials. It follows no redirects.
pub trait Transport: fmt::Debug {
    /// Sends a request. `target` is the encoded path and query.
    fn send<'a>(
        &'a self,
        method: Method,
        target: &'a str,
        body: Vec<u8>,
    ) -> LocalBoxFuture<'a, Result<Reply>>;
}

pub(crate) type Result<T, E = ApiError> = std::result::Result<T, E>;

/// Failure of a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApiError {
    /// No response arrived. This ends the import, and the other errors affect only one object.
    #[error("{0}")]
    Unreachable(String),
    /// The response has an error status.
    #[error("HTTP {status}: {text}")]
    Status {
        /// HTTP status code.
        status: u16,
        /// Start of the body.
        text: String,
    },
    /// The response cannot be used.
    #[error("{0}")]
    Invalid(String),
}

impl ApiError {
    /// Returns the error for a list that exceeds [`MAX_OBJECTS`].
    pub(crate) fn too_many() -> Self {
        Self::Invalid(format!("the list has more than {MAX_OBJECTS} entries"))
    }

    /// Returns whether the server responded that it has ACLs disabled.
    pub(crate) fn is_acl_disabled(&self) -> bool {
        matches!(self, Self::Status { text, .. } if Refusal::of(text) == Some(Refusal::AclDisabled))
    }
}

/// Read-only access to a server.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'a>(&'a dyn Transport);

impl<'a> Reader<'a> {
    /// Restricts `transport` to GET requests.
    pub fn new(transport: &'a dyn Transport) -> Self {
        Self(transport)
    }

    pub(crate) async fn send(self, target: &str) -> Result<Reply> {
        self.0.send(Method::Get, target, Vec::new()).await
    }

    /// Reads an object. Returns the zero value if it does not exist.
    pub(crate) async fn get<T: DeserializeOwned>(self, call: Call<T>) -> Result<T> {
        decode(self.get_indexed(&call.target()).await?.0)
    }

    /// Like [`Self::get`], but fails only if the connection is lost.
    pub(crate) async fn find<T: DeserializeOwned + Default>(self, call: Call<T>) -> Result<T> {
        Ok(reached(self.get(call).await)?.unwrap_or_default())
    }

    /// Lists the names of objects.
    pub(crate) async fn stubs<T>(self, call: Call<T>) -> Result<Vec<Stub>> {
        self.list(call.read_as()).await
    }

    /// Lists the jobs of all namespaces, without their launches.
    pub(crate) async fn jobs(self) -> Result<Vec<Stub>> {
        let all = self.stubs(v1::jobs().namespace("*")).await?;
        Ok(all.into_iter().filter(|job| job.parent_id.is_empty()).collect())
    }

    /// Reads an object and the index of its last change. Returns null and 0 if it does not exist.
    pub(crate) async fn get_indexed(self, target: &str) -> Result<(Value, Index)> {
        let reply = self.send(target).await?;
        if reply.status == 404 {
            return Ok((Value::Null, 0));
        }
        let reply = successful(reply)?;
        let object = json(&reply)?;
        let index = object["ModifyIndex"].as_u64().unwrap_or(reply.index);
        Ok((object, index))
    }

    /// Reads all pages of a list of Nomad's API.
    pub(crate) async fn list<T: DeserializeOwned>(self, call: Call<Vec<T>>) -> Result<Vec<T>> {
        let first = call.with("per_page", &PAGE_SIZE.to_string());
        let (mut all, mut tokens, mut page) = (Vec::new(), BTreeSet::new(), first.clone());
        while all.len() <= MAX_OBJECTS && tokens.len() <= MAX_OBJECTS {
            let reply = successful(self.send(&page.target()).await?)?;
            match json(&reply)? {
                Value::Array(items) => all.extend(items),
                Value::Null => {}
                _ => return Err(ApiError::Invalid("the response is not a list".to_owned())),
            }
            if reply.next_token.is_empty() {
                return decode(all.into());
            }
            page = first.clone().with("next_token", &reply.next_token);
            if !tokens.insert(reply.next_token) {
                return Err(ApiError::Invalid("the server repeats a page".to_owned()));
            }
        }
        Err(ApiError::too_many())
    }
}

/// Sends a request that changes something.
pub(crate) async fn write(
    transport: &dyn Transport,
    method: Method,
    target: &str,
    body: Vec<u8>,
) -> Result<Reply> {
    let reply = transport.send(method, target, body).await?;
    // The body of a conflict can hold the current value of a variable.
    if reply.status == 409 {
        return Err(changed_meanwhile());
    }
    successful(reply)
}

/// Sends a PUT request, and decodes the response.
pub(crate) async fn put<T: DeserializeOwned>(stead: &dyn Transport, call: Call<T>) -> Result<T> {
    decode(json(&write(stead, Method::Put, &call.target(), call.payload()).await?)?)
}

/// Returns the error for a failed check-and-set.
pub(crate) fn changed_meanwhile() -> ApiError {
    ApiError::Invalid("it is locked, or was changed in stead during the import".to_owned())
}

fn successful(reply: Reply) -> Result<Reply> {
    if (200..300).contains(&reply.status) {
        return Ok(reply);
    }
    let text =
        String::from_utf8_lossy(&reply.body).chars().take(MAX_ERROR_CHARS).collect::<String>();
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    Err(ApiError::Status { status: reply.status, text })
}

/// Decodes a body. The error has a position and no content, which could be secret.
fn json(reply: &Reply) -> Result<Value> {
    stead_sys::json::from_slice(&reply.body)
        .map_err(|error| ApiError::Invalid(format!("the response is not JSON: {error}")))
}

/// Reads a response as a `T`. The error of the decoder could quote a secret.
pub(crate) fn decode<T: DeserializeOwned>(json: Value) -> Result<T> {
    stead_api::decode::from_value(json)
        .map_err(|_| ApiError::Invalid("the response has an unexpected shape".to_owned()))
}

/// Separates the failure of one object, which is returned inside, from a lost connection.
pub(crate) fn reached<T>(result: Result<T>) -> Result<Result<T>> {
    match result {
        Err(error @ ApiError::Unreachable(_)) => Err(error),
        other => Ok(other),
    }
}

/// Runs a few of `requests` at a time, and returns their results in order. Stops at the first
/// lost connection.
pub(crate) async fn concurrently<T>(
    requests: impl IntoIterator<Item = impl Future<Output = Result<T>>>,
) -> Result<Vec<Result<T>>> {
    let results = futures::stream::iter(requests).buffered(MAX_CONCURRENT_REQUESTS);
    results.map(reached).try_collect().await
}

/// Appends a path to a route. Unlike `**`, it keeps all slashes, such as the last one of a folder.
pub(crate) fn below<T>(mut call: Call<T>, path: &str) -> Call<T> {
    call.path += &escape(path).replace("%2F", "/");
    call
}

/// Returns a JSON string, or an empty one for any other value.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the elements of a JSON list, or none for any other value.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

#[cfg(test)]
pub(crate) mod tests {
    use std::cell::RefCell;

    use futures::executor::block_on;

    use super::*;

    /// Responds with a function of the target, and records the writes.
    #[derive(Debug)]
    pub(crate) struct Fake {
        respond: fn(&str) -> Reply,
        pub(crate) writes: RefCell<Vec<String>>,
    }

    impl Fake {
        pub(crate) fn new(respond: fn(&str) -> Reply) -> Self {
            Self { respond, writes: RefCell::default() }
        }
    }

    impl Transport for Fake {
        fn send<'a>(
            &'a self,
            method: Method,
            target: &'a str,
            _: Vec<u8>,
        ) -> LocalBoxFuture<'a, Result<Reply>> {
            self.writes.borrow_mut().extend((method != Method::Get).then(|| target.to_owned()));
            let reply = Some((self.respond)(target)).filter(|reply| reply.status != 0);
            Box::pin(std::future::ready(reply.ok_or_else(|| ApiError::Unreachable("down".into()))))
        }
    }

    pub(crate) fn reply(status: u16, body: &str) -> Reply {
        Reply { status, index: 7, body: body.into(), ..Reply::default() }
    }

    #[test]
    fn list_follows_pages_and_stops_at_a_loop() {
        let paged = Fake::new(|target| match target {
            "/v1/jobs?per_page=100" => Reply { next_token: "x/1".into(), ..reply(200, "[1]") },
            "/v1/jobs?per_page=100&next_token=x%2F1" => reply(200, "[2]"),
            _ => Reply { next_token: "same".into(), ..reply(200, "[]") },
        });
        assert_eq!(block_on(Reader::new(&paged).list::<u8>(v1::jobs().read_as())).unwrap(), [1, 2]);
        let error = block_on(Reader::new(&paged).list(v1::nodes())).unwrap_err();
        assert_eq!(error.to_string(), "the server repeats a page");
    }

    #[test]
    fn errors_do_not_show_values() {
        let conflict = Fake::new(|_| reply(409, r#"{"Items": {"password": "hunter2"}}"#));
        let error = block_on(write(&conflict, Method::Put, "/v1/var/a", Vec::new())).unwrap_err();
        assert_eq!(error, changed_meanwhile());
        let cut = Fake::new(|_| reply(200, r#"{"password": "hunter2"#));
        let error = block_on(Reader::new(&cut).get(v1::jobs())).unwrap_err();
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }
}
