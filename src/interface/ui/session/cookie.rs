//! Cookies of the UI.
//!
//! Browsers do not separate cookies by port. Each name therefore includes the port, so that two
//! clusters behind SSH tunnels on `localhost` keep their own sessions.

use axum::http::{HeaderMap, HeaderValue, header};

use crate::context::Context;
use crate::ingress_socket;

fn full_name(headers: &HeaderMap, name: &str) -> String {
    // Browsers let no other host set a cookie with this prefix, such as an app on a sibling name.
    if headers.contains_key(ingress_socket::HEADER) {
        return format!("__Host-stead_{name}");
    }
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    match host.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok()) {
        Some(port) => format!("stead_{name}_{port}"),
        None => format!("stead_{name}"),
    }
}

/// Returns the value of a cookie that [`set`] created.
pub(crate) fn get<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    get_exact(headers, &full_name(headers, name))
}

/// Returns the value of the cookie with exactly this name.
pub(crate) fn get_exact<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    // Other applications on the host can set cookies that are not ASCII.
    let pairs = headers.get_all(header::COOKIE).into_iter();
    let mut pairs = pairs.flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
    pairs.find_map(|pair| {
        std::str::from_utf8(pair).ok()?.trim().strip_prefix(name)?.strip_prefix('=')
    })
}

/// Whether the browser uses HTTPS, directly or through a proxy.
pub(crate) fn is_https(cx: &Context) -> bool {
    cx.ui.settings.is_https
        || cx.header("x-forwarded-proto") == "https"
        || cx.header("origin").starts_with("https://")
}

/// Returns a `Set-Cookie` value. `value` must be URL-safe. A lifetime of 0 deletes the cookie.
pub(crate) fn set(cx: &Context, name: &str, value: &str, lifetime_secs: i64) -> HeaderValue {
    let (name, secure) = (full_name(&cx.headers, name), if is_https(cx) { "; Secure" } else { "" });
    let path = if name.starts_with("__Host-") { "/" } else { "/ui" };
    // `Strict` would drop the cookie on the way back from an identity provider.
    let text = format!(
        "{name}={value}; Path={path}; Max-Age={lifetime_secs}; HttpOnly; SameSite=Lax{secure}"
    );
    HeaderValue::from_str(&text).unwrap_or_else(|_| HeaderValue::from_static(""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookies_are_separated_by_port() {
        let cookies = b"other=\xff; stead_session_4646=a; stead_session_46460=b; stead_session=c";
        let find = |host: &'static str| {
            let headers = HeaderMap::from_iter([
                (header::HOST, HeaderValue::from_static(host)),
                (header::COOKIE, HeaderValue::from_bytes(cookies).unwrap()),
            ]);
            get(&headers, "session").map(str::to_owned)
        };
        let found = ["localhost:4646", "[::1]:46460", "[::1]", "localhost:1"].map(find);
        assert_eq!(found.each_ref().map(Option::as_deref), [Some("a"), Some("b"), Some("c"), None]);
    }
}
