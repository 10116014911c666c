//! Effects of another firewall on tasks, for `node status` and `doctor`.
//! Pure: no I/O, clock or randomness.

use super::forward_probe;

/// An effect of the host's firewall on tasks in bridge mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum FirewallEffect {
    /// Outbound connections are dropped.
    BlocksOutbound,
    /// Outbound IPv6 connections are dropped.
    BlocksOutboundV6,
    /// DNS queries to the agent are dropped.
    BlocksDns,
    /// Only the host's own sockets accept connections, so published ports use the proxy.
    ProxiesInbound,
}

impl FirewallEffect {
    /// Returns a phrase whose subject is the firewall.
    pub fn summary(self) -> &'static str {
        match self {
            Self::BlocksOutbound => "blocks outbound traffic of tasks",
            Self::BlocksOutboundV6 => "blocks outbound IPv6 traffic of tasks",
            Self::BlocksDns => "blocks service DNS of tasks",
            Self::ProxiesInbound => "filters published ports, so tasks see no client addresses",
        }
    }

    /// Returns whether the effect breaks tasks.
    pub fn is_blocking(self) -> bool {
        self != Self::ProxiesInbound
    }
}

/// Returns instructions for a host firewall that drops the forwarded traffic of `bridge`.
pub fn advice(bridge: &str) -> String {
    forward_probe::advice(bridge)
}
