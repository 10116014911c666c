//! The HTTP API server.
//!
//! [`router`] passes each request through the middleware, which forwards it or authorizes it, and
//! then calls a handler in `v1`. Handlers read a state snapshot or call the server, and respond in
//! Nomad's JSON. Errors use Nomad's plain-text messages. Decisions about jobs and nodes belong to
//! `api`, `server` and the scheduler.
//!
//! Every request is authorized. A route without a listed permission requires a management token.
//!
//! Any agent accepts any request, and forwards those that it cannot serve itself.
//!
//! As in Nomad, POST and PUT are equivalent, and job IDs may contain slashes, so paths below
//! `/v1/job/` are matched from the end.
#![doc = include_str!("api.md")]

mod admin_socket;
mod blocking_query;
mod body;
mod context;
mod error;
pub mod image_api;
mod list;
pub mod middleware;
pub mod node_api;
mod query;
mod response;
mod serve;
mod task_api;
mod v1;

use std::sync::Arc;

pub use admin_socket::serve_admin_socket;
pub use axum::Router;
pub use axum::body::Body;
use axum::body::{Bytes, HttpBody as _};
use axum::extract::State;
use axum::http::{Method, Request, header};
use axum::response::{IntoResponse as _, Response};
pub use context::{Acl, AgentInfoSource, Context, LeaderContact};
use error::HttpError;
pub use error::is_quorum_lost;
use middleware::body_budget::{BodyBudget, BodyClass, BodyPermit};
use middleware::forward::Destination;
pub use middleware::forward::{Forwarder, Hop};
use middleware::forward_target::RequestTarget;
pub use middleware::reauth::AuthExpiry;
use middleware::reauth::StreamAuth;
pub use node_api::NodeApi;
use query::Query;
use response::HandlerResult;
pub use serve::{Listener, serve};
use stead_sys::error::ErrorKind;
pub use task_api::serve_tasks;
use tower::ServiceExt as _;
pub use v1::metrics::Telemetry;

/// Builds the API router.
pub fn router(cx: Context) -> Router {
    Router::new()
        .fallback(handle)
        .layer(
            tower_http::compression::CompressionLayer::new()
                .compress_when(serve::CompressUnlessStream),
        )
        // The state is cloned several times per request.
        .with_state(Arc::new((cx, BodyBudget::default())))
}

/// Handles a request that another agent forwarded.
pub async fn answer(routes: &Router, mut request: Request<Body>, hop: Hop) -> Response {
    request.extensions_mut().insert(hop);
    let Ok(response) = routes.clone().oneshot(request).await;
    response
}

async fn handle(
    State(shared): State<Arc<(Context, BodyBudget)>>,
    request: Request<Body>,
) -> Response {
    let (cx, bodies) = &*shared;
    let path = request.uri().path().to_owned();
    if let Some(response) = middleware::preflight::answer(&request, &path) {
        return response;
    }
    let origin = middleware::preflight::is_cors_allowed(&request, &path);
    let disk_problem = cx.server.as_ref().and_then(|server| server.raft().disk_trouble());
    let mut response = match route((cx, bodies), request, &path).await {
        Ok(response) => response,
        Err(error) => error.into_response(),
    };
    middleware::preflight::add_cors_headers(response.headers_mut(), origin);
    if let Some(disk_problem) = disk_problem {
        response::set_problem(response.headers_mut(), &disk_problem.to_string());
    }
    response
        .headers_mut()
        .entry(header::VARY)
        .or_insert(header::HeaderValue::from_static(middleware::preflight::vary(&path)));
    response
}

async fn route(
    (cx, bodies): (&Context, &BodyBudget),
    request: Request<Body>,
    path: &str,
) -> HandlerResult {
    let query = Query::parse(request.uri().query().unwrap_or_default());
    let method = request.method().clone();
    if let Some(name) = path.strip_prefix("/.well-known/") {
        let (request, _permit) = buffer_body((cx, bodies), request).await?;
        return match middleware::forward::forward_if_remote(
            cx,
            &request,
            &RequestTarget::StaleState,
        )
        .await?
        {
            Some(response) => Ok(response),
            None => v1::well_known::route(cx, &method, name, &query).await,
        };
    }
    if path.starts_with("/ui") {
        let text = "stead has no web UI yet; run `stead status` to list jobs\n";
        return Err(HttpError::nomad(ErrorKind::NotFound, text));
    }
    let Some(path) = path.strip_prefix("/v1/") else {
        return Err(HttpError::unknown_path());
    };
    if let Some(region) = query.non_empty("region").filter(|region| *region != cx.facts.region()) {
        tracing::debug!(region, "request for an unknown region");
        return Err(HttpError::nomad(ErrorKind::Internal, "No path to region"));
    }
    let is_streamed = matches!(path, "client/images/load" | "operator/snapshot");
    if is_streamed && matches!(method, Method::PUT | Method::POST) {
        // Image archives and snapshots can be very large, so the body is streamed instead of
        // buffered.
        let subject = RequestTarget::of(&method, path, &query, &Bytes::new());
        let destination = middleware::forward::destination(cx, &request, &subject);
        let (parts, body) = request.into_parts();
        if !matches!(destination, Some(Destination::Servers)) {
            let head = Request::from_parts(parts.clone(), ());
            middleware::auth::authorize(cx, &head, &Bytes::new()).await?;
        }
        let request = Request::from_parts(parts, body);
        return match destination {
            Some(destination) => middleware::forward::send(cx, destination, request)
                .await
                .map_err(HttpError::from_forward),
            None if path == "operator/snapshot" => v1::snapshot::restore(cx, request).await,
            None => v1::images::load(cx, request, &query).await,
        };
    }
    let (request, _permit) = buffer_body((cx, bodies), request).await?;
    if let Some(answer) = middleware::auth::handle_authz_query(cx, &request).await {
        return answer;
    }
    let subject = RequestTarget::of(&method, path, &query, request.body());
    if let Some(response) = middleware::forward::forward_if_remote(cx, &request, &subject).await? {
        // When a server forwards to a client-only agent, the server re-checks the token.
        let is_guarded = cx.server.is_none();
        return if is_guarded {
            Ok(response)
        } else {
            with_reauth(cx, &request, path, response).await
        };
    }
    let query = middleware::auth::authorize(cx, &request, request.body()).await?;
    if let Some(id) = path.strip_prefix("client/allocation/").and_then(|p| p.strip_suffix("/exec"))
    {
        return v1::exec::run(cx, request, id, &query).await;
    }
    if path == "operator/snapshot" && method == Method::GET {
        return v1::snapshot::save(cx, &query, request.headers()).await;
    }
    let sent = request.body();
    let mut response = match path.strip_prefix("client/") {
        Some(path) => v1::client::route(cx, &method, path, &query, sent).await,
        None => servers_route(cx, &method, path, &query, sent).await,
    }?;
    if matches!(subject, RequestTarget::StaleState | RequestTarget::Servers) {
        response::set_leader_contact(response.headers_mut(), cx.facts.contact());
    }
    with_reauth(cx, &request, path, response).await
}

/// Closes a followed log or file when the caller loses access. Runs on the server that can resolve
/// the token.
async fn with_reauth(
    cx: &Context,
    request: &Request<Bytes>,
    path: &str,
    answer: Response,
) -> HandlerResult {
    let is_followed = path.starts_with("client/fs/logs/") || path.starts_with("client/fs/stream/");
    if !is_followed || cx.acl().is_none() {
        return Ok(answer);
    }
    let query = middleware::auth::authorize(cx, request, request.body()).await?;
    Ok(StreamAuth::for_uri(cx, &query, request.uri()).guard(answer))
}

/// Buffers the request body. The permit accounts for its memory until it is dropped.
async fn buffer_body(
    (cx, bodies): (&Context, &BodyBudget),
    request: Request<Body>,
) -> Result<(Request<Bytes>, BodyPermit), HttpError> {
    let (parts, body) = request.into_parts();
    let head = Request::from_parts(parts, ());
    let is_empty = body.is_end_stream();
    let is_known = !is_empty && middleware::auth::is_authenticated(cx, &head).await;
    let class = if is_known { BodyClass::Authenticated } else { BodyClass::Anonymous };
    let (sent, permit) = bodies.buffer(body, class).await?;
    Ok((head.map(|()| sent), permit))
}

/// Dispatches the routes that read the state or call the server.
async fn servers_route(
    cx: &Context,
    method: &Method,
    path: &str,
    query: &Query,
    sent: &Bytes,
) -> HandlerResult {
    let get = *method == Method::GET;
    let write = matches!(*method, Method::PUT | Method::POST);
    match path {
        "jobs" if get => return v1::jobs::list(cx, query).await,
        "jobs" if write => return v1::job_write::register(cx, query, sent, None).await,
        "jobs/parse" if write => return v1::jobs::parse(query, sent),
        "jobs/statuses" => return v1::job_statuses::statuses(cx, method, query, sent).await,
        "validate/job" if write => return v1::job_write::validate(cx, query, sent),
        "allocations" if get => return v1::allocations::list(cx, query).await,
        "evaluations" if get => return v1::evaluations::list(cx, query).await,
        "evaluations" if *method == Method::DELETE => {
            return v1::evaluations::delete(cx, query, sent).await;
        }
        "evaluations/count" if get => return v1::evaluations::count(cx, query),
        "deployments" if get => return v1::deployments::list(cx, query).await,
        "nodes" if get => return v1::nodes::list(cx, query).await,
        "node/pools" => return v1::node_pools::all(cx, method, query, sent).await,
        "namespaces" => return v1::namespaces::all(cx, method, query, sent).await,
        "namespace" => return v1::namespaces::one(cx, method, query, "", sent).await,
        "event/stream" if get => return v1::events::stream(cx, query),
        "regions" if get => return v1::agent::regions(cx, query),
        "metrics" => return v1::metrics::route(cx, method, query).await,
        "search" if write => return v1::search::prefix(cx, query, sent),
        "scaling/policies" if get => return v1::job_scale::policies(cx, query).await,
        "services" if get => return v1::services::list_names(cx, query).await,
        "vars" if get => return v1::variables::list(cx, query).await,
        "jobs" | "jobs/parse" | "validate/job" | "allocations" | "evaluations"
        | "evaluations/count" | "deployments" | "nodes" | "regions" | "search" | "services"
        | "vars" => {
            return Err(HttpError::invalid_method());
        }
        _ => {}
    }
    if let Some(answer) = v1::unimplemented::route(method, path, query) {
        return answer;
    }
    let Some((noun, rest)) = path.split_once('/').filter(|(_, rest)| !rest.is_empty()) else {
        return Err(HttpError::unknown_path());
    };
    match noun {
        "scaling" if rest.starts_with("policy/") => {
            let id = rest.strip_prefix("policy/").unwrap_or_default();
            v1::job_scale::policy(cx, method, query, id).await
        }
        "job" => v1::jobs::route(cx, method, rest, query, sent).await,
        "allocation" => v1::allocations::route(cx, method, rest, query).await,
        "evaluation" => v1::evaluations::route(cx, method, rest, query).await,
        "deployment" => v1::deployments::route(cx, method, rest, query, sent).await,
        "node" => match rest.strip_prefix("pool/") {
            Some(rest) => v1::node_pools::one(cx, method, query, rest, sent).await,
            None => v1::nodes::route(cx, method, rest, query, sent).await,
        },
        "namespace" => v1::namespaces::one(cx, method, query, rest, sent).await,
        "service" => v1::services::route(cx, method, rest, query).await,
        "acl" => v1::acl::route(cx, method, rest, query, sent).await,
        "agent" => v1::agent::agent(cx, method, rest, query).await,
        "status" if get => v1::agent::status(cx, rest, query),
        "var" => v1::variables::one(cx, method, query, rest, sent).await,
        "operator" => v1::operator::route(cx, method, rest, query, sent).await,
        "system" => v1::agent::system(cx, method, rest).await,
        _ => Err(HttpError::unknown_path()),
    }
}
