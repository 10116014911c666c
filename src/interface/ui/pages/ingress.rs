//! The routes of the ingress, each with its backends, its certificates and the cause of a failure.

use std::time::Duration;

use maud::{Markup, html};
use stead_api_client::v1;
use stead_sys::sort::Order as _;
use stead_view::access::{AccessReport, Address, Audience};
use stead_view::status::CertificateStatus;
use stead_view::{
    IngressAddress, IngressCertificate, IngressNode, IngressReport, IngressRoute, IngressStatus,
};

use super::cluster;
use super::jobs::problem::{Problem, Remedy};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::editor::with_code;
use crate::html::{
    Icon, Page, Section, Tone, badge, card, command, empty, external_link, facts, format, notice,
    paginate, search_box, status, table,
};
use crate::link;
use crate::route::{Route, page};

pub(super) const ROUTES: &[Route] = &[page!("ingress", show)];

/// The status has no blocking query, because it includes the state of the proxies.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
const MAX_PROBLEMS: usize = 8;
const MAX_MESSAGE_CHARS: usize = 4_000;
const EXAMPLE: &str =
    "service {\n  name = \"web\"\n  port = \"http\"\n  tags = [\"ingress=app.example.com\"]\n}";

/// Returns the routes for their URLs, of all jobs if `job` is empty. Returns none after a failure.
pub(super) async fn routes(cx: &Context, namespace: &str, job: &str) -> AccessReport {
    let fields = [("namespace", namespace), ("job", job), ("brief", "true")];
    cx.api.unwatched().call(v1::ingress().given(&fields).read_as()).await.unwrap_or_default()
}

/// Returns the badge for the clients of an address.
pub(super) fn audience(address: &Address) -> Markup {
    let tone = match address.audience {
        Audience::Login | Audience::Private => Tone::Good,
        Audience::Public | Audience::Unknown => Tone::Neutral,
        Audience::NotServed => Tone::Warning,
    };
    let label = format::capitalize(address.audience.as_str());
    html! { span title=(format::capitalize(&address.detail)) { (badge(tone, &label)) } }
}

/// Returns the page of one route.
fn url(route: &IngressRoute) -> String {
    link::with_query("/ui/ingress", &[("route", &route.name)])
}

async fn show(cx: &Context) -> Result<Page> {
    let name = cx.query.get("route");
    let report = cx.api.call(v1::ingress().given(&[("namespace", "*"), ("name", name)])).await?;
    let all = &report.status;
    if name.is_empty() {
        // Not every reader of routes may read these.
        let followed = cx.api.unwatched().call(v1::addresses()).await.unwrap_or_default();
        return Ok(list(cx, all, &followed.addresses).refresh(REFRESH_INTERVAL));
    }
    let route = all.routes.iter().find(|route| route.name == name).ok_or_else(|| {
        UiError::not_found(format!("There is no route “{}”.", cluster::name(name)))
            .hint("A route is listed until its app is stopped.")
    })?;
    Ok(detail(cx, &report, route).refresh(REFRESH_INTERVAL))
}

fn list(cx: &Context, all: &IngressStatus, followed: &[IngressAddress]) -> Page {
    let page = Page::new(Section::INGRESS, "Ingress")
        .subtitle(html! { span { "The host names under which your apps are served" } });
    if !all.enabled {
        let help = html! {
            p { "Add this block to the configuration of each agent, and reload it." }
            (command("ingress {\n  enabled = true\n}"))
        };
        return page.body(empty(Icon::INGRESS, "The ingress is disabled", &help));
    }
    if all.routes.is_empty() {
        let help = html! {
            p { "Add a domain on the Domains tab of " a href="/ui/jobs" { "an app" } ". In a job file, add a tag with a host name to a service." }
            (command(EXAMPLE))
        };
        return page.body(html! { (problems(all)) (empty(Icon::INGRESS, "No routes", &help)) });
    }
    let is_match = |route: &&IngressRoute| {
        cluster::is_match(cx, [&route.name, &route.rule, &route.job_id, &route.service])
    };
    let mut routes: Vec<&IngressRoute> = all.routes.iter().filter(is_match).collect();
    routes.order_by_key(|route| route.is_ready());
    let (shown, pager) = paginate(cx, &routes);
    let head = html! {
        th { "Route" } th { "Status" } th.optional { "Address" } th.optional { "App" }
        th.optional { "Backends" } th.optional { "Certificate" }
    };
    let rows = html! { @for route in shown { (route_row(route)) } };
    page.body(html! {
        (problems(all))
        form.toolbar data-filter { (search_box(cx, "Search hosts, apps and services")) }
        @if shown.is_empty() { (cluster::no_match("routes")) } @else { (table("Routes", &head, &rows)) (pager) }
        (public_addresses(followed))
        (nodes(&all.nodes))
    })
}

fn title(route: &IngressRoute) -> String {
    cluster::name(route.name.split_once('/').map_or("Web UI", |(_, name)| name))
}

/// Splits a message into its cause and its hint.
fn sentences(text: &str) -> impl Iterator<Item = String> {
    let parts = format::message_and_hint(text).filter(|part| !part.is_empty());
    parts.map(|part| {
        format::truncate(&format::capitalize(&format::cause_first(part)), MAX_MESSAGE_CHARS)
    })
}

pub(super) fn message(text: &str) -> Markup {
    with_code(&sentences(text).collect::<Vec<_>>().join(". "))
}

fn explanation(route: &IngressRoute) -> Markup {
    let parts = sentences(&route.explanation).chain(sentences(&route.hint));
    html! { @for part in parts { p { (with_code(&part)) } } }
}

/// Returns the element ID, subject and problem of each route that needs a fix, for the overview.
/// A route without a healthy instance is a problem of its job.
pub(super) fn failures(all: &IngressStatus) -> Vec<(String, Markup, Problem)> {
    let failure = |route: &IngressRoute| {
        let parts: Vec<_> = sentences(&route.explanation).chain(sentences(&route.hint)).collect();
        let problem = Problem::new(Tone::Bad, "Failed", "has failed", parts.join("\n"));
        let problem = problem.remedy(Remedy::link(Icon::INGRESS, "Open route", url(route)));
        let subject = html! { "Route " a href=(url(route)) { (title(route)) } };
        (format!("problem-{}", url(route)), subject, problem)
    };
    all.routes.iter().filter(|route| route.status == IngressRoute::FAILED).map(failure).collect()
}

pub(super) fn problems(all: &IngressStatus) -> Markup {
    let routes = all.routes.iter().filter(|route| !route.is_ready());
    html! {
        @for route in routes.take(MAX_PROBLEMS) {
            (notice(Tone::of(&route.status), &title(route), &explanation(route)))
        }
        @for problem in all.problems.iter().take(MAX_PROBLEMS) {
            @let title = format!("Service {}", cluster::name(&problem.service));
            @let title = if problem.job_id.is_empty() { "Another proxy" } else { title.as_str() };
            (notice(Tone::Warning, title, &html! { p { (message(&problem.message)) } }))
        }
    }
}

fn addresses(route: &IngressRoute) -> Markup {
    html! {
        @for url in &route.urls { div { (external_link(url, &format::truncate(url, 80))) } }
        @if route.urls.is_empty() { (cluster::mono(&format::truncate(&route.rule, 80))) }
    }
}

fn job(route: &IngressRoute) -> Markup {
    html! {
        @if !route.job_id.is_empty() { (cluster::job_links(vec![(route.namespace.as_str(), route.job_id.as_str())])) }
    }
}

pub(super) fn certificate_badge(certificate: &IngressCertificate) -> Markup {
    let tone = match certificate.status() {
        CertificateStatus::Valid => Tone::Good,
        CertificateStatus::Pending => Tone::Info,
        CertificateStatus::Expiring => Tone::Warning,
        _ => Tone::Bad,
    };
    badge(tone, &format::capitalize(&certificate.status))
}

fn route_row(route: &IngressRoute) -> Markup {
    html! {
        tr id=(url(route)) {
            td.cluster-name {
                a.row-link href=(url(route)) { (title(route)) } (cluster::namespace_tag(&route.namespace))
            }
            td {
                (status(&route.status))
                @if !route.warnings.is_empty() { " " (badge(Tone::Warning, &format::count(route.warnings.len(), "warning"))) }
            }
            td.optional.cluster-name { (addresses(route)) }
            td.optional.cluster-name { (job(route)) }
            td.optional { (route.backend_summary()) }
            td.optional { (route.worst_certificate().map_or_else(format::none, certificate_badge)) }
        }
    }
}

fn public_addresses(all: &[IngressAddress]) -> Markup {
    let head =
        html! { th { "Address" } th { "Node" } th.optional { "Spare nodes" } th { "Status" } };
    let rows = html! {
        @for address in all {
            tr id={ "address-" (address.name) } {
                td.cluster-name { (cluster::mono(&address.name)) }
                td.cluster-name { (cluster::name(&address.node_name)) }
                td.optional.cluster-name {
                    @if address.spares.is_empty() { (format::none()) } @else { (cluster::name(&address.spares.join(", "))) }
                }
                td.cluster-name { (status(&address.status)) div { (message(&address.explanation)) } }
            }
        }
    };
    let title = "Public addresses";
    html! { @if !all.is_empty() { (card(title, &table(title, &head, &rows))) } }
}

fn nodes(nodes: &[IngressNode]) -> Markup {
    let head = html! { th { "Node" } th { "Proxy" } th { "Entry points" } };
    let rows = html! {
        @for node in nodes {
            tr id={ "proxy-" (node.node_id) } {
                td.cluster-name { a href=(link::node(&node.node_id)) { (cluster::name(&node.node_name)) } }
                td { (status(&node.status)) }
                td.cluster-name {
                    @if node.entry_points.is_empty() { (message(&node.explanation)) }
                    @for entry in &node.entry_points {
                        div {
                            (cluster::mono(&entry.address)) " " (cluster::name(&entry.name))
                            @if !entry.listening { ": " (format::truncate(&entry.explanation, MAX_MESSAGE_CHARS)) }
                        }
                    }
                }
            }
        }
    };
    html! { @if !nodes.is_empty() { (card("Nodes", &table("Nodes", &head, &rows))) } }
}

fn detail(cx: &Context, report: &IngressReport, route: &IngressRoute) -> Page {
    let text = |text: &str| html! { (format::truncate(text, MAX_MESSAGE_CHARS)) };
    let clients = match (report.restrictions_of(route).is_empty(), route.private) {
        (true, true) => "Private networks only".to_owned(),
        (true, false) => "Any".to_owned(),
        (false, _) => format::capitalize(&report.reach(route)),
    };
    let requests = format!("{}, of which {} had a 5xx status", route.requests, route.server_errors);
    let settings = facts(&[
        ("Address", if route.urls.is_empty() { Markup::default() } else { addresses(route) }),
        ("Rule", cluster::mono(&format::truncate(&route.rule, MAX_MESSAGE_CHARS))),
        ("Protocol", text(&route.protocol.to_uppercase())),
        ("Entry points", text(&route.entry_points.join(", "))),
        ("Clients", text(&clients)),
        ("Middlewares", text(&route.middlewares.join(", "))),
        ("App", job(route)),
        ("Service", text(&route.service)),
        ("Requests", text(&requests)),
        ("In progress", text(&route.open.to_string())),
    ]);
    let warnings = html! { @for warning in route.warnings.iter().take(MAX_PROBLEMS) { p { (message(warning)) } } };
    Page::new(Section::INGRESS, title(route))
        .badges(html! { (status(&route.status)) (cluster::namespace_tag(&route.namespace)) })
        .body(html! {
            @if !route.is_ready() { (notice(Tone::of(&route.status), "The route is not ready", &explanation(route))) }
            @if !route.warnings.is_empty() { (notice(Tone::Warning, "Warnings", &warnings)) }
            (card("Route", &settings))
            (backends(route))
            (certificates(&route.certificates, cx.now))
        })
}

fn backends(route: &IngressRoute) -> Markup {
    let head = html! { th { "Instance" } th { "Status" } th.optional { "Address" } th.optional { "Node" } };
    let rows = html! {
        @for (position, backend) in route.backends.iter().enumerate() {
            tr id={ "backend-" (position) } {
                td { a.mono href=(link::alloc(&backend.alloc_id)) { (format::short_id(&backend.alloc_id)) } }
                td.cluster-name {
                    (if backend.healthy { badge(Tone::Good, "Healthy") } else { badge(Tone::Warning, "No traffic") })
                    @if !backend.note.is_empty() { " " span.muted { (message(&backend.note)) } }
                }
                td.optional { (cluster::mono(&backend.address)) }
                td.optional.cluster-name { (cluster::name(&backend.node_name)) }
            }
        }
    };
    html! { @if !route.backends.is_empty() { (card("Backends", &table("Backends", &head, &rows))) } }
}

fn certificates(certificates: &[IngressCertificate], now: i64) -> Markup {
    let ago = |seconds: i64| format::ago(seconds.saturating_mul(1_000_000_000), now);
    let head = html! {
        th { "Name" } th { "Status" } th.optional { "Issuer" } th.optional { "Expires" } th.optional { "Next order" }
    };
    let rows = html! {
        @for certificate in certificates {
            tr id={ "certificate-" (certificate.name) } {
                td.cluster-name { (cluster::name(&certificate.name)) }
                td { (certificate_badge(certificate)) }
                td.optional.cluster-name { (cluster::name(&certificate.issuer)) }
                td.optional { (ago(certificate.not_after)) }
                td.optional { (ago(if certificate.retry_at > 0 { certificate.retry_at } else { certificate.renew_at })) }
            }
        }
    };
    html! { @if !certificates.is_empty() { (card("Certificates", &table("Certificates", &head, &rows))) } }
}
