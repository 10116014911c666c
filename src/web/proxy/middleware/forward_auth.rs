//! The middleware `forwardAuth`: a 2xx from another server admits the request, and any other
//! response goes to the client.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, EXPECT, HOST, LOCATION, PROXY_AUTHORIZATION, SET_COOKIE};
use http::{HeaderMap, HeaderValue, StatusCode, Uri};
use hyper::client::conn::http1::SendRequest;
use stead_routes::middleware as config;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::request::{
    Original, is_alias, parse_value, remove_hop_by_hop, remove_where, set, split_port, target, text,
};
use super::{Edit, Flow, client, refuse};
use crate::body::{Body, BoxError, Request};
use crate::context::Context;
use crate::protocol::headers::ProxyAuthorization;
use crate::upstream::tls;
use crate::wake;

const TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for connecting to one instance of a service, before the next is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// Queries in progress, for each middleware. Further ones wait.
const MAX_QUERIES: usize = 256;
/// Some servers prefer these headers to `X-Forwarded-*`, so a client must not set them.
const ORIGINAL_HEADERS: [&str; 3] = ["x-original-method", "x-original-uri", "x-original-url"];
/// Idle connections of one worker, to all servers.
const MAX_IDLE: usize = 32;

static NEXT_ID: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// Idle connections with the ID of their middleware, oldest first.
    static IDLE: RefCell<Vec<(usize, SendRequest<Body>)>> = const { RefCell::new(Vec::new()) };
}

#[derive(Debug)]
pub(super) struct ForwardAuth {
    id: usize,
    config: config::ForwardAuth,
    /// The scheme and authority of the address.
    origin: String,
    authority: HeaderValue,
    host: String,
    port: u16,
    target: Uri,
    tls: Option<tls::Client>,
    next_backend: AtomicUsize,
    queries: Semaphore,
}

fn is_forwarding(name: &str) -> bool {
    name.starts_with("x-forwarded-") || name == "x-real-ip"
}

fn cookie_name(cookie: &HeaderValue) -> &[u8] {
    cookie.as_bytes().split(|byte| *byte == b'=').next().unwrap_or_default().trim_ascii()
}

/// Adds `Set-Cookie` values in place of the instance's cookies of the same names.
pub(super) fn add_cookies(headers: &mut HeaderMap, cookies: Vec<HeaderValue>) {
    let is_kept = |own: &&HeaderValue| cookies.iter().all(|it| cookie_name(it) != cookie_name(own));
    let kept: Vec<_> = headers.get_all(SET_COOKIE).iter().filter(is_kept).cloned().collect();
    headers.remove(SET_COOKIE);
    for cookie in kept.into_iter().chain(cookies) {
        headers.append(SET_COOKIE, cookie);
    }
}

impl ForwardAuth {
    pub(super) fn new(config: &config::ForwardAuth) -> Result<Self, String> {
        let invalid =
            || "invalid address of forward auth: expected an HTTP or HTTPS URL".to_owned();
        let url: Uri = config.address.parse().map_err(|_| invalid())?;
        let (scheme, authority) = url.scheme_str().zip(url.authority()).ok_or_else(invalid)?;
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        let authority = authority.as_str().rsplit('@').next().unwrap_or_default();
        let tls = (scheme == "https")
            .then(|| tls::Client::new(host.clone(), !config.insecure_skip_verify));
        if let Some(Err(error)) = tls.as_ref().map(|tls| tls.config(b"")) {
            return Err(format!("failed to set up TLS for forward auth: {error}"));
        }
        let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
        Ok(Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            config: config.clone(),
            origin: format!("{scheme}://{authority}"),
            authority: parse_value(authority)?,
            host,
            port: url.port_u16().unwrap_or(if scheme == "https" { 443 } else { 80 }),
            target: format!("{}{query}", url.path()).parse().map_err(|_| invalid())?,
            tls,
            next_backend: AtomicUsize::new(0),
            queries: Semaphore::new(MAX_QUERIES),
        })
    }

    pub(super) async fn run(
        &self,
        request: &mut Request,
        original: &Original,
        context: &Context<'_>,
    ) -> Flow<'static> {
        let backends = self.config.backends.as_deref().unwrap_or_default();
        let may_sleep = match wake::auth_server(backends, request, context).await {
            Ok(may_sleep) => may_sleep,
            Err(response) => return Flow::Respond(*response),
        };
        let headers = self.query_headers(request, original, context);
        let queried = timeout(TIMEOUT, self.query(headers)).await;
        if may_sleep {
            // An open connection would keep the server awake.
            IDLE.with_borrow_mut(|idle| idle.retain(|(id, _)| *id != self.id));
        }
        let Ok(Ok(mut response)) = queried else {
            let cause = "the forward auth server failed";
            return refuse(StatusCode::INTERNAL_SERVER_ERROR, cause, context);
        };
        remove_hop_by_hop(response.headers_mut());
        response.headers_mut().remove(CONTENT_LENGTH);
        if response.status().is_success() {
            return self.admit(request.headers_mut(), response.headers());
        }
        context.failure.set(Some("refused by the forward auth server"));
        let location = text(response.headers(), "location");
        if location.starts_with('/') && !location.starts_with("//") {
            let location = HeaderValue::try_from(format!("{}{location}", self.origin));
            response.headers_mut().extend(location.ok().map(|location| (LOCATION, location)));
        }
        Flow::Respond(response.map(Body::full))
    }

    fn query_headers(
        &self,
        request: &Request,
        original: &Original,
        context: &Context<'_>,
    ) -> HeaderMap {
        let (mut headers, config) = (request.headers().clone(), &self.config);
        remove_hop_by_hop(&mut headers);
        headers.remove(CONTENT_LENGTH);
        headers.remove(EXPECT);
        if let Some(ProxyAuthorization(value)) = request.extensions().get::<ProxyAuthorization>() {
            headers.insert(PROXY_AUTHORIZATION, value.clone());
        }
        let is_listed = |name: &str| {
            let listed = &config.request_headers;
            listed.is_empty() || listed.iter().any(|it| it.eq_ignore_ascii_case(name))
        };
        remove_where(&mut headers, |name| {
            let is_kept =
                if is_forwarding(name) { config.trust_forward_header } else { is_listed(name) };
            !is_kept || ORIGINAL_HEADERS.iter().any(|it| is_alias(name, it))
        });
        let host = text(request.headers(), "host");
        let port = split_port(host).1.unwrap_or(if original.is_https { 443 } else { 80 });
        let (port, client) = (port.to_string(), context.client.to_string());
        let own = [
            ("x-forwarded-for", client.as_str()),
            ("x-real-ip", client.as_str()),
            ("x-forwarded-method", request.method().as_str()),
            ("x-forwarded-proto", original.scheme()),
            ("x-forwarded-host", host),
            ("x-forwarded-port", port.as_str()),
            ("x-forwarded-uri", target(request.uri())),
        ];
        // A trusted proxy may have passed on its client's values, so these are always replaced.
        for (name, value) in own {
            set(&mut headers, name, value);
        }
        headers.insert(HOST, self.authority.clone());
        headers
    }

    /// Replaces the request's headers that the server is responsible for.
    fn admit(&self, request: &mut HeaderMap, response: &HeaderMap) -> Flow<'static> {
        let config = &self.config;
        let is_owned = |name: &str| {
            let is_named = |owned: &String| is_alias(name, &owned.to_ascii_lowercase());
            let matches = config.response_headers_regex.as_ref().is_some_and(|pattern| {
                pattern.is_match(name) || pattern.is_match(&name.replace(['_', '.'], "-"))
            });
            let is_framing = matches!(name, "host" | "content-length" | "connection" | "upgrade");
            !is_framing && (matches || config.response_headers.iter().any(is_named))
        };
        remove_where(request, is_owned);
        for (name, value) in response.iter().filter(|(name, _)| is_owned(name.as_str())) {
            request.append(name, value.clone());
        }
        let is_passed = |cookie: &&HeaderValue| {
            config.response_cookies.iter().any(|name| name.as_bytes() == cookie_name(cookie))
        };
        let cookies: Vec<_> =
            response.get_all(SET_COOKIE).iter().filter(is_passed).cloned().collect();
        if cookies.is_empty() { Flow::Next } else { Flow::Then(Edit::Cookies(cookies)) }
    }

    async fn query(&self, headers: HeaderMap) -> Result<http::Response<Bytes>, BoxError> {
        let _permit = self.queries.acquire().await?;
        let idle = IDLE.with_borrow_mut(|idle| {
            idle.retain(|(_, sender)| !sender.is_closed());
            let position = idle.iter().rposition(|(id, _)| *id == self.id)?;
            Some(idle.remove(position).1)
        });
        // The server may have closed an idle connection just now.
        if let Some(sender) = idle
            && let Ok(response) = self.send(sender, headers.clone()).await
        {
            return Ok(response);
        }
        self.send(self.connect().await?, headers).await
    }

    async fn send(
        &self,
        mut sender: SendRequest<Body>,
        headers: HeaderMap,
    ) -> Result<http::Response<Bytes>, BoxError> {
        let mut request = Request::default();
        (*request.uri_mut(), *request.headers_mut()) = (self.target.clone(), headers);
        sender.ready().await?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        if head.status.is_informational() {
            return Err("unexpected upgrade".into());
        }
        let mut response = http::Response::new(client::read(body, MAX_RESPONSE_BYTES).await?);
        (*response.status_mut(), *response.headers_mut()) = (head.status, head.headers);
        IDLE.with_borrow_mut(|idle| {
            if idle.len() >= MAX_IDLE {
                idle.remove(0);
            }
            idle.push((self.id, sender));
        });
        Ok(response)
    }

    async fn connect(&self) -> Result<SendRequest<Body>, BoxError> {
        match &self.tls {
            None => client::handshake(self.dial().await?).await,
            Some(tls) => client::handshake(Box::pin(tls.connect(|| self.dial(), b"")).await?).await,
        }
    }

    async fn dial(&self) -> io::Result<TcpStream> {
        let stream = match &self.config.backends {
            Some(backends) => self.connect_instance(backends).await?,
            None => TcpStream::connect((self.host.as_str(), self.port)).await?,
        };
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    async fn connect_instance(&self, backends: &[SocketAddr]) -> io::Result<TcpStream> {
        let first = self.next_backend.fetch_add(1, Ordering::Relaxed) % backends.len().max(1);
        for address in backends[first..].iter().chain(&backends[..first]) {
            if let Ok(Ok(stream)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
                return Ok(stream);
            }
        }
        Err(io::Error::other("no instance accepts connections"))
    }
}
