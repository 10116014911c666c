//! The responses of the login itself. No page has a form, because the app's scripts control its
//! origin and could read what the user types.

use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, SET_COOKIE};
use http::{HeaderValue, StatusCode};
use stead_sys::escape::MarkupText;

use crate::body::{self, Response};
use crate::middleware::redirect;

const STYLE: &str = "html{color-scheme:light dark;font:16px/1.5 system-ui,sans-serif}\
    main{max-width:36em;margin:15vh auto;padding:0 1em}code{overflow-wrap:anywhere;user-select:all}";

fn uncached(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert("referrer-policy", HeaderValue::from_static("no-referrer"));
    response
}

pub(super) fn text(status: StatusCode, text: &'static str) -> Response {
    uncached(body::text(status, text))
}

pub(super) fn redirect(url: String) -> Response {
    uncached(redirect::response(StatusCode::FOUND, url))
}

/// Returns a page. Both arguments are HTML.
pub(crate) fn page(status: StatusCode, title: &str, content: &str) -> Response {
    let html = format!(
        "<!doctype html><html lang=\"en\"><meta name=\"viewport\" content=\"width=device-width\">\
         <title>{title}</title><style>{STYLE}</style><main><h1>{title}</h1>{content}</main></html>\n"
    );
    let mut response = uncached(body::text(status, html));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    let policy = "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'";
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(policy));
    response
}

/// Returns a paragraph with a link.
pub(super) fn link(url: &str, label: &str) -> String {
    format!("<p><a href=\"{}\">{label}</a></p>", MarkupText(url))
}

/// Adds a cookie. A lifetime of 0 deletes it.
pub(super) fn with_cookie(mut response: Response, name: &str, value: &str, secs: i64) -> Response {
    let cookie = format!("{name}={value}; Path=/; Max-Age={secs}; Secure; HttpOnly; SameSite=Lax");
    if let Ok(cookie) = HeaderValue::try_from(cookie) {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    response
}
