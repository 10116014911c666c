//! The gossip pool of all federated servers: `foca`'s SWIM, with a timer queue and identities.
//!
//! The caller carries the packets over an authenticated transport, and passes the time since any
//! fixed moment. Packets may be lost or reordered.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::time::Duration;

use bytes::Bytes;
use foca::{
    AccumulatingRuntime, Codec, Config, Foca, Header, Identity, NoCustomBroadcast, PeriodicParams,
    PostcardCodec, Timer,
};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use serde::{Deserialize, Serialize};

use crate::directory::{MAX_REGIONS, MAX_SERVERS, RegionServer, is_region_name};

/// Size limit of a packet.
pub const MAX_PACKET_BYTES: usize = 16 * 1024;
/// Maximum number of identities, including those of failed servers.
const MAX_MEMBERS: usize = 2 * MAX_REGIONS * MAX_SERVERS;
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// Time after which a probe is repeated through other servers.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that a server has to refute a suspicion.
const SUSPICION_TIMEOUT: Duration = Duration::from_secs(6);
/// Interval at which a server fetches the member list of a random peer.
const MEMBER_LIST_INTERVAL: Duration = Duration::from_secs(30);

/// The identity of a server in the pool. Of two identities of one server, the greater is current.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Peer {
    /// Increases when the server restarts, or rejoins after it was declared failed.
    pub generation: u64,
    /// Name of the server's region.
    pub region: String,
    /// The server.
    pub server: RegionServer,
}

impl Peer {
    fn is_same_server(&self, other: &Self) -> bool {
        self.server.id == other.server.id && self.region == other.region
    }

    fn is_valid(&self) -> bool {
        is_region_name(&self.region) && self.server.is_valid()
    }
}

impl Identity for Peer {
    type Addr = (String, u64);

    fn renew(&self) -> Option<Self> {
        Some(Self { generation: self.generation.checked_add(1)?, ..self.clone() })
    }

    fn addr(&self) -> Self::Addr {
        (self.region.clone(), self.server.id)
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self > adversary
    }
}

/// A packet to send.
#[derive(Debug, Clone)]
pub struct Packet {
    /// The recipient.
    pub to: Peer,
    /// The content.
    pub data: Bytes,
}

/// A rejected packet.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PacketError {
    /// The packet cannot be decoded, or breaks the protocol.
    #[error("invalid gossip packet: {0}")]
    Invalid(String),
    /// The packet names a sender in a region for which the transport has no certificate.
    #[error("the gossip packet names a sender in another region than its certificate")]
    WrongRegion,
    /// The pool has reached its size limit.
    #[error("the gossip pool has more than {MAX_MEMBERS} servers")]
    Full,
}

/// One server's view of the pool.
pub struct Gossip {
    foca: Foca<Peer, PostcardCodec, SmallRng, NoCustomBroadcast>,
    runtime: AccumulatingRuntime<Peer>,
    /// By due time, and then in the order of their creation.
    timers: BTreeMap<(Duration, u64), Timer<Peer>>,
    created_timers: u64,
}

impl std::fmt::Debug for Gossip {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gossip").field("own", self.foca.identity()).finish_non_exhaustive()
    }
}

impl Gossip {
    /// Creates a pool with one member. `seed` determines the order of probes.
    pub fn new(own: Peer, seed: u64) -> Self {
        let member_list =
            PeriodicParams { frequency: MEMBER_LIST_INTERVAL, num_members: NonZeroUsize::MIN };
        let config = Config {
            probe_period: PROBE_INTERVAL,
            probe_rtt: PROBE_TIMEOUT,
            suspect_to_down_after: SUSPICION_TIMEOUT,
            max_packet_size: NonZeroUsize::new(MAX_PACKET_BYTES).unwrap_or(NonZeroUsize::MIN),
            notify_down_members: true,
            periodic_announce: Some(member_list),
            ..Config::simple()
        };
        let foca = Foca::new(own, config, SmallRng::seed_from_u64(seed), PostcardCodec);
        let runtime = AccumulatingRuntime::new();
        Self { foca, runtime, timers: BTreeMap::new(), created_timers: 0 }
    }

    /// Returns the other servers that have not failed, sorted by region and ID.
    pub fn alive(&self) -> Vec<Peer> {
        let members = self.foca.iter_members().map(foca::Member::id);
        let mut alive: Vec<Peer> = members.filter(|peer| peer.is_valid()).cloned().collect();
        alive.sort_by_cached_key(Identity::addr);
        alive
    }

    /// Returns the time at which [`Self::tick`] has work.
    pub fn deadline(&self) -> Option<Duration> {
        self.timers.first_key_value().map(|((due, _), _)| *due)
    }

    /// Contacts those of a region's servers that are not alive. Call it periodically: it is the
    /// only way to rejoin after a partition.
    pub fn announce(
        &mut self,
        region: &str,
        servers: &[RegionServer],
        now: Duration,
    ) -> Vec<Packet> {
        for server in servers {
            let seed = Peer { generation: 0, region: region.to_owned(), server: server.clone() };
            if !self.foca.iter_members().any(|member| member.id().is_same_server(&seed)) {
                // Fails only for an identity that exceeds the packet size.
                self.foca.announce(seed, &mut self.runtime).unwrap_or_default();
            }
        }
        self.finish(now)
    }

    /// Runs the timers that are due.
    pub fn tick(&mut self, now: Duration) -> Vec<Packet> {
        while let Some(timer) = self.timers.first_entry().filter(|entry| entry.key().0 <= now) {
            // `foca` recovers from its own errors with the next probe.
            self.foca.handle_timer(timer.remove(), &mut self.runtime).unwrap_or_default();
        }
        self.finish(now)
    }

    /// Processes a packet whose sender has a certificate for one of `regions`.
    pub fn receive(
        &mut self,
        regions: &[String],
        data: &[u8],
        now: Duration,
    ) -> Result<Vec<Packet>, PacketError> {
        let invalid = |error: &dyn std::fmt::Display| PacketError::Invalid(error.to_string());
        let header: Header<Peer> =
            Codec::<Peer>::decode_header(&mut PostcardCodec, data).map_err(|it| invalid(&it))?;
        if !regions.contains(&header.src.region) || !header.src.is_valid() {
            return Err(PacketError::WrongRegion);
        }
        if self.foca.iter_membership_state().len() > MAX_MEMBERS {
            return Err(PacketError::Full);
        }
        let own = self.foca.identity().clone();
        let is_newer = |id: &&Peer| id.is_same_server(&header.src) && **id > header.src;
        let newer = self.foca.iter_membership_state().map(foca::Member::id).find(is_newer).cloned();
        // A server that restarts with an earlier clock has a smaller generation than its peers
        // remember. They address it by the old identity, and it continues above that one.
        if header.dst.is_same_server(&own) && header.dst > own {
            let generation = header.dst.generation.saturating_add(1);
            let changed = self.foca.change_identity(Peer { generation, ..own }, &mut self.runtime);
            changed.map_err(|it| invalid(&it))?;
        }
        let handled = match newer {
            Some(newer) => self.foca.announce(newer, &mut self.runtime),
            None => self.foca.handle_data(data, &mut self.runtime),
        };
        handled.map_err(|it| invalid(&it))?;
        let mut packets = self.finish(now);
        for packet in packets.iter_mut().filter(|it| it.to.is_same_server(&header.src)) {
            packet.to.server.address.clone_from(&header.src.server.address);
        }
        Ok(packets)
    }

    /// Queues the new timers and returns the packets.
    fn finish(&mut self, now: Duration) -> Vec<Packet> {
        // After a change of identity, `foca` probes again only once it has applied updates.
        self.foca.apply_many(std::iter::empty(), false, &mut self.runtime).unwrap_or_default();
        while let Some((delay, timer)) = self.runtime.to_schedule() {
            self.created_timers += 1;
            self.timers.insert((now + delay, self.created_timers), timer);
        }
        while self.runtime.to_notify().is_some() {}
        let own = self.foca.identity();
        std::iter::from_fn(|| self.runtime.to_send())
            .filter(|(to, _)| to.is_valid() && !to.is_same_server(own))
            .map(|(to, data)| Packet { to, data })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn peer(index: usize, generation: u64) -> Peer {
        let (id, address) = (u64::try_from(index).unwrap(), index.to_string());
        let server = RegionServer { id, address, ..RegionServer::default() };
        Peer { generation, region: format!("r{index}"), server }
    }

    /// Servers that know only the first one, which knows all. `cut` is disconnected.
    struct Pool {
        servers: Vec<Gossip>,
        now: Duration,
        cut: Option<usize>,
    }

    impl Pool {
        fn new(count: usize, seed: u64) -> Self {
            let servers = (0..count).map(|index| Gossip::new(peer(index, 1000), seed)).collect();
            Self { servers, now: Duration::ZERO, cut: None }
        }

        fn run(&mut self, seconds: u64) {
            for _ in 0..seconds {
                self.now += Duration::from_secs(1);
                for from in 0..self.servers.len() {
                    let mut packets = self.servers[from].tick(self.now);
                    let seeds = if from == 0 { 1..self.servers.len() } else { 0..1 };
                    for seed in seeds.filter(|_| self.now.as_secs() % 5 == 1) {
                        let Peer { region, server, .. } = peer(seed, 0);
                        packets.extend(self.servers[from].announce(&region, &[server], self.now));
                    }
                    self.deliver(packets.into_iter().map(|packet| (from, packet)).collect());
                }
            }
        }

        fn deliver(&mut self, mut queue: VecDeque<(usize, Packet)>) {
            for _ in 0..1000 {
                let Some((from, packet)) = queue.pop_front() else { return };
                let to: usize = packet.to.server.address.parse().unwrap();
                if self.cut.is_none_or(|cut| cut != from && cut != to) {
                    let regions = [format!("r{from}")];
                    let replies = self.servers[to].receive(&regions, &packet.data, self.now);
                    queue.extend(replies.unwrap().into_iter().map(|reply| (to, reply)));
                }
            }
            panic!("the servers keep replying to each other");
        }

        fn counts(&self) -> Vec<usize> {
            self.servers.iter().map(|server| server.alive().len()).collect()
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 32, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default()
        })]

        #[test]
        fn pool_converges_after_a_partition_and_a_restart(
            count in 2..6_usize, victim in 0..2_usize, seed: u64, generation in 0..2000_u64,
        ) {
            let mut pool = Pool::new(count, seed);
            pool.run(40);
            prop_assert_eq!(pool.counts(), vec![count - 1; count]);

            pool.cut = Some(victim);
            pool.run(40);
            let mut expected = vec![count - 2; count];
            expected[victim] = 0;
            prop_assert_eq!(pool.counts(), expected);

            pool.cut = None;
            pool.run(90);
            prop_assert_eq!(pool.counts(), vec![count - 1; count]);

            pool.servers[victim] = Gossip::new(peer(victim, generation), seed);
            pool.run(90);
            prop_assert_eq!(pool.counts(), vec![count - 1; count]);
        }

        #[test]
        fn damaged_packets_cause_no_panic(at in 0..64_usize, byte: u8, tail: Vec<u8>) {
            let Peer { region, server, .. } = peer(1, 0);
            let packets = Gossip::new(peer(0, 1), 0).announce(&region, &[server], Duration::ZERO);
            let mut data = [&packets[0].data[..], &tail].concat();
            let at = at % data.len();
            data[at] = byte;
            let mut server = Gossip::new(peer(1, 1), 0);
            drop(server.receive(&["r0".to_owned()], &data, Duration::ZERO));
            prop_assert!(server.alive().iter().all(Peer::is_valid));
        }
    }

    #[test]
    fn sender_must_be_in_the_region_of_its_certificate() {
        let Peer { region, server, .. } = peer(1, 0);
        let packets = Gossip::new(peer(0, 1), 0).announce(&region, &[server], Duration::ZERO);
        let mut server = Gossip::new(peer(1, 1), 0);
        let mut receive = |region: &str| {
            server.receive(&[region.to_owned()], &packets[0].data, Duration::ZERO).map(drop)
        };
        assert_eq!(receive("r2"), Err(PacketError::WrongRegion));
        assert_eq!(receive("r0"), Ok(()));
        assert_eq!(server.alive(), [peer(0, 1)]);
    }
}
