//! The typed client of the HTTP API. This crate is internal and has no stable API.
//!
//! [`v1`] has one function per route. It returns a [`Call`]: the request, and the type of its
//! response. A [`Transport`] carries it over a socket, TLS or SSH, or within the agent.
//!
//! ```text
//! let allocs = v1::job_allocs("web").namespace("prod").send(&transport).await?;
//! ```

pub mod v1;

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

pub use futures::future::BoxFuture;
pub use http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
/// The response of a route that is called only for its effect.
pub use serde::de::IgnoredAny as Ignored;
use serde_json::Value;
pub use stead_api::decode::DecodeError;
use stead_model::job_alias;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// A connection to an agent, with the caller's credentials.
pub trait Transport: Sync {
    type Error;

    /// Returns the JSON of a successful response, which is null if the response is empty.
    fn carry(&self, call: Call) -> BoxFuture<'_, Result<Value, Self::Error>>;

    /// Returns the error for a response of an unexpected shape.
    fn undecodable(&self, cause: DecodeError) -> Self::Error;
}

/// A request whose response is a `T`.
#[must_use]
pub struct Call<T = Value> {
    pub method: Method,
    /// Percent-encoded, and without a query.
    pub path: String,
    query: Vec<(String, String)>,
    /// Null for no body.
    pub body: Value,
    response: PhantomData<fn() -> T>,
}

/// A function of [`v1`] for a route that names one object.
pub type Route<T> = fn(&str) -> Call<T>;

impl<T> Call<T> {
    /// Creates a request for a row of [`routes!`].
    pub fn new(method: Method, pattern: &str, names: &[&str]) -> Self {
        let path = fill(pattern, names);
        Self { method, path, query: Vec::new(), body: Value::Null, response: PhantomData }
    }

    /// Adds a query parameter.
    pub fn with(self, name: &str, value: &str) -> Self {
        self.query(&[(name, value)])
    }

    /// Adds a query parameter if it has a value.
    pub fn with_some(self, name: &str, value: Option<&str>) -> Self {
        self.query(value.map(|value| (name, value)).as_slice())
    }

    /// Adds query parameters.
    pub fn query(mut self, pairs: &[(&str, &str)]) -> Self {
        append(&mut self.query, pairs);
        self
    }

    /// Adds the query parameters whose value is not empty.
    pub fn given(mut self, pairs: &[(&str, &str)]) -> Self {
        append_given(&mut self.query, pairs);
        self
    }

    /// Selects a namespace, or all with `*`. An empty name leaves the choice to the transport.
    pub fn namespace(self, name: &str) -> Self {
        self.given(&[("namespace", name)])
    }

    pub fn body(self, body: &impl Serialize) -> Self {
        Self { body: serde_json::json!(body), ..self }
    }

    /// Reads the response as another view of the same object.
    pub fn read_as<U>(self) -> Call<U> {
        let Self { method, path, query, body, .. } = self;
        Call { method, path, query, body, response: PhantomData }
    }

    /// Keeps the response's unknown fields, to print it or to send it back.
    pub fn json(self) -> Call {
        self.read_as()
    }

    /// Returns the query parameters, in order.
    pub fn pairs(&self) -> Vec<(&str, &str)> {
        borrow_pairs(&self.query)
    }

    /// Returns the encoded path and query.
    pub fn target(&self) -> String {
        encode_target(&self.path, &self.query)
    }

    /// Returns the encoded body.
    pub fn payload(&self) -> Vec<u8> {
        if self.body.is_null() { Vec::new() } else { self.body.to_string().into() }
    }
}

impl<T: DeserializeOwned> Call<T> {
    /// Sends the request, and decodes the response with Go's rules: `null` and missing fields are
    /// zero values, and unknown fields are ignored.
    pub fn send<E>(self, transport: &dyn Transport<Error = E>) -> Pending<'_, T, E> {
        Pending { json: transport.carry(self.json()), transport, response: PhantomData }
    }
}

/// Future returned by [`Call::send`]. An `async fn` would generate a state machine for each `T`.
#[must_use = "the request is sent only when awaited"]
#[expect(missing_debug_implementations, reason = "futures do not implement Debug")]
pub struct Pending<'a, T, E> {
    json: BoxFuture<'a, Result<Value, E>>,
    transport: &'a dyn Transport<Error = E>,
    response: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned, E> Future for Pending<'_, T, E> {
    type Output = Result<T, E>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let decoded = stead_api::decode::from_value(ready!(self.json.as_mut().poll(cx))?);
        Poll::Ready(decoded.map_err(|cause| self.transport.undecodable(cause)))
    }
}

impl<T> Clone for Call<T> {
    fn clone(&self) -> Self {
        let (method, path) = (self.method.clone(), self.path.clone());
        Self { method, path, query: self.query.clone(), body: self.body.clone(), ..*self }
    }
}

/// Hides the query and the body, which may hold secrets.
impl<T> std::fmt::Debug for Call<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.method, self.path)
    }
}

/// Defines one function per row. In a pattern, `*` stands for a name, `@` for a job's ID and `**` for
/// a path.
#[macro_export]
macro_rules! routes {
    ($($name:ident($($arg:ident),*) = $method:ident $pattern:literal -> $response:ty;)*) => {$(
        #[doc = concat!("`", stringify!($method), " /v1/", $pattern, "`")]
        pub fn $name($($arg: &str),*) -> $crate::Call<$response> {
            $crate::Call::new($crate::Method::$method, $pattern, &[$($arg),*])
        }
    )*};
}

/// Defines the parts of responses that a crate reads, for `stead_api::decode`. The first token is
/// the case of the keys, and `as` gives a field another key. Responses may hold secrets, so the
/// structs lack `Debug`. The long form also takes their visibility and a trait to derive.
#[macro_export]
macro_rules! views {
    ($case:literal $($structs:tt)*) => { $crate::views! { pub(crate), Clone, $case $($structs)* } };
    ($vis:vis, $derive:ident, $case:tt $($(#[$meta:meta])* struct $name:ident {
        $($(#[$inner:meta])* $field:ident $(as $key:tt)?: $type:ty),* $(,)?
    })*) => {$(
        #[derive($derive, Default, serde::Deserialize)]
        #[serde(default, rename_all = $case)]
        $(#[$meta])*
        #[non_exhaustive]
        $vis struct $name {
            $($(#[$inner])* $(#[serde(rename = $key)])? $vis $field: $type),*
        }
    )*};
}

// These are not methods of `Call`, which are compiled for each of hundreds of response types.

fn append(query: &mut Vec<(String, String)>, pairs: &[(&str, &str)]) {
    query.extend(pairs.iter().map(|&(name, value)| (name.into(), value.into())));
}

fn append_given(query: &mut Vec<(String, String)>, pairs: &[(&str, &str)]) {
    for pair in pairs.iter().filter(|it| !it.1.is_empty()) {
        append(query, &[*pair]);
    }
}

fn borrow_pairs(query: &[(String, String)]) -> Vec<(&str, &str)> {
    query.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}

fn encode_target(path: &str, query: &[(String, String)]) -> String {
    let mut target = path.to_owned();
    for (number, (name, value)) in query.iter().enumerate() {
        target.extend([if number == 0 { "?" } else { "&" }, &escape(name), "=", &escape(value)]);
    }
    target
}

fn fill(pattern: &str, names: &[&str]) -> String {
    let mut names = names.iter().copied();
    let mut name = || names.next().unwrap_or_default();
    let segments = pattern.split('/').map(|segment| match segment {
        "*" => escape(name()),
        "@" => job_segment(name()),
        "**" => match name() {
            // The API would clean such a path, and act on another object.
            path if path.split('/').any(|it| matches!(it, "" | "." | "..")) => escape(path),
            path => escape(path).replace("%2F", "/"),
        },
        _ => segment.to_owned(),
    });
    segments.fold("/v1".to_owned(), |path, segment| path + "/" + &segment)
}

/// Encodes one path segment or query value.
pub fn escape(text: &str) -> String {
    match text {
        // The API would resolve these as relative paths.
        "." | ".." => text.replace('.', "%2E"),
        _ => utf8_percent_encode(text, RESERVED).to_string(),
    }
}

/// Encodes a job ID, or its alias if it is too long for a URL.
pub fn job_segment(id: &str) -> String {
    escape(job_alias::alias(id.as_bytes()).as_deref().unwrap_or(id))
}

#[cfg(test)]
mod tests {
    use super::v1;

    #[test]
    fn a_name_cannot_select_another_route() {
        assert_eq!(
            v1::job("a/plan?x").namespace("b&c").target(),
            "/v1/job/a%2Fplan%3Fx?namespace=b%26c"
        );
        assert_eq!(v1::node("..").path, "/v1/node/%2E%2E");
        assert_eq!(v1::variable("a b/c").path, "/v1/var/a%20b/c");
        assert_eq!(v1::variable("a/../c").path, "/v1/var/a%2F..%2Fc");
        assert!(v1::job_versions(&"a".repeat(100_000)).path.len() < 1_000);
    }

    #[test]
    fn only_given_omits_empty_values() {
        assert_eq!(
            v1::jobs().with("a", "").given(&[("b", ""), ("c", "1")]).target(),
            "/v1/jobs?a=&c=1"
        );
    }
}
