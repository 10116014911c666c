//! Finds the firewalls that drop the traffic of tasks in bridge mode.

use stead_config::Config;
use stead_network::{audit, dns, firewall, rules};
use stead_sys::command::command;

use super::checks::{Finding, tables_dropping_forwarded};

/// The output of the firewall tools.
#[derive(Debug, Default)]
struct Rulesets {
    /// `iptables -S` of each backend.
    iptables: Vec<String>,
    /// `nft list ruleset`.
    nftables: String,
    /// The target of the bridge's firewalld zone, if firewalld is running.
    firewalld_target: Option<String>,
}

/// Returns a warning for each firewall that does not accept the bridge's traffic.
pub(super) fn findings(config: Option<&Config>) -> Vec<Finding> {
    let node = config.and_then(|config| config.client.as_ref()).map(|client| &client.node);
    if config.is_some() && node.is_none() {
        return Vec::new();
    }
    let network = node.and_then(|node| node.network.as_ref());
    let bridge = network.map_or(rules::DEFAULT_BRIDGE, |network| network.bridge.as_str());
    let dns_port = node.and_then(|node| node.dns.as_ref()).map(|dns| dns.port);
    let rulesets = Rulesets {
        iptables: audit::iptables_listings(),
        nftables: output("nft", &["list", "ruleset"]).unwrap_or_default(),
        firewalld_target: firewalld_target(bridge),
    };
    evaluate(&rulesets, bridge, dns_port.filter(|port| *port != 0))
}

fn evaluate(rulesets: &Rulesets, bridge: &str, dns_port: Option<u16>) -> Vec<Finding> {
    let warning = |found: String, hint: String| super::checks::warning("firewall", found, &hint);
    let has = |listing: &str, wanted: &str| listing.lines().any(|line| line == wanted);
    let accepts = |listing: &str, chain: &str| {
        let mut rules = listing.lines().filter(|line| line.starts_with(&format!("-A {chain} ")));
        rules.any(|rule| rule.contains(&format!(" -i {bridge} ")) && rule.ends_with("-j ACCEPT"))
    };
    let ufw = rulesets.iptables.iter().find(|listing| has(listing, "-N ufw-user-forward"));
    let mut dropping = Vec::new();
    if let Some(listing) = ufw {
        // stead adds its own rules to Docker's chain, which precedes ufw's.
        let is_open = !has(listing, "-P FORWARD DROP") || has(listing, "-N DOCKER-USER");
        dropping
            .extend((!is_open && !accepts(listing, "ufw-user-forward")).then(|| "ufw".to_owned()));
    }
    if rulesets.firewalld_target.as_ref().is_some_and(|target| target != "ACCEPT") {
        dropping.push("firewalld".to_owned());
    }
    for table in rulesets.nftables.split("\ntable ") {
        let names_bridge =
            |line: &str| line.contains(&format!("\"{bridge}\"")) && line.contains("accept");
        if !table.contains("chain ufw") && !table.lines().any(names_bridge) {
            dropping.extend(tables_dropping_forwarded(table));
        }
    }
    let mut findings = Vec::new();
    if !dropping.is_empty() {
        let found = format!("{} drops traffic from tasks on `{bridge}`", dropping.join(", "));
        findings.push(warning(found, firewall::advice(bridge)));
    }
    if let Some((listing, port)) = ufw.zip(dns_port)
        && has(listing, "-P INPUT DROP")
        && !accepts(listing, "ufw-user-input")
    {
        let found = format!("ufw drops DNS queries from tasks on `{bridge}`");
        findings.push(warning(found, dns::advice(bridge, port)));
    }
    findings
}

fn firewalld_target(bridge: &str) -> Option<String> {
    output("firewall-cmd", &["--state"])?;
    let zone = output("firewall-cmd", &[&format!("--get-zone-of-interface={bridge}")]);
    let zone = zone.or_else(|| output("firewall-cmd", &["--get-default-zone"]))?;
    let zone = format!("--zone={}", zone.trim());
    let target = output("firewall-cmd", &["--permanent", &zone, "--get-target"]);
    Some(target.unwrap_or_default().trim().to_owned())
}

pub(super) fn output(program: &str, arguments: &[&str]) -> Option<String> {
    let output = command(program).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(rulesets: &Rulesets) -> Vec<String> {
        evaluate(rulesets, "br7", Some(4653)).into_iter().map(|finding| finding.found).collect()
    }

    #[test]
    fn ufw_is_reported_until_the_advised_rules_exist() {
        let mut listing = "-P INPUT DROP\n-P FORWARD DROP\n-N ufw-user-forward\n".to_owned();
        let with =
            |listing: &str| Rulesets { iptables: vec![listing.to_owned()], ..Rulesets::default() };
        let advice = evaluate(&with(&listing), "br7", None).remove(0).cure.unwrap();
        assert!(advice.contains("`ufw route allow in on br7`") && !advice.contains("stead0"));
        assert_eq!(found(&with(&listing)).len(), 2);
        listing.push_str("-A ufw-user-forward -i br7 -j ACCEPT\n");
        assert_eq!(found(&with(&listing)), ["ufw drops DNS queries from tasks on `br7`"]);
        listing.push_str("-A ufw-user-input -i br7 -p udp -m udp --dport 4653 -j ACCEPT\n");
        assert_eq!(found(&with(&listing)), [""; 0]);
    }

    #[test]
    fn other_firewalls_are_reported_until_they_accept_the_bridge() {
        let rulesets = |rule: &str, target: &str| Rulesets {
            nftables: format!(
                "table inet mine {{\n\tchain f {{\n\t\ttype filter hook forward priority 0; policy \
                 drop;\n\t\t{rule}\n\t}}\n}}\n"
            ),
            firewalld_target: Some(target.to_owned()),
            ..Rulesets::default()
        };
        let expected = "firewalld, nftables table `inet mine` drops traffic from tasks on `br7`";
        assert_eq!(found(&rulesets("iifname \"br70\" accept", "default")), [expected]);
        assert_eq!(found(&rulesets("iifname \"br7\" accept", "ACCEPT")), [""; 0]);
    }
}
