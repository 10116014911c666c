//! The routes of stead's own features, which the agent serves. Nomad has no equivalents.

use axum::body::Body;
use axum::http::{Method, header};
use axum::response::IntoResponse as _;

use crate::error::HttpError;
use crate::feature_api::{FeatureRequest, FeatureResponse};
use crate::node_api::NodeApiResult;
use crate::query::Query;
use crate::response::{self, HandlerResult};
use crate::routes::Call;

/// Passes a request to the handler of the route with this index in `FeatureApi::routes`.
pub(crate) async fn serve(call: Call<'_>, route: usize) -> HandlerResult {
    static PUT: Method = Method::PUT;
    let Call { cx, query, request, path, .. } = call;
    if path.starts_with("client/") {
        super::client::check_node(cx, query)?;
        cx.local()?;
    }
    let features = cx.facts.features().ok_or_else(|| HttpError::unsupported_feature(path))?;
    let method = if request.method() == Method::POST { &PUT } else { request.method() };
    let (body, id) = (request.body(), call.id());
    respond(query, features.call(FeatureRequest { method, path, body, route, id, query, cx }).await)
}

fn respond(query: &Query, result: NodeApiResult<FeatureResponse>) -> HandlerResult {
    match result? {
        FeatureResponse::Json(value) => response::plain(query, &value),
        FeatureResponse::Stream(kind, chunks) => {
            Ok(([(header::CONTENT_TYPE, kind)], Body::from_stream(chunks)).into_response())
        }
    }
}
