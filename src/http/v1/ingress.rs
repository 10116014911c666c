//! `/v1/ingress/…` and `/v1/client/ingress…`, which the agent serves. Nomad has no equivalent.

use axum::body::{Body, Bytes};
use axum::http::{Method, Request, header};
use axum::response::IntoResponse as _;

use crate::context::Context;
use crate::error::HttpError;
use crate::ingress_api::{IngressRequest, IngressResponse};
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// Passes a request to the agent's ingress.
pub(crate) async fn call(cx: &Context, query: &Query, request: &Request<Bytes>) -> HandlerResult {
    let path = request.uri().path().strip_prefix("/v1/").unwrap_or_default();
    if path.starts_with("client/") {
        super::client::check_node(cx, query)?;
        cx.local()?;
    }
    let ingress = cx.facts.ingress().ok_or_else(|| HttpError::unsupported_feature("ingress"))?;
    let method =
        if request.method() == Method::POST { Method::PUT } else { request.method().clone() };
    let called =
        ingress.call(IngressRequest { method: &method, path, body: request.body(), query });
    match called.await.map_err(|error| HttpError::standard(error.kind, error.text))? {
        IngressResponse::Json(value) => response::plain(query, &value),
        IngressResponse::Stream(kind, chunks) => {
            Ok(([(header::CONTENT_TYPE, kind)], Body::from_stream(chunks)).into_response())
        }
    }
}
