//! The results of the jump-to search.

use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;
use maud::{Markup, html};
use serde::Deserialize;
use stead_api_client::{Call, v1};
use stead_sys::sort::Order as _;
use stead_view::NamespaceServices;

use super::project;
use crate::context::Context;
use crate::error::Result;
use crate::html::{Icon, Section, format};
use crate::route::{Route, raw};
use crate::{link, response};

pub(super) const ROUTES: &[Route] = &[raw!("search", search)];

const MAX_RESULTS: usize = 12;
/// Minimum length of a search for an allocation's ID.
const MIN_ID_PREFIX: usize = 4;

/// The identifying fields of a job, an allocation or a variable in a list.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Stub {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "ParentID")]
    parent_id: String,
    namespace: String,
    name: String,
    path: String,
}

#[derive(Debug)]
struct Hit {
    icon: Icon,
    label: String,
    kind: String,
    url: String,
    shortcut: Option<char>,
}

impl Hit {
    fn new(icon: Icon, kind: &str, namespace: &str, label: &str, url: String) -> Self {
        let kind = match namespace {
            "" | "default" => kind.to_owned(),
            namespace => format!("{kind} in {namespace}"),
        };
        Self { icon, label: label.to_owned(), kind, url, shortcut: None }
    }
}

async fn search(cx: Context, _: Parts) -> Result<Response> {
    let text = cx.query.get("q").trim().to_lowercase();
    let mut hits = if text.is_empty() { Vec::new() } else { objects(&cx, &text).await };
    for section in Section::GROUPS
        .into_iter()
        .flat_map(|(_, sections)| sections)
        .filter(|it| it.is_offered(&cx))
    {
        let hit = Hit::new(section.icon, "Page", "", section.label, section.url.to_owned());
        hits.push(Hit { shortcut: Some(section.key), ..hit });
    }
    if project::may_add(&cx) {
        let pages = [
            ("Add an app", "/ui/apps/new"),
            ("Run a job file", "/ui/jobs/run"),
            ("Add a Compose app", "/ui/jobs/compose"),
        ];
        hits.extend(
            pages.map(|(label, url)| Hit::new(Icon::PLUS, "Page", "", label, url.to_owned())),
        );
    }
    let mut ranked: Vec<_> =
        hits.iter().filter_map(|hit| Some((rank(&hit.label, &text)?, hit))).collect();
    ranked.order_by_key(|(rank, _)| *rank);
    let hits: Vec<&Hit> = ranked.into_iter().map(|(_, hit)| hit).take(MAX_RESULTS).collect();
    Ok(response::html(StatusCode::OK, results(&hits)))
}

/// Lists the objects that the token can see. A list that fails is left out.
async fn objects(cx: &Context, text: &str) -> Vec<Hit> {
    let stubs =
        async |list: Call<Vec<Stub>>| cx.api.call(list.namespace("*")).await.unwrap_or_default();
    let mut hits = Vec::new();
    let projects = project::all(cx).await;
    for one in &projects {
        let url = link::project(&one.namespace, &one.name);
        hits.push(Hit::new(Icon::JOBS, "App", &one.namespace, &one.name, url));
    }
    for job in stubs(v1::jobs().read_as()).await.iter().filter(|job| job.parent_id.is_empty()) {
        if projects.iter().any(|one| one.name == job.id && one.namespace == job.namespace) {
            continue;
        }
        hits.push(Hit::new(
            Icon::JOBS,
            "Job",
            &job.namespace,
            &job.id,
            link::job(&job.namespace, &job.id),
        ));
    }
    for node in cx.api.call(v1::nodes()).await.unwrap_or_default() {
        hits.push(Hit::new(Icon::NODES, "Node", "", &node.name, link::node(&node.id)));
    }
    let services = cx.api.call(v1::services().namespace("*")).await;
    for NamespaceServices { namespace, services } in &services.unwrap_or_default() {
        for name in services.iter().map(|service| &service.service_name) {
            hits.push(Hit::new(
                Icon::SERVICES,
                "Service",
                namespace,
                name,
                link::service(namespace, name),
            ));
        }
    }
    for Stub { namespace, path, .. } in &stubs(v1::variables().read_as()).await {
        hits.push(Hit::new(
            Icon::KEY,
            "Variable",
            namespace,
            path,
            link::variable(namespace, path),
        ));
    }
    if text.len() >= MIN_ID_PREFIX
        && text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
    {
        let prefix = &text[..MIN_ID_PREFIX];
        let list = v1::allocs().with("task_states", "false").with("prefix", prefix);
        for alloc in stubs(list.read_as()).await {
            let id = if text.len() > 8 { &alloc.id } else { format::short_id(&alloc.id) };
            let label = format!("{id} {}", alloc.name);
            hits.push(Hit::new(
                Icon::PLAY,
                "Allocation",
                &alloc.namespace,
                &label,
                link::alloc(&alloc.id),
            ));
        }
    }
    hits
}

/// Ranks a match: equal, prefix, substring, and last the same letters in order. `text` is lowercase.
fn rank(label: &str, text: &str) -> Option<u8> {
    let label = label.to_lowercase();
    let mut letters = label.chars();
    let is_subsequence = text.chars().all(|wanted| letters.any(|letter| letter == wanted));
    let tests = [label == text, label.starts_with(text), label.contains(text), is_subsequence];
    tests.into_iter().zip(0..).find_map(|(is_match, rank)| is_match.then_some(rank))
}

fn results(hits: &[&Hit]) -> Markup {
    html! {
        @for (position, hit) in hits.iter().enumerate() {
            a id={ "hit-" (position) } role="option" tabindex="-1" href=(hit.url) {
                (hit.icon)
                span.name { (format::truncate(&hit.label, 120)) }
                @if let Some(key) = hit.shortcut {
                    span.keys { kbd { "g" } kbd { (key) } }
                } @else {
                    span.muted { (hit.kind) }
                }
            }
        }
        @if hits.is_empty() { p role="option" aria-disabled="true" { "Nothing matches." } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closer_matches_rank_first() {
        let ranks =
            ["Web", "webdav", "my-web", "wiki-embed-db", "bew"].map(|label| rank(label, "web"));
        assert_eq!(ranks, [Some(0), Some(1), Some(2), Some(3), None]);
    }
}
