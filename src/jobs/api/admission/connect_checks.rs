//! Rejects the Connect settings that no node could apply.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::net::IpAddr;

use stead_model::TaskGroup;
use stead_model::connect::gateway::Gateway;
use stead_model::connect::{self, Proxy, Upstream};

use super::errors::MultiError;

/// Limits of one group.
const MAX_UPSTREAMS: usize = 128;
const MAX_LISTENERS: usize = 16;
const MAX_EXPOSED_PATHS: usize = 64;
/// Limit of one service behind a listener.
const MAX_HOSTS: usize = 32;

/// Records an error for each invalid setting of the group's sidecars and gateways.
pub(super) fn validate(group: &TaskGroup, errors: &mut MultiError) {
    let blocks = group.services.iter().filter_map(|it| it.gateway()?.ingress);
    let listeners: usize = blocks.map(|it| it.listeners.unwrap_or_default().len().max(1)).sum();
    let too_many = |what: &str, limit: usize| {
        format!("group {:?}: more than {limit} {what}; hint: split the group", group.name)
    };
    if listeners > MAX_LISTENERS {
        return errors.push(too_many("gateway listeners", MAX_LISTENERS));
    }
    let proxies = connect::proxies(group);
    if proxies.iter().map(|proxy| proxy.upstreams.len()).sum::<usize>() > MAX_UPSTREAMS {
        return errors.push(too_many("Connect upstreams", MAX_UPSTREAMS));
    }
    if proxies.iter().map(|proxy| proxy.expose.len()).sum::<usize>() > MAX_EXPOSED_PATHS {
        return errors.push(too_many("exposed paths", MAX_EXPOSED_PATHS));
    }
    let (mut bound, mut listening) = (BTreeSet::new(), BTreeSet::new());
    for proxy in &proxies {
        let mut found = of_ports(group, proxy);
        found.extend(proxy.upstreams.iter().filter_map(|it| of_upstream(it, &mut bound)));
        if let Some(gateway) = Gateway::of(group, proxy.service) {
            found.extend(of_gateway(&gateway, &mut listening));
        }
        for text in found {
            errors
                .push(format!("group {:?}: service {:?}: {text}", group.name, proxy.service.name));
        }
    }
}

/// Returns whether `label` may name a port of the group.
pub(super) fn is_declared(group: &TaskGroup, label: &str) -> bool {
    label.contains("${")
        || group.networks.iter().any(|network| network.ports().any(|it| it.label == label))
}

fn of_ports(group: &TaskGroup, proxy: &Proxy<'_>) -> Vec<String> {
    // A group without a network of its own has another error.
    let is_proxied = group.tasks.iter().any(connect::is_built_in);
    let labels = proxy.inbound_label.iter().filter(|it| is_proxied && !is_declared(group, it));
    let expected = "expected the label of a port in the group's `network`";
    labels.map(|label| format!("invalid sidecar_service.port {label:?}: {expected}")).collect()
}

fn of_upstream(upstream: &Upstream, bound: &mut BTreeSet<(String, u16)>) -> Option<String> {
    let Upstream { destination_name: name, local_bind_address: address, .. } = upstream;
    let (path, port) = (&upstream.local_bind_socket_path, upstream.local_bind_port);
    let problem = if name.is_empty() {
        "the name is missing; hint: set `destination_name`".to_owned()
    } else if !path.is_empty() {
        return None;
    } else if port == 0 {
        "invalid local_bind_port: expected a number from 1 to 65535".to_owned()
    } else if !address.contains("${") && address.parse::<IpAddr>().is_err() {
        format!("invalid local_bind_address {address:?}: expected an IP address")
    } else if !bound.insert((address.clone(), port)) {
        format!("another upstream of the group listens on port {port}; hint: change one")
    } else {
        return None;
    };
    Some(format!("upstream {name:?}: {problem}"))
}

fn of_gateway(gateway: &Gateway, listening: &mut BTreeSet<u16>) -> Vec<String> {
    let mut found = Vec::new();
    if gateway.listeners.is_empty() {
        found.push("the gateway has no listener; hint: add a `listener` block".to_owned());
    }
    for listener in &gateway.listeners {
        let mut check = |is_valid: bool, problem: &str| {
            found.extend((!is_valid).then(|| format!("listener {}: {problem}", listener.port)));
        };
        check(listener.port > 0, "invalid port: expected a number from 1 to 65535");
        check(listening.insert(listener.port), "another listener has this port; hint: change one");
        check(
            ["tcp", "http", "http2", "grpc"].contains(&listener.protocol.as_str()),
            "invalid protocol: expected `tcp`, `http`, `http2` or `grpc`",
        );
        check(
            listener.protocol != "tcp" || listener.services.len() == 1,
            "a TCP listener needs exactly one named service; hint: set `protocol = \"http\"`",
        );
        for target in &listener.services {
            check(
                target.hosts.len() <= MAX_HOSTS && target.hosts.iter().all(|host| is_host(host)),
                "invalid hosts: expected up to 32 DNS names, which may start with `*.`",
            );
            let mut headers = target.request_headers.iter().chain(&target.response_headers);
            check(
                headers.all(|(name, value)| is_header(name, value)),
                "invalid header: expected letters, digits, `-` and `_` in its name, and printable \
                 ASCII in its value",
            );
        }
    }
    found
}

fn is_host(host: &str) -> bool {
    let name = host.strip_prefix("*.").unwrap_or(host);
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte);
    host == "*" || ((1..=253).contains(&name.len()) && name.bytes().all(is_allowed))
}

fn is_header(name: &str, value: &str) -> bool {
    !name.is_empty()
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        && value.bytes().all(|byte| (b' '..=b'~').contains(&byte))
}
