//! The agent's API with the permissions of one caller, for the planner of projects.

use serde_json::Value;
use stead_compose::deploy::{Api, ApiError, Method};
use stead_feature::calls::{json_body, read};
use stead_feature::{Caller, Context};
use stead_http::Body;
use stead_http::node_api::NodeApiError;
use stead_model::reason::Refusal;

/// Sends each request as `caller`.
#[derive(Debug)]
pub struct CallerApi<'a> {
    pub cx: &'a Context,
    pub caller: &'a Caller,
}

impl Api for CallerApi<'_> {
    async fn call(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: &Value,
    ) -> Result<Value, ApiError> {
        let verb = match method {
            Method::Get => http::Method::GET,
            Method::Put => http::Method::PUT,
            Method::Delete => http::Method::DELETE,
        };
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish();
        let target = format!("{}?{query}", path.trim_start_matches("/v1/"));
        let body = if body.is_null() { Body::empty() } else { json_body(body) };
        let lost = |error: NodeApiError| ApiError { status: None, message: error.text, hint: None };
        let sent = Box::pin(self.cx.send_as(self.caller, verb, &target, body));
        let response = sent.await.map_err(lost)?;
        let status = response.status();
        let bytes = read(response.into_body()).await.map_err(lost)?;
        if status.is_success() {
            return Ok(serde_json::from_slice(&bytes).unwrap_or_default());
        }
        let message = String::from_utf8_lossy(&bytes).trim().to_owned();
        // A registration that has timed out may still be committed.
        let is_uncertain = path == "/v1/jobs"
            && status.is_server_error()
            && Refusal::of(&message) != Some(Refusal::IndexConflict);
        Err(ApiError { status: (!is_uncertain).then_some(status.as_u16()), message, hint: None })
    }
}
