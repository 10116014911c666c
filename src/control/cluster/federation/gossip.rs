//! Runs this server's gossip: carries the packets of `stead_gossip::swim` as calls between regions,
//! and publishes the servers that are alive.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt as _};
use stead_gossip::directory::{Region, RegionServer};
use stead_gossip::swim::{Gossip, Packet, Peer};
use stead_sys::{clock, ids};
use tokio::sync::mpsc;

use super::Federation;
use super::listener::GOSSIP_PATH;
use crate::full_body;

/// Interval at which recorded servers that are not alive are contacted.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(5);
/// Time after which a packet counts as lost.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of packets in transit above which new ones are dropped.
const MAX_PENDING_PACKETS: usize = 1024;

/// A packet from an authenticated server.
#[derive(Debug)]
pub(super) struct Received {
    /// The regions that the sender's certificate is valid for.
    pub regions: Vec<String>,
    pub data: Bytes,
}

impl Federation {
    /// Returns the servers of a region that gossip reports as alive.
    pub(super) fn alive_in(&self, region: &str) -> Vec<RegionServer> {
        let alive = self.alive.borrow();
        alive.iter().filter(|peer| peer.region == region).map(|peer| peer.server.clone()).collect()
    }

    /// Gossips until this server is removed from its cluster.
    pub(super) async fn gossip(&self, received: &mut mpsc::Receiver<Received>) {
        let own = Peer {
            generation: clock::unix_nanos().unsigned_abs() / 1_000_000,
            region: self.home.region.clone(),
            server: self.home.identity.clone(),
        };
        let (mut pool, started) = (Gossip::new(own, ids::random_u64()), clock::monotonic());
        let (changes, mut sending) = (self.record_changes(), FuturesUnordered::new());
        let (mut seeds, mut reconnect_at) = (Vec::<Region>::new(), Duration::ZERO);
        while !self.home.server.raft().is_outcast() {
            let wake_at = pool.deadline().map_or(reconnect_at, |due| due.min(reconnect_at));
            let mut packets = Vec::new();
            // All branches are cancel-safe.
            tokio::select! {
                Some(Received { regions, data }) = received.recv() => {
                    match pool.receive(&regions, &data, started.elapsed()) {
                        Ok(replies) => packets = replies,
                        Err(error) => tracing::debug!(?regions, %error, "dropped a gossip packet"),
                    }
                }
                Some(()) = sending.next() => continue,
                () = changes.changed() => if self.regions() != seeds {
                    reconnect_at = Duration::ZERO;
                },
                () = tokio::time::sleep(wake_at.saturating_sub(started.elapsed())) => {}
            }
            let now = started.elapsed();
            packets.extend(pool.tick(now));
            if now >= reconnect_at {
                (seeds, reconnect_at) = (self.regions(), now + RECONNECT_INTERVAL);
                for region in &seeds {
                    packets.extend(pool.announce(&region.name, &region.servers, now));
                }
            }
            packets.truncate(MAX_PENDING_PACKETS.saturating_sub(sending.len()));
            for packet in packets {
                sending.push(self.send_packet(packet));
            }
            self.publish(pool.alive());
        }
    }

    async fn send_packet(&self, Packet { to, data }: Packet) {
        let sent = async {
            let conn = self.pool(&to.region)?.conn(&to.server.address).await?;
            conn.send(GOSSIP_PATH, full_body(data), SEND_TIMEOUT).await
        };
        if let Ok(Err(error)) = tokio::time::timeout(SEND_TIMEOUT, sent).await {
            tracing::trace!(region = to.region, %error, "failed to send a gossip packet");
        }
    }

    fn publish(&self, alive: Vec<Peer>) {
        if *self.alive.borrow() == alive {
            return;
        }
        let before = self.alive.borrow().clone();
        let is_missing = |peer: &Peer, others: &[Peer]| {
            peer.region != self.home.region && !others.iter().any(|it| it.server == peer.server)
        };
        for Peer { region, server, .. } in alive.iter().filter(|peer| is_missing(peer, &before)) {
            tracing::info!(region, server = server.name, "server of another region is alive");
        }
        for Peer { region, server, .. } in before.iter().filter(|peer| is_missing(peer, &alive)) {
            tracing::warn!(region, server = server.name, "server of another region has failed");
        }
        self.alive.send_replace(alive);
    }
}
