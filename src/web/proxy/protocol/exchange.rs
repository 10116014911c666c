//! Handles one request: validation, ACME challenges, routing, middlewares and forwarding.

use std::cell::Cell;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{self, Poll};

use bytes::Bytes;
use http::header::CONNECTION;
use http::{HeaderValue, StatusCode, Version};
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::upgrade::OnUpgrade;
use stead_routes::rule;

use super::headers::{self, INVALID_PATH, Peer, Prepared, Rejection};
use super::{caching, target};
use crate::activity::{Activity, Phase, Upload};
use crate::body::{self, Body, BoxError, Request, Response};
use crate::context::Context;
use crate::front::Client;
use crate::front::proxy_protocol::LocalAddress;
use crate::linger::Lingering;
use crate::observe::Exchange;
use crate::routing::forwarded::{PRIVATE_ENTRY, Selected};
use crate::routing::{Entry, Router};
use crate::server::worker::Worker;
use crate::{middleware, upstream};

/// The state that the requests of a connection share.
pub(super) struct Connection {
    pub(super) worker: Rc<Worker>,
    pub(super) listener: SocketAddr,
    pub(super) peer: Peer,
    /// Set by a 101 response.
    pub(super) upgrade: Cell<Option<Box<Upgrade>>>,
}

/// The instance's side of an upgraded connection.
pub(super) struct Upgrade {
    pub(super) instance: OnUpgrade,
    pub(super) exchange: Exchange,
    /// Keeps the request in flight.
    pub(super) body: Body,
}

/// Answers one request.
pub(super) async fn handle(
    connection: Rc<Connection>,
    activity: Rc<Activity>,
    mut request: Request,
) -> Result<http::Response<Outgoing>, Infallible> {
    let (worker, peer) = (&*connection.worker, &connection.peer);
    let view = worker.view();
    let (router, is_http1) = (&*view.router, request.version() < Version::HTTP_2);
    let entry = router.entry(connection.listener);
    let client = identify(entry, peer, &request);
    let prepared = match entry {
        Some(_) => headers::prepare(&mut request, peer, client),
        None => Err(Rejection(StatusCode::SERVICE_UNAVAILABLE, "the entry point is closed")),
    };
    middleware::take_credentials(&mut request);
    let valid = prepared.as_ref().ok();
    let host = valid.map(Prepared::host).unwrap_or_default();
    let context = Context {
        peer: peer.address,
        client: client.address,
        is_trusted: client.is_trusted,
        tls: client.is_https,
        entry_point: entry.map_or("", |entry| &entry.name),
        host: &host,
        backend: Cell::new(None),
        failure: Cell::new(None),
    };
    let found = match (entry, &prepared) {
        (Some(entry), Ok(prepared)) => find(router, entry, peer, prepared, &mut request, &context),
        (_, Err(rejection)) => Err(Local::Rejected(*rejection)),
        (None, Ok(_)) => Err(NO_ROUTE),
    };
    let recorder = found.as_ref().map_or(&router.unmatched, |it| &it.route.recorder);
    let mut exchange = recorder.request(&request, &context);
    exchange.count_body(&mut request);
    let is_restricted =
        entry.zip(found.as_ref().ok()).is_some_and(|(at, it)| router.is_restricted(at, *it));
    let mut response = match found {
        Err(Local::Challenge(response)) => body::text(StatusCode::OK, response.to_owned()),
        Err(Local::Rejected(rejection)) => reject(rejection, &context),
        Ok(Selected { route, via }) => match &route.chain {
            None => reject(BROKEN_MIDDLEWARE, &context),
            Some(chain) if chain.is_empty() && via.is_none() => {
                upstream::forward(worker, &view, route, request, &context).await
            }
            Some(chain) => {
                crate::wake::mark(router, &mut request);
                let next = async |request| {
                    upstream::forward(worker, &view, route, request, &context).await
                };
                let extended = via.and_then(|plain| chain.behind(plain.chain.as_ref()?));
                Box::pin(extended.as_ref().unwrap_or(chain).run(request, &context, next)).await
            }
        },
    };
    check_response(&mut response, valid, &activity, &context);
    if is_restricted {
        caching::make_private(response.headers_mut());
    }
    advertise_http3(&mut response, entry, peer, &host);
    exchange.respond(&response, &context);
    activity.enter(Phase::Receiving);
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let instance = hyper::upgrade::on(&mut response);
        let body = std::mem::take(response.body_mut());
        connection.upgrade.set(Some(Box::new(Upgrade { instance, exchange, body })));
        return Ok(response.map(|body| Outgoing { body, exchange: None, activity }));
    }
    // Unlike closing an idle connection, this cannot race with the client's next request.
    if is_http1 && (worker.is_draining() || prepared.is_err()) {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    Ok(response.map(|body| Outgoing { body, exchange: Some(exchange), activity }))
}

/// Replaces an unrequested 101, and a failure caused by the request's body.
fn check_response(
    response: &mut Response,
    prepared: Option<&Prepared>,
    activity: &Activity,
    context: &Context<'_>,
) {
    let is_requested = prepared.is_some_and(|it| it.is_upgrade);
    if response.status() == StatusCode::SWITCHING_PROTOCOLS && !is_requested {
        *response = reject(UNREQUESTED_UPGRADE, context);
    } else if activity.upload() == Upload::Failed && context.failure.get().is_some() {
        *response = reject(INVALID_BODY, context);
    }
}

/// Decides on the client, and records a peer that the settings do not describe.
fn identify(entry: Option<&Entry>, peer: &Peer, request: &Request) -> Client {
    let Some(Entry { front, .. }) = entry else { return Client::direct(peer) };
    let client = front.request_client(peer, request.headers());
    // A balancer's health check has no client, and usually no host name.
    if let Some(warning) = client.warning
        && headers::names_host(request)
    {
        front.warnings.record(warning, peer.address.ip());
    }
    client
}

/// Adds `Alt-Svc`, unless the route has set it. The clients of another proxy cannot reach the port.
fn advertise_http3(response: &mut Response, entry: Option<&Entry>, peer: &Peer, host: &str) {
    if let Some(entry) = entry
        && let Some(value) = entry.alt_svc(host, peer.address.ip())
        && peer.tls
        && !entry.front.is_proxy(peer.address.ip())
    {
        response.headers_mut().entry(http::header::ALT_SVC).or_insert_with(|| value.clone());
    }
}

/// Starts the timeouts of a request.
pub(super) fn receive(request: http::Request<Incoming>, activity: &Rc<Activity>) -> Request {
    activity.enter(Phase::Forwarding);
    activity.set_upload(Upload::Ready);
    // A streaming call may be silent for long.
    let may_pause = headers::is_grpc(&request);
    let lingers = request.version() == Version::HTTP_2 && !may_pause;
    request.map(|incoming| Body::upload(Lingering::new(incoming, lingers), activity, may_pause))
}

/// A response that involves no route.
enum Local<'a> {
    Challenge(&'a str),
    Rejected(Rejection),
}

const NO_ROUTE: Local<'_> = Local::Rejected(Rejection(StatusCode::NOT_FOUND, "no route matches"));
const INVALID_BODY: Rejection = Rejection(StatusCode::BAD_REQUEST, "invalid or incomplete body");
const BROKEN_MIDDLEWARE: Rejection =
    Rejection(StatusCode::INTERNAL_SERVER_ERROR, "a middleware of the route is invalid");
const UNREQUESTED_UPGRADE: Rejection =
    Rejection(StatusCode::BAD_GATEWAY, "the instance switched protocols without a request");

fn reject(Rejection(status, cause): Rejection, context: &Context<'_>) -> Response {
    if status.is_success() {
        return Response::default();
    }
    context.failure.set(Some(cause));
    body::text(status, format!("{status}: {cause}\n"))
}

fn find<'a>(
    router: &'a Router,
    entry: &'a Entry,
    peer: &Peer,
    prepared: &Prepared,
    request: &mut Request,
    context: &Context<'_>,
) -> Result<Selected<'a>, Local<'a>> {
    let rejected = |status, cause| Err(Local::Rejected(Rejection(status, cause)));
    let path = request.uri().path();
    if let Some(response) = router.challenge(path) {
        return Err(Local::Challenge(response));
    }
    if !router.admits(entry, context.client) {
        return rejected(StatusCode::FORBIDDEN, PRIVATE_ENTRY);
    }
    let facts = rule::Request {
        host: context.host,
        path,
        query: request.uri().query().unwrap_or_default(),
        method: request.method().as_str(),
        headers: request.headers(),
        client: context.client,
    };
    let select = |facts: &rule::Request<'_>| {
        let selected = router.select(entry, peer, context.tls, facts);
        selected.map_err(|cause| Local::Rejected(Rejection(StatusCode::FORBIDDEN, cause)))
    };
    let Some(selected) = select(&facts)? else {
        // A browser reuses a connection for every name of its certificate.
        if peer.tls && entry.tls_route(context.host, context.client).is_some() {
            return rejected(StatusCode::MISDIRECTED_REQUEST, "the host needs its own connection");
        }
        return Err(NO_ROUTE);
    };
    let kept = selected.route.options.keep_slashes.then(|| target::with_slashes(request)).flatten();
    for path in prepared.loose_path.iter().chain(&kept) {
        let other = select(&rule::Request { path, ..facts })?;
        if other.is_some_and(|other| other.ranks() != selected.ranks()) {
            return Err(Local::Rejected(INVALID_PATH));
        }
    }
    if let Some(check) = &selected.route.client_check {
        check.run(peer, request.headers_mut(), context).map_err(Local::Rejected)?;
    }
    if let Some(local) = selected.route.options.proxy_protocol.and(peer.local) {
        request.extensions_mut().insert(LocalAddress(local));
    }
    Ok(selected)
}

/// The body of a response, which reports its progress.
pub(super) struct Outgoing {
    body: Body,
    exchange: Option<Exchange>,
    activity: Rc<Activity>,
}

impl hyper::body::Body for Outgoing {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut task::Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &polled {
            // hyper polls again as soon as the client has accepted enough.
            self.activity.enter(Phase::Sending);
            if let (Some(exchange), Some(data)) = (&mut self.exchange, frame.data_ref()) {
                exchange.sent(data.len() as u64);
            }
        } else if self.activity.phase() == Phase::Sending {
            self.activity.enter(Phase::Receiving);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        self.activity.enter(Phase::Idle);
    }
}
