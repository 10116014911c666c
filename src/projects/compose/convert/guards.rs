//! Gives each route the restrictions of the services to which it may lead.
//!
//! A service with `network_mode: service:vpn` has no port of its own. Its domain is that of `vpn`.

use super::routes::{login_key, login_tag, option_tags};
use super::{Context, network};
use crate::Location;
use crate::catalog::{HEADER_KEY, LOGIN_KEY};
use crate::project::Service;

/// The labels that restrict the routes of their service.
const LABELS: [&str; 3] = ["ingress.client_cert", "ingress.login", "ingress.private"];

const ADMINS_ONLY: &str = "ingress.login=stead-admin";

fn is_guard(tag: &str) -> bool {
    let (key, value) = tag.split_once('=').unwrap_or((tag, ""));
    value != "false" && LABELS.iter().any(|it| it.eq_ignore_ascii_case(key))
}

/// Returns the ports on which a service is known to listen.
fn known_ports(cx: &Context<'_>, service: &Service) -> Vec<u16> {
    let domains = cx.options.domains.iter().filter(|it| it.service == service.name);
    let exposed = service.expose.iter().map(|(range, _)| range.first);
    domains.filter_map(|it| it.port).chain(exposed).collect()
}

/// Returns the restrictions that the route to a `port` of `owner` gets from the other services in its
/// network. Those count that are known to have the port, or else all whose ports are unknown.
fn of_guests(cx: &mut Context<'_>, owner: &Service, port: u16) -> Vec<String> {
    let project = cx.project;
    let all: Vec<_> =
        network::guests(project, &owner.name).map(|it| (it, known_ports(cx, it))).collect();
    let is_known = all.iter().any(|(_, ports)| ports.contains(&port));
    // The owner's own `false` decides.
    let is_open = owner.extensions.get(LOGIN_KEY).is_some_and(|it| it.value == "false");
    let mut tags = Vec::new();
    for (guest, ports) in all {
        if ports.contains(&port) || (!is_known && ports.is_empty()) {
            let mut own = option_tags(cx, guest);
            own.extend(login_tag(cx, guest));
            own.retain(|it| is_guard(it));
            let count = own.len();
            own.retain(|it| !(is_open && it.starts_with("ingress.login")));
            cx.covered.extend((own.len() == count).then(|| guest.name.clone()));
            tags.extend(own);
        }
    }
    tags
}

/// Returns the `own` tags of the route to a `port` of `owner`, with the restrictions of its guests.
/// A route has one list of policies and one name of a certificate, and those of the owner win.
pub(super) fn of_route(
    cx: &mut Context<'_>,
    owner: &Service,
    port: u16,
    own: &[String],
) -> Vec<String> {
    let named = |tag: &str| {
        let (key, value) = tag.split_once('=')?;
        (!matches!(value, "true" | "false")).then(|| key.to_ascii_lowercase())
    };
    let mut tags = own.to_vec();
    for tag in of_guests(cx, owner, port) {
        let key = named(&tag);
        let rival = tags.iter().position(|it| key.is_some() && named(it) == key);
        match rival {
            _ if tags.contains(&tag) => {}
            None => tags.push(tag),
            Some(at) => {
                // The port may belong to either guest.
                if at >= own.len() && key.as_deref() == Some("ingress.login") {
                    ADMINS_ONLY.clone_into(&mut tags[at]);
                }
                let (name, kept) = (&owner.name, &tags[at]);
                let message = format!(
                    "port {port} of `{name}` has `{kept}`, and not the `{tag}` of a service in its network"
                );
                let hint =
                    "list each service's port in its `expose`, and restrict only that service";
                let warning = crate::Diagnostic::warning(&owner.image.location, message);
                cx.out.diagnostics.push(warning.with_hint(hint));
            }
        }
    }
    tags
}

/// Warns about each restriction in the files that no route has, or that names no policy.
pub(super) fn report(cx: &mut Context<'_>) {
    let project = cx.project;
    let mut warn = |location: &Location, message: String, hint: &str| {
        // The record of access has no location.
        if *location != Location::default() {
            let warning = crate::Diagnostic::warning(location, message).with_hint(hint);
            cx.out.diagnostics.push(warning);
        }
    };
    let hint = "give the service a domain, or remove this; it does not cover `ports`";
    for service in &project.services {
        let (name, is_covered) = (&service.name, cx.covered.contains(&service.name));
        for (key, text) in service.labels.iter().chain(&service.deploy.labels) {
            if !is_covered && is_guard(&format!("{key}={}", text.as_str())) {
                let message = format!("`{key}` has no effect, because no domain leads to `{name}`");
                warn(&text.location, message, hint);
            }
        }
        let Some(key) = login_key(project, service) else { continue };
        let value = key.value.as_str().unwrap_or_default();
        if ["yes", "y", "on", "no", "n", "off", "true", "false"]
            .iter()
            .any(|it| it.eq_ignore_ascii_case(value) && !matches!(value, "true" | "false"))
        {
            let message = format!(
                "`{LOGIN_KEY}: {value}` admits only Admins and people with a policy named `{value}`"
            );
            warn(&key.location, message, "write `true` or `false`");
        }
        if value == "false" || is_covered {
            continue;
        }
        if service.extensions.contains_key(LOGIN_KEY) {
            let message = format!("the login has no effect, because no domain leads to `{name}`");
            warn(&key.location, message, hint);
        } else if cx.covered.is_empty() && !project.extensions.contains_key(HEADER_KEY) {
            warn(
                &key.location,
                "the login has no effect, because the app has no domain".into(),
                hint,
            );
        }
    }
}
