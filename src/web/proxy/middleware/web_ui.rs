//! Forwards the requests for the web UI's host name to the agent's socket.

use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, StatusCode, Version};
use http_body_util::BodyExt as _;
use tokio::time::{sleep, timeout};

use super::buckets::{Buckets, too_many_requests};
use super::client::{AGENT_RETRY_INTERVAL, connect_agent};
use super::redirect;
use super::request::Original;
use crate::body::{self, Body, BoxError, Request, Response};
use crate::context::Context;

/// A client gets this many login requests, and then one more in each interval.
const LOGIN_BURST: u64 = 20;
const LOGIN_INTERVAL: Duration = Duration::from_secs(3);
/// Time that a request waits for the agent to restart.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The form in which the UI's script expects an error.
const TOO_MANY_LOGINS: &str = r#"{"error":"There were too many login attempts from your address.","hint":"Wait a minute, then retry."}"#;

#[derive(Debug)]
pub(super) struct WebUi {
    logins: Buckets,
}

impl WebUi {
    pub(super) fn new() -> Self {
        Self { logins: Buckets::new(LOGIN_INTERVAL, LOGIN_BURST) }
    }

    pub(super) async fn run(
        &self,
        request: &mut Request,
        original: &Original,
        context: &Context<'_>,
    ) -> Response {
        let path = request.uri().path();
        if !original.is_https {
            return body::text(StatusCode::FORBIDDEN, "The web UI needs HTTPS.\n");
        }
        if matches!(path, "/" | "/ui") {
            return redirect::response(StatusCode::FOUND, "/ui/".to_owned());
        }
        if !path.starts_with("/ui/") {
            let text = "This host name serves only the web UI, at /ui/.\n";
            return body::text(StatusCode::NOT_FOUND, text);
        }
        // The UI trims the path like this. A login to a route needs a session already.
        let page = path.trim_start_matches("/ui").trim_matches('/');
        let is_login = page.starts_with("login") && page != "login/site";
        if is_login
            && request.method() == Method::POST
            && let Err(wait) = self.logins.take(context)
        {
            let mut response =
                too_many_requests(wait, context).map(|_| Body::full(TOO_MANY_LOGINS));
            response
                .headers_mut()
                .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            return response;
        }
        forward(std::mem::take(request)).await.unwrap_or_else(|_| {
            context.failure.set(Some("the agent does not respond"));
            body::text(StatusCode::SERVICE_UNAVAILABLE, "The stead agent does not respond.\n")
        })
    }
}

async fn forward(mut request: Request) -> Result<Response, BoxError> {
    let connect = async {
        loop {
            match connect_agent().await {
                Ok(sender) => return sender,
                Err(_) => sleep(AGENT_RETRY_INTERVAL).await,
            }
        }
    };
    let mut sender = timeout(CONNECT_TIMEOUT, connect).await?;
    *request.version_mut() = Version::HTTP_11;
    let mut response = sender.send_request(request).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        super::request::remove_hop_by_hop(response.headers_mut());
    }
    Ok(response.map(|body| Body::boxed(body.map_err(BoxError::from))))
}
