//! Sends a request to an instance, and retries where that is safe.
//!
//! A request that no instance has received is always retried. One that may have been received is
//! repeated only if its method is idempotent and it has no body.

mod dial;
pub(crate) mod instance;
pub(crate) mod pool;
pub(crate) mod probe;
pub(crate) mod tls;

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use http::header::{CONTENT_LENGTH, COOKIE, HOST, SET_COOKIE, TRANSFER_ENCODING, UPGRADE};
use http::uri::Scheme;
use http::{HeaderMap, HeaderValue, StatusCode, Uri, Version};
use hyper::body::{Body as _, Incoming};
use instance::Service;
use pool::{Cause, Lease};
use stead_routes::table::Protocol;

use crate::body::{self, Body, Request, Response};
use crate::context::Context;
use crate::front::proxy_protocol::{self, LocalAddress};
use crate::protocol::{headers, lenient, target};
use crate::routing::Route;
use crate::server::worker::{View, Worker};
use crate::stream::Stream;

/// Number of instances that one request tries.
const MAX_INSTANCES: usize = 4;
/// Number of times that a request is repeated after an instance may have received it.
const MAX_REPEATS: u8 = 2;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Applies while another instance is left to try. It allows one lost SYN.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// A request waits for a job that moves in these steps, for 30 seconds in total.
const MOVE_RETRY_INTERVAL: Duration = Duration::from_millis(100);
const MAX_MOVE_RETRIES: u16 = 300;
pub(crate) const NO_INSTANCE: Cause = "no healthy instance";
const OVERLOADED: Cause = "too many requests in progress";

/// The retry state of one request.
#[derive(Default)]
struct Attempts {
    /// Instances that failed on a new connection.
    tried: Vec<SocketAddr>,
    repeats: u8,
    /// Set after a pooled connection has failed, since the others are probably closed too.
    avoids_pool: bool,
    /// Set once an instance that may have fallen asleep got a second attempt.
    has_rewoken: bool,
    move_retries: u16,
}

struct Failure {
    cause: Cause,
    /// The request, if it may be sent again.
    request: Option<Box<Request>>,
}

fn connect_timeout(service: &Service, tried: &[SocketAddr]) -> Duration {
    if tried.len() + 1 < service.members.len() { FAILOVER_TIMEOUT } else { CONNECT_TIMEOUT }
}

/// Connects to an instance of a TCP route.
pub(crate) async fn open(
    view: &View,
    service: &Service,
    context: &Context<'_>,
) -> Option<(Stream, Lease)> {
    context.failure.set(Some(NO_INSTANCE));
    let mut attempts = Attempts::default();
    while attempts.tried.len() < MAX_INSTANCES {
        let pool = &view.pools[service.pick(&view.router.instances, None, &attempts.tried)?];
        let mut lease = pool.lease()?;
        if let Some(gates) = &view.router.gates
            && let Err(cause) = gates.admit(&mut lease, attempts.has_alternative(service)).await
        {
            context.failure.set(Some(cause));
            attempts.tried.push(pool.instance.address);
            continue;
        }
        let connected = pool.connect(b"", b"", connect_timeout(service, &attempts.tried)).await;
        context.backend.set(Some(pool.instance.address));
        context.failure.set(connected.as_ref().err().copied());
        match connected {
            Ok(stream) => return Some((stream, lease)),
            Err(_) => attempts.tried.push(pool.instance.address),
        }
        attempts.wake_again(view, pool.instance.address);
    }
    None
}

/// Returns the response of an instance of `route`, or an error response.
pub(crate) async fn forward(
    worker: &Worker,
    first_view: &Rc<View>,
    route: &Route,
    mut request: Request,
    context: &Context<'_>,
) -> Response {
    let (mut attempts, mut cause) = (Attempts::default(), NO_INSTANCE);
    if route.options.keep_slashes {
        target::restore_slashes(&mut request);
    }
    let is_grpc = headers::is_grpc(&request);
    let is_upgrade = request.headers().contains_key(UPGRADE);
    let pinned = route.service.sticky_cookie.as_ref().and_then(|it| cookie(request.headers(), it));
    loop {
        // An instance that has left the table gets no new request, however long this one waited.
        let view = worker.view();
        let is_unchanged = Rc::ptr_eq(&view, first_view);
        let current = if is_unchanged { Some(route) } else { view.router.route(&route.name) };
        let Some(Route { service, options, .. }) = current else { break };
        let picked = service.pick(&view.router.instances, pinned.as_deref(), &attempts.tried);
        let picked = picked.filter(|_| attempts.tried.len() < MAX_INSTANCES);
        if picked.is_none() && attempts.await_move(&view, &route.name).await {
            continue;
        }
        let Some(pool) = picked.map(|position| &view.pools[position]) else { break };
        let Some(mut lease) = pool.lease() else { return failed(OVERLOADED, context) };
        if let Some(gates) = &view.router.gates
            && gates.contains(pool.instance.address)
        {
            let has_other = attempts.has_alternative(service);
            match Box::pin(gates.admit_request(&mut lease, &request, context, has_other)).await {
                Ok(Some(response)) => return response,
                Ok(None) if Rc::ptr_eq(&view, &worker.view()) => {}
                Ok(None) => continue,
                Err(last) => {
                    cause = last;
                    attempts.tried.push(pool.instance.address);
                    continue;
                }
            }
        }
        context.backend.set(Some(pool.instance.address));
        let local = || request.extensions().get::<LocalAddress>().map(|local| local.0);
        lease.preamble = proxy_protocol::preamble(options.proxy_protocol, context, local);
        attempts.avoids_pool |= !lease.preamble.is_empty();
        if service.rewrite_host
            && let Ok(address) = HeaderValue::try_from(pool.instance.authority())
        {
            request.headers_mut().insert(HOST, address);
        }
        let limit = connect_timeout(service, &attempts.tried);
        let sent = if !is_upgrade && (is_grpc || service.protocol == Protocol::H2c) {
            Box::pin(attempts.send_http2(&lease, request, limit)).await
        } else {
            attempts.send_http1(&mut lease, request, limit).await
        };
        match sent {
            Ok(mut response) => {
                headers::clean_response(&mut response);
                let token = &pool.instance.token;
                if let Some(name) = &service.sticky_cookie
                    && pinned.as_deref() != Some(token.as_bytes())
                {
                    set_cookie(response.headers_mut(), name, token, context.tls);
                }
                return response.map(|incoming| Body::download(incoming, lease));
            }
            Err(Failure { cause, request: None }) => return failed(cause, context),
            Err(Failure { cause: last, request: Some(again) }) => (cause, request) = (last, *again),
        }
        attempts.wake_again(&view, pool.instance.address);
    }
    let (plain, gates) = (failed(cause, context), first_view.router.gates.as_ref());
    gates.and_then(|gates| gates.explain(&route.name, cause, &request)).unwrap_or(plain)
}

fn failed(cause: Cause, context: &Context<'_>) -> Response {
    context.failure.set(Some(cause));
    body::status(match cause {
        NO_INSTANCE | OVERLOADED => StatusCode::SERVICE_UNAVAILABLE,
        pool::TIMED_OUT => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::BAD_GATEWAY,
    })
}

type Sent = Result<http::Response<Incoming>, Failure>;

impl Attempts {
    fn has_alternative(&self, service: &Service) -> bool {
        self.tried.len() + 1 < service.members.len().min(MAX_INSTANCES)
    }

    /// Pauses if the job of `route` is between two nodes. Returns whether to try again.
    async fn await_move(&mut self, view: &View, route: &str) -> bool {
        let is_moving = view.router.gates.as_ref().is_some_and(|gates| gates.is_moving(route));
        if !is_moving || self.move_retries == MAX_MOVE_RETRIES {
            return false;
        }
        self.move_retries += 1;
        // The new instance may be listed before it listens.
        self.tried.clear();
        Box::pin(tokio::time::sleep(MOVE_RETRY_INTERVAL)).await;
        true
    }

    /// Allows another attempt at an instance that has just failed, if it may have fallen asleep.
    fn wake_again(&mut self, view: &View, address: SocketAddr) {
        if self.tried.last() == Some(&address)
            && view.router.gates.as_ref().is_some_and(|gates| gates.close(address))
            && !std::mem::replace(&mut self.has_rewoken, true)
        {
            self.tried.pop();
        }
    }

    async fn send_http1(
        &mut self,
        lease: &mut Lease,
        mut request: Request,
        limit: Duration,
    ) -> Sent {
        *request.version_mut() = Version::HTTP_11;
        set_framing(&mut request);
        lenient::instance::adapt(&mut request);
        let copy = self.copy(&request);
        let pooled = if self.avoids_pool { None } else { lease.pool.take(copy.is_some()) };
        let is_pooled = pooled.is_some();
        let sender = match pooled {
            Some(sender) => sender,
            None => match Box::pin(lease.pool.connect_http1(&lease.preamble, limit)).await {
                Ok(sender) => sender,
                Err(cause) => return Err(self.unreachable(lease, cause, request)),
            },
        };
        let sent = lease.sender.insert(sender).try_send_request(request).await;
        sent.map_err(|mut error| {
            let unsent = error.take_message();
            self.interrupted(lease, is_pooled, error.error(), unsent, copy)
        })
    }

    async fn send_http2(&mut self, lease: &Lease, mut request: Request, limit: Duration) -> Sent {
        let pooled = lease.pool.shared().filter(|_| !self.avoids_pool);
        let is_pooled = pooled.is_some();
        let mut sender = match pooled {
            Some(sender) => sender,
            None => match Box::pin(lease.pool.connect_http2(&lease.preamble, limit)).await {
                Ok(sender) => sender,
                Err(cause) => return Err(self.unreachable(lease, cause, request)),
            },
        };
        *request.version_mut() = Version::HTTP_2;
        if set_authority(&mut request, lease.pool.instance.uses_tls).is_none() {
            return Err(Failure { cause: "the request has no host", request: None });
        }
        let copy = self.copy(&request);
        let sent = sender.try_send_request(request).await;
        sent.map_err(|mut error| {
            let unsent = error.take_message();
            self.interrupted(lease, is_pooled, error.error(), unsent, copy)
        })
    }

    /// Returns a copy of a request that may be repeated.
    fn copy(&self, request: &Request) -> Option<Request> {
        let is_repeatable = request.method().is_idempotent() && request.body().is_end_stream();
        (is_repeatable && self.repeats < MAX_REPEATS).then(|| {
            let mut copy = Request::default();
            *copy.method_mut() = request.method().clone();
            *copy.uri_mut() = request.uri().clone();
            *copy.headers_mut() = request.headers().clone();
            *copy.extensions_mut() = request.extensions().clone();
            copy
        })
    }

    fn unreachable(&mut self, lease: &Lease, cause: Cause, request: Request) -> Failure {
        self.tried.push(lease.pool.instance.address);
        Failure { cause, request: Some(Box::new(request)) }
    }

    fn interrupted(
        &mut self,
        lease: &Lease,
        is_pooled: bool,
        error: &hyper::Error,
        unsent: Option<Request>,
        copy: Option<Request>,
    ) -> Failure {
        if error.is_parse() {
            return Failure { cause: "the instance's response is not valid HTTP", request: None };
        }
        if is_pooled {
            self.avoids_pool = true;
        } else {
            self.tried.push(lease.pool.instance.address);
        }
        self.repeats += u8::from(unsent.is_none());
        let request = unsent.or(copy).map(Box::new);
        Failure { cause: "the instance closed the connection without a response", request }
    }
}

/// Derives the framing from the body itself, so that no header can make the instance see another
/// boundary between requests.
fn set_framing(request: &mut Request) {
    let (is_empty, length) = (request.body().is_end_stream(), request.body().size_hint().exact());
    let headers = request.headers_mut();
    if is_empty {
        if headers.contains_key(CONTENT_LENGTH) {
            headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
    } else if let Some(length) = length {
        headers.remove(TRANSFER_ENCODING);
        headers.insert(CONTENT_LENGTH, length.into());
    } else {
        headers.remove(CONTENT_LENGTH);
        headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
}

/// Moves `Host` into the URI, where HTTP/2 expects it.
fn set_authority(request: &mut Request, uses_tls: bool) -> Option<()> {
    let Some(host) = request.headers_mut().remove(HOST) else {
        return request.uri().authority().map(drop);
    };
    let mut parts = request.uri().clone().into_parts();
    parts.scheme = Some(if uses_tls { Scheme::HTTPS } else { Scheme::HTTP });
    parts.authority = Some(host.as_bytes().try_into().ok()?);
    *request.uri_mut() = Uri::from_parts(parts).ok()?;
    Some(())
}

fn cookie(headers: &HeaderMap, name: &str) -> Option<Vec<u8>> {
    let mut pairs = headers.get(COOKIE)?.as_bytes().split(|byte| *byte == b';');
    let value =
        pairs.find_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="));
    value.map(<[u8]>::to_vec)
}

fn set_cookie(headers: &mut HeaderMap, name: &str, token: &str, is_secure: bool) {
    let secure = if is_secure { "; Secure" } else { "" };
    if let Ok(value) = format!("{name}={token}; Path=/; HttpOnly; SameSite=Lax{secure}").try_into()
    {
        headers.append(SET_COOKIE, value);
    }
}
