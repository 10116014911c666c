//! The arguments that the route table passes to handlers.

use axum::body::{Body, Bytes};
use axum::http::Request;
use futures::future::BoxFuture;
use stead_model::{JobKey, VariableKey};

use super::pattern::Params;
use crate::context::Context;
use crate::error::HttpError;
use crate::middleware::permissions::RouteAuth;
use crate::query::Query;
use crate::request::{job_key, variable_key};
use crate::response::HandlerResult;
use crate::v1::features;

pub(crate) type UploadHandler = for<'a> fn(Upload<'a>) -> BoxFuture<'a, HandlerResult>;

/// Calls a handler in `v1`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Handler {
    /// The router buffers the body first.
    Buffered(BufferedHandler),
    /// The body can be arbitrarily large, so the handler streams it.
    Upload(UploadHandler),
}

/// The handler of a request with a buffered body.
#[derive(Debug, Clone, Copy)]
pub(crate) enum BufferedHandler {
    Builtin(for<'a> fn(Call<'a>) -> BoxFuture<'a, HandlerResult>),
    /// The route with this index in `FeatureApi::routes`.
    Feature(usize),
}

impl BufferedHandler {
    pub(crate) fn call(self, call: Call<'_>) -> BoxFuture<'_, HandlerResult> {
        match self {
            Self::Builtin(handler) => handler(call),
            Self::Feature(route) => Box::pin(features::serve(call, route)),
        }
    }
}

/// An authorized request with a buffered body.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) cx: &'a Context,
    /// The query parameters, with the authorized caller.
    pub(crate) query: &'a Query,
    pub(crate) request: &'a Request<Bytes>,
    /// The path after `/v1/`.
    pub(crate) path: &'a str,
    pub(crate) params: Params<'a>,
    /// The route's requirement, for handlers that authorize again later.
    pub(crate) auth: &'a RouteAuth,
    /// Whether the route table has this path, for any method.
    pub(crate) is_known_path: bool,
}

/// An authorized request whose body has not been read.
#[derive(Debug)]
pub(crate) struct Upload<'a> {
    pub(crate) cx: &'a Context,
    /// The query parameters. The caller is not attached, so it has no permissions.
    pub(crate) query: &'a Query,
    pub(crate) request: Request<Body>,
}

impl<'a> Call<'a> {
    pub(super) fn body(&self) -> &'a Bytes {
        self.request.body()
    }

    /// Returns the value of the first wildcard.
    pub(crate) fn id(&self) -> &'a str {
        self.params[0]
    }

    /// Returns the path after `prefix`, which the route's pattern must start with.
    pub(super) fn path_after(&self, prefix: &str) -> &'a str {
        self.path.strip_prefix(prefix).unwrap_or_default()
    }

    /// Returns the value of a `**` wildcard. A bare prefix such as `job/` is an unknown path.
    pub(super) fn rest(&self) -> Result<&'a str, HttpError> {
        Some(self.id()).filter(|rest| !rest.is_empty()).ok_or_else(HttpError::unknown_path)
    }

    /// Returns the job in the path.
    pub(super) fn job(&self) -> Result<JobKey, HttpError> {
        let id = self.rest()?;
        Ok(job_key(&*self.cx.state()?, self.query, id))
    }

    /// Returns the variable in the path.
    pub(super) fn variable(&self) -> Result<VariableKey, HttpError> {
        Ok(variable_key(self.query, self.rest()?))
    }

    /// Fails with a 405 if the path exists for another method, and with `error` otherwise.
    pub(super) fn invalid_method_or(&self, error: HttpError) -> HandlerResult {
        Err(if self.is_known_path { HttpError::invalid_method() } else { error })
    }
}
