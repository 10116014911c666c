//! Reads from `iptables -S` whether ufw lets connections into the bridge.
//!
//! ufw's `allow` and `deny` rules apply to the host's own sockets, not to forwarded packets. While
//! ufw forwards nothing into the bridge, published ports stay on the userland proxy, where those
//! rules decide. The forwarding probe cannot detect this, because it only leaves the bridge.
//!
//! Pure: no I/O, clock or randomness.

/// The chains of `ufw route` rules, for IPv4 and IPv6. They exist while ufw is enabled.
pub(crate) const ROUTE_CHAINS: [&str; 2] = ["ufw-user-forward", "ufw6-user-forward"];

/// Returns whether ufw is enabled.
pub(crate) fn is_enabled(listing: &str) -> bool {
    let mut chains = listing.lines().filter_map(|line| line.strip_prefix("-N "));
    chains.any(|chain| ROUTE_CHAINS.contains(&chain))
}

/// Returns whether ufw drops new IPv4 connections that are forwarded to `bridge`.
pub(crate) fn blocks_inbound(listing: &str, bridge: &str) -> bool {
    let has = |wanted: &str| listing.lines().any(|line| line == wanted);
    let admits = |rule: &str| {
        let words: Vec<&str> = rule.split(' ').collect();
        let value = |option: &str| words.windows(2).find(|w| w[0] == option).map(|w| w[1]);
        let is_for_bridge = value("-o").map_or_else(|| value("-i").is_none(), |out| out == bridge);
        is_for_bridge && matches!(value("-j"), Some("ACCEPT" | "ufw-user-limit-accept"))
    };
    let mut rules = listing.lines().filter_map(|line| line.strip_prefix("-A ufw-user-forward "));
    has("-N ufw-user-forward") && has("-P FORWARD DROP") && !rules.any(admits)
}

/// Returns whether any rule could forward a new connection to `bridge`, even if only for some ports
/// or links. [`blocks_inbound`] knows only the rules that name the bridge or no link at all.
pub(crate) fn may_admit(listing: &str, bridge: &str) -> bool {
    let chains = ["FORWARD", "ufw-before-forward", "ufw-user-forward", "ufw-after-forward"];
    listing.lines().any(|rule| {
        let words: Vec<&str> = rule.split(' ').collect();
        let value = |option: &str| words.windows(2).find(|w| w[0] == option).map(|w| w[1]);
        let names_bridge = |link: &str| bridge.starts_with(link.trim_end_matches('+'));
        let is_for_bridge = value("-i") != Some(bridge) && value("-o").is_none_or(names_bridge);
        value("-A").is_some_and(|chain| chains.contains(&chain))
            && matches!(value("-j"), Some("ACCEPT" | "ufw-user-limit-accept"))
            && value("-p") != Some("icmp")
            && value("--ctstate") != Some("RELATED,ESTABLISHED")
            && (is_for_bridge || words.contains(&"!"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_for_some_ports_or_links_may_admit_connections() {
        let admits = |rule: &str| may_admit(&format!("-A {rule} -j ACCEPT"), "stead0");
        assert!(admits("ufw-user-forward -i eth0 -p tcp -m tcp --dport 80"));
        assert!(admits("ufw-before-forward -o stead+") && admits("FORWARD -o stead0"));
        assert!(!admits("ufw-user-forward -i stead0") && !admits("ufw-user-forward -o eth1"));
        assert!(!admits("ufw-before-forward -m conntrack --ctstate RELATED,ESTABLISHED"));
        assert!(!admits("ufw-before-forward -p icmp") && !admits("ufw-user-input -p tcp"));
    }

    #[test]
    fn only_a_route_rule_towards_the_bridge_lets_connections_in() {
        let blocks = |rule: &str| {
            let listing = format!(
                "-P FORWARD DROP\n-N ufw-user-forward\n-A ufw-user-forward {rule} -j ACCEPT\n"
            );
            assert!(is_enabled(&listing));
            blocks_inbound(&listing, "stead0")
        };
        assert!(blocks("-i stead0") && blocks("-i wg0") && blocks("-o eth1"));
        assert!(!blocks("-o stead0") && !blocks("-i eth0 -o stead0") && !blocks("-p tcp"));
        assert!(!blocks_inbound("-P FORWARD ACCEPT\n-N ufw-user-forward\n", "stead0"));
        assert!(!blocks_inbound("-P FORWARD DROP\n", "stead0"));
    }
}
