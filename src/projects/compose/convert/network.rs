//! Decides which services share a group, and the names by which they reach each other.

use std::collections::BTreeSet;
use std::net::IpAddr;

use stead_model::endpoint::{
    DEFAULT_BRIDGE, ENDPOINT_META, Endpoint, HOST_LINKS_META, NAMES_META, Names,
};
use stead_model::fixed_address::{MAX_ALIASES, is_alias};
use stead_model::project::{MAX_ENTRIES, default_network};

use super::hcl::Value;
use super::{Context, isolation};
use crate::project::{Key, Project, Service, Text};

stead_sys::text_enum! {
    /// The network of a group.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub(crate) enum Mode {
        Bridge = "bridge",
        Host = "host",
        None = "none",
    }
    pub(super) fn as_str;
}

impl Mode {
    pub(crate) fn of(service: &Service) -> Self {
        match service.network_mode.as_ref().map(Text::as_str) {
            Some("host") => Self::Host,
            Some("none") => Self::None,
            _ => Self::Bridge,
        }
    }
}

/// Returns the service whose network `service` uses: itself, unless it joins another's. Returns
/// `None` if that is not a service of the project.
pub(crate) fn owner<'a>(project: &'a Project, service: &'a Service) -> Option<&'a Service> {
    let mut current = service;
    for _ in 0..=project.services.len() {
        current = match current.network_mode.as_ref().and_then(|it| it.as_str().split_once(':')) {
            None => return Some(current),
            Some(("service", name)) => project.service(name)?,
            Some(("container", name)) => project.services.iter().find(|other| {
                other.container_name.as_ref().is_some_and(|own| own.as_str() == name)
            })?,
            Some(_) => return None,
        };
    }
    None
}

/// Returns the other services in the network of the service `name`.
pub(crate) fn guests<'a>(project: &'a Project, name: &'a str) -> impl Iterator<Item = &'a Service> {
    let is_guest = move |it: &&Service| owner(project, it).is_some_and(|it| it.name == name);
    project.services.iter().filter(move |it| it.name != name).filter(is_guest)
}

/// Returns the networks of a group for its `meta`, or `None` if it is only in the default one.
pub(super) fn networks(cx: &mut Context<'_>, service: &Service) -> Option<String> {
    let known = service.networks.keys().filter_map(|key| cx.project.networks.get(key));
    let mut names: Vec<&str> = known.map(|network| network.name.as_str()).collect();
    let mode = service.network_mode.as_ref().map(Text::as_str);
    // A project from 0.2.0 keeps such services in its default network.
    let mode =
        mode.filter(|mode| *mode != DEFAULT_BRIDGE || isolation::choice(cx.project).is_some());
    names.extend(mode.filter(|mode| !matches!(*mode, "" | "default" | "host" | "none")));
    if names.len() > MAX_ENTRIES || names.iter().any(|name| name.contains(',')) {
        let message =
            format!("a service can be in {MAX_ENTRIES} networks, without commas in their names");
        cx.error(service.location_of("networks"), message, "remove or rename some of them");
    }
    let list = names.join(",");
    (!list.is_empty() && list != default_network(&cx.project.name)).then_some(list)
}

/// Returns the names that resolve to a service.
pub(super) fn aliases(cx: &mut Context<'_>, service: &Service) -> Vec<String> {
    let project = cx.project;
    let own = service.networks.values().flat_map(|network| &network.aliases);
    let own = service.container_name.iter().chain(&service.hostname).chain(own);
    let links = project.services.iter().flat_map(|other| &other.links);
    let linked = links.filter(|link| link.service == service.name);
    let all = std::iter::once((service.name.as_str(), &service.location))
        .chain(own.map(|text| (text.as_str(), &text.location)))
        .chain(linked.filter_map(|link| Some((link.alias.as_deref()?, &link.location))));
    let (mut seen, mut names) = (BTreeSet::new(), Vec::new());
    for (name, location) in all.filter(|(name, _)| !name.is_empty() && seen.insert(*name)) {
        if !is_alias(name) {
            let hint = "use letters, digits, `-` and `_`, in labels of at most 63 characters";
            cx.warn(location, "this is not a valid DNS name, so it does not resolve", hint);
        } else if names.len() == MAX_ALIASES {
            let message =
                format!("a service has at most {MAX_ALIASES} names, so this one does not resolve");
            cx.warn(location, message, "remove some aliases");
        } else {
            names.push(name.to_owned());
        }
    }
    names
}

/// Returns the limits of the owner's aliases, and the links of all `members`.
fn names(project: &Project, owner: &Service, members: &[&Service]) -> Names {
    let mut names = Names::default();
    let links = project.services.iter().flat_map(|other| &other.links);
    let linked = links.filter(|link| link.service == owner.name);
    names.scopes.extend(linked.filter_map(|link| Some((link.alias.clone()?, Vec::new()))));
    for (key, own) in &owner.networks {
        let Some(network) = project.networks.get(key) else { continue };
        for alias in own.aliases.iter().map(Text::as_str).collect::<BTreeSet<_>>() {
            names.scopes.entry(alias.to_owned()).or_default().push(network.name.clone());
        }
    }
    names.scopes.retain(|alias, networks| {
        let mut everywhere = owner.container_name.iter().chain(&owner.hostname);
        networks.len() < owner.networks.len().max(1)
            && *alias != owner.name
            && everywhere.all(|name| name.as_str() != alias)
    });
    for service in members {
        for link in &service.links {
            let alias = link.alias.as_ref().unwrap_or(&link.service);
            names.links.insert(alias.clone(), link.service.clone());
        }
        for link in service.key("external_links").items().filter_map(Key::string) {
            let (target, alias) = link.split_once(':').unwrap_or((&link, &link));
            names.links.insert(alias.to_owned(), target.to_owned());
        }
    }
    names
}

/// Returns the `meta` of a group for its addresses and names.
pub(super) fn meta(
    project: &Project,
    owner: &Service,
    members: &[&Service],
    endpoint: &Endpoint,
) -> Vec<(String, Value)> {
    let names = serde_json::to_string(&names(project, owner, members));
    let texts = [(ENDPOINT_META, serde_json::to_string(endpoint)), (NAMES_META, names)];
    let texts = texts.into_iter().filter_map(|(key, text)| Some((key, text.ok()?)));
    let permission = (!endpoint.networks.is_empty()).then(|| (HOST_LINKS_META, "true".to_owned()));
    let all = texts.filter(|(_, text)| text != "{}").chain(permission);
    all.map(|(key, text)| (key.to_owned(), text.into())).collect()
}

/// Returns the upstream resolvers of a service.
pub(super) fn dns_servers(cx: &mut Context<'_>, service: &Service) -> Vec<String> {
    let servers = || service.dns.iter().filter(|it| !it.as_str().is_empty());
    for server in servers().filter(|it| it.as_str().parse::<IpAddr>().is_err()) {
        let hint = "to use a service of the project, give it an `ipv4_address`";
        cx.error(&server.location, "invalid `dns`: expected an IP address", hint);
    }
    servers().map(|server| server.as_str().to_owned()).collect()
}
