//! Generates the contents of a task's `/etc/hosts`, `/etc/resolv.conf` and `/etc/hostname`.
//! Pure: no I/O, clock or randomness.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};

use stead_sys::escape::EtcField;

use super::types::{Attachment, NetworkPlan};

/// Quad9 and Cloudflare, used when no host resolver is reachable from a namespace. Docker falls
/// back to Google's in the same way.
const FALLBACK_RESOLVERS: [&str; 2] = ["9.9.9.9", "1.1.1.1"];

/// Stub addresses of systemd-resolved. Its upstream servers are in the second of
/// [`HOST_RESOLV_CONFS`].
const SYSTEMD_RESOLVED_STUBS: [&str; 2] = ["127.0.0.53", "127.0.0.54"];

/// The host's `resolv.conf` files, in order of preference.
pub const HOST_RESOLV_CONFS: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];

/// Contents of a task's generated `/etc` files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskFiles {
    /// `/etc/hosts`
    pub hosts: String,
    /// `/etc/resolv.conf`
    pub resolv_conf: String,
    /// `/etc/hostname`
    pub hostname: String,
}

/// Generates the files for a task on the network `plan`.
///
/// `extra_hosts` are the name and address pairs from the driver config. `host_resolv_confs` are the
/// contents of the host's files in order of preference: with systemd-resolved, its upstream list
/// follows `/etc/resolv.conf`, which has only a loopback address. `service_domains` are the domains
/// that the agent's DNS server resolves, and is empty if DNS is disabled.
pub fn texts(
    plan: &NetworkPlan,
    extra_hosts: &[(String, IpAddr)],
    host_resolv_confs: &[&str],
    service_domains: &[String],
) -> TaskFiles {
    TaskFiles {
        hosts: hosts(plan, extra_hosts),
        resolv_conf: resolv_conf(plan, host_resolv_confs, service_domains),
        hostname: format!("{}\n", EtcField::new(&plan.hostname).map_or("", EtcField::as_str)),
    }
}

/// Returns the `resolv.conf` of a project's container, as Docker writes it. `searches` and
/// `options` replace those of the host's file.
pub fn project_resolv_conf(host: &str, searches: &[String], options: &[String]) -> String {
    let host = parse(host);
    let mut searches = override_or(searches, host.searches);
    searches.retain(|domain| *domain != ".");
    let is_ndots = |option: &&str| option.starts_with("ndots:");
    let inherited = host.options.into_iter().filter(|option| !is_ndots(option));
    let mut options = override_or(options, inherited.collect());
    if !options.iter().any(is_ndots) {
        // The name of a service must be tried before the search domains.
        options.push("ndots:0");
    }
    format_resolv_conf(&[&crate::endpoint::RESOLVER.to_string()], &searches, &options)
}

/// Returns the host's upstream resolvers, for the agent to forward queries to.
pub fn nameservers<'a>(host_resolv_confs: &[&'a str]) -> Vec<&'a str> {
    let known = |text: &&'a str| {
        let mut servers = parse(text).servers;
        // systemd-resolved may be configured to forward to the agent, which would create a loop.
        servers.retain(|server| !SYSTEMD_RESOLVED_STUBS.contains(server));
        servers
    };
    let found = host_resolv_confs.iter().map(known).find(|servers| !servers.is_empty());
    found.unwrap_or_else(|| FALLBACK_RESOLVERS.to_vec())
}

/// Returns the resolvers that programs on the host use, for the agent to forward tasks' queries
/// to. Only systemd-resolved's stub knows which link serves which domain (split DNS), so it comes
/// first. Its upstream servers follow, for hosts where the stub listener is disabled.
pub fn nameservers_for_tasks<'a>(host_resolv_confs: &[&'a str]) -> Vec<&'a str> {
    let first = host_resolv_confs.first().and_then(|text| parse(text).servers.first().copied());
    let stub = first.filter(|server| SYSTEMD_RESOLVED_STUBS.contains(server));
    stub.into_iter().chain(nameservers(host_resolv_confs)).collect()
}

/// Returns the search domains in a `resolv.conf` file.
pub fn searches(resolv_conf: &str) -> Vec<&str> {
    parse(resolv_conf).searches
}

/// Returns whether `address` is a stub address of systemd-resolved.
pub fn is_resolved_stub(address: IpAddr) -> bool {
    SYSTEMD_RESOLVED_STUBS.iter().any(|stub| stub.parse() == Ok(address))
}

/// Returns the host's first IPv4 resolver that tasks can reach, other than `gateway`, which
/// redirects to it.
pub fn first_reachable(host_resolv_confs: &[String], gateway: Ipv4Addr) -> Option<Ipv4Addr> {
    let servers =
        host_resolv_confs.iter().flat_map(|text| parse(text).servers).chain(FALLBACK_RESOLVERS);
    servers
        .filter(|server| reachable(server))
        .filter_map(|server| server.parse().ok())
        .find(|server| *server != gateway)
}

fn hosts(plan: &NetworkPlan, extra: &[(String, IpAddr)]) -> String {
    hosts_of(&plan.hostname, plan.address().unwrap_or(Ipv4Addr::LOCALHOST).into(), extra)
}

/// Returns a hosts file in which `hostname` has the address `own`.
pub fn hosts_of(hostname: &str, own: IpAddr, extra: &[(String, IpAddr)]) -> String {
    let mut text = String::from(
        "127.0.0.1\tlocalhost\n\
         ::1\tlocalhost ip6-localhost ip6-loopback\n\
         fe00::\tip6-localnet\n\
         ff00::\tip6-mcastprefix\n\
         ff02::1\tip6-allnodes\n\
         ff02::2\tip6-allrouters\n",
    );
    let mut line = |address: IpAddr, name: &str| {
        if let Some(name) = EtcField::new(name) {
            // Writing to a `String` cannot fail.
            writeln!(text, "{address}\t{name}").unwrap_or_default();
        }
    };
    // The IPv6 address is omitted. Resolvers would sort it first, and a server that binds its own
    // name would then miss the ports, which are published to the IPv4 address.
    line(own, hostname);
    for (name, address) in extra {
        line(*address, name);
    }
    text
}

#[derive(Debug, Default)]
struct Resolver<'a> {
    servers: Vec<&'a str>,
    searches: Vec<&'a str>,
    options: Vec<&'a str>,
}

/// As in Nomad, fields that the `dns` block omits come from the host. Unlike Nomad, in bridge mode
/// the resolver is the gateway, which also resolves service names.
fn resolv_conf(plan: &NetworkPlan, host: &[&str], service_domains: &[String]) -> String {
    let shares_host = matches!(plan.attachment, Attachment::Host);
    let mut chosen = Resolver::default();
    for text in host {
        let read = parse(text);
        if chosen.searches.is_empty() {
            chosen.searches = read.searches;
        }
        if chosen.options.is_empty() {
            chosen.options = read.options;
        }
        chosen.servers = read.servers;
        chosen.servers.retain(|server| shares_host || reachable(server));
        if !chosen.servers.is_empty() {
            break;
        }
    }
    if chosen.servers.is_empty() {
        chosen.servers = FALLBACK_RESOLVERS.to_vec();
    }
    let uses_default_servers = plan.dns.as_ref().is_none_or(|dns| dns.servers.is_empty());
    let gateway = match &plan.attachment {
        Attachment::Bridge { v4, .. } if uses_default_servers && !service_domains.is_empty() => {
            Some(v4.gateway.to_string())
        }
        Attachment::Bridge { .. } | Attachment::None { .. } | Attachment::Host => None,
    };
    if let Some(gateway) = &gateway {
        chosen.servers = vec![gateway];
        chosen.searches.splice(..0, service_domains.iter().map(String::as_str));
    }
    let Some(dns) = &plan.dns else {
        return format_resolv_conf(&chosen.servers, &chosen.searches, &chosen.options);
    };
    format_resolv_conf(
        &override_or(&dns.servers, chosen.servers),
        &override_or(&dns.searches, chosen.searches),
        &override_or(&dns.options, chosen.options),
    )
}

fn override_or<'a>(overrides: &'a [String], host: Vec<&'a str>) -> Vec<&'a str> {
    if overrides.is_empty() {
        return host;
    }
    overrides.iter().filter_map(|word| EtcField::new(word)).map(EtcField::as_str).collect()
}

fn parse(text: &str) -> Resolver<'_> {
    let mut resolver = Resolver::default();
    for line in text.lines() {
        let line = line.split(['#', ';']).next().unwrap_or_default();
        let mut words = line.split_whitespace();
        match words.next() {
            Some("nameserver") => resolver.servers.extend(words.next()),
            // The last `search` line wins (resolv.conf(5)).
            Some("search" | "domain") => resolver.searches = words.collect(),
            Some("options") => resolver.options.extend(words),
            Some(_) | None => {}
        }
    }
    resolver
}

/// Returns whether a resolver is reachable from a namespace: not loopback, unspecified or IPv6
/// link-local.
fn reachable(server: &str) -> bool {
    server.parse::<IpAddr>().is_ok_and(|address| match address {
        IpAddr::V4(v4) => !v4.is_loopback() && !v4.is_unspecified(),
        IpAddr::V6(v6) => !v6.is_loopback() && !v6.is_unspecified() && !v6.is_unicast_link_local(),
    })
}

fn format_resolv_conf(servers: &[&str], searches: &[&str], options: &[&str]) -> String {
    let mut text = String::new();
    for server in servers {
        text.push_str("nameserver ");
        text.push_str(server);
        text.push('\n');
    }
    for (keyword, words) in [("search", joined(searches)), ("options", joined(options))] {
        if !words.is_empty() {
            text.push_str(keyword);
            text.push_str(&words);
            text.push('\n');
        }
    }
    text
}

/// Joins words, with a space before each.
fn joined(words: &[&str]) -> String {
    words.iter().flat_map(|word| [" ", word]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Address4, Dns};

    fn bridge(dns: Option<Dns>) -> NetworkPlan {
        let v4 = Address4 {
            address: Ipv4Addr::new(172, 26, 64, 2),
            prefix: 20,
            gateway: Ipv4Addr::new(172, 26, 64, 1),
        };
        NetworkPlan {
            alloc_id: "a".to_owned(),
            attachment: Attachment::Bridge {
                netns: "a".to_owned(),
                veth: "vsa".to_owned(),
                offset: 2,
                v4,
                v6: None,
            },
            hostname: "web".to_owned(),
            dns,
            ports: Vec::new(),
        }
    }

    #[test]
    fn hosts_file_lists_the_task_and_extra_hosts() {
        let extra = [
            ("db".to_owned(), IpAddr::from([10, 0, 0, 9])),
            ("evil\n1.2.3.4 bank".to_owned(), IpAddr::from([10, 0, 0, 9])),
        ];
        let hosts = texts(&bridge(None), &extra, &[], &[]).hosts;
        assert!(hosts.starts_with("127.0.0.1\tlocalhost\n::1\tlocalhost"), "{hosts}");
        assert!(hosts.ends_with("172.26.64.2\tweb\n10.0.0.9\tdb\n"), "{hosts}");
    }

    #[test]
    fn own_name_has_only_the_ipv4_address() {
        let mut plan = bridge(None);
        if let Attachment::Bridge { v6, .. } = &mut plan.attachment {
            let (address, gateway) = ("fd00::2".parse().unwrap(), "fd00::1".parse().unwrap());
            *v6 = Some(crate::types::Address6 { address, prefix: 64, gateway });
        }
        let hosts = texts(&plan, &[], &[], &[]).hosts;
        let own: Vec<&str> = hosts.lines().filter(|line| line.ends_with("web")).collect();
        assert_eq!(own, ["172.26.64.2\tweb"]);
    }

    #[test]
    fn hostname_adds_no_line() {
        let plan = NetworkPlan { hostname: "a\n10.0.0.9 bank".to_owned(), ..bridge(None) };
        let files = texts(&plan, &[], &[], &[]);
        assert!(!files.hosts.contains("bank") && !files.hostname.contains("bank"), "{files:?}");
    }

    #[test]
    fn tasks_use_the_stub_only_if_the_host_does() {
        let upstream = "nameserver 192.168.1.1\n";
        let found = |own| nameservers_for_tasks(&[own, upstream]);
        assert_eq!(found("nameserver 127.0.0.53\n"), ["127.0.0.53", "192.168.1.1"]);
        assert_eq!(found("nameserver 100.100.100.100\n"), ["100.100.100.100"]);
    }

    #[test]
    fn loopback_resolvers_fall_through_to_the_next_file() {
        let stub = "nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch lan\n";
        let upstream = "# by systemd-resolved\nnameserver 192.168.1.1\nnameserver fe80::1%eth0\n";
        let text = texts(&bridge(None), &[], &[stub, upstream], &[]).resolv_conf;
        assert_eq!(text, "nameserver 192.168.1.1\nsearch lan\noptions edns0 trust-ad\n");
    }

    #[test]
    fn without_any_resolver_there_is_a_fallback() {
        let text = texts(&bridge(None), &[], &["nameserver ::1\n"], &[]).resolv_conf;
        assert_eq!(text, "nameserver 9.9.9.9\nnameserver 1.1.1.1\n");
    }

    #[test]
    fn dns_block_overrides_only_the_fields_it_sets() {
        let dns = Dns {
            servers: vec!["10.0.0.53".to_owned(), "x\nsearch evil".to_owned()],
            searches: vec![],
            options: vec!["ndots:2".to_owned()],
        };
        let host = "nameserver 192.168.1.1\nsearch lan\noptions rotate\n";
        let text = texts(&bridge(Some(dns)), &[], &[host], &[]).resolv_conf;
        assert_eq!(text, "nameserver 10.0.0.53\nsearch lan\noptions ndots:2\n");
    }

    #[test]
    fn gateway_is_the_resolver_when_service_dns_is_enabled() {
        let own = ["team.service.stead".to_owned(), "service.stead".to_owned()];
        let host = ["nameserver 192.168.1.1\nsearch lan\noptions edns0\n"];
        let text = |dns| texts(&bridge(dns), &[], &host, &own).resolv_conf;
        let searches = "search team.service.stead service.stead lan\noptions edns0\n";
        assert_eq!(text(None), format!("nameserver 172.26.64.1\n{searches}"));
        // Other resolvers cannot resolve service names, so the service domains are omitted.
        let dns = Dns { servers: vec!["10.0.0.53".to_owned()], ..Dns::default() };
        assert_eq!(text(Some(dns)), "nameserver 10.0.0.53\nsearch lan\noptions edns0\n");
    }

    #[test]
    fn fallback_is_the_first_reachable_host_resolver() {
        let first = |texts: &[&str]| {
            let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
            first_reachable(&texts, [172, 26, 64, 1].into()).unwrap().to_string()
        };
        let stub = "nameserver 127.0.0.53\nnameserver 172.26.64.1\nnameserver fd00::1\n";
        assert_eq!(first(&[stub, "nameserver 192.168.1.1\n"]), "192.168.1.1");
        assert_eq!(first(&[stub]), "9.9.9.9");
        assert_eq!(nameservers(&[stub]), ["172.26.64.1", "fd00::1"]);
        assert_eq!(nameservers(&["nameserver 127.0.0.53", "nameserver 127.0.0.1"]), ["127.0.0.1"]);
    }

    #[test]
    fn a_task_in_the_hosts_namespace_keeps_the_hosts_resolvers() {
        let plan = NetworkPlan { attachment: Attachment::Host, ..bridge(None) };
        let text = texts(&plan, &[], &["nameserver 127.0.0.53\n"], &["x.stead".to_owned()]);
        assert_eq!(text.resolv_conf, "nameserver 127.0.0.53\n");
        assert_eq!(text.hostname, "web\n");
        let nameless = NetworkPlan { hostname: String::new(), ..plan };
        assert!(texts(&nameless, &[], &[], &[]).hosts.ends_with("ip6-allrouters\n"));
    }
}
