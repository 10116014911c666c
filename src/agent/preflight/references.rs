//! Finds references to Consul, Vault and Docker, and to unknown node attributes, in a task's
//! configuration, environment and templates. Pure: no I/O, clock or randomness.

use std::net::Ipv4Addr;

use serde_json::Value;
use stead_client::restrictions::Restrictions;
use stead_http::preflight::{HostResource, Preflight};
use stead_model::{Node, TaskGroup};
use stead_scheduler::constraint::resolve;

use super::{Cluster, Subject};

/// The host's address on Docker's default bridge.
const DOCKER_BRIDGE: &str = "172.17.0.1";
const USE_GATEWAY: &str = "use `${attr.unique.network.ip-address}`, or a name with `host-gateway` \
                           in `extra_hosts`";

/// Ways to write the address of the task's own node.
const THIS_NODE: [&str; 7] = [
    "bridge_ip",
    "127.0.0.1",
    "localhost",
    "ip-address",
    "NOMAD_IP_",
    "NOMAD_HOST_IP_",
    DOCKER_BRIDGE,
];

/// Settings of common programs that read Consul's catalog, with their replacements.
const CATALOG_READERS: [(&str, &str); 3] = [
    ("consulcatalog", "use Traefik's `nomad` provider"),
    ("consul_sd_configs", "use `nomad_sd_configs`"),
    ("fabiolb/fabio", "use Traefik with its `nomad` provider, or a `template` with `nomadService`"),
];

pub(super) fn check(subject: Subject<'_>, cluster: &Cluster<'_>, found: &mut Preflight) {
    let name = &subject.task.name;
    let values = values(subject);
    let templates =
        subject.task.templates.iter().flat_map(|template| template.embedded_tmpl.lines());
    let lines = values.iter().flat_map(|value| value.lines()).chain(templates);
    let is_comment =
        |line: &str| ["#", "//", ";"].iter().any(|mark| line.trim_start().starts_with(mark));
    let mut problems: Vec<String> = Vec::new();
    let mut uses_docker_bridge = false;
    for line in lines.filter(|line| !is_comment(line)) {
        uses_docker_bridge |= has_docker_bridge(line);
        if ["consul", "Consul", "CONSUL", "fabio"].iter().any(|word| line.contains(word)) {
            problems.extend(consul_api(subject, line));
            problems
                .extend(consul_names(line).filter_map(|host| consul_name(subject, cluster, host)));
        }
    }
    problems.extend(values.iter().flat_map(|value| unset_attributes(subject, value)));
    found.warnings.extend(problems.iter().map(|problem| format!("task {name:?}: {problem}")));
    if uses_docker_bridge {
        let warning = format!(
            "task {name:?}: no node that it may use has Docker's bridge address {DOCKER_BRIDGE}; \
             hint: {USE_GATEWAY}"
        );
        let resource = HostResource::Address(Ipv4Addr::new(172, 17, 0, 1));
        found.host_checks.push(subject.host_check(resource, warning));
    }
}

/// Returns the strings that are interpolated for the task.
fn values(subject: Subject<'_>) -> Vec<String> {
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

/// Reports a use of Consul's catalog, or of a Consul agent on the task's own node.
fn consul_api(subject: Subject<'_>, line: &str) -> Option<String> {
    let lowercase = line.to_ascii_lowercase();
    let reader = CATALOG_READERS.iter().find(|(setting, _)| lowercase.contains(setting));
    // Traefik's Consul provider may be switched off by name.
    if let Some((setting, hint)) = reader.filter(|_| !lowercase.contains("consulcatalog=false")) {
        return Some(format!(
            "`{setting}` reads Consul's catalog, in which stead registers no services; hint: {hint}"
        ));
    }
    let runs_consul = subject.job.task_groups.iter().any(|group| listens_on(group, 8500));
    if runs_consul || !THIS_NODE.iter().any(|address| line.contains(address)) {
        return None;
    }
    if line.contains(":8500") {
        let text = "it expects Consul's HTTP API on port 8500 of its node, and stead does not \
                    serve that; hint: use stead's API, or `nomadService` and `nomadVar` in a \
                    template";
        return Some(text.to_owned());
    }
    (line.contains(":8600") || line.contains("#8600")).then(|| {
        "it expects Consul's DNS on port 8600 of its node; hint: use stead's DNS on port 4653 \
         (`client.dns.port`)"
            .to_owned()
    })
}

fn listens_on(group: &TaskGroup, number: i64) -> bool {
    let mut ports = group.networks.iter().flat_map(stead_model::NetworkResource::ports);
    ports.any(|port| port.value == number || port.to == number)
}

/// Returns the host names in Consul's DNS domain.
fn consul_names(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c));
    words.map(|word| word.trim_end_matches('.')).filter(|word| {
        word.strip_suffix(".consul").is_some_and(|rest| {
            rest.split('.').skip(1).any(|label| matches!(label, "service" | "node"))
        })
    })
}

/// Reports a name in Consul's domain that stead's DNS does not resolve.
fn consul_name(subject: Subject<'_>, cluster: &Cluster<'_>, host: &str) -> Option<String> {
    let labels: Vec<&str> = host.split('.').collect();
    let is_registered = |name: &str| {
        let mut services = subject.job.task_groups.iter().flat_map(TaskGroup::all_services);
        services.any(|service| service.name == name) || (cluster.has_service)(name)
    };
    let has_other_domain = |node: &Node| {
        Restrictions::of(node).is_some_and(|found| found.dns_domain != Some("consul"))
    };
    let reason = match labels[..] {
        [.., name @ ("consul" | "vault" | "nomad"), "service", "consul"]
            if !is_registered(name) =>
        {
            match name {
                "nomad" => "the agent is not a service; hint: use `${NOMAD_SECRETS_DIR}/api.sock`",
                "vault" => {
                    "stead has no Vault; hint: store secrets in variables and use `nomadVar`"
                }
                _ => "stead has no Consul; hint: use stead's API, or `nomadService` in a template",
            }
        }
        [_, namespace, "service", "consul"] if !(cluster.has_namespace)(namespace) => {
            "stead's DNS has no lookup by tag; hint: use `<service>.service.<domain>`"
        }
        [_, "service", "consul"] | [_, _, "service", "consul"] => {
            if !subject.on_all_nodes(has_other_domain) {
                return None;
            }
            "the nodes serve no `consul` domain; hint: set `client { dns { domain = \"consul\" } }` \
             in the agent's configuration, or use the domain `stead`"
        }
        _ => "stead's DNS has no nodes or datacenters; hint: use `<service>.service.<domain>`",
    };
    Some(format!("the name {host:?} will not resolve: {reason}"))
}
