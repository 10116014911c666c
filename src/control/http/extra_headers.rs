//! Adds the operator's `http_api_response_headers` to responses.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::HeaderMap;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;

/// Returns `routes` with `headers` added to each response that does not set them itself.
pub fn with_headers(routes: Router, headers: &HeaderMap) -> Router {
    if headers.is_empty() {
        return routes;
    }
    routes.layer(from_fn_with_state(Arc::new(headers.clone()), add))
}

async fn add(State(headers): State<Arc<HeaderMap>>, request: Request, next: Next) -> Response {
    let is_ui = request.uri().path().starts_with("/ui");
    let mut response = next.run(request).await;
    // The UI's pages are authorized by a cookie, so no other origin may read them.
    let allowed =
        headers.iter().filter(|(name, _)| !(is_ui && name.as_str().starts_with("access-control-")));
    for (name, value) in allowed {
        response.headers_mut().entry(name).or_insert_with(|| value.clone());
    }
    response
}
