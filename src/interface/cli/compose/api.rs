//! Connects `stead_compose::deploy` to the CLI's client and errors.

use serde::de::DeserializeOwned;
use serde_json::Value;
use stead_api_client::Call;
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
        let call = method.to_call(path, query, body);
        // `respond` could fall back to a stale read, which a plan must not be based on.
        let sent = self.send(call.method.clone(), path, query, Some(call.payload().into()));
        let response = sent.await.map_err(api_error)?;
        if response.body.is_empty() { Ok(Value::Null) } else { response.json().map_err(api_error) }
    }
}

fn api_error(error: ClientError) -> ApiError {
    let status = if let ClientError::Status { status, .. } = error { Some(status) } else { None };
    let Failure { text, hint, .. } = failed("")(error);
    ApiError { status, message: text.trim_start_matches(": ").to_owned(), hint }
}

/// Converts an error, and prints its diagnostics.
pub(crate) fn failure(error: Error) -> Failure {
    match error {
        Error::Invalid(diagnostics) => project::rejected(&diagnostics),
        Error::Failed(ApiError { message, hint, .. }) => {
            Failure { hint, ..Failure::new(format!("Error: {message}")) }
        }
    }
}

/// Sends a request. Returns `None` if the response has the status `absent`.
pub(crate) async fn optional<T: DeserializeOwned>(
    client: &Client,
    call: Call<T>,
    absent: u16,
    context: &str,
) -> Result<Option<T>, Failure> {
    match call.send(client).await {
        Err(ClientError::Status { status, .. }) if status == absent => Ok(None),
        result => result.map(Some).map_err(failed(context)),
    }
}
