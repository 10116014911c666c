//! Adapts the data path of published ports to another firewall on the host, and reports its effects.

use tokio::sync::watch;

use super::dns::DnsReachability;
use super::{Actor, log};
use crate::firewall::FirewallEffect;
use crate::forward_probe::{self, ProbeResult};
use crate::iptables::{self, Situation};
use crate::mesh;
use crate::rules::{Expression, Family, ForwardingMode, Hook, Table};

/// Known behaviour of the host's firewall.
#[derive(Debug)]
pub(super) struct FirewallState {
    /// Result of the forwarding probes, which test outbound traffic.
    pub(super) probed: ForwardingMode,
    /// ufw forwards no new connections into the bridge.
    blocks_inbound: bool,
    /// The ruleset may have changed since iptables was last read.
    pub(super) is_stale: bool,
    effects: watch::Sender<Vec<FirewallEffect>>,
}

impl FirewallState {
    pub(super) fn new(effects: watch::Sender<Vec<FirewallEffect>>) -> Self {
        Self { probed: ForwardingMode::Forwarded, blocks_inbound: false, is_stale: true, effects }
    }

    /// Applies DNAT only to the tasks' own connections if the firewall would drop all others. Remote
    /// clients then reach the proxy.
    pub(super) fn limit_redirects(&self, table: &mut Table, bridge: &str) {
        if !self.blocks_inbound {
            return;
        }
        let chains = table.chains.iter_mut().filter(|c| c.nat && c.hook == Hook::Prerouting);
        for rule in chains.flat_map(|chain| &mut chain.rules) {
            rule.insert(0, Expression::From(bridge.to_owned()));
        }
    }
}

impl Actor {
    /// Applies the result of a forwarding probe. Returns whether the probe must be repeated, because
    /// rules were added to Docker's chain.
    pub(super) fn on_probed(&mut self, family: Family, result: ProbeResult) -> bool {
        let is_dropped = result == ProbeResult::Dropped;
        let before = (self.firewall.probed, self.firewall.blocks_inbound);
        let mut blocks_inbound = before.1;
        // The legacy iptables backend sends no notifications, so a block is always checked again.
        if std::mem::take(&mut self.firewall.is_stale) || is_dropped || blocks_inbound {
            let nft_chains = self.nftables.all_chain_names().unwrap_or_default();
            // Any drop that remains after this is the operator's policy and is left alone.
            let reconciled = iptables::reconcile(Situation {
                bridge: &self.config.bridge,
                is_dropped,
                safe_defaults: self.exposure.safe_defaults,
                nft_chains: &nft_chains,
                // The table of the mesh is written after its link is created, which causes a probe.
                mesh: self.links.index(mesh::LINK).ok().map(|_| mesh::LINK),
            });
            if is_dropped && reconciled.changed {
                self.firewall.is_stale = true;
                return true;
            }
            blocks_inbound = reconciled.blocks_inbound;
        }
        let probed = forward_probe::next_mode(before.0, family, result);
        if (probed, blocks_inbound) == before {
            return false;
        }
        (self.firewall.probed, self.firewall.blocks_inbound) = (probed, blocks_inbound);
        let advice = forward_probe::advice(&self.config.bridge);
        match probed {
            ForwardingMode::Forwarded if blocks_inbound => tracing::info!(
                "network: ufw's rules apply to published ports, which a proxy serves; see \
                 docs/guides/public-server.md to preserve client addresses"
            ),
            ForwardingMode::Forwarded => tracing::info!("network: packet forwarding works again"),
            ForwardingMode::ForwardedV4 => tracing::warn!("network: for IPv6, {advice}"),
            ForwardingMode::Proxied => tracing::warn!("network: {advice}"),
        }
        self.reach.send_replace(if blocks_inbound { ForwardingMode::Proxied } else { probed });
        self.replace_table(None).unwrap_or_else(|error| log(&error));
        false
    }

    /// Publishes the firewall's effects if they have changed.
    pub(super) fn report_firewall(&self) {
        let outbound = match self.firewall.probed {
            ForwardingMode::Forwarded => None,
            ForwardingMode::ForwardedV4 => Some(FirewallEffect::BlocksOutboundV6),
            ForwardingMode::Proxied => Some(FirewallEffect::BlocksOutbound),
        };
        let dns = (self.dns == DnsReachability::Blocked).then_some(FirewallEffect::BlocksDns);
        let inbound = self.firewall.blocks_inbound.then_some(FirewallEffect::ProxiesInbound);
        let now: Vec<FirewallEffect> = [outbound, dns, inbound].into_iter().flatten().collect();
        self.firewall.effects.send_if_modified(|effects| {
            let is_changed = *effects != now;
            *effects = now;
            is_changed
        });
    }
}
