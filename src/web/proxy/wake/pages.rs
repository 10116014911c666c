//! The proxy's own responses for an app that sleeps. They reach any client of the route, so they
//! contain nothing of the job, its errors or the request.

use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, REFRESH, RETRY_AFTER};
use http::{HeaderValue, Method, StatusCode};

use crate::body::{self, Request, Response};
use crate::middleware::page;
use crate::upstream::pool::Cause;

/// Marks a response that the proxy sent in place of the app.
const STATE_HEADER: &str = "stead-sleep";
/// The script is needed because some browsers ignore `Refresh` for a URL with a fragment.
const WAITING: &str = "<p role=\"status\">The app was sleeping. This page opens it as soon as it \
    is ready.</p><progress aria-label=\"Starting\"></progress>\
    <script>setTimeout(() => location.reload(), 300)</script>";
const WAITING_POLICY: &str =
    "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'";

/// Returns whether a browser shows the response as a page, and can safely request it again.
pub(super) fn is_navigation(request: &Request) -> bool {
    let headers = request.headers();
    // Browsers send `Sec-Fetch-Dest` only with HTTPS. Many other clients accept HTML too.
    let is_page = match headers.get("sec-fetch-dest") {
        Some(destination) => destination == "document" || destination == "iframe",
        None => headers.contains_key("upgrade-insecure-requests"),
    };
    is_page && request.method() == Method::GET
}

fn with_state(mut response: Response, state: &'static str) -> Response {
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(STATE_HEADER, HeaderValue::from_static(state));
    response
}

pub(super) fn for_monitor(state: &'static str) -> Response {
    with_state(body::text(StatusCode::OK, format!("{state}\n")), state)
}

pub(super) fn waiting() -> Response {
    let mut response = page(StatusCode::SERVICE_UNAVAILABLE, "The app is starting", WAITING);
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(WAITING_POLICY));
    headers.insert(REFRESH, HeaderValue::from_static("2"));
    headers.insert(RETRY_AFTER, HeaderValue::from_static("2"));
    with_state(response, "waking")
}

pub(super) fn failure(cause: Cause, request: &Request) -> Response {
    let status = StatusCode::SERVICE_UNAVAILABLE;
    let response = if is_navigation(request) {
        let content = format!(
            "<p role=\"alert\">The request was not delivered, because {cause}. Reload this page to \
             try again.</p><p>If you run this server, <code>stead ingress status</code> has the \
             details.</p>"
        );
        page(status, "The app is unavailable", &content)
    } else {
        body::text(status, format!("{status}: {cause}\nhint: run `stead ingress status`\n"))
    };
    with_state(response, "failed")
}
