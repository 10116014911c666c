//! The connection to an agent, and the errors of a deployment.

use serde::de::DeserializeOwned;
use serde_json::Value;
use stead_api_client::{BoxFuture, Call, DecodeError, Transport};

use crate::Diagnostic;

/// An HTTP method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    Get,
    Put,
    Delete,
}

impl Method {
    /// Converts the arguments of [`Api::call`] to a request of the typed client.
    #[doc(hidden)]
    pub fn to_call(self, path: &str, query: &[(&str, &str)], body: &Value) -> Call {
        let method = match self {
            Self::Get => stead_api_client::Method::GET,
            Self::Put => stead_api_client::Method::PUT,
            Self::Delete => stead_api_client::Method::DELETE,
        };
        let mut call = Call::new(method, "", &[]).query(query).body(body);
        path.clone_into(&mut call.path);
        call
    }
}

/// A client of the HTTP API, with the caller's token.
pub trait Api: Sync {
    /// Sends a request, and returns the JSON of the response. `Value::Null` stands for no body.
    fn call(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: &Value,
    ) -> impl Future<Output = Result<Value, ApiError>> + Send;
}

/// A failed request.
#[derive(Debug, Clone)]
pub struct ApiError {
    /// The HTTP status, or `None` without a response.
    pub status: Option<u16>,
    /// The cause.
    pub message: String,
    /// The remedy.
    pub hint: Option<String>,
}

impl ApiError {
    pub(super) fn during(self, action: &str) -> Self {
        Self { message: format!("failed to {action}: {}", self.message), ..self }
    }
}

/// The reason why a project was not deployed.
#[derive(Debug)]
pub enum Error {
    /// The files must be corrected. At least one diagnostic is an error.
    Invalid(Vec<Diagnostic>),
    /// A request failed, or stead refuses the change.
    Failed(ApiError),
}

impl Error {
    pub(super) fn refused(message: impl Into<String>, hint: impl Into<String>) -> Self {
        let (message, hint) = (message.into(), Some(hint.into()));
        Self::Failed(ApiError { status: Some(400), message, hint })
    }
}

/// The transport of the typed client over an [`Api`]. Internal, with no stable API.
#[derive(Debug)]
pub struct Adapter<'a, A>(pub &'a A);

impl<A: Api> Transport for Adapter<'_, A> {
    type Error = ApiError;

    fn carry(&self, call: Call) -> BoxFuture<'_, Result<Value, ApiError>> {
        let method = match call.method {
            stead_api_client::Method::GET => Method::Get,
            stead_api_client::Method::DELETE => Method::Delete,
            _ => Method::Put,
        };
        Box::pin(async move { self.0.call(method, &call.path, &call.pairs(), &call.body).await })
    }

    fn undecodable(&self, cause: DecodeError) -> ApiError {
        unexpected(&cause)
    }
}

/// The API within one namespace.
pub(super) struct Namespace<'a> {
    transport: Box<dyn Transport<Error = ApiError> + Send + 'a>,
    pub(super) name: &'a str,
}

impl<'a> Namespace<'a> {
    pub(super) fn new(api: &'a impl Api, name: &'a str) -> Self {
        Self { transport: Box::new(Adapter(api)), name }
    }

    /// Sends a request in this namespace, unless it selects its own.
    pub(super) async fn send<T: DeserializeOwned>(&self, mut call: Call<T>) -> Result<T, ApiError> {
        if call.pairs().iter().all(|(name, _)| *name != "namespace") {
            call = call.with("namespace", self.name);
        }
        call.send(&*self.transport).await
    }

    /// Reads a resource. Returns `None` if the status is one of `absent`.
    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        call: Call<T>,
        absent: &[u16],
        action: &str,
    ) -> Result<Option<T>, Error> {
        match self.send(call).await {
            Err(error) if error.status.is_some_and(|status| absent.contains(&status)) => Ok(None),
            found => found.map(Some).map_err(failed_to(action)),
        }
    }
}

pub(super) fn unexpected(error: &dyn std::fmt::Display) -> ApiError {
    ApiError { status: None, message: format!("unexpected response: {error}"), hint: None }
}

/// Returns a function that prefixes an error with `failed to <action>`.
pub(super) fn failed_to(action: &str) -> impl Fn(ApiError) -> Error + '_ {
    move |error| Error::Failed(error.during(action))
}
