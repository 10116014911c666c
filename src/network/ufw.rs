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

#[cfg(test)]
mod tests {
    use super::*;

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
