//! The local HTTP listener to which an OIDC provider redirects the browser.

use std::convert::Infallible;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use stead_sys::text::excerpt;
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::time::timeout;

use crate::exit::Failure;

/// Nomad's callback path, which existing providers already allow.
pub(super) const PATH: &str = "/oidc/callback";
const LOGIN_TIMEOUT: Duration = Duration::from_mins(10);
/// Browsers open spare connections, and send nothing on them.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CONNECTIONS: usize = 16;

/// Listens on every address of the callback's host, because the browser may use any of them.
#[derive(Debug)]
pub(super) struct Listener {
    sockets: Vec<TcpListener>,
    port: u16,
}

impl Listener {
    pub(super) async fn bind(address: &str) -> Result<Self, Failure> {
        let failed = |error: io::Error| {
            Failure::with_context(&format!("failed to listen on {address}"), &error)
                .hint("end any other login, or pass another host:port with -oidc-callback-addr")
        };
        let mut addresses: Vec<SocketAddr> = lookup_host(address).await.map_err(failed)?.collect();
        addresses.sort();
        addresses.dedup();
        let (mut sockets, mut last_error) = (Vec::new(), io::ErrorKind::AddrNotAvailable.into());
        for address in &addresses {
            match TcpListener::bind(address).await {
                Ok(socket) => sockets.push(socket),
                // That program would receive the authorization code.
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                    return Err(failed(error));
                }
                // `localhost` has an IPv6 address even where IPv6 is disabled.
                Err(error) => last_error = error,
            }
        }
        match addresses.first() {
            Some(first) if !sockets.is_empty() => Ok(Self { sockets, port: first.port() }),
            _ => Err(failed(last_error)),
        }
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }

    /// Waits for the callback with this `state`, and returns its request target.
    pub(super) async fn wait(self, state: &str) -> Result<String, Failure> {
        let accepted = self
            .sockets
            .into_iter()
            .map(|socket| stream::poll_fn(move |cx| socket.poll_accept(cx).map(Result::ok)));
        let mut callbacks = stream::select_all(accepted)
            .map(|(stream, _)| serve(stream, state))
            .buffer_unordered(MAX_CONNECTIONS)
            .filter_map(ready);
        timeout(LOGIN_TIMEOUT, callbacks.next()).await.ok().flatten().ok_or_else(|| {
            Failure::new("the browser did not return from the provider")
                .hint("run the command again, and log in within 10 minutes")
        })
    }
}

/// Serves one connection. Returns the request target if it was the expected callback.
async fn serve(stream: TcpStream, state: &str) -> Option<String> {
    let callback = OnceLock::new();
    let service = service_fn(|request: Request<Incoming>| {
        let target = request.uri().to_string();
        let (status, text) = if request.uri().path() != PATH || field(&target, "state") != state {
            (StatusCode::NOT_FOUND, "This request does not belong to the current login.\n")
        } else if refusal(callback.get_or_init(|| target)).is_some() {
            (StatusCode::OK, "The login failed. The terminal shows the reason.\n")
        } else {
            (StatusCode::OK, "You can close this tab and return to the terminal.\n")
        };
        let mut response = Response::new(text.to_owned());
        *response.status_mut() = status;
        let plain_text = HeaderValue::from_static("text/plain; charset=utf-8");
        response.headers_mut().insert(header::CONTENT_TYPE, plain_text);
        ready(Ok::<_, Infallible>(response))
    });
    let connection =
        http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
    // The callback counts even if the browser does not read the response.
    drop(timeout(CONNECTION_TIMEOUT, connection).await);
    callback.into_inner()
}

/// Returns the value of a query field of `url`, or an empty string.
pub(super) fn field(url: &str, name: &str) -> String {
    let query = url.split_once('?').unwrap_or_default().1;
    let found = form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == name);
    found.map(|(_, value)| value.into_owned()).unwrap_or_default()
}

/// Returns the provider's error in a callback, if it has one.
pub(super) fn refusal(url: &str) -> Option<String> {
    let error = Some(field(url, "error")).filter(|error| !error.is_empty())?;
    let description: String = field(url, "error_description").chars().take(500).collect();
    Some(if description.is_empty() {
        excerpt(&error)
    } else {
        format!("{description} ({})", excerpt(&error))
    })
}
