//! The API on the admin socket in the agent's data directory, which needs no token.
//!
//! ```text
//! root ──▶ socket: checks the peer's uid ──adds the management token──▶ router
//! ```
//!
//! The management token is derived from the server key, so it stays valid if the request is
//! forwarded to another server. A client-only agent has no such token. There, only requests about
//! the local host are exempt from authentication.

use std::os::unix::fs::MetadataExt as _;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderName, HeaderValue, Request, Uri};
use axum::response::Response;
use stead_server::Server;
use stead_sys::tasks::CancellationToken;
use tokio::net::{UnixListener, UnixStream};
use tower::ServiceExt as _;

use super::forwarder::Hop;
use super::middleware::auth::token;
use super::request::api_path;
use super::router::answer;
use super::serve::{Listener, serve};

/// Accepts only root, the agent's own user, and the user with the given ID.
struct AdminListener(UnixListener, u32);

impl Listener for AdminListener {
    type Stream = UnixStream;

    async fn next(&self) -> std::io::Result<UnixStream> {
        let own = nix::unistd::geteuid().as_raw();
        loop {
            let (stream, _) = self.0.accept().await?;
            if stream.peer_cred().is_ok_and(|peer| [0, own, self.1].contains(&peer.uid())) {
                return Ok(stream);
            }
        }
    }
}

/// Also rejects a process with another root directory, such as a container.
struct HostListener(AdminListener);

impl Listener for HostListener {
    type Stream = UnixStream;

    async fn next(&self) -> std::io::Result<UnixStream> {
        let id = |path: &str| std::fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
        loop {
            let stream = self.0.next().await?;
            let pid = stream.peer_cred().ok().and_then(|peer| peer.pid());
            let root = pid.and_then(|pid| id(&format!("/proc/{pid}/root")));
            if root.is_some() && root == id("/") {
                return Ok(stream);
            }
        }
    }
}

/// Serves the API on the admin socket until `stop` is cancelled.
pub async fn serve_admin_socket(
    routes: Router,
    listener: UnixListener,
    server: Option<Server>,
    stop: CancellationToken,
) {
    serve_admin_socket_for(0, routes, listener, server, stop).await;
}

/// Like [`serve_admin_socket`], and also accepts the user with the ID `uid`.
pub async fn serve_admin_socket_for(
    uid: u32,
    routes: Router,
    listener: UnixListener,
    server: Option<Server>,
    stop: CancellationToken,
) {
    let router = Router::new().fallback(handle).with_state((routes, server));
    serve(AdminListener(listener, uid), router, stop).await;
}

/// Like [`serve_admin_socket_for`], for a socket in a directory that containers mount for other
/// purposes. It does not accept them.
pub async fn serve_host_admin_socket(
    uid: u32,
    routes: Router,
    listener: UnixListener,
    server: Option<Server>,
    stop: CancellationToken,
) {
    let router = Router::new().fallback(handle).with_state((routes, server));
    serve(HostListener(AdminListener(listener, uid)), router, stop).await;
}

const TOKEN: HeaderName = HeaderName::from_static("x-nomad-token");

/// Returns whether the request concerns only this host, which root can inspect and change without
/// the API.
fn is_local_request(uri: &Uri) -> bool {
    let targets_other_agent = uri.query().is_some_and(|query| query.contains("_id="));
    let path = api_path(uri.path());
    let own = ["self", "health", "host", "monitor", "reload", "servers"];
    let is_own = |rest: &str| own.iter().any(|name| rest.starts_with(name));
    !targets_other_agent
        && (path.starts_with("client/") || path.strip_prefix("agent/").is_some_and(is_own))
}

async fn handle(
    State((routes, server)): State<(Router, Option<Server>)>,
    mut request: Request<Body>,
) -> Response {
    // An explicit token takes precedence.
    if token(request.headers()).is_some() {
        let Ok(response) = routes.oneshot(request).await;
        return response;
    }
    match server {
        Some(server) => {
            let own = HeaderValue::from_str(server.management_token().reveal());
            request.headers_mut().extend(own.ok().map(|own| (TOKEN, own)));
        }
        None if is_local_request(request.uri()) => {
            return answer(&routes, request, Hop::Node).await;
        }
        None => {}
    }
    let Ok(response) = routes.oneshot(request).await;
    response
}
