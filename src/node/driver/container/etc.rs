//! Generates the contents of a container's `/etc/hosts`, `/etc/resolv.conf` and `/etc/hostname`.
//! Pure: no I/O, clock or randomness.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};

use stead_sys::escape::EtcField;

use super::plan::{ContainerFlag, ContainerPlan, Dns, Network};

/// Docker's placeholder for the host's address as seen from the container.
pub(super) const HOST_GATEWAY: &str = "host-gateway";

const LOCALHOST: &str = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n";

/// Address of the container's name if it has no bridge address, as on Debian.
const OWN_LOOPBACK: &str = "127.0.1.1";

/// Returns the config key and the reason if a value has a control character, which could start
/// another line of a generated file.
pub(super) fn invalid_text(plan: &ContainerPlan) -> Option<(&'static str, String)> {
    let mut values = (plan.hostname.iter().map(|name| ("hostname", name)))
        .chain(plan.extra_hosts.iter().map(|(name, _)| ("extra_hosts", name)))
        .chain(plan.dns.servers.iter().map(|server| ("dns_servers", server)))
        .chain(plan.dns.search.iter().map(|domain| ("dns_search_domains", domain)))
        .chain(plan.dns.options.iter().map(|option| ("dns_options", option)));
    let (key, value) = values.find(|(_, value)| value.trim().contains(char::is_control))?;
    Some((key, format!("invalid value {value:?}: expected no line break or control character")))
}

/// Splits user text into the words that are safe in a generated file.
fn words(values: &[String]) -> Vec<&str> {
    let single_lines = values.iter().filter(|value| !value.trim().contains(char::is_control));
    single_lines
        .flat_map(|value| value.split_whitespace().map_while(EtcField::new))
        .map(EtcField::as_str)
        .collect()
}

/// Returns the address of `name` in a hosts file.
fn address_of<'a>(hosts: &'a str, name: &str) -> Option<&'a str> {
    hosts.lines().find_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address = words.next()?;
        words.any(|word| word.eq_ignore_ascii_case(name)).then_some(address)
    })
}

/// Appends the container's name and the job's `extra_hosts` to `base` (the group's or the host's
/// file), or to a minimal default. `hostname` gets the address that `group_name` has in `base`.
pub(super) fn hosts(
    base: Option<&str>,
    plan: &ContainerPlan,
    hostname: &str,
    group_name: Option<&str>,
    gateway: Option<IpAddr>,
) -> String {
    let base = base.unwrap_or(LOCALHOST);
    let mut text = base.to_owned();
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    let qualified = plan.extras.compose.domainname.as_ref().map(|it| format!("{hostname}.{it}"));
    let hostname = qualified.as_deref().unwrap_or(hostname);
    if address_of(base, hostname).is_none() {
        let address = group_name.and_then(|name| address_of(base, name)).unwrap_or(OWN_LOOPBACK);
        // As in Docker, a qualified name also gets its first label as an alias.
        let alias = hostname.split_once('.').map(|(short, _)| format!(" {short}"));
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "{address}\t{hostname}{}", alias.unwrap_or_default());
    }
    // With host networking, the host is reachable on loopback.
    let host = gateway.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)).to_string();
    for (name, address) in &plan.extra_hosts {
        let address = if address == HOST_GATEWAY { &host } else { address };
        for name in words(std::slice::from_ref(name)) {
            let _ = writeln!(text, "{address}\t{name}");
        }
    }
    text
}

/// Applies the job's DNS settings to `base` (the group's or the host's file).
pub(super) fn resolv_conf(base: &str, dns: &Dns) -> String {
    if dns.is_empty() {
        return base.to_owned();
    }
    let mut text = String::new();
    for (keyword, overrides) in
        [("nameserver", &dns.servers), ("search", &dns.search), ("options", &dns.options)]
    {
        let overrides = words(overrides);
        if overrides.is_empty() {
            for line in base.lines().filter(|line| line.split_whitespace().next() == Some(keyword))
            {
                let _ = writeln!(text, "{line}");
            }
        }
        let per_line = if keyword == "nameserver" { 1 } else { usize::MAX };
        for line in overrides.chunks(per_line) {
            let _ = writeln!(text, "{keyword} {}", line.join(" "));
        }
    }
    text
}

/// Returns whether `resolv_conf` sends queries to `gateway`, which serves only tasks on the bridge.
pub(super) fn resolves_through(resolv_conf: &str, gateway: IpAddr) -> bool {
    let line = format!("nameserver {gateway}");
    resolv_conf.lines().any(|own| own == line)
}

/// Returns the job's hostname, else the host's with host networking, else the group's, else a
/// prefix of the allocation ID, as Docker does with container IDs.
pub(super) fn hostname(
    plan: &ContainerPlan,
    group: Option<&str>,
    host: Option<&str>,
    alloc_id: &str,
) -> String {
    let is_hosts = plan.network == Network::Host || plan.has(ContainerFlag::HostUts);
    let given = plan.hostname.as_deref().or_else(|| host.filter(|_| is_hosts)).or(group);
    let name: String =
        given.unwrap_or_default().chars().filter(|c| EtcField::allows(*c)).take(64).collect();
    if name.is_empty() {
        return alloc_id.chars().filter(char::is_ascii_alphanumeric).take(12).collect();
    }
    name
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::plan::Root;
    use super::*;

    #[test]
    fn extra_hosts_come_after_the_groups() {
        let mut plan = ContainerPlan::with_root(Root::Image);
        plan.extra_hosts =
            vec![("db".into(), "10.0.0.5".into()), ("box".into(), HOST_GATEWAY.into())];
        let gateway = Some("172.26.64.1".parse().unwrap());
        let text = hosts(Some("10.0.0.9 web"), &plan, "web", Some("web"), gateway);
        assert_eq!(text, "10.0.0.9 web\n10.0.0.5\tdb\n172.26.64.1\tbox\n");
        let text = hosts(None, &plan, "h", None, None);
        assert!(text.contains("127.0.1.1\th\n") && text.contains("127.0.0.1\tbox\n"));
    }

    #[test]
    fn hostname_of_the_task_gets_the_groups_address() {
        let (plan, base) = (ContainerPlan::with_root(Root::Image), "# mail.lan\n10.0.0.9\tgroup\n");
        let text = hosts(Some(base), &plan, "mail.lan", Some("group"), None);
        assert_eq!(text, format!("{base}10.0.0.9\tmail.lan mail\n"));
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
    fn hostname_follows_the_network() {
        let mut plan = ContainerPlan::with_root(Root::Image);
        let host = Some("server1");
        assert_eq!(hostname(&plan, None, host, "5f3c1a2e-0000-4000-8000-1"), "5f3c1a2e0000");
        assert_eq!(hostname(&plan, Some("web"), host, "5f"), "web");
        plan.network = Network::Host;
        assert_eq!(hostname(&plan, Some("web"), host, "5f"), "server1");
        plan.hostname = Some("own".to_owned());
        assert_eq!(hostname(&plan, Some("web"), host, "5f"), "own");
    }

    #[test]
    fn control_character_is_rejected_with_its_key() {
        let mut plan = ContainerPlan::with_root(Root::Image);
        plan.dns.search = vec!["lan\n".to_owned()];
        assert_eq!(invalid_text(&plan), None);
        plan.dns.options = vec!["ndots:1\nnameserver 10.0.0.9".to_owned()];
        let (key, reason) = invalid_text(&plan).unwrap();
        assert!(key == "dns_options" && !reason.contains('\n'), "{key}: {reason}");
    }

    proptest! {
        #[test]
        fn user_text_adds_no_line(text in "[a#.\\n\\r\\x00\\x1b\\u{85}]{0,8}") {
            let mut plan = ContainerPlan::with_root(Root::Image);
            plan.hostname = Some(text.clone());
            plan.extra_hosts = vec![(text.clone(), "10.0.0.5".to_owned())];
            let one = || vec![text.clone()];
            let dns = Dns { servers: one(), search: one(), options: one() };
            let name = hostname(&plan, None, None, "5f");
            for (file, most) in
                [(hosts(Some(""), &plan, &name, None, None), 2), (resolv_conf("", &dns), 3)]
            {
                prop_assert!(file.lines().count() <= most, "{file:?}");
                prop_assert!(!file.contains(|c: char| c.is_control() && c != '\n' && c != '\t'));
            }
        }
    }
}
