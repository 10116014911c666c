//! Decides which services share a group, and the names by which they reach each other.

use std::collections::BTreeSet;

use stead_model::fixed_address::{MAX_ALIASES, is_alias};
use stead_model::project::{MAX_ENTRIES, default_network};

use super::Context;
use crate::project::{Condition, Project, Service, Text};

/// The network of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Bridge,
    Host,
    None,
}

impl Mode {
    pub(super) fn of(service: &Service) -> Self {
        match service.network_mode.as_ref().map(Text::as_str) {
            Some("host") => Self::Host,
            Some("none") => Self::None,
            _ => Self::Bridge,
        }
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Bridge => "bridge",
            Self::Host => "host",
            Self::None => "none",
        }
    }
}

/// Returns the service whose network `service` uses: itself, unless it joins another's. Returns
/// `None` if that is not a service of the project.
pub(super) fn owner<'a>(project: &'a Project, service: &'a Service) -> Option<&'a Service> {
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

/// Returns the networks of a group for its `meta`, or `None` if it is only in the default one.
pub(super) fn networks(cx: &mut Context<'_>, service: &Service) -> Option<String> {
    let known = service.networks.keys().filter_map(|key| cx.project.networks.get(key));
    let mut names: Vec<&str> = known.map(|network| network.name.as_str()).collect();
    let mode = service.network_mode.as_ref().map(Text::as_str);
    names.extend(mode.filter(|mode| !matches!(*mode, "" | "bridge" | "default" | "host" | "none")));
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

/// Whether the image is a proxy that by default resolves its backends only at its start.
fn resolves_once(service: &Service) -> bool {
    let name = service.image.as_str().rsplit('/').next().unwrap_or_default();
    let name = name.split([':', '@']).next().unwrap_or_default();
    matches!(name, "nginx" | "nginx-unprivileged" | "openresty" | "haproxy")
}

/// Reports the isolation that the project's networks do not get, and names that may become stale.
pub(super) fn report(cx: &mut Context<'_>) {
    let project = cx.project;
    for proxy in project.services.iter().filter(|service| resolves_once(service)) {
        let lasting = proxy.depends_on.iter();
        let lasting = lasting.filter(|one| one.condition != Condition::CompletedSuccessfully);
        for backend in lasting.filter(|one| !one.restart) {
            let message = format!(
                "`{}` may keep the old address of `{}` after an update",
                proxy.name, backend.service
            );
            let hint = "set `restart: true` in this entry of `depends_on`";
            cx.warn(&backend.location, message, hint);
        }
    }
    for (key, network) in project.networks.iter().filter(|(_, network)| network.internal) {
        let message = format!(
            "`internal` has no effect: network `{key}` hides the names of its services, but they \
             can reach the internet, and other tasks of the node can reach their addresses"
        );
        cx.warn(&network.location, message, "protect the services with passwords");
    }
}
