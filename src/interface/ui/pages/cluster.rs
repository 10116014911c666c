//! Parts that the pages of nodes, servers, services, volumes, images and variables share.

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use futures::StreamExt as _;
use maud::{Markup, html};
use serde::de::DeserializeOwned;
use serde_json::Value;
use stead_api_client::{Call, v1};
use stead_sys::sort::Order as _;
use stead_view::NodeStub;

use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Icon, empty, format};
use crate::{api, link, response};

/// Time that a page waits for a node.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum length of one line of a progress stream.
const MAX_LINE_BYTES: usize = 1024 * 1024;
const MAX_NAME_CHARS: usize = 80;
/// Maximum number of jobs that a table cell links to.
const MAX_JOB_LINKS: usize = 3;

/// Reads a resource that a node serves.
pub(super) async fn from_node<T: DeserializeOwned>(cx: &Context, call: Call<T>) -> Result<T> {
    let api = cx.api.unwatched();
    tokio::time::timeout(NODE_TIMEOUT, api.call(call)).await.unwrap_or_else(|_| {
        Err(UiError::new(StatusCode::GATEWAY_TIMEOUT, "The node did not respond in time."))
    })
}

/// Lists the nodes by name. Returns none if the token may not read them.
pub(super) async fn nodes(cx: &Context) -> Result<Vec<NodeStub>> {
    let mut nodes = cx.api.optional(v1::nodes()).await?.unwrap_or_default();
    nodes.order_by(|a, b| a.name.cmp(&b.name));
    Ok(nodes)
}

/// Lists the namespaces that the token can see.
pub(super) async fn namespaces(cx: &Context) -> Result<Vec<String>> {
    let found = cx.api.optional(v1::namespaces()).await?.unwrap_or_default();
    Ok(found.into_iter().map(|namespace| namespace.name).collect())
}

/// Sends a request whose response is a stream of JSON lines. Reads them until `is_last` is
/// true. A line with `Error` is an error.
pub(super) async fn follow<E: DeserializeOwned>(
    cx: &Context,
    call: Call<E>,
    mut is_last: impl FnMut(E) -> bool + Send,
) -> Result<()> {
    let failed = |text: &str| UiError::new(StatusCode::BAD_GATEWAY, format::capitalize(text));
    let response = cx.api.open(call).await?;
    let (mut chunks, mut buffer) = (response.into_body().into_data_stream(), Vec::new());
    while buffer.len() <= MAX_LINE_BYTES
        && let Some(Ok(chunk)) = chunks.next().await
    {
        buffer.extend_from_slice(&chunk);
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let line: Value = serde_json::from_slice(&buffer[..end]).unwrap_or_default();
            buffer.drain(..=end);
            if let Some(error) = line["Error"].as_str() {
                return Err(failed(error));
            }
            if is_last(api::decode(line)?) {
                return Ok(());
            }
        }
    }
    Err(failed("The connection closed before the operation completed.").hint("Try again."))
}

/// Decodes the list of allocation stubs inside another object.
pub(super) fn allocations(stubs: Value) -> Vec<stead_view::Allocation> {
    api::decode(stubs).unwrap_or_default()
}

/// Returns an element that the script fills once from the [`fragment`] at `url`. For results that
/// are too expensive for live updates.
pub(super) fn lazy(id: &str, url: &str, placeholder: &Markup) -> Markup {
    html! { div id=(id) data-widget="lazy" data-keep=(url) aria-busy="true" { (placeholder) } }
}

/// Returns the content for a [`lazy`] element.
pub(super) fn fragment(content: Markup) -> Response {
    response::html(StatusCode::OK, content)
}

/// Whether one of `texts` contains the text in the search box.
pub(super) fn is_match<'a>(cx: &Context, texts: impl IntoIterator<Item = &'a String>) -> bool {
    let wanted = cx.query.get("q").trim().to_lowercase();
    wanted.is_empty() || texts.into_iter().any(|text| text.to_lowercase().contains(&wanted))
}

pub(super) fn no_match(plural: &str) -> Markup {
    empty(Icon::SEARCH, &format!("No {plural} match"), &html! { p { "Try another search." } })
}

/// Shortens a name for a table cell or a sentence.
pub(super) fn name(text: &str) -> String {
    format::truncate(text, MAX_NAME_CHARS)
}

/// Returns the tag for any namespace but `default`.
pub(super) fn namespace_tag(namespace: &str) -> Markup {
    html! { @if !matches!(namespace, "" | "default") { " " span.tag { (name(namespace)) } } }
}

/// Links to a node by its name, or by its ID if `nodes` lacks it.
pub(super) fn node_link(nodes: &[NodeStub], id: &str) -> Markup {
    html! {
        @if let Some(node) = nodes.iter().find(|node| node.id == id) {
            a href=(link::node(id)) { (name(&node.name)) }
        } @else {
            span.mono { (format::short_id(id)) }
        }
    }
}

/// Links to the first few distinct jobs, given as namespace and ID.
pub(super) fn job_links(mut jobs: Vec<(&str, &str)>) -> Markup {
    jobs.sort_unstable();
    jobs.dedup();
    html! {
        @for (position, (namespace, id)) in jobs.iter().take(MAX_JOB_LINKS).enumerate() {
            @if position > 0 { ", " }
            a href=(link::job(namespace, id)) { (format::truncate(id, 40)) }
        }
        @if jobs.len() > MAX_JOB_LINKS { span.muted { " and " (jobs.len() - MAX_JOB_LINKS) " more" } }
    }
}

/// Returns the selector for the query field `node`. `options` are IDs and labels.
pub(super) fn node_select(options: &[(&str, &str)], selected: &str) -> Markup {
    html! {
        @if options.len() > 1 {
            select #node name="node" aria-label="Node" {
                @for (id, label) in options {
                    option value=(id) selected[*id == selected] { (name(label)) }
                }
            }
        }
    }
}

/// Returns a select for the form field `namespace`.
pub(super) fn namespace_select(namespaces: &[String], selected: &str) -> Markup {
    html! {
        select name="namespace" {
            @for namespace in namespaces { option value=(namespace) selected[namespace == selected] { (name(namespace)) } }
        }
    }
}

/// Renders text in a monospaced font, and nothing if it is empty.
pub(super) fn mono(text: &str) -> Markup {
    html! { @if !text.is_empty() { span.mono { (format::truncate(text, 500)) } } }
}

/// Returns one of the `.steps` of a procedure. Steps before `current` are marked as done.
pub(super) fn step(number: usize, current: usize, title: &str, body: &Markup) -> Markup {
    html! {
        li.cluster-step.done[number < current] id={ "step-" (number) }
            aria-current=[(number == current).then_some("step")] {
            h3 { (title) @if number < current { span.visually-hidden { " (done)" } } }
            (body)
        }
    }
}
