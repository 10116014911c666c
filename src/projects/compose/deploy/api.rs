//! The connection to an agent, and the errors of a deployment.

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::Diagnostic;

/// An HTTP method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    Get,
    Put,
    Delete,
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
        Self::Failed(ApiError {
            status: Some(400),
            message: message.into(),
            hint: Some(hint.into()),
        })
    }
}

/// The API within one namespace.
pub(super) struct Namespace<'a, A> {
    pub(super) api: &'a A,
    pub(super) name: &'a str,
}

impl<A: Api> Namespace<'_, A> {
    pub(super) async fn call(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: &Value,
    ) -> Result<Value, ApiError> {
        let query = [query, &[("namespace", self.name)]].concat();
        self.api.call(method, path, &query, body).await
    }

    /// Reads a resource. Returns `None` if the status is one of `absent`.
    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
        absent: &[u16],
    ) -> Result<Option<T>, ApiError> {
        match self.call(Method::Get, path, query, &Value::Null).await {
            Ok(json) => decode(json).map(Some),
            Err(error) if error.status.is_some_and(|status| absent.contains(&status)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

pub(super) fn decode<T: DeserializeOwned>(json: Value) -> Result<T, ApiError> {
    stead_api::decode::from_value(json).map_err(|error| unexpected(&error))
}

pub(super) fn unexpected(error: &dyn std::fmt::Display) -> ApiError {
    ApiError { status: None, message: format!("unexpected response: {error}"), hint: None }
}

/// Returns a function that prefixes an error with `failed to <action>`.
pub(super) fn failed_to(action: &str) -> impl Fn(ApiError) -> Error + '_ {
    move |error| {
        Error::Failed(ApiError {
            message: format!("failed to {action}: {}", error.message),
            ..error
        })
    }
}
