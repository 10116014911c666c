//! Live updates of a page, as server-sent events.
//!
//! ```text
//! authenticate ──▶ render ──▶ send if changed ──▶ wait for a blocking query or the timer ─┐
//!      ▲──────────────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! The stream watches exactly the API responses that the page read, so pages have no update code.

use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde_json::{Value, json};
use stead_sys::clock;
use stead_sys::text::escape_bidi;
use tower::ServiceExt as _;

use crate::api::{self, Api, Read};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Page, layout};
use crate::route::{PageHandler, Route};
use crate::{link, response, router};

/// Query field that requests the stream. Its value is the digest of the page that the browser has.
pub(crate) const PARAM: &str = "live";
/// Minimum time between two updates.
const MIN_INTERVAL: Duration = Duration::from_millis(250);
/// A page rests this many times as long as it took to render, which bounds its share of a core.
const REST_FACTOR: u32 = 4;
const MAX_REST: Duration = Duration::from_secs(5);
/// Maximum number of blocking queries per page. The timer covers the other reads.
const MAX_WATCHES: usize = 16;

struct LivePage {
    cx: Context,
    route: &'static Route,
    handler: PageHandler,
    /// Digest of the content that the browser has.
    digest: String,
    /// `None` before the first render.
    wait: Option<Wait>,
}

/// The conditions for the next render.
struct Wait {
    reads: Vec<Read>,
    min: Duration,
    max: Duration,
}

/// Returns the event stream of a page: `page` with new content, `ping` without a change,
/// `stale` while the API fails, and a final `logout` if the session ends.
pub(crate) fn stream(
    cx: &Context,
    route: &'static Route,
    handler: PageHandler,
    digest: String,
) -> Result<Response> {
    let page = LivePage { cx: cx.clone(), route, handler, digest, wait: None };
    let events = futures::stream::unfold(Some(page), |page| async move {
        let mut page = page?;
        Some(match Box::pin(page.next_event()).await {
            Some(event) => (event, Some(page)),
            None => (response::event("logout", &json!(link::login(&page.cx.url_with(&[])))), None),
        })
    });
    response::event_stream(cx, events)
}

impl LivePage {
    /// Waits for a change and renders the page. Returns `None` if the session has ended.
    async fn next_event(&mut self) -> Option<String> {
        if let Some(wait) = self.wait.take() {
            tokio::time::sleep(wait.min).await;
            // A timeout is a reason to render too: relative times and usage figures age.
            drop(tokio::time::timeout(wait.max, changed(&self.cx.api, wait.reads)).await);
        }
        let started = clock::monotonic();
        self.cx.now = clock::unix_nanos();
        if !self.cx.ui.sessions.is_active(&self.cx.session).await {
            return None;
        }
        let page = match router::authenticate(&mut self.cx, self.route).await {
            Err(error) if error.status == StatusCode::UNAUTHORIZED => return None,
            Err(error) => Err(error),
            Ok(()) => (self.handler)(&self.cx).await,
        };
        let failure = page.as_ref().err().filter(|error| error.status.is_server_error()).cloned();
        let page = page.unwrap_or_else(|error| Page::error(&self.cx, &error));
        let rest = ((clock::monotonic() - started) * REST_FACTOR).clamp(MIN_INTERVAL, MAX_REST);
        self.wait = Some(Wait { reads: self.cx.api.take_reads(), min: rest, max: page.interval() });
        // During an election or a restart, the last content is more useful than an error page.
        if let Some(error) = failure {
            return Some(response::event("stale", &json!(error.message)));
        }
        let html = layout::content(&page).into_string();
        let digest = layout::digest(&html);
        if digest == self.digest {
            return Some(response::event("ping", &Value::Null));
        }
        let (title, html) = (layout::title(&self.cx, &page), crate::html::bidi::neutralize(html));
        let data = json!({ "title": escape_bidi(&title), "html": html, "digest": digest });
        self.digest = digest;
        Some(response::event("page", &data))
    }
}

/// Completes when one of the reads has a newer result.
async fn changed(api: &Api, reads: Vec<Read>) {
    let mut queries: FuturesUnordered<_> =
        reads.into_iter().take(MAX_WATCHES).map(|read| has_changed(api, read)).collect();
    while let Some(is_changed) = queries.next().await {
        if is_changed {
            return;
        }
    }
    std::future::pending::<()>().await;
}

/// Runs one blocking query. A route that does not block returns the same index at once.
async fn has_changed(api: &Api, read: Read) -> bool {
    let path = link::with_query(&read.path, &[("index", &read.index.to_string()), ("wait", "1m")]);
    let Ok(request) = api.request(Method::GET, &path, Body::empty()) else { return false };
    let Ok(response) = api.router().clone().oneshot(request).await;
    api::index_of(&response).is_some_and(|index| index > read.index)
}
