//! The request pipeline.
//!
//! ```text
//! redirects, CORS ──▶ limits ──▶ route ──▶ buffer body ──▶ audit ──▶ forward? ──▶ authorize ──▶ handler
//! ```
//!
//! This is the only module that calls both the middleware and the handlers. The decisions for each
//! route come from `routes`.

use std::sync::Arc;

use axum::Router;
use axum::body::{Body, Bytes, HttpBody as _};
use axum::extract::State;
use axum::http::{HeaderValue, Request, Version, header};
use axum::response::{IntoResponse as _, Response};
use tower::ServiceExt as _;
use tower_http::compression::CompressionLayer;

use crate::audit::{self, Matched};
use crate::context::Context;
use crate::error::HttpError;
use crate::feature_api::FeatureApi;
use crate::forwarder::{Destination, Hop};
use crate::middleware::anonymous::{self, AnonymousWaits};
use crate::middleware::body_budget::{BodyBudget, BodyClass, BodyPermit};
use crate::middleware::conn_limit::Conn;
use crate::middleware::forward_target::RequestTarget;
use crate::middleware::permissions::RouteAuth;
use crate::middleware::{auth, forward, lease, preflight, reauth, region, replicated_write};
use crate::query::Query;
use crate::request_metrics;
use crate::response::{self, HandlerResult};
use crate::routes::{BufferedHandler, Call, Handler, Resolved, Table, Upload, UploadHandler};
use crate::serve::CompressUnlessStream;
use crate::v1::{acl_tokens, well_known};

/// Builds the API router.
pub fn router(cx: Context) -> Router {
    Router::new()
        .fallback(handle)
        .layer(CompressionLayer::new().compress_when(CompressUnlessStream))
        // The state is cloned several times per request.
        .with_state(Arc::new(Pipeline {
            table: Table::new(cx.facts.features().map_or(&[], FeatureApi::routes)),
            cx,
            budget: BodyBudget::default(),
            waits: AnonymousWaits::default(),
        }))
}

/// Handles a request that another agent forwarded.
pub async fn answer(routes: &Router, mut request: Request<Body>, hop: Hop) -> Response {
    request.extensions_mut().insert(hop);
    let Ok(response) = routes.clone().oneshot(request).await;
    response
}

async fn handle(State(pipeline): State<Arc<Pipeline>>, request: Request<Body>) -> Response {
    let path = request.uri().path().to_owned();
    if let Some(response) = preflight::respond(&request, &path) {
        return response;
    }
    let is_cors_allowed = preflight::is_cors_allowed(&request, &path);
    let disk_problem = pipeline.cx.server.as_ref().and_then(|server| server.raft().disk_trouble());
    let mut response = pipeline.limit(request, &path).await;
    request_metrics::count_response(response.status());
    let headers = response.headers_mut();
    preflight::add_cors_headers(headers, is_cors_allowed);
    if let Some(disk_problem) = disk_problem {
        response::set_problem(headers, &disk_problem.to_string());
    }
    headers.entry(header::VARY).or_insert(HeaderValue::from_static(preflight::vary(&path)));
    response
}

struct Pipeline {
    cx: Context,
    table: Table,
    budget: BodyBudget,
    waits: AnonymousWaits,
}

impl Pipeline {
    /// Processes a request within the limits for unauthenticated callers, and records on its
    /// connection whether the caller is one.
    async fn limit(&self, request: Request<Body>, path: &str) -> Response {
        let query = Query::parse(request.uri().query().unwrap_or_default());
        let (parts, body) = request.into_parts();
        let mut head = Request::from_parts(parts, ());
        auth::drop_invalid_login_token(&self.cx, &mut head).await;
        let conn = head.extensions().get::<Conn>().cloned();
        let has_token = auth::token(head.headers()).is_some();
        let is_long_lived = anonymous::is_long_lived(path, &query, head.headers());
        // A short request holds nothing, so its token is resolved only once, for authorization.
        let is_resolved = !has_token || is_long_lived || !body.is_end_stream();
        let is_authenticated = is_resolved && auth::is_authenticated(&self.cx, &head).await;
        // A proxy sends the requests of many callers over one connection, concurrently in HTTP/2.
        let is_multiplexed = head.version() >= Version::HTTP_2;
        let record = |is_authenticated: bool| {
            if let Some(conn) = conn.as_ref().filter(|_| is_authenticated || !is_multiplexed) {
                conn.set_authenticated(is_authenticated);
            }
        };
        if is_resolved {
            record(is_authenticated);
        }
        let mut slot = None;
        if is_long_lived && !is_authenticated {
            slot = self.waits.acquire();
            // A follower may not know a new token yet. Authorization rejects an invalid one at
            // once, except for a WebSocket.
            let is_checked_later = has_token && !head.headers().contains_key(header::UPGRADE);
            if slot.is_none() && !is_checked_later {
                return anonymous::rejection();
            }
        }
        let class = if is_authenticated { BodyClass::Authenticated } else { BodyClass::Anonymous };
        head.extensions_mut().insert(class);
        let processed = self.process(head.map(|()| body), path, &query).await;
        let response = processed.unwrap_or_else(HttpError::into_response);
        if !is_resolved {
            // The documents outside `/v1/` ignore tokens.
            record(response.status().is_success() && path.starts_with("/v1/"));
        }
        match slot {
            Some(slot) => self.waits.hold(slot, response),
            None => response,
        }
    }

    async fn process(&self, request: Request<Body>, path: &str, query: &Query) -> HandlerResult {
        if let Some(name) = path.strip_prefix("/.well-known/") {
            return self.well_known(request, name, query).await;
        }
        if path.starts_with("/ui") {
            let text = "the web UI is not served here; run `stead ui` to get its address\n";
            return Err(HttpError::not_found(text));
        }
        let path = path.strip_prefix("/v1/").ok_or_else(HttpError::unknown_path)?;
        let route = self.table.resolve(request.method(), path);
        if let Some(name) = query.non_empty("region")
            && name != self.cx.facts.region()
        {
            return Box::pin(self.other_region(request, name, route.handler)).await;
        }
        let matched = Matched { pattern: route.pattern, id: route.params[0], query };
        let mut pending = None;
        let result = match route.handler {
            Handler::Buffered(handler) => {
                let (request, _permit) = self.buffer_body(request).await?;
                // A shell whose token arrives later is recorded by its node.
                if auth::authz_query_method(request.headers()).is_none()
                    && !auth::is_auth_deferred(&route.auth, query)
                {
                    pending = audit::begin(&self.cx, &request, request.body(), matched).await;
                }
                self.buffered(&request, query, &route, handler).await
            }
            Handler::Upload(handler) => {
                let (parts, body) = request.into_parts();
                let head = Request::from_parts(parts, ());
                pending = audit::begin(&self.cx, &head, &Bytes::new(), matched).await;
                self.upload(head.map(|()| body), query, &route, handler).await
            }
        };
        if let Some(pending) = pending {
            pending.finish(result.as_ref().map_or_else(HttpError::status, Response::status));
        }
        result
    }

    async fn other_region(
        &self,
        request: Request<Body>,
        name: &str,
        handler: Handler,
    ) -> HandlerResult {
        if matches!(handler, Handler::Upload(_)) {
            return region::forward_once(&self.cx, name, request).await;
        }
        let (request, _permit) = self.buffer_body(request).await?;
        region::forward(&self.cx, name, &request).await
    }

    /// Serves the public documents outside `/v1/`, for which tokens are ignored.
    async fn well_known(&self, request: Request<Body>, name: &str, query: &Query) -> HandlerResult {
        let (request, _permit) = self.buffer_body(request).await?;
        // The requirement is unused: only a request for a node is authorized before forwarding.
        let (target, route) = (RequestTarget::StaleState, RouteAuth::management());
        match forward::forward_if_remote(&self.cx, &request, &target, &route).await? {
            Some(response) => Ok(response),
            None => well_known::route(&self.cx, request.method(), name, query).await,
        }
    }

    async fn buffered(
        &self,
        request: &Request<Bytes>,
        query: &Query,
        route: &Resolved<'_>,
        handler: BufferedHandler,
    ) -> HandlerResult {
        let cx = &self.cx;
        let &Resolved { path, params, is_known_path, .. } = route;
        if let Some(method) = auth::authz_query_method(request.headers()) {
            let queried = self.table.resolve(&method, path);
            let acl = auth::handle_authz_query(cx, request, &method, &queried.auth).await?;
            return lease::check(cx, request, &queried.auth).await.map(|()| acl);
        }
        if let Some(name) = region::of_job(cx, request, query, route.pattern) {
            return Box::pin(region::forward(cx, &name, request)).await;
        }
        let target = route.forward.target(request.method(), query, request.body());
        if let Some(response) =
            forward::forward_if_remote(cx, request, &target, &route.auth).await?
        {
            // A client-only agent leaves re-checking the token to the server that it forwards to.
            return match cx.server {
                Some(_) => reauth::guard_followed_stream(cx, request, &route.auth, response).await,
                None => Ok(response),
            };
        }
        if let Some(write) = replicated_write::classify(cx, request, route.pattern, &route.auth) {
            return Box::pin(write.redirect(cx, request, &route.auth)).await;
        }
        let query = &auth::authorize(cx, request, request.body(), &route.auth).await?;
        lease::check(cx, request, &route.auth).await?;
        let _timer = request_metrics::start(request.method(), route.pattern, &target);
        let mut response = match path.strip_prefix("acl/") {
            Some(rest) if !rest.is_empty() && cx.acl().is_none() => {
                acl_tokens::acls_disabled(rest, query)
            }
            Some(_) | None => {
                let auth = &route.auth;
                handler.call(Call { cx, query, request, path, params, auth, is_known_path }).await
            }
        }?;
        if matches!(target, RequestTarget::StaleState | RequestTarget::Servers) {
            response::set_leader_contact(response.headers_mut(), cx.facts.contact());
        }
        reauth::guard_followed_stream(cx, request, &route.auth, response).await
    }

    /// Serves a route with a streamed body. The body cannot be replayed, so forwarding is not
    /// retried.
    async fn upload(
        &self,
        request: Request<Body>,
        query: &Query,
        route: &Resolved<'_>,
        handler: UploadHandler,
    ) -> HandlerResult {
        let cx = &self.cx;
        let target = route.forward.target(request.method(), query, &Bytes::new());
        let destination = forward::destination(cx, &request, &target);
        let (parts, body) = request.into_parts();
        // Servers authorize for themselves, but a node trusts forwarded requests.
        if !matches!(destination, Some(Destination::Servers)) {
            let head = Request::from_parts(parts.clone(), ());
            auth::authorize(cx, &head, &Bytes::new(), &route.auth).await?;
        }
        let request = Request::from_parts(parts, body);
        match destination {
            Some(to) => Ok(cx.forward(to, request).await?),
            None => handler(Upload { cx, query, request }).await,
        }
    }

    /// Buffers the request body. The permit accounts for its memory until it is dropped.
    async fn buffer_body(
        &self,
        request: Request<Body>,
    ) -> Result<(Request<Bytes>, BodyPermit), HttpError> {
        let (parts, body) = request.into_parts();
        let head = Request::from_parts(parts, ());
        let class = head.extensions().get().copied().unwrap_or(BodyClass::Anonymous);
        let (bytes, permit) = self.budget.buffer(body, class).await?;
        Ok((head.map(|()| bytes), permit))
    }
}
