//! The settings that both backends take, and the choice of each peer's endpoint and of the MTU.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::config::{Peer, PeerStatus, TunnelConfig};
use crate::key::{PrivateKey, PublicKey};

/// Time that an endpoint gets before the next one is tried. A handshake is repeated every 5 s.
const ENDPOINT_TIMEOUT: Duration = Duration::from_secs(7);
/// A reachable peer sends a keepalive or responds to a probe within this time.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(45);
/// The smallest MTU with which a link carries IPv6.
const MIN_MTU_V6: u32 = 1280;
const MIN_MTU: u32 = 576;
const MAX_MTU: u32 = 9000;

/// Settings of a WireGuard device.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DeviceConfig {
    pub(crate) private_key: PrivateKey,
    pub(crate) port: u16,
    pub(crate) peers: Vec<DevicePeer>,
}

/// Settings of a peer of a device.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DevicePeer {
    pub(crate) public_key: PublicKey,
    /// `None` keeps the device's endpoint.
    pub(crate) endpoint: Option<SocketAddr>,
    pub(crate) allowed_ips: Vec<IpNet>,
}

/// Returns the largest packet that fits into one datagram on a path.
pub(crate) fn payload_mtu(path_mtu: u32, is_ipv6: bool) -> u32 {
    // The headers of IP and UDP, and 32 bytes of WireGuard.
    path_mtu.saturating_sub(if is_ipv6 { 80 } else { 60 })
}

/// Limits an MTU to those that a link can have. Datagrams are fragmented if that raises it.
pub(crate) fn link_mtu(mtu: u32, carries_ipv6: bool) -> u32 {
    mtu.clamp(if carries_ipv6 { MIN_MTU_V6 } else { MIN_MTU }, MAX_MTU)
}

/// History of the peers' endpoints, by node ID. Times are those of a monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct Endpoints(BTreeMap<String, History>);

#[derive(Debug)]
struct History {
    key: PublicKey,
    candidates: Vec<SocketAddr>,
    /// The last endpoint with a session. For a peer behind NAT, it is the only one that works.
    proven: Option<SocketAddr>,
    chosen_at: Duration,
    rx_bytes: u64,
    received_at: Duration,
}

impl Endpoints {
    /// Returns the settings for a device whose peers are `observed`.
    pub(crate) fn plan(
        &mut self,
        config: &TunnelConfig,
        observed: &[PeerStatus],
        now: Duration,
    ) -> DeviceConfig {
        let mut before = std::mem::take(&mut self.0);
        let plan_peer = |peer: &Peer| {
            let mut history = before.remove(&peer.node_id).unwrap_or_else(|| History {
                key: peer.public_key,
                candidates: peer.endpoints.clone(),
                proven: None,
                chosen_at: now,
                rx_bytes: 0,
                received_at: now,
            });
            let endpoint = history.choose(peer, observed, now);
            self.0.insert(peer.node_id.clone(), history);
            DevicePeer { public_key: peer.public_key, endpoint, allowed_ips: peer.allowed_ips() }
        };
        let peers = config.peers.iter().map(plan_peer).collect();
        DeviceConfig { private_key: config.private_key.clone(), port: config.port, peers }
    }
}

impl History {
    fn choose(
        &mut self,
        peer: &Peer,
        observed: &[PeerStatus],
        now: Duration,
    ) -> Option<SocketAddr> {
        let find = |key| observed.iter().find(|status| status.public_key == key);
        let mut is_alive = false;
        if let Some(status) = find(self.key) {
            if status.rx_bytes != self.rx_bytes {
                (self.rx_bytes, self.received_at) = (status.rx_bytes, now);
            }
            is_alive =
                status.is_connected() && now.saturating_sub(self.received_at) < SILENCE_TIMEOUT;
            self.proven = if is_alive { status.endpoint } else { self.proven };
        }
        self.key = peer.public_key;
        let old = std::mem::replace(&mut self.candidates, peer.endpoints.clone());
        let is_withdrawn = |at: &SocketAddr| old.contains(at) && !peer.endpoints.contains(at);
        self.proven = self.proven.filter(|at| !is_withdrawn(at));
        let first = self.proven.or_else(|| peer.endpoints.first().copied());
        let current = find(peer.public_key).and_then(|status| status.endpoint);
        let chosen = match current.filter(|at| !is_withdrawn(at)) {
            None => first,
            Some(_) if is_alive || now.saturating_sub(self.chosen_at) < ENDPOINT_TIMEOUT => None,
            Some(current) => {
                let learned = self.proven.filter(|at| !peer.endpoints.contains(at));
                // Without a history, the device may hold the only endpoint that works.
                let unknown = (!peer.endpoints.contains(&current)).then_some(current);
                self.proven = self.proven.or(unknown);
                let cycle = peer.endpoints.iter().copied().chain(learned);
                let next = cycle.clone().skip_while(|at| *at != current).nth(1);
                next.or_else(|| cycle.clone().next()).filter(|next| *next != current)
            }
        };
        if chosen.is_some() {
            self.chosen_at = now;
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One peer, and a fake device that applies every change.
    struct Bench {
        endpoints: Endpoints,
        config: TunnelConfig,
        observed: Vec<PeerStatus>,
    }

    fn at(host: u8) -> SocketAddr {
        ([10, 0, 0, host], 4649).into()
    }

    impl Bench {
        fn new(endpoints: Vec<SocketAddr>) -> Self {
            let (node_id, public_key) = ("n".to_owned(), PublicKey([1; 32]));
            let peer = Peer { node_id, public_key, endpoints, addresses: vec![], subnets: vec![] };
            let config = TunnelConfig {
                private_key: PrivateKey([2; 32]),
                port: 4649,
                addresses: vec![],
                subnets: vec![],
                bypass_ports: vec![],
                mtu: None,
                backend: None,
                peers: vec![peer],
            };
            Self { endpoints: Endpoints::default(), config, observed: Vec::new() }
        }

        fn apply(&mut self, second: u64) -> Option<SocketAddr> {
            let plan =
                self.endpoints.plan(&self.config, &self.observed, Duration::from_secs(second));
            let peer = &plan.peers[0];
            let known = self.observed.pop().filter(|known| known.public_key == peer.public_key);
            let mut status = known.unwrap_or_else(|| PeerStatus::new(peer.public_key));
            status.endpoint = peer.endpoint.or(status.endpoint);
            self.observed = vec![status];
            peer.endpoint
        }

        fn receive_from(&mut self, endpoint: SocketAddr) {
            let status = &mut self.observed[0];
            (status.endpoint, status.handshake_age) = (Some(endpoint), Some(Duration::ZERO));
            status.rx_bytes += 32;
        }
    }

    #[test]
    fn candidates_are_tried_in_turn_until_one_responds_and_again_when_it_falls_silent() {
        let mut bench = Bench::new(vec![at(1), at(2)]);
        let tried = [0, 1, 10, 20].map(|second| bench.apply(second));
        assert_eq!(tried, [Some(at(1)), None, Some(at(2)), Some(at(1))]);
        bench.receive_from(at(1));
        assert_eq!([30, 60, 90].map(|second| bench.apply(second)), [None, None, Some(at(2))]);
    }

    #[test]
    fn endpoint_behind_nat_survives_new_candidates_a_new_key_and_a_new_device() {
        let mut bench = Bench::new(vec![at(1)]);
        bench.apply(0);
        bench.receive_from(at(99));
        bench.config.peers[0].endpoints = vec![at(2)];
        assert_eq!(bench.apply(10), None);
        bench.config.peers[0].public_key = PublicKey([3; 32]);
        assert_eq!(bench.apply(20), Some(at(99)));
        bench.observed.clear();
        assert_eq!(bench.apply(21), Some(at(99)));
        assert_eq!([30, 40].map(|second| bench.apply(second)), [Some(at(2)), Some(at(99))]);
    }

    #[test]
    fn withdrawn_endpoint_is_replaced_at_once() {
        let mut bench = Bench::new(vec![at(1)]);
        bench.apply(0);
        bench.receive_from(at(1));
        bench.config.peers[0].endpoints = vec![at(2)];
        assert_eq!(bench.apply(1), Some(at(2)));
    }

    #[test]
    fn mtu_follows_the_path() {
        assert_eq!(link_mtu(payload_mtu(1450, false), true), 1390);
        assert_eq!(link_mtu(payload_mtu(1500, true), true), 1420);
        assert_eq!(link_mtu(payload_mtu(1280, false), false), 1220);
        assert_eq!(link_mtu(payload_mtu(1280, false), true), 1280);
    }
}
