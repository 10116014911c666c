//! The agent's API with the permissions of one caller, for projects, repositories and apps.
//!
//! Only the API's routes check those permissions and write the audit log, so a step that is taken
//! for a user is a request, even on the leader.

use serde::de::DeserializeOwned;
use serde_json::Value;
use stead_api_client::{Call, v1};
use stead_compose::calls;
use stead_compose::deploy::{Api, ApiError, Method};
use stead_compose::record::View;
use stead_feature::calls::read;
use stead_feature::{Caller, Context, fail};
use stead_http::Body;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::reason::Refusal;
use stead_sys::error::ErrorKind;

/// Sends each request as `caller`.
#[derive(Debug)]
pub struct CallerApi<'a> {
    pub cx: &'a Context,
    pub caller: &'a Caller,
}

impl CallerApi<'_> {
    /// Returns the body of a successful response.
    async fn exchange(&self, call: Call) -> Result<Vec<u8>, ApiError> {
        let (target, body) = (call.target(), Body::from(call.payload()));
        let lost = |error: NodeApiError| ApiError { status: None, message: error.text, hint: None };
        let sent = self.cx.send_as(self.caller, call.method, v1::without_version(&target), body);
        let response = Box::pin(sent).await.map_err(lost)?;
        let status = response.status();
        let bytes = read(response.into_body()).await.map_err(lost)?;
        if status.is_success() {
            return Ok(bytes.into());
        }
        let message = String::from_utf8_lossy(&bytes).trim().to_owned();
        Err(ApiError { status: Some(status.as_u16()), message, hint: None })
    }
}

impl Api for CallerApi<'_> {
    async fn call(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: &Value,
    ) -> Result<Value, ApiError> {
        let bytes = self.exchange(method.to_call(path, query, body)).await.map_err(|error| {
            // A registration that has timed out may still be committed.
            let is_uncertain = path == v1::register_job().path
                && error.status >= Some(500)
                && Refusal::of(&error.message) != Some(Refusal::IndexConflict);
            ApiError { status: error.status.filter(|_| !is_uncertain), ..error }
        })?;
        Ok(stead_sys::json::from_slice(&bytes).unwrap_or_default())
    }
}

/// The typed client of another feature, in one namespace. Internal, with no stable API.
#[derive(Debug)]
#[non_exhaustive]
pub struct UserApi<'a> {
    cx: &'a Context,
    pub caller: Caller,
    pub namespace: String,
}

impl<'a> UserApi<'a> {
    pub fn new(cx: &'a Context, caller: Caller, namespace: &str) -> Self {
        Self { cx, caller, namespace: namespace.to_owned() }
    }

    /// Sends a request whose response is not JSON.
    pub async fn bytes<T>(&self, call: Call<T>) -> NodeApiResult<Vec<u8>> {
        let call = call.namespace(&self.namespace);
        let (target, body) = (call.target(), Body::from(call.payload()));
        let path = v1::without_version(&target);
        let response = Box::pin(self.cx.call_api_as(&self.caller, call.method, path, body)).await?;
        Ok(read(response).await?.into())
    }

    pub async fn send<T: DeserializeOwned>(&self, call: Call<T>) -> NodeApiResult<T> {
        stead_api::decode::from_slice(&self.bytes(call).await?)
            .map_err(|error| fail(ErrorKind::Internal, format!("invalid response: {error}")))
    }

    /// Reads a project if it exists. `flags` are the query parameters to set to `true`.
    pub async fn project(&self, name: &str, flags: &[&str]) -> NodeApiResult<Option<View>> {
        let call = flags.iter().fold(calls::project(name), |call, flag| call.with(flag, "true"));
        match self.send(call).await {
            Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
            found => found.map(Some),
        }
    }
}
