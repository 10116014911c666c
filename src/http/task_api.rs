//! ◇ The API as a task finds it, on the socket among its secrets: the same answers, to the task's own token, about what is
//! its own.
//!
//! ```text
//!  task ──▶ its socket: a token, and only questions ──mark──▶ whoever answers: whose token, and may it ask this
//! ```
//!
//! Nomad: the token is asked for also where nobody else needs one. Without access control it then opens everything; here
//! a task may do the same with it as under access control, because a container that reaches a file must not rule its host.

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderName, HeaderValue, Method, Request};
use axum::response::{IntoResponse as _, Response};
use stead_sys::error::Kind;
use stead_sys::task_socket::TaskSocket;
use stead_sys::tasks::Tasks;
use tokio::sync::mpsc;
use tower::ServiceExt as _;

use super::error::HttpError;
use super::middleware::auth::token;
use super::serve::serve;

/// Says that a task asks; it goes with the request to whoever answers. Somebody else who says so only gets less.
pub(crate) const MARK: HeaderName = HeaderName::from_static("x-stead-task");

/// Answers tasks, each on a socket of its own, until the owner of `tasks` stops.
pub async fn serve_tasks(routes: Router, mut sockets: mpsc::Receiver<TaskSocket>, tasks: Tasks) {
    let (door, stop) = (Router::new().fallback(enter).with_state(routes), tasks.stop_token());
    loop {
        let socket = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Nothing is lost when this is dropped.
            socket = sockets.recv() => socket,
        };
        let Some(TaskSocket { listener, stop }) = socket else { return };
        tasks.spawn("task socket", serve(listener, door.clone(), stop));
    }
}

async fn enter(State(routes): State<Router>, mut request: Request<Body>) -> Response {
    if token(request.headers()).is_none() {
        return HttpError::unauthorized().into_response();
    }
    if *request.method() != Method::GET {
        let text = "Permission denied: over this socket tasks may only read";
        return HttpError::of(Kind::Denied, text).into_response();
    }
    request.headers_mut().insert(MARK, HeaderValue::from_static("1"));
    let Ok(response) = routes.oneshot(request).await;
    response
}
