//! Keys, queries and DNS names that will not work with the built-in Consul.
//! Pure: no I/O, clock or randomness.

use std::net::SocketAddr;

use stead_client::restrictions::{CONSUL_BACKEND, Restrictions};
use stead_model::consul::{Query, Request};
use stead_model::task::Template;
use stead_model::task_network::TaskNetwork;
use stead_model::{Node, TaskGroup};
use stead_template::{ExternalCall, ExternalQuery, external_calls};

use super::references::{lines, values};
use super::requirements::{self, AgentSetting, own_resolver};
use super::{Cluster, Subject};

/// Kinds of lookup that the built-in DNS answers, and those that only a real Consul has.
const LOOKUPS: [&str; 2] = ["service", "node"];
const OTHER_LOOKUPS: [&str; 4] = ["query", "connect", "virtual", "ingress"];

/// Returns whether the node uses a real Consul.
pub(super) fn is_external(node: &Node) -> bool {
    node.attributes.contains_key(CONSUL_BACKEND)
}

pub(super) fn check(subject: Subject<'_>, cluster: &Cluster<'_>, warnings: &mut Vec<String>) {
    let task = subject.task;
    let unmet = requirements::unmet(subject, cluster).into_iter();
    // The host may have a socket of its own, which `docker_socket` checks.
    let unmet = unmet.filter(|needed| needed.setting != AgentSetting::DockerApi);
    warnings.extend(unmet.map(|needed| needed.warning(task)));
    for template in &task.templates {
        warnings.extend(queries(subject, cluster, template));
    }
    warnings.extend(native_problem(subject));
    if !subject.on_all_nodes(|node| !is_external(node)) {
        return;
    }
    let values = values(subject);
    let names = lines(subject, &values).into_iter().flat_map(consul_names);
    warnings.extend(names.filter_map(|host| {
        let reason = name_problem(subject, cluster, host)?;
        Some(format!("task {:?}: the name {host:?} will not work: {reason}", task.name))
    }));
    let services = task.services.iter().chain(&subject.group.services);
    let overridable = services.filter(|one| one.enable_tag_override && one.provider != "nomad");
    warnings.extend(overridable.map(|service| {
        format!(
            "service {:?}: `enable_tag_override` has no effect: in the built-in catalog only the \
             job sets the tags; hint: remove it",
            service.name
        )
    }));
}

/// Reports a Connect-native task that would not use its own token, or would send it to a real Consul.
fn native_problem(subject: Subject<'_>) -> Option<String> {
    const TOKEN: &str = "CONSUL_HTTP_TOKEN";
    let task = subject.task;
    if !stead_model::connect::is_native_task(subject.group, task) {
        return None;
    }
    let values = values(subject);
    let lines = lines(subject, &values);
    let sets_token = |line: &&str| {
        let line = line.to_ascii_uppercase();
        let value = line.trim_start().strip_prefix(TOKEN).filter(|it| it.starts_with(['=', ' ']));
        let value = value.or_else(|| Some(line.split_once("CONSULCATALOG.ENDPOINT.TOKEN=")?.1));
        value.is_some_and(|value| !value.contains("CONSUL_"))
    };
    let has_own = task.env.get(TOKEN).is_some_and(|value| !value.contains("CONSUL_"));
    let problem = if has_own || lines.iter().any(sets_token) {
        "it replaces the token that identifies its service; hint: remove its token for Consul"
    } else if subject.on_all_nodes(is_external) && lines.iter().any(|it| it.contains(":8500")) {
        "a real Consul has no part in stead's service mesh; hint: use `${CONSUL_HTTP_ADDR}`"
    } else {
        return None;
    };
    Some(format!("task {:?}: Connect native will not work: {problem}", task.name))
}

/// Reports the invalid queries of a template, and the keys that it will wait for.
fn queries(subject: Subject<'_>, cluster: &Cluster<'_>, template: &Template) -> Vec<String> {
    let delimiters = (template.left_delim.as_str(), template.right_delim.as_str());
    let calls = external_calls(&template.embedded_tmpl, delimiters);
    let tested: Vec<&str> =
        calls.iter().filter(|call| call.function == "keyExists").filter_map(local_key).collect();
    let is_built_in = subject.on_all_nodes(|node| !is_external(node));
    let (task, destination) = (&subject.task.name, &template.dest_path);
    let problem = |call: &ExternalCall| {
        if let Some(error) = &call.error {
            let function = &call.function;
            return Some(format!(
                "task {task:?} will not start: template {destination:?} cannot call `{function}`: \
                 {error}"
            ));
        }
        let key = local_key(call).filter(|_| is_built_in && call.function == "key")?;
        (!(cluster.has_key)(key) && !tested.contains(&key)).then(|| {
            format!(
                "task {task:?} will wait: template {destination:?} reads the key {key:?}, which \
                 does not exist; hint: create it with `stead consul kv put`, or copy all keys with \
                 `stead import consul`"
            )
        })
    };
    let certain = calls.iter().filter(|call| !call.is_conditional);
    certain.filter_map(problem).take(super::MAX_WARNINGS).collect()
}

fn local_key(call: &ExternalCall) -> Option<&str> {
    let Some(ExternalQuery::Consul(Request { query: Query::Key(key), datacenter: None })) =
        &call.query
    else {
        return None;
    };
    Some(key)
}

/// Returns the host names in Consul's DNS domain.
pub(super) fn consul_names(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c));
    words.map(|word| word.trim_end_matches('.')).filter(|word| {
        let is_lookup = |label: &str| LOOKUPS.contains(&label) || OTHER_LOOKUPS.contains(&label);
        word.strip_suffix(".consul").is_some_and(|rest| rest.split('.').skip(1).any(is_lookup))
    })
}

fn name_problem(subject: Subject<'_>, cluster: &Cluster<'_>, host: &str) -> Option<&'static str> {
    if host.split('.').skip(1).any(|label| label == "virtual") {
        let proxies = stead_model::connect::proxies(subject.group);
        return proxies.iter().all(|proxy| proxy.transparent.is_none()).then_some(
            "only a transparent proxy serves this Connect name; hint: add `transparent_proxy {}` \
             to the sidecar's `proxy` block",
        );
    }
    if !host.split('.').skip(1).any(|label| LOOKUPS.contains(&label)) {
        return Some(
            "the built-in DNS has no prepared queries and no Connect names; hint: use \
             `<service>.service.consul`",
        );
    }
    let has_no_dns = |node: &Node| {
        Restrictions::of(node).is_some_and(|found| found.dns_domain.is_none())
            && !AgentSetting::ConsulDns.is_on(node)
    };
    if own_resolver(subject).is_none() && subject.on_all_nodes(has_no_dns) {
        return Some("the nodes that it may use have no DNS; hint: set `client.dns.enabled`");
    }
    let mut services = subject.job.task_groups.iter().flat_map(TaskGroup::all_services);
    let is_agent = matches!(host, "nomad.service.consul" | "http.nomad.service.consul")
        && !services.any(|service| service.name == "nomad")
        && !(cluster.has_service)("nomad");
    let is_on_loopback =
        |node: &Node| node.http_addr.parse().is_ok_and(|at: SocketAddr| at.ip().is_loopback());
    let is_isolated = subject.group.task_network(subject.task) != TaskNetwork::Host;
    (is_agent && is_isolated && subject.on_all_nodes(is_on_loopback)).then_some(
        "the agents' API listens only on the host's loopback interface; hint: use \
         `${NOMAD_SECRETS_DIR}/api.sock`, or add a private address to `addresses.http`",
    )
}
