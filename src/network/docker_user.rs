//! Computes the iptables commands that allow the bridge's traffic in Docker's `DOCKER-USER` chain.
//!
//! Docker drops all forwarded traffic but its own, and another table cannot override a drop.
//! `DOCKER-USER` is evaluated first and is documented for third-party rules, which Docker preserves
//! across restarts. If the chain exists and the probe finds that packets are dropped, accept rules
//! are inserted after the operator's rules, which keep precedence, and before the final `RETURN` of
//! older Docker versions. stead's own `forward` chain still filters traffic to the bridge.
//!
//! The rules are identified by their comment and are removed with the bridge. Listings use the
//! format of `iptables -S`.
//!
//! Pure: no I/O, clock or randomness.

pub(crate) const CHAIN: &str = "DOCKER-USER";

/// Returns the rules that accept traffic from and to the bridge.
fn rules(bridge: &str) -> [String; 2] {
    ["-i", "-o"]
        .map(|direction| format!("{direction} {bridge} -m comment --comment stead -j ACCEPT"))
}

fn existing(listing: &str) -> Vec<String> {
    let rule = |line: &str| Some(line.strip_prefix("-A DOCKER-USER ")?.replace('"', ""));
    listing.lines().filter_map(rule).collect()
}

fn arguments(operation: &str, rule: &str) -> Vec<String> {
    operation.split(' ').chain(rule.split(' ')).map(str::to_owned).collect()
}

/// Returns the iptables arguments that add the rules missing from `listing`.
pub(crate) fn admit(listing: &str, bridge: &str) -> Vec<Vec<String>> {
    let existing = existing(listing);
    let returns = existing.last().is_some_and(|rule| rule == "-j RETURN");
    let position = existing.len() + usize::from(!returns);
    let missing = rules(bridge).into_iter().filter(|rule| !existing.contains(rule));
    missing.map(|rule| arguments(&format!("-I {CHAIN} {position}"), &rule)).collect()
}

/// Returns the iptables arguments that delete stead's rules from `listing`.
pub(crate) fn withdraw(listing: &str, bridge: &str) -> Vec<Vec<String>> {
    let ours = rules(bridge);
    let present = existing(listing).into_iter().filter(|rule| ours.contains(rule));
    present.map(|rule| arguments(&format!("-D {CHAIN}"), &rule)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const IN: &str = "-i stead0 -m comment --comment stead -j ACCEPT";
    const OUT: &str = "-o stead0 -m comment --comment stead -j ACCEPT";

    fn joined(commands: &[Vec<String>]) -> Vec<String> {
        commands.iter().map(|operation| operation.join(" ")).collect()
    }

    #[test]
    fn the_bridge_comes_after_the_operators_rules_and_before_the_return() {
        let with_return =
            "-N DOCKER-USER\n-A DOCKER-USER -s 10.0.0.0/8 -j DROP\n-A DOCKER-USER -j RETURN\n";
        let expected = [format!("-I DOCKER-USER 2 {IN}"), format!("-I DOCKER-USER 2 {OUT}")];
        assert_eq!(joined(&admit(with_return, "stead0")), expected);
        let empty = [format!("-I DOCKER-USER 1 {IN}"), format!("-I DOCKER-USER 1 {OUT}")];
        assert_eq!(joined(&admit("-N DOCKER-USER\n", "stead0")), empty);
    }

    #[test]
    fn admit_adds_only_missing_rules_and_withdraw_removes_only_ours() {
        let listing = format!("-A DOCKER-USER {IN}\n-A DOCKER-USER -i stead0 -j ACCEPT\n");
        assert_eq!(joined(&admit(&listing, "stead0")), [format!("-I DOCKER-USER 3 {OUT}")]);
        assert_eq!(joined(&withdraw(&listing, "stead0")), [format!("-D DOCKER-USER {IN}")]);
        assert!(withdraw(&listing, "stead1").is_empty());
    }
}
