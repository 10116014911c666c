//! Responses, and the security headers that all of them carry.

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use futures::{Stream, StreamExt as _};
use maud::Markup;
use serde_json::{Value, json};
use stead_sys::text::escape_bidi;

use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::bidi;
use crate::link;
use crate::session::Login;

/// Allows only this origin's script, style sheet and connections. There is no inline code or style.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
     img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; \
     frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types stead";

/// The result of an action, which the script applies to the page.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    message: Option<String>,
    location: Option<String>,
    html: Option<Markup>,
    origin_key: Option<String>,
    cookies: Vec<HeaderValue>,
}

impl Outcome {
    /// Shows a message, closes the form's dialog and refreshes the page.
    pub(crate) fn done(message: impl Into<String>) -> Self {
        Self { message: Some(message.into()), ..Self::default() }
    }

    /// Navigates to `url`.
    pub(crate) fn go(url: impl Into<String>) -> Self {
        Self::default().then_go(url)
    }

    /// Puts `html` into the element whose ID is the form's `data-target`.
    pub(crate) fn show(html: Markup) -> Self {
        Self { html: Some(html), ..Self::default() }
    }

    /// Navigates to `url`, where the message is shown.
    pub(crate) fn then_go(self, url: impl Into<String>) -> Self {
        Self { location: Some(url.into()), ..self }
    }

    /// Gives the browser the credentials of a new session.
    pub(crate) fn login(mut self, login: Login) -> Self {
        self.cookies.extend(login.cookies);
        Self { origin_key: Some(login.origin_key), ..self }
    }

    /// Adds a `Set-Cookie` header.
    pub(crate) fn cookie(mut self, cookie: HeaderValue) -> Self {
        self.cookies.push(cookie);
        self
    }

    pub(crate) fn into_response(self) -> Response {
        let html = self.html.map(Markup::into_string).map(bidi::neutralize);
        let message = self.message.as_deref().map(escape_bidi);
        let mut response = json(
            &json!({ "message": message, "location": self.location, "html": html, "originKey": self.origin_key }),
        );
        for cookie in self.cookies {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
        response
    }
}

/// Returns the response to a failed action. Rejected input and API errors have status 200, because
/// browsers report every other status as a fault of the page.
pub(crate) fn action_error(error: &UiError) -> Response {
    let (message, hint) = (escape_bidi(&error.message), error.hint.as_deref().map(escape_bidi));
    let mut response = json(&json!({ "error": message, "hint": hint }));
    if error.is_denied() {
        *response.status_mut() = error.status;
    }
    response
}

pub(crate) fn json(value: &Value) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], value.to_string()).into_response()
}

pub(crate) fn html(status: StatusCode, html: Markup) -> Response {
    (
        status,
        [(header::CONTENT_TYPE, "text/html; charset=utf-8")],
        bidi::neutralize(html.into_string()),
    )
        .into_response()
}

/// Redirects to a page of the UI.
pub(crate) fn redirect(url: &str) -> Response {
    (StatusCode::SEE_OTHER, [(header::LOCATION, link::local(url))]).into_response()
}

/// Returns untrusted bytes as a download, which a browser never renders.
pub(crate) fn download(name: &str, body: Body) -> Response {
    let disposition = format!("attachment; filename*=UTF-8''{}", link::escape(name));
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::CONTENT_DISPOSITION, disposition.as_str()),
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; sandbox"),
    ];
    (headers, body).into_response()
}

/// Encodes a server-sent event. JSON has no line breaks, so the data cannot end the event.
pub(crate) fn event(name: &str, data: &Value) -> String {
    format!("event: {name}\ndata: {data}\n\n")
}

/// Returns a stream of [`event`]s, which closes at shutdown.
pub(crate) fn event_stream(
    cx: &Context,
    events: impl Stream<Item = String> + Send + 'static,
) -> Result<Response> {
    let permit = cx.ui.limits.stream(cx.caller())?;
    let events =
        events.take_until(cx.ui.settings.stop.clone().cancelled_owned()).map(move |event| {
            let _held = &permit;
            Ok::<_, std::convert::Infallible>(event)
        });
    // The second header stops nginx from buffering the stream.
    let headers = [("content-type", "text/event-stream"), ("x-accel-buffering", "no")];
    Ok((headers, Body::from_stream(events)).into_response())
}

/// Adds the security headers that the response does not set itself.
pub(crate) fn add_security_headers(headers: &mut HeaderMap) {
    const DEFAULTS: [(&str, &str); 7] = [
        ("content-security-policy", CONTENT_SECURITY_POLICY),
        ("cache-control", "no-store"),
        ("cross-origin-opener-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
        ("referrer-policy", "same-origin"),
        ("x-content-type-options", "nosniff"),
        ("x-frame-options", "DENY"),
    ];
    for (name, value) in DEFAULTS {
        headers.entry(name).or_insert_with(|| HeaderValue::from_static(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_name_cannot_break_out_of_its_header() {
        let response = download("a\"\r\nb: <c>.html", Body::empty());
        let disposition = &response.headers()[header::CONTENT_DISPOSITION];
        assert_eq!(disposition, "attachment; filename*=UTF-8''a%22%0D%0Ab%3A%20%3Cc%3E.html");
    }

    #[test]
    fn event_data_stays_on_one_line() {
        assert_eq!(
            event("page", &json!("a\n\nevent: b\r")),
            "event: page\ndata: \"a\\n\\nevent: b\\r\"\n\n"
        );
    }
}
