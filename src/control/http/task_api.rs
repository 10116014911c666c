//! The Task API: the HTTP API on a unix socket in each task's secrets directory, restricted to the
//! task's own resources.
//!
//! ```text
//! task ──▶ its socket: requires a token and GET ──adds the task header──▶ router: authorizes the token
//! ```
//!
//! As in Nomad, a token is required even if ACLs are disabled. Nomad then grants full access. stead
//! applies the same restrictions as with ACLs enabled, so that a container with access to the
//! socket cannot control its host.

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderValue, Method, Request};
use axum::response::{IntoResponse as _, Response};
use stead_sys::error::ErrorKind;
use stead_sys::task_socket::TaskSocket;
use stead_sys::tasks::TaskSet;
use tokio::sync::mpsc;
use tower::ServiceExt as _;

use super::error::HttpError;
use super::middleware::auth::{TASK_HEADER, token};
use super::serve::serve;

/// Serves each received task socket until `tasks` is cancelled.
pub async fn serve_tasks(routes: Router, mut sockets: mpsc::Receiver<TaskSocket>, tasks: TaskSet) {
    let (router, stop) = (Router::new().fallback(handle).with_state(routes), tasks.stop_token());
    loop {
        let socket = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancel-safe.
            socket = sockets.recv() => socket,
        };
        let Some(TaskSocket { listener, stop }) = socket else { return };
        tasks.spawn("task socket", serve(listener, router.clone(), stop));
    }
}

async fn handle(State(routes): State<Router>, mut request: Request<Body>) -> Response {
    if token(request.headers()).is_none() {
        return HttpError::unauthorized().into_response();
    }
    if *request.method() != Method::GET {
        let text = "Permission denied: the task API socket is read-only";
        return HttpError::nomad(ErrorKind::Denied, text).into_response();
    }
    request.headers_mut().insert(TASK_HEADER, HeaderValue::from_static("1"));
    let Ok(response) = routes.oneshot(request).await;
    response
}
