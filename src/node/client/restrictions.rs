//! Client settings that restrict jobs, published as node attributes so that the servers can warn
//! at submission. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_model::{Job, Nanos, Node, Task, docker_socket, duration, project};
use stead_sys::sort::CollectMap as _;

use crate::config::ClientConfig;

const MAX_KILL_TIMEOUT: &str = "stead.max_kill_timeout";
const FUNCTION_DENYLIST: &str = "stead.template.denylist";
const DNS_DOMAIN: &str = "stead.dns.domain";
/// Node attribute that is set if the node uses a real Consul, even one that has not responded.
pub const CONSUL_BACKEND: &str = "stead.consul.backend";

/// Default of `client.max_kill_timeout`.
pub(crate) const DEFAULT_MAX_KILL_TIMEOUT: Nanos = Nanos::from_secs(30);

/// Returns the grace period of `task` on a node whose `max_kill_timeout` is `limit`. Docker has no
/// limit, so the default one does not apply to projects.
pub fn kill_timeout(job: &Job, task: &Task, limit: Nanos) -> Nanos {
    let is_exempt = project::is_project(job) && limit == DEFAULT_MAX_KILL_TIMEOUT;
    if is_exempt { task.kill_timeout } else { task.kill_timeout.min(limit) }
}

/// The restrictions of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restrictions<'a> {
    /// Upper limit on a task's `kill_timeout`.
    pub max_kill_timeout: Nanos,
    /// Patterns of the template functions that are disabled.
    pub denied_functions: Vec<&'a str>,
    /// Domain of service names, or `None` if DNS is disabled.
    pub dns_domain: Option<&'a str>,
}

impl<'a> Restrictions<'a> {
    /// Reads the node's attributes. Returns `None` for a node of 0.1.0, which does not have them.
    pub fn of(node: &'a Node) -> Option<Self> {
        let attribute = |name: &str| node.attributes.get(name).map(String::as_str);
        Some(Self {
            max_kill_timeout: duration::parse(attribute(MAX_KILL_TIMEOUT)?).ok()?,
            denied_functions: attribute(FUNCTION_DENYLIST).unwrap_or_default().split(',').collect(),
            dns_domain: attribute(DNS_DOMAIN),
        })
    }
}

/// Returns the attributes that [`Restrictions::of`] reads.
pub fn attributes(config: &ClientConfig) -> BTreeMap<String, String> {
    let domain = config.dns.as_ref().map(|dns| {
        let [_, services] = dns.domain.searches("");
        services.replacen("service.", "", 1)
    });
    let attributes = [
        (MAX_KILL_TIMEOUT, duration::format(config.max_kill_timeout)),
        (FUNCTION_DENYLIST, config.denied_functions.join(",")),
        (CONSUL_BACKEND, config.consul.connection.iter().map(|_| "external").collect()),
        (DNS_DOMAIN, domain.unwrap_or_default()),
        (docker_socket::NODE_ATTRIBUTE, config.docker_api.iter().map(|_| "true").collect()),
    ];
    let set = attributes.into_iter().filter(|(_, value)| !value.is_empty());
    set.map(|(name, value)| (name.to_owned(), value)).collect_map()
}
