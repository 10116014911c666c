//! Generates the contents of a container's `/etc/hosts`, `/etc/resolv.conf` and `/etc/hostname`.
//! Pure: no I/O, clock or randomness.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};

use super::plan::{ContainerPlan, Dns};

/// Docker's placeholder for the host's address as seen from the container.
pub(super) const HOST_GATEWAY: &str = "host-gateway";

const LOCALHOST: &str = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n";

/// Appends the job's `extra_hosts` to `base` (the group's or the host's file), or to a minimal
/// default.
pub(super) fn hosts(
    base: Option<&str>,
    plan: &ContainerPlan,
    hostname: &str,
    gateway: Option<IpAddr>,
) -> String {
    let mut text = base.unwrap_or(LOCALHOST).to_owned();
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    let known = text.lines().any(|line| line.split_whitespace().any(|word| word == hostname));
    if !known {
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "127.0.1.1\t{hostname}");
    }
    // With host networking, the host is reachable on loopback.
    let host = gateway.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)).to_string();
    for (name, address) in &plan.extra_hosts {
        let address = if address == HOST_GATEWAY { &host } else { address };
        let _ = writeln!(text, "{address}\t{name}");
    }
    text
}

/// Applies the job's DNS settings to `base` (the group's or the host's file).
pub(super) fn resolv_conf(base: &str, dns: &Dns) -> String {
    if dns.is_empty() {
        return base.to_owned();
    }
    let mut text = String::new();
    for server in &dns.servers {
        let _ = writeln!(text, "nameserver {server}");
    }
    if dns.servers.is_empty() {
        for line in base.lines().filter(|line| line.starts_with("nameserver")) {
            let _ = writeln!(text, "{line}");
        }
    }
    for (word, overrides) in [("search", &dns.search), ("options", &dns.options)] {
        if !overrides.is_empty() {
            let _ = writeln!(text, "{word} {}", overrides.join(" "));
            continue;
        }
        for line in base.lines().filter(|line| line.split_whitespace().next() == Some(word)) {
            let _ = writeln!(text, "{line}");
        }
    }
    text
}

/// Returns the job's hostname, else the group's, else a prefix of the allocation ID, as Docker does
/// with container IDs.
pub(super) fn hostname(plan: &ContainerPlan, group: Option<&str>, alloc_id: &str) -> String {
    let short = || alloc_id.chars().filter(char::is_ascii_alphanumeric).take(12).collect();
    let given = plan.hostname.as_deref().or(group).filter(|name| !name.is_empty());
    given.map_or_else(short, |name| name.chars().filter(|c| !c.is_whitespace()).take(64).collect())
}

#[cfg(test)]
mod tests {
    use super::super::plan::Root;
    use super::*;

    #[test]
    fn extra_hosts_come_after_the_groups() {
        let mut plan = ContainerPlan::with_root(Root::Image);
        plan.extra_hosts =
            vec![("db".into(), "10.0.0.5".into()), ("box".into(), HOST_GATEWAY.into())];
        let gateway = Some("172.26.64.1".parse().unwrap());
        let text = hosts(Some("10.0.0.9 web"), &plan, "web", gateway);
        assert_eq!(text, "10.0.0.9 web\n10.0.0.5\tdb\n172.26.64.1\tbox\n");
        let text = hosts(None, &plan, "h", None);
        assert!(text.contains("127.0.1.1\th\n") && text.contains("127.0.0.1\tbox\n"));
    }

    #[test]
    fn job_dns_overrides_only_the_fields_it_sets() {
        let base = "nameserver 1.1.1.1\nsearch lan\n";
        assert_eq!(resolv_conf(base, &Dns::default()), base);
        let dns = Dns { search: vec!["a".into(), "b".into()], ..Dns::default() };
        assert_eq!(resolv_conf(base, &dns), "nameserver 1.1.1.1\nsearch a b\n");
        let dns = Dns { servers: vec!["9.9.9.9".into()], ..Dns::default() };
        assert_eq!(resolv_conf(base, &dns), "nameserver 9.9.9.9\nsearch lan\n");
    }

    #[test]
    fn hostname_defaults_to_the_alloc_id() {
        let plan = ContainerPlan::with_root(Root::Image);
        assert_eq!(hostname(&plan, None, "5f3c1a2e-0000-4000-8000-1"), "5f3c1a2e0000");
        assert_eq!(hostname(&plan, Some("web"), "5f"), "web");
    }
}
