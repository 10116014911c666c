//! Connects `stead_compose::deploy` to the CLI's client and errors.

use bytes::Bytes;
use serde_json::Value;
use stead_compose::deploy::{Api, ApiError, Error, Method};

use super::project;
use crate::client::{Client, ClientError};
use crate::exit::Failure;
use crate::request::failed;

impl Api for Client {
    async fn call(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: &Value,
    ) -> Result<Value, ApiError> {
        let method = match method {
            Method::Get => http::Method::GET,
            Method::Put => http::Method::PUT,
            Method::Delete => http::Method::DELETE,
        };
        let body = (!body.is_null()).then(|| Bytes::from(body.to_string()));
        let response = self.send(method, path, query, body).await.map_err(api_error)?;
        if response.body.is_empty() { Ok(Value::Null) } else { response.json().map_err(api_error) }
    }
}

fn api_error(error: ClientError) -> ApiError {
    let status = if let ClientError::Status { status, .. } = error { Some(status) } else { None };
    let Failure { text, hint, .. } = failed("")(error);
    ApiError { status, message: text.trim_start_matches(": ").to_owned(), hint }
}

/// Converts an error, and prints its diagnostics.
pub(super) fn failure(error: Error) -> Failure {
    match error {
        Error::Invalid(diagnostics) => project::rejected(&diagnostics),
        Error::Failed(ApiError { message, hint, .. }) => {
            Failure { hint, ..Failure::new(format!("Error: {message}")) }
        }
    }
}
