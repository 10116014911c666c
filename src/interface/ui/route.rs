//! Route definitions and path matching.

use axum::http::request::Parts;
use axum::response::Response;
use futures::future::BoxFuture;
use percent_encoding::percent_decode_str;

use crate::context::Context;
use crate::error::Result;
use crate::html::Page;
use crate::response::Outcome;

pub(crate) type PageHandler = fn(&Context) -> BoxFuture<'_, Result<Page>>;
pub(crate) type ActionHandler = fn(&Context) -> BoxFuture<'_, Result<Outcome>>;
pub(crate) type RawHandler = fn(Context, Parts) -> BoxFuture<'static, Result<Response>>;

/// The kind of a route, with its handler.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Handler {
    /// A GET request for a page, which must change nothing. It also serves the page's live updates.
    Page(PageHandler),
    /// A POST request from a form. The CSRF token is checked first.
    Action(ActionHandler),
    /// Any other GET request: a download, a stream, a WebSocket or a redirect.
    Raw(RawHandler),
}

/// A row of the route table.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Route {
    /// The path after `/ui/`. `*` matches one segment, and a final `**` one or more.
    pub(crate) pattern: &'static str,
    pub(crate) handler: Handler,
    /// Whether the route is served without a login.
    pub(crate) is_public: bool,
}

impl Route {
    pub(crate) const fn new(pattern: &'static str, handler: Handler) -> Self {
        Self { pattern, handler, is_public: false }
    }

    pub(crate) const fn public(self) -> Self {
        Self { is_public: true, ..self }
    }
}

/// Defines a route for `async fn(&Context) -> Result<Page>`.
macro_rules! page {
    ($pattern:literal, $handler:path) => {
        $crate::route::Route::new(
            $pattern,
            $crate::route::Handler::Page(|cx| Box::pin($handler(cx))),
        )
    };
}

/// Defines a route for `async fn(&Context) -> Result<Outcome>`.
macro_rules! action {
    ($pattern:literal, $handler:path) => {
        $crate::route::Route::new(
            $pattern,
            $crate::route::Handler::Action(|cx| Box::pin($handler(cx))),
        )
    };
}

/// Defines a route for `async fn(Context, Parts) -> Result<Response>`.
macro_rules! raw {
    ($pattern:literal, $handler:path) => {
        $crate::route::Route::new(
            $pattern,
            $crate::route::Handler::Raw(|cx, request| Box::pin($handler(cx, request))),
        )
    };
}

/// Defines a route that redirects to the URL that `fn(&Context) -> String` returns.
macro_rules! redirect {
    ($pattern:literal, $target:expr) => {
        $crate::route::Route::new(
            $pattern,
            $crate::route::Handler::Raw(|cx, _| {
                let target: fn(&$crate::context::Context) -> String = $target;
                Box::pin(std::future::ready(Ok($crate::response::redirect(&target(&cx)))))
            }),
        )
    };
}

pub(crate) use {action, page, raw, redirect};

/// Returns the decoded wildcard values if `path` matches `pattern`.
pub(crate) fn matches(pattern: &str, path: &str) -> Option<Vec<String>> {
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let mut segments = path.split('/');
    let mut values = Vec::new();
    for part in pattern.split('/') {
        let segment = segments.next()?;
        match part {
            "*" | "**" if segment.is_empty() => return None,
            "*" => values.push(decode(segment)),
            "**" => {
                let rest: Vec<&str> = [segment].into_iter().chain(segments.by_ref()).collect();
                values.push(decode(&rest.join("/")));
            }
            literal if literal == segment => {}
            _ => return None,
        }
    }
    segments.next().is_none().then_some(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_are_decoded_after_splitting() {
        assert_eq!(matches("jobs/*/logs", "jobs/a%2Fb@default/logs").unwrap(), ["a/b@default"]);
        assert_eq!(matches("var/**", "var/a/b%20c").unwrap(), ["a/b c"]);
        assert_eq!(matches("", ""), Some(Vec::new()));
        for path in ["jobs", "jobs/", "jobs/a/b", "nodes/a"] {
            assert_eq!(matches("jobs/*", path), None, "{path}");
        }
    }
}
