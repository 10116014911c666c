//! Finds references to Docker's bridge and to unknown node attributes in a task's configuration,
//! environment and templates. Pure: no I/O, clock or randomness.

use std::net::Ipv4Addr;

use serde_json::Value;
use stead_http::preflight::{HostResource, Preflight};
use stead_scheduler::constraint::resolve;

use super::Subject;

/// The host's address on Docker's default bridge.
pub(super) const DOCKER_BRIDGE: &str = "172.17.0.1";
const USE_GATEWAY: &str = "use `${attr.unique.network.ip-address}`, or a name with `host-gateway` \
                           in `extra_hosts`";

pub(super) fn check(subject: Subject<'_>, found: &mut Preflight) {
    let name = &subject.task.name;
    let values = values(subject);
    let problems = values.iter().flat_map(|value| unset_attributes(subject, value));
    found.warnings.extend(problems.map(|problem| format!("task {name:?}: {problem}")));
    if lines(subject, &values).into_iter().any(has_docker_bridge) {
        let warning = format!(
            "task {name:?}: no node that it may use has Docker's bridge address {DOCKER_BRIDGE}; \
             hint: {USE_GATEWAY}"
        );
        let resource = HostResource::Address(Ipv4Addr::new(172, 17, 0, 1));
        found.host_checks.push(subject.host_check(resource, warning));
    }
}

/// Returns the lines of `values` and of the task's templates, without comments.
pub(super) fn lines<'a>(subject: Subject<'a>, values: &'a [String]) -> Vec<&'a str> {
    let templates = subject.task.templates.iter().map(|template| &template.embedded_tmpl);
    let is_comment =
        |line: &str| ["#", "//", ";"].iter().any(|mark| line.trim_start().starts_with(mark));
    let lines = values.iter().chain(templates).flat_map(|text| text.lines());
    lines.filter(|line| !is_comment(line)).collect()
}

/// Returns the strings that are interpolated for the task.
pub(super) fn values(subject: Subject<'_>) -> Vec<String> {
    let config = subject.task.config.iter().flatten();
    let mut pending: Vec<&Value> = config
        .filter(|(key, _)| !matches!(key.as_str(), "auth" | "labels"))
        .map(|(_, value)| value)
        .collect();
    let mut values = Vec::new();
    while let Some(value) = pending.pop() {
        match value {
            Value::String(text) => values.push(text.clone()),
            Value::Array(items) => pending.extend(items),
            Value::Object(map) => pending.extend(map.values()),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
    values.extend(subject.task.env.iter().map(|(name, value)| format!("{name}={value}")));
    let dns = subject.group.networks.iter().filter_map(|network| network.dns.as_ref());
    values.extend(dns.flat_map(|dns| dns.servers.iter().cloned()));
    values
}

/// Returns whether `line` has the address itself, and not a longer one or a subnet.
fn has_docker_bridge(line: &str) -> bool {
    line.split(DOCKER_BRIDGE).skip(1).any(|rest| {
        !rest.strip_prefix('/').unwrap_or(rest).starts_with(|c: char| c.is_ascii_digit())
    })
}

fn unset_attributes<'a>(subject: Subject<'a>, value: &'a str) -> impl Iterator<Item = String> + 'a {
    let names = value.split("${").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0.trim()));
    let of_node = |name: &&str| name.starts_with("attr.") || name.starts_with("meta.");
    let targets = names.filter(of_node);
    let targets = targets.map(|name| format!("${{{name}}}"));
    let unset =
        targets.filter(move |target| subject.on_all_nodes(|node| resolve(target, node).is_none()));
    unset.map(|target| {
        format!(
            "{target:?} is set on no node that it may use, so it is not replaced; hint: `stead \
             node status -verbose <node>` lists the attributes and metadata"
        )
    })
}
