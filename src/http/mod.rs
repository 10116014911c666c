//! ◇ The server side of the API, one file per resource.
//!
//! A request comes in through [`router`], which knows the paths; each resource's file reads its parameters,
//! asks the state (a snapshot, perhaps waited for: [`read`]) or the servers, and answers in Nomad's JSON
//! ([`view`], [`mod@answer`]). Errors are Nomad's plain texts; only [`error`] knows a status code. Nothing is
//! decided here about jobs or nodes: that is `api`'s, `server`'s and the scheduler's.
//!
//! Nobody gets an answer who may not have it: every request passes [`admission`], and the table of [`rights`] says what
//! each route asks for. One that the table does not know is for management tokens only.
//!
//! Any agent answers everything: what it cannot know itself ([`subject`]) goes on to one that does ([`onward`]).
//!
//! Nomad: job IDs may hold slashes, so below `/v1/job/` a path is read from its end; POST and PUT are the same.
#![doc = include_str!("../docs/api.md")]

mod acl;
mod acl_tokens;
mod admission;
mod agent;
mod allocations;
mod answer;
mod autopilot;
mod bodies;
mod body;
mod caller;
mod client;
mod context;
mod deployments;
mod error;
mod evaluations;
mod events;
mod exec;
mod guests;
mod images;
mod job_children;
mod job_scale;
mod job_statuses;
mod job_versions;
mod job_write;
mod jobs;
mod keyring;
mod list;
pub mod local;
pub mod local_images;
mod metrics;
mod namespaces;
mod node_pools;
mod nodes;
mod nothing;
pub mod onward;
mod operator;
mod paced;
mod preflight;
mod query;
mod read;
mod rights;
mod root_api;
mod rows;
mod search;
mod sent_job;
mod serve;
mod servers;
mod services;
mod snapshot;
mod standing;
mod subject;
mod task_api;
mod variables;
mod view;
mod well_known;

pub use context::{Acl, Contact, Context, Facts};
pub use error::says_lost;
pub use local::Local;
pub use metrics::Telemetry;
pub use onward::{Others, Station};
pub use root_api::serve_root;
pub use serve::{Listener, serve};
pub use standing::Lasting;
pub use task_api::serve_tasks;

use std::sync::Arc;

pub use axum::Router;
pub use axum::body::Body;
use axum::body::{Bytes, HttpBody as _};
use axum::extract::State;
use axum::http::{Method, Request, header};
use axum::response::{IntoResponse as _, Response};

use answer::Answer;
use bodies::{Bodies, Room, Sender};
use error::HttpError;
use onward::Whom;
use query::Query;
use standing::Standing;
use subject::Subject;
use tower::ServiceExt as _;

use crate::sys::report::Kind;

/// The routes.
pub fn router(cx: Context) -> Router {
    Router::new()
        .fallback(handle)
        .layer(tower_http::compression::CompressionLayer::new().compress_when(serve::WholeAnswers))
        // It is cloned several times for each request.
        .with_state(Arc::new((cx, Bodies::default())))
}

/// Answers a request that another agent passed on.
pub async fn answer(routes: &Router, mut request: Request<Body>, station: Station) -> Response {
    request.extensions_mut().insert(station);
    let Ok(response) = routes.clone().oneshot(request).await;
    response
}

async fn handle(State(shared): State<Arc<(Context, Bodies)>>, request: Request<Body>) -> Response {
    let (cx, bodies) = &*shared;
    let path = request.uri().path().to_owned();
    if let Some(response) = preflight::answer(&request, &path) {
        return response;
    }
    let origin = preflight::origin(&request, &path);
    let trouble = cx.server.as_ref().and_then(|server| server.raft().disk_trouble());
    let mut response = match route((cx, bodies), request, &path).await {
        Ok(response) => response,
        Err(error) => error.into_response(),
    };
    preflight::allow(response.headers_mut(), origin);
    if let Some(trouble) = trouble {
        answer::troubled(response.headers_mut(), &trouble.to_string());
    }
    response
        .headers_mut()
        .entry(header::VARY)
        .or_insert(header::HeaderValue::from_static(preflight::vary(&path)));
    response
}

async fn route((cx, bodies): (&Context, &Bodies), request: Request<Body>, path: &str) -> Answer {
    let query = Query::parse(request.uri().query().unwrap_or_default());
    let method = request.method().clone();
    if let Some(name) = path.strip_prefix("/.well-known/") {
        let (request, _room) = whole((cx, bodies), request).await?;
        return match onward::elsewhere(cx, &request, &Subject::StaleState).await? {
            Some(response) => Ok(response),
            None => well_known::route(cx, &method, name, &query).await,
        };
    }
    if path.starts_with("/ui") {
        let text = "stead has no web interface yet; `stead status` shows what runs\n";
        return Err(HttpError::of(Kind::NotFound, text));
    }
    let Some(path) = path.strip_prefix("/v1/") else {
        return Err(HttpError::nowhere());
    };
    if let Some(region) = query.given("region").filter(|region| *region != cx.facts.region()) {
        tracing::debug!(region, "asked of a region that is not here");
        return Err(HttpError::of(Kind::Internal, "No path to region"));
    }
    let is_long = matches!(path, "client/images/load" | "operator/snapshot");
    if is_long && matches!(method, Method::PUT | Method::POST) {
        // As large as images or the state are, so it is not read here: it goes on as it comes.
        let subject = Subject::of(&method, path, &query, &Bytes::new());
        let whom = onward::whom(cx, &request, &subject);
        let (parts, body) = request.into_parts();
        if !matches!(whom, Some(Whom::Servers)) {
            let head = Request::from_parts(parts.clone(), ());
            admission::admit(cx, &head, &Bytes::new()).await?;
        }
        let request = Request::from_parts(parts, body);
        return match whom {
            Some(whom) => onward::ask(cx, whom, request).await.map_err(HttpError::unanswered),
            None if path == "operator/snapshot" => snapshot::restore(cx, request).await,
            None => images::load(cx, request, &query).await,
        };
    }
    let (request, _room) = whole((cx, bodies), request).await?;
    if let Some(answer) = admission::tell(cx, &request).await {
        return answer;
    }
    let subject = Subject::of(&method, path, &query, request.body());
    if let Some(response) = onward::elsewhere(cx, &request, &subject).await? {
        // A server that passed it on to an agent without one guards it there.
        let is_guarded = cx.server.is_none();
        return if is_guarded { Ok(response) } else { guarded(cx, &request, path, response).await };
    }
    let query = admission::admit(cx, &request, request.body()).await?;
    if let Some(id) = path.strip_prefix("client/allocation/").and_then(|p| p.strip_suffix("/exec"))
    {
        return exec::run(cx, request, id, &query).await;
    }
    if path == "operator/snapshot" && method == Method::GET {
        return snapshot::save(cx, &query, request.headers()).await;
    }
    let sent = request.body();
    let mut response = match path.strip_prefix("client/") {
        Some(path) => client::route(cx, &method, path, &query, sent).await,
        None => servers_route(cx, &method, path, &query, sent).await,
    }?;
    if matches!(subject, Subject::StaleState | Subject::Servers) {
        answer::stale(response.headers_mut(), cx.facts.contact());
    }
    guarded(cx, &request, path, response).await
}

/// A log or file that is followed ends with the right to read it. Looked at by the server that knows the token.
async fn guarded(cx: &Context, request: &Request<Bytes>, path: &str, answer: Response) -> Answer {
    let is_followed = path.starts_with("client/fs/logs/") || path.starts_with("client/fs/stream/");
    if !is_followed || cx.acl().is_none() {
        return Ok(answer);
    }
    let query = admission::admit(cx, request, request.body()).await?;
    Ok(Standing::of_guest(cx, &query, request.uri()).guard(answer))
}

/// The request with its body, and the room that this takes while it is answered.
async fn whole(
    (cx, bodies): (&Context, &Bodies),
    request: Request<Body>,
) -> Result<(Request<Bytes>, Room), HttpError> {
    let (parts, body) = request.into_parts();
    let head = Request::from_parts(parts, ());
    let is_empty = body.is_end_stream();
    let is_known = !is_empty && admission::is_known(cx, &head).await;
    let sender = if is_known { Sender::Known } else { Sender::Stranger };
    let (sent, room) = bodies.whole(body, sender).await?;
    Ok((head.map(|()| sent), room))
}

/// What is answered from the state or by the servers.
async fn servers_route(
    cx: &Context,
    method: &Method,
    path: &str,
    query: &Query,
    sent: &Bytes,
) -> Answer {
    let get = *method == Method::GET;
    let write = matches!(*method, Method::PUT | Method::POST);
    match path {
        "jobs" if get => return jobs::list(cx, query).await,
        "jobs" if write => return job_write::register(cx, query, sent, None).await,
        "jobs/parse" if write => return jobs::parse(query, sent),
        "jobs/statuses" => return job_statuses::statuses(cx, method, query, sent).await,
        "validate/job" if write => return job_write::validate(cx, query, sent),
        "allocations" if get => return allocations::list(cx, query).await,
        "evaluations" if get => return evaluations::list(cx, query).await,
        "evaluations" if *method == Method::DELETE => {
            return evaluations::delete(cx, query, sent).await;
        }
        "evaluations/count" if get => return evaluations::count(cx, query),
        "deployments" if get => return deployments::list(cx, query).await,
        "nodes" if get => return nodes::list(cx, query).await,
        "node/pools" => return node_pools::all(cx, method, query, sent).await,
        "namespaces" => return namespaces::all(cx, method, query, sent).await,
        "namespace" => return namespaces::one(cx, method, query, "", sent).await,
        "event/stream" if get => return events::stream(cx, query),
        "regions" if get => return agent::regions(cx, query),
        "metrics" => return metrics::route(cx, method, query).await,
        "search" if write => return search::prefix(cx, query, sent),
        "scaling/policies" if get => return job_scale::policies(cx, query).await,
        "services" if get => return services::names(cx, query).await,
        "vars" if get => return variables::list(cx, query).await,
        "jobs" | "jobs/parse" | "validate/job" | "allocations" | "evaluations"
        | "evaluations/count" | "deployments" | "nodes" | "regions" | "search" | "services"
        | "vars" => {
            return Err(HttpError::method());
        }
        _ => {}
    }
    if let Some(answer) = nothing::route(method, path, query) {
        return answer;
    }
    let Some((noun, rest)) = path.split_once('/').filter(|(_, rest)| !rest.is_empty()) else {
        return Err(HttpError::nowhere());
    };
    match noun {
        "scaling" if rest.starts_with("policy/") => {
            let id = rest.strip_prefix("policy/").unwrap_or_default();
            job_scale::policy(cx, method, query, id).await
        }
        "job" => jobs::route(cx, method, rest, query, sent).await,
        "allocation" => allocations::route(cx, method, rest, query).await,
        "evaluation" => evaluations::route(cx, method, rest, query).await,
        "deployment" => deployments::route(cx, method, rest, query, sent).await,
        "node" => match rest.strip_prefix("pool/") {
            Some(rest) => node_pools::one(cx, method, query, rest, sent).await,
            None => nodes::route(cx, method, rest, query, sent).await,
        },
        "namespace" => namespaces::one(cx, method, query, rest, sent).await,
        "service" => services::route(cx, method, rest, query).await,
        "acl" => acl::route(cx, method, rest, query, sent).await,
        "agent" => agent::agent(cx, method, rest, query).await,
        "status" if get => agent::status(cx, rest, query),
        "var" => variables::one(cx, method, query, rest, sent).await,
        "operator" => operator::route(cx, method, rest, query, sent).await,
        "system" => agent::system(cx, method, rest).await,
        _ => Err(HttpError::nowhere()),
    }
}
