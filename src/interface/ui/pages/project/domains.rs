//! The tab "Domains": host names with the state of their DNS and certificate, and public ports.

use std::time::Duration;

use axum::http::request::Parts;
use axum::response::Response;
use maud::{Markup, Render as _, html};
use stead_api_client::v1;
use stead_compose::convert::{Domain, PublicPort};
use stead_compose::record::{Edit, View};
use stead_sys::sort::Order as _;
use stead_view::access::AccessReport;
use stead_view::{DnsState, IngressRoute};

use super::change::{self, Change};
use super::{frame, login, may_edit, message, read_to_edit, url, wording};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::layout::digest;
use crate::html::{
    Action, Icon, Page, Section, Tone, badge, card_with, dialog, external_link, field, format,
    notice, open_dialog, table,
};
use crate::link;
use crate::pages::jobs::target;
use crate::pages::{cluster, ingress};
use crate::response::Outcome;

/// The status of the ingress has no blocking query.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3);

fn destination(domain: &Domain) -> String {
    let service = &domain.service;
    domain.port.map_or_else(|| service.clone(), |port| format!("{service}, port {port}"))
}

/// Returns an entry of the record in words.
pub(super) fn describe(entry: &str) -> String {
    let words = |domain: Domain| format!("{} to {}", domain.host, destination(&domain));
    entry.parse().map_or_else(|_| entry.to_owned(), words)
}

/// Adds `host` for `service[:port]`, in place of an entry for the same host.
pub(super) fn add(entries: &mut Vec<String>, service: &str, host: &str) -> Result<()> {
    let host = host.strip_prefix("http://").unwrap_or(host);
    if format!("web={host}").parse::<Domain>().is_err() {
        let error = UiError::invalid(format!("“{}” is not a domain.", format::truncate(host, 80)));
        return Err(error.hint("Enter a name such as photos.example.com, without a port."));
    }
    let new: Domain = format!("{service}={host}").parse().map_err(|it: String| invalid(&it))?;
    entries.retain(|entry| !entry.parse().is_ok_and(|old: Domain| old.host == new.host));
    entries.push(new.to_string());
    Ok(())
}

/// Adds `[service:]port[-port]`, unless it is listed.
pub(super) fn publish(entries: &mut Vec<String>, ports: &str) -> Result<()> {
    let new = ports.parse::<PublicPort>().map_err(|it| invalid(&it))?.to_string();
    if !entries.contains(&new) {
        entries.push(new);
    }
    Ok(())
}

fn invalid(message: &str) -> UiError {
    UiError::invalid(format::capitalize(&format::truncate(message, 300)))
}

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let (view, page) = frame(cx, "Domains").await?;
    let (namespace, name) = target(cx);
    let call = v1::ingress().given(&[("namespace", namespace), ("job", name)]).read_as();
    let report: Option<AccessReport> = cx.api.optional(call).await?;
    let is_disabled = report.as_ref().is_some_and(|it| !it.enabled);
    let mut report = report.unwrap_or_default();
    let job = super::job(cx).await;
    let status = &mut report.report.status;
    let texts = status.routes.iter_mut().flat_map(|it| [&mut it.explanation, &mut it.hint]);
    for text in texts.chain(status.problems.iter_mut().map(|it| &mut it.message)) {
        *text = wording::plain(text);
    }
    let protection = |address: &str| login::cell(cx, &view, job.as_ref(), &report, address);
    Ok(page.refresh(REFRESH_INTERVAL).body(html! {
        @if is_disabled {
            (notice(Tone::Warning, "Domains are not served", &html! {
                p { "The ingress is disabled. " a href=(Section::INGRESS.url) { "See how to enable it" } "." }
            }))
        }
        (ingress::problems(&report))
        #domains.project-domains { (domains(cx, &view, &report.routes, &protection)) }
        #public-ports { (public_ports(cx, &view)) }
        @if may_edit(cx, &view) { (dialogs(cx, &view, &report)) (change::dialog()) }
    }))
}

fn action(cx: &Context, label: &str, operation: &str) -> Action {
    Action::new(label, url(cx, "/domains")).field("do", operation).target(change::DIALOG)
}

fn remove_button(cx: &Context, view: &View, operation: &str, entry: &str) -> Markup {
    action(cx, "Remove", operation)
        .field("entry", entry)
        .small()
        .allowed(may_edit(cx, view))
        .render()
}

fn host_name(address: &str) -> &str {
    address.split('/').next().unwrap_or(address)
}

fn domains(
    cx: &Context,
    view: &View,
    routes: &[IngressRoute],
    protection: &dyn Fn(&str) -> Markup,
) -> Markup {
    let (mut hosts, mut rows) = (Vec::new(), Vec::new());
    for entry in &view.definition.domains {
        let Ok(domain) = entry.parse::<Domain>() else { continue };
        let remove = remove_button(cx, view, "remove", entry);
        let note = format!("To {}", destination(&domain));
        rows.push(row(cx, routes, &domain.host, &note, &protection(&domain.host), &remove));
        hosts.push(host_name(&domain.host).to_owned());
    }
    for host in routes.iter().flat_map(|route| &route.hosts) {
        if !hosts.contains(host) {
            rows.push(row(
                cx,
                routes,
                host,
                "From the Compose file",
                &protection(host),
                &Markup::default(),
            ));
            hosts.push(host.clone());
        }
    }
    let head = html! { th { "Domain" } th { "Protection" } th { "DNS" } th { "Certificate" } th.end { span.visually-hidden { "Actions" } } };
    let body = html! {
        @if rows.is_empty() {
            p.muted { "No domain yet. With one, the app is served over HTTPS, and its certificate renews by itself." }
        } @else {
            (table("Domains", &head, &html! { @for row in &rows { (row) } }))
        }
    };
    card_with(
        "Domains",
        &open_dialog("add-domain", Icon::PLUS, "Add a domain", may_edit(cx, view)),
        &body,
    )
}

fn row(
    cx: &Context,
    routes: &[IngressRoute],
    address: &str,
    note: &str,
    protection: &Markup,
    end: &Markup,
) -> Markup {
    let (host, id) = (host_name(address), format!("dns-{}", digest(address)));
    let own = || routes.iter().filter(|route| route.hosts.iter().any(|it| it == host));
    let certificate = own().flat_map(|route| &route.certificates).find(|it| it.name == host);
    let is_own =
        |it: &&String| it.contains(&format!("//{host}")) && it.ends_with(&address[host.len()..]);
    let served = own()
        .filter(|route| route.is_ready())
        .flat_map(|route| &route.urls)
        .filter(is_own)
        .min_by_key(|it| it.len());
    let check = link::with_query(&url(cx, "/domains/dns"), &[("name", address)]);
    html! {
        tr id={ "row-" (id) } {
            td { (external_link(served.map_or("", String::as_str), address)) small { (note) } }
            td data-label="Protection" { (protection) }
            td data-label="DNS" {
                @if own().next().is_some() {
                    (cluster::lazy(&id, &check, &html! { span.muted { "Checking…" } }))
                } @else {
                    span.muted { "Checked while the app is served" }
                }
            }
            td data-label="Certificate" {
                @if let Some(certificate) = certificate {
                    (ingress::certificate_badge(certificate))
                    @if certificate.source == "local" { small { "From this server's own authority. Browsers warn until they trust it." } }
                    @for text in [&certificate.explanation, &certificate.hint] { small { (message(text)) } }
                } @else {
                    (format::none())
                }
            }
            td.end { (end) }
        }
    }
}

/// Returns the result of a DNS check. It takes too long for live updates.
pub(super) async fn dns(cx: Context, _: Parts) -> Result<Response> {
    let address = cx.query.get("name");
    let fields = [("namespace", target(&cx).0), ("name", host_name(address))];
    let check = cx.api.call(v1::check_dns().given(&fields)).await?;
    let found = check.addresses.join(", ");
    let own = if check.expected.is_empty() {
        "the server's public address".to_owned()
    } else {
        check.expected.join(" or ")
    };
    let (tone, label, text) = match check.state {
        DnsState::Here => (Tone::Good, "Points here", found),
        DnsState::Missing => (
            Tone::Bad,
            "No record",
            format!("At your DNS provider, add an A or AAAA record with {own}."),
        ),
        DnsState::Elsewhere => (
            Tone::Warning,
            "Other address",
            format!(
                "It points to {found}. Unless that forwards to this server, change it to {own}."
            ),
        ),
        DnsState::Local => (
            Tone::Neutral,
            "Local name",
            "Point it to this server in your router or your own DNS server.".to_owned(),
        ),
        DnsState::Unknown => (Tone::Neutral, "Unknown", "No DNS server responded.".to_owned()),
    };
    Ok(cluster::fragment(html! {
        (badge(tone, label))
        @if !matches!(check.state, DnsState::Here | DnsState::Local) {
            " " button.button.quiet.small type="button" data-reload={ "dns-" (digest(address)) } { "Check again" }
        }
        small { (text) }
    }))
}

fn public_ports(cx: &Context, view: &View) -> Markup {
    let head =
        html! { th { "Port" } th { "Service" } th.end { span.visually-hidden { "Actions" } } };
    let rows = html! {
        @for entry in &view.definition.public {
            @let (service, ports) = entry.split_once(':').unwrap_or(("Any", entry.as_str()));
            tr id={ "port-" (digest(entry)) } {
                td.mono { (ports) } td { (format::truncate(service, 80)) }
                td.end { (remove_button(cx, view, "close", entry)) }
            }
        }
    };
    let body = html! {
        p.muted { "For games, mail and other services that are not websites. A domain needs no public port." }
        @if !view.definition.public.is_empty() { (table("Public ports", &head, &rows)) }
    };
    let add = open_dialog("add-port", Icon::PLUS, "Make a port public", may_edit(cx, view));
    card_with("Public ports", &add, &body)
}

/// Returns the service, with any port, to which a new domain leads unless the user selects another.
fn usual_target(view: &View, report: &AccessReport) -> Option<String> {
    if let Some(Domain { service, port, .. }) = view.usual_destination() {
        return Some(port.map_or_else(|| service.clone(), |port| format!("{service}:{port}")));
    }
    let mut routed =
        report.access.iter().filter(|it| it.address.contains("://")).map(|it| &it.service);
    let first = routed.next().filter(|_| view.definition.domains.is_empty())?;
    routed.all(|it| it == first).then(|| first.clone())
}

fn dialogs(cx: &Context, view: &View, report: &AccessReport) -> Markup {
    let usual = usual_target(view, report);
    let is_listed = |target: &String| match target.split_once(':') {
        Some((name, port)) => {
            view.services.get(name).is_some_and(|it| it.iter().any(|it| it.to_string() == port))
        }
        None => view.services.get(target).is_some_and(|it| it.len() <= 1),
    };
    let is_usual = |name: &str, port: Option<&u16>| {
        let with_port = port.map(|port| format!("{name}:{port}"));
        usual
            .as_ref()
            .is_some_and(|it| is_listed(it) && (it == name || Some(it) == with_port.as_ref()))
    };
    let mut services: Vec<(&String, &Vec<u16>)> = view.services.iter().collect();
    services.order_by_key(|(_, ports)| ports.is_empty());
    let domain = html! {
        (field("Domain", &html! {
            input name="host" required maxlength="500" placeholder="photos.example.com" autocapitalize="off" autocomplete="off" spellcheck="false";
        }, "It gets the protection of the service's other domains. Without a login, anyone can open it."))
        (field("Service", &html! {
            select name="service" required {
                @match &usual {
                    None => { option value="" selected { "Select a service" } }
                    Some(target) if !is_listed(target) => { option value=(target) selected { (target.replace(':', ", port ")) } }
                    Some(_) => {}
                }
                @for (name, ports) in &services {
                    @for port in *ports { option value={ (name) ":" (port) } selected[is_usual(name, Some(port))] { (name) ", port " (port) } }
                    @if ports.is_empty() { option value=(name) selected[is_usual(name, None)] { (name) } }
                }
            }
        }, ""))
        (field("Other port", &html! { input type="number" name="port" min="1" max="65535"; },
            "Only if the container serves its website on a port that is not listed."))
    };
    let port = html! {
        (field("Service", &html! { select name="service" { @for (name, _) in &services { option value=(name) { (name) } } } }, ""))
        (field("Port", &html! { input name="port" required maxlength="11" placeholder="25565" autocomplete="off"; },
            "A port or range that the service lists under “ports”. The whole internet can then reach it."))
    };
    html! {
        (dialog("add-domain", "Add a domain", &domain, &action(cx, "Plan", "add")))
        (dialog("add-port", "Make a port public", &port, &action(cx, "Plan", "open")))
    }
}

pub(super) async fn submit(cx: &Context) -> Result<Outcome> {
    let view = read_to_edit(cx).await?;
    let (mut domains, mut public) =
        (view.definition.domains.clone(), view.definition.public.clone());
    let (entry, port) = (cx.form.get("entry"), cx.form.get("port").trim());
    let note = match cx.form.get("do") {
        "add" => {
            let mut service = cx.form.required("service")?.to_owned();
            if !port.is_empty() {
                service = format!("{}:{port}", service.split(':').next().unwrap_or_default());
            }
            add(&mut domains, &service, cx.form.required("host")?)?;
            "Added a domain"
        }
        "remove" => {
            domains.retain(|it| it != entry);
            "Removed a domain"
        }
        "open" => {
            publish(&mut public, &format!("{}:{port}", cx.form.required("service")?))?;
            "Made a port public"
        }
        "close" => {
            public.retain(|it| it != entry);
            "Removed a public port"
        }
        _ => return Err(UiError::invalid("The form is incomplete.").hint("Reload the page.")),
    };
    let edit = Edit {
        domains: Some(domains),
        public: Some(public),
        note: note.to_owned(),
        ..Edit::default()
    };
    let (project, details) = (&view.summary, Markup::default());
    Change { project, edit, editors: &[], details, next: "/domains" }.submit(cx).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pasted_url_replaces_the_entry_of_its_host() {
        let mut entries = vec!["web=a.example".to_owned(), "web=a.example/api".to_owned()];
        add(&mut entries, "app:81", "http://A.example/").unwrap();
        assert!(add(&mut entries, "app", "a.example:80").is_err());
        assert_eq!(entries, ["web=a.example/api", "app:81=a.example"]);
    }
}
