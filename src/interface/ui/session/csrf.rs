//! Protection against cross-site request forgery.
//!
//! `SameSite` is not enough: a job on another port or subdomain of this host counts as the same
//! site. Every change therefore needs the page's token, and must not come from another origin.

use axum::http::StatusCode;
use stead_model::acl::Secret;

use crate::context::Context;
use crate::error::{Result, UiError};

/// Request header that carries the token of a form.
pub(crate) const HEADER: &str = "x-stead-csrf";

/// Returns the token that the session's pages carry.
pub(crate) fn token(cx: &Context) -> String {
    cx.session.derive("csrf")
}

/// Fails unless the request comes from one of the session's own pages.
pub(crate) fn check(cx: &Context, presented: &str) -> Result<()> {
    let hosts = [cx.host(), cx.header("x-forwarded-host")];
    if !is_same_origin(cx.header("sec-fetch-site"), cx.header("origin"), hosts) {
        return Err(UiError::new(StatusCode::FORBIDDEN, "The request came from another site.")
            .hint("If the UI is behind a proxy, the proxy must pass on the Host header."));
    }
    if !Secret::from(token(cx)).is(presented) {
        return Err(UiError::new(StatusCode::FORBIDDEN, "The request has no valid CSRF token.")
            .hint("Reload the page. The UI needs JavaScript and cookies."));
    }
    Ok(())
}

/// Browsers send `Sec-Fetch-Site` only to HTTPS and loopback origins, and `Origin` to the others.
fn is_same_origin(fetch_site: &str, origin: &str, hosts: [&str; 2]) -> bool {
    if !fetch_site.is_empty() {
        return fetch_site == "same-origin";
    }
    let origin_host =
        origin.split_once("://").map(|(_, host)| host).filter(|host| !host.is_empty());
    origin.is_empty() || origin_host.is_some_and(|host| hosts.contains(&host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_port_is_another_origin() {
        let hosts = ["host:4646", ""];
        assert!(is_same_origin("same-origin", "https://proxy.example", hosts));
        assert!(is_same_origin("", "http://host:4646", hosts));
        assert!(!is_same_origin("same-site", "http://host:4646", hosts));
        for origin in ["http://host:8080", "http://host", "null", "http://"] {
            assert!(!is_same_origin("", origin, hosts), "{origin}");
        }
    }
}
