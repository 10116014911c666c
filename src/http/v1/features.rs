//! The routes of stead's own features, which the agent serves. Nomad has no equivalents.

use axum::body::{Body, Bytes};
use axum::http::{Method, Request, header};
use axum::response::IntoResponse as _;

use crate::context::Context;
use crate::error::HttpError;
use crate::feature_api::{FeatureRequest, FeatureResponse};
use crate::node_api::NodeApiResult;
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// Passes a request to the agent's ingress.
pub(crate) async fn ingress(
    cx: &Context,
    query: &Query,
    request: &Request<Bytes>,
) -> HandlerResult {
    let call = prepare(cx, query, request)?;
    let ingress = cx.facts.ingress().ok_or_else(|| HttpError::unsupported_feature("ingress"))?;
    respond(query, ingress.call(call).await)
}

/// Passes a request to any other feature of the agent.
pub(crate) async fn serve(cx: &Context, query: &Query, request: &Request<Bytes>) -> HandlerResult {
    let call = prepare(cx, query, request)?;
    let unsupported = || HttpError::unsupported_feature(call.path);
    respond(query, cx.facts.features().ok_or_else(unsupported)?.call(call).await)
}

fn prepare<'a>(
    cx: &'a Context,
    query: &'a Query,
    request: &'a Request<Bytes>,
) -> Result<FeatureRequest<'a>, HttpError> {
    static PUT: Method = Method::PUT;
    let path = request.uri().path().strip_prefix("/v1/").unwrap_or_default();
    if path.starts_with("client/") {
        super::client::check_node(cx, query)?;
        cx.local()?;
    }
    let method = if request.method() == Method::POST { &PUT } else { request.method() };
    Ok(FeatureRequest { method, path, body: request.body(), query, cx })
}

fn respond(query: &Query, result: NodeApiResult<FeatureResponse>) -> HandlerResult {
    match result.map_err(|error| HttpError::standard(error.kind, error.text))? {
        FeatureResponse::Json(value) => response::plain(query, &value),
        FeatureResponse::Stream(kind, chunks) => {
            Ok(([(header::CONTENT_TYPE, kind)], Body::from_stream(chunks)).into_response())
        }
    }
}
