//! Computes the iptables commands that allow the bridge's traffic in Docker's `DOCKER-USER` chain.
//!
//! Docker drops all forwarded traffic but its own, and another table cannot override a drop.
//! `DOCKER-USER` is evaluated first and is documented for third-party rules, which Docker preserves
//! across restarts. If the chain exists and the probe finds that packets are dropped, rules are
//! inserted after the operator's rules, which keep precedence, and before the final `RETURN` of
//! older Docker versions.
//!
//! An accept here skips every later chain of the table, so the rules are narrow. Traffic to Docker's
//! own bridges is left to Docker, and connections to published ports are left to ufw if it is
//! enabled.
//!
//! The rules are identified by their comment and are removed with the bridge. Listings use the
//! format of `iptables -S`.
//!
//! Pure: no I/O, clock or randomness.

pub(crate) const CHAIN: &str = "DOCKER-USER";
const COMMENT: &str = "-m comment --comment stead";

/// Optional parts of the rules.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RuleOptions {
    /// Also accepts connections to published ports.
    pub with_ports: bool,
    /// Leaves traffic to Docker's bridges to Docker.
    pub isolates: bool,
    /// Also accepts connections from this link of the mesh.
    pub mesh: Option<&'static str>,
}

/// Returns the desired rules.
fn rules(bridge: &str, RuleOptions { with_ports, isolates, mesh }: RuleOptions) -> Vec<String> {
    let inbound = |state| format!("-o {bridge} -m conntrack --ctstate {state} {COMMENT} -j ACCEPT");
    let mut rules =
        vec![format!("-i {bridge} {COMMENT} -j ACCEPT"), inbound("RELATED,ESTABLISHED")];
    rules.extend(with_ports.then(|| inbound("DNAT")));
    rules.extend(mesh.map(|link| format!("-i {link} -o {bridge} {COMMENT} -j ACCEPT")));
    // The bridge's own name may match Docker's pattern.
    let others = ["docker0", "br-+"].into_iter();
    let others = others.filter(|name| isolates && !bridge.starts_with(name.trim_end_matches('+')));
    rules.extend(others.map(|name| format!("-i {bridge} -o {name} {COMMENT} -j RETURN")));
    rules
}

fn existing(listing: &str) -> Vec<String> {
    let rule = |line: &str| Some(line.strip_prefix("-A DOCKER-USER ")?.replace('"', ""));
    listing.lines().filter_map(rule).collect()
}

fn is_ours(rule: &str, bridge: &str) -> bool {
    let from_mesh = format!("-i {} -o {bridge} ", crate::mesh::LINK);
    rule.contains(&format!(" {COMMENT} "))
        && (rule.split(' ').nth(1) == Some(bridge) || rule.starts_with(&from_mesh))
}

fn arguments(operation: &str, rule: &str) -> Vec<String> {
    operation.split(' ').chain(rule.split(' ')).map(str::to_owned).collect()
}

/// Returns whether `listing` has Docker's chain.
pub(crate) fn has_chain(listing: &str) -> bool {
    listing.lines().any(|line| line.strip_prefix("-N ") == Some(CHAIN))
}

/// Returns whether `listing` has any rule of stead for `bridge`.
pub(crate) fn has_rules(listing: &str, bridge: &str) -> bool {
    existing(listing).iter().any(|rule| is_ours(rule, bridge))
}

/// Returns the iptables arguments that add the missing rules and delete stead's other rules.
pub(crate) fn admit(listing: &str, bridge: &str, options: RuleOptions) -> Vec<Vec<String>> {
    let (existing, desired) = (existing(listing), rules(bridge, options));
    let returns = existing.last().is_some_and(|rule| rule == "-j RETURN");
    let end = existing.len() + usize::from(!returns);
    let first = existing.iter().position(|rule| is_ours(rule, bridge)).map_or(end, |at| at + 1);
    let insert = |rule: &String| {
        // The exceptions are inserted last, in front of the accept rules.
        let position = if rule.ends_with("RETURN") { first } else { end };
        arguments(&format!("-I {CHAIN} {position}"), rule)
    };
    let missing = desired.iter().filter(|rule| !existing.contains(rule)).map(insert);
    let obsolete = existing.iter().filter(|rule| is_ours(rule, bridge) && !desired.contains(rule));
    missing.chain(obsolete.map(|rule| arguments(&format!("-D {CHAIN}"), rule))).collect()
}

/// Returns the iptables arguments that delete stead's rules from `listing`.
pub(crate) fn withdraw(listing: &str, bridge: &str) -> Vec<Vec<String>> {
    let present = existing(listing).into_iter().filter(|rule| is_ours(rule, bridge));
    present.map(|rule| arguments(&format!("-D {CHAIN}"), &rule)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPERATOR: &str = "-s 10.0.0.0/8 -j DROP";

    fn listing(chain: &[String]) -> String {
        let lines: Vec<String> = chain.iter().map(|rule| format!("-A {CHAIN} {rule}")).collect();
        lines.join("\n")
    }

    /// Applies `commands` as iptables would.
    fn apply(chain: &mut Vec<String>, commands: Vec<Vec<String>>) {
        for command in commands {
            if command[0] == "-I" {
                chain.insert(command[2].parse::<usize>().unwrap() - 1, command[3..].join(" "));
            } else {
                chain.retain(|rule| *rule != command[2..].join(" "));
            }
        }
    }

    fn admitted(before: &[&str], with_ports: bool) -> Vec<String> {
        let mut chain: Vec<String> = before.iter().map(|rule| (*rule).to_owned()).collect();
        let commands = admit(
            &listing(&chain),
            "stead0",
            RuleOptions { with_ports, isolates: true, mesh: None },
        );
        apply(&mut chain, commands);
        assert!(
            admit(
                &listing(&chain),
                "stead0",
                RuleOptions { with_ports, isolates: true, mesh: None }
            )
            .is_empty(),
            "{chain:#?}"
        );
        chain
    }

    fn targets(chain: &[String]) -> String {
        chain.iter().filter_map(|rule| rule.rsplit(' ').next()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_bridge_comes_after_the_operators_rules_and_before_the_return() {
        let mut chain = admitted(&[OPERATOR, "-j RETURN"], true);
        assert_eq!(targets(&chain), "DROP RETURN RETURN ACCEPT ACCEPT ACCEPT RETURN");
        assert!(withdraw(&listing(&chain), "stead1").is_empty());
        let commands = withdraw(&listing(&chain), "stead0");
        apply(&mut chain, commands);
        assert_eq!(chain, [OPERATOR, "-j RETURN"]);
    }

    #[test]
    fn rule_for_the_mesh_comes_and_goes_with_its_link() {
        let mut chain = admitted(&[], true);
        let before = chain.clone();
        for mesh in [Some(crate::mesh::LINK), None] {
            let options = RuleOptions { with_ports: true, isolates: true, mesh };
            let commands = admit(&listing(&chain), "stead0", options);
            apply(&mut chain, commands);
            assert_eq!(listing(&chain).contains("-i stead-wg -o stead0"), mesh.is_some());
        }
        assert_eq!(chain, before);
    }

    #[test]
    fn tasks_reach_dockers_bridges_until_isolation_is_enabled() {
        let mut chain = Vec::new();
        apply(
            &mut chain,
            admit("", "stead0", RuleOptions { with_ports: true, isolates: false, mesh: None }),
        );
        assert_eq!(targets(&chain), "ACCEPT ACCEPT ACCEPT");
        let commands = admit(
            &listing(&chain),
            "stead0",
            RuleOptions { with_ports: true, isolates: true, mesh: None },
        );
        apply(&mut chain, commands);
        assert_eq!(targets(&chain), "RETURN RETURN ACCEPT ACCEPT ACCEPT");
    }

    #[test]
    fn rule_of_an_earlier_release_that_accepts_all_inbound_traffic_is_replaced() {
        let old = ["-i", "-o"].map(|direction| format!("{direction} stead0 {COMMENT} -j ACCEPT"));
        let chain = admitted(&[&old[1], &old[0]], false);
        assert_eq!(targets(&chain), "RETURN RETURN ACCEPT ACCEPT");
        assert!(!chain.contains(&old[1]) && !listing(&chain).contains("DNAT"), "{chain:#?}");
    }
}
