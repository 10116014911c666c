//! ◇ The API as root finds it, on a socket in the agent's data directory: nobody has to show a token there.
//!
//! ```text
//!  root ──▶ the socket: who is it? ──its token──▶ whoever answers
//! ```
//!
//! The token is that of the servers' own key, so the request may go on to any of them. An agent that is no server has none
//! to give: there it is asked for, as elsewhere, but for what concerns this machine alone.

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderName, HeaderValue, Request, Uri};
use axum::response::Response;
use stead_server::Server;
use stead_sys::tasks::Stop;
use tokio::net::{UnixListener, UnixStream};
use tower::ServiceExt as _;

use super::answer;
use super::middleware::auth::token;
use super::middleware::forward::Station;
use super::serve::{Listener, serve};

/// Takes only those who could do everything without it: root, and whoever the agent itself runs as.
struct Owned(UnixListener);

impl Listener for Owned {
    type Stream = UnixStream;

    async fn next(&self) -> std::io::Result<UnixStream> {
        let own = nix::unistd::geteuid().as_raw();
        loop {
            let (stream, _) = self.0.accept().await?;
            if stream.peer_cred().is_ok_and(|peer| [0, own].contains(&peer.uid())) {
                return Ok(stream);
            }
        }
    }
}

/// Answers root on `listener` until `stop`.
pub async fn serve_root(
    routes: Router,
    listener: UnixListener,
    server: Option<Server>,
    stop: Stop,
) {
    let door = Router::new().fallback(enter).with_state((routes, server));
    serve(Owned(listener), door, stop).await;
}

const TOKEN: HeaderName = HeaderName::from_static("x-nomad-token");

/// Whether root could find it out or change it without being told: how this agent is, what it logs, what it has, and who its servers are.
fn is_about_this_machine(uri: &Uri) -> bool {
    let names_another = uri.query().is_some_and(|query| query.contains("_id="));
    let paths = [
        "/v1/agent/self",
        "/v1/agent/health",
        "/v1/agent/monitor",
        "/v1/agent/servers",
        "/v1/client/",
    ];
    !names_another && paths.iter().any(|path| uri.path().starts_with(path))
}

async fn enter(
    State((routes, server)): State<(Router, Option<Server>)>,
    mut request: Request<Body>,
) -> Response {
    // Who shows one wants to be seen with it.
    if token(request.headers()).is_some() {
        let Ok(response) = routes.oneshot(request).await;
        return response;
    }
    match server {
        Some(server) => {
            let own = HeaderValue::from_str(server.management_token().reveal());
            request.headers_mut().extend(own.ok().map(|own| (TOKEN, own)));
        }
        None if is_about_this_machine(request.uri()) => {
            return answer(&routes, request, Station::Node).await;
        }
        None => {}
    }
    let Ok(response) = routes.oneshot(request).await;
    response
}
