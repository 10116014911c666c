//! Generates the `resolv.conf` of an allocation's tasks in the host's network, so that they resolve
//! Consul's names. Pure: no I/O, clock or randomness.

use std::fmt::Write as _;
use std::net::Ipv4Addr;

use stead_model::Allocation;
use stead_network::{NetworkPlan, dns};

/// Place of the agent among a task's resolvers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rank {
    /// Before the host's resolvers, which take over while no agent runs.
    First,
    /// The only one. musl queries all resolvers at once and accepts the first response, so a job
    /// that needs Consul's names must not have one that denies them.
    Only,
}

/// Returns the agent's rank, or `None` if the tasks keep the resolvers that they have.
pub(super) fn rank(alloc: &Allocation, plan: &NetworkPlan) -> Option<Rank> {
    let has_own = plan.dns.as_ref().is_some_and(|dns| !dns.servers.is_empty());
    // A DNS server may be the host's resolver, and forward to those in its own file.
    if has_own || alloc.host_ports().any(|port| port == dns::PORT) {
        return None;
    }
    let group = serde_json::to_string(alloc.group()?).unwrap_or_default();
    Some(if has_consul_name(&group) { Rank::Only } else { Rank::First })
}

/// Whether `text` has a host name that ends in `.consul`, unlike `${attr.consul.version}`.
fn has_consul_name(text: &str) -> bool {
    text.split(".consul").skip(1).any(|rest| {
        let rest = rest.strip_prefix('.').unwrap_or(rest);
        !rest.starts_with(|next: char| next.is_ascii_alphanumeric() || matches!(next, '-' | '_'))
    })
}

/// Adds `agent` to the generated file `base`. Drops the option `rotate`, which ignores the order.
pub(super) fn text(base: &str, agent: Ipv4Addr, rank: Rank) -> String {
    let mut text = format!("nameserver {agent}\n");
    for line in base.lines().filter(|line| rank == Rank::First || !line.starts_with("nameserver")) {
        let words =
            line.split(' ').filter(|word| *word != "rotate" || !line.starts_with("options"));
        let line = words.collect::<Vec<_>>().join(" ");
        if line != "options" {
            // Writing to a `String` cannot fail.
            writeln!(text, "{line}").unwrap_or_default();
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_host_names_count_as_consul_names() {
        for text in ["db.service.consul:5432", "a.node.dc1.consul.\"", "x.service.consul"] {
            assert!(has_consul_name(text), "{text}");
        }
        for text in ["${attr.consul.version}", "providers.consulcatalog", "a.consul-cni", "consul"]
        {
            assert!(!has_consul_name(text), "{text}");
        }
    }

    #[test]
    fn agent_comes_first() {
        let base = "nameserver 192.0.2.1\nsearch lan\noptions rotate edns0\n";
        let text = |rank| text(base, Ipv4Addr::new(127, 53, 1, 2), rank);
        let rest = "search lan\noptions edns0\n";
        assert_eq!(text(Rank::Only), format!("nameserver 127.53.1.2\n{rest}"));
        assert_eq!(
            text(Rank::First),
            format!("nameserver 127.53.1.2\nnameserver 192.0.2.1\n{rest}")
        );
    }
}
