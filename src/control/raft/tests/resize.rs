//! Simulation of voter changes with delayed and lost messages and crashing servers. It runs real
//! servers on tokio's paused clock.
//!
//! A seed determines the fate of each message and each crash. Election timeouts use openraft's own
//! randomness, so a seed repeats the faults but not always the same execution.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde_json::json;
use stead_state::{Operation, RowTable};
use tokio::time::{Instant, sleep, timeout};

use crate::handle::open::{start, without_disk};
use crate::log::LogStore;
use crate::resize::{ServerStatus, Step, next};
use crate::{
    Bootstrap, Leadership, Member, MemberChange, RaftConfig, RaftHandle, Retention, Role, RpcKind,
    Storage, Timing, Transport, TransportError,
};

/// Number of seeds, unless `STEAD_TEST_SEEDS` overrides it.
const SEEDS: u64 = 40;
/// Timeout of any step once the faults have stopped.
const TIMEOUT: Duration = Duration::from_mins(2);

/// Seeded random generator (`SplitMix64`).
#[derive(Debug)]
struct Rng(u64);

impl Rng {
    fn number(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, bound: u32) -> u32 {
        u32::try_from(self.number() % u64::from(bound)).unwrap()
    }
}

/// The simulated network.
#[derive(Debug)]
struct SimNetwork {
    there: BTreeMap<u64, RaftHandle>,
    rng: Rng,
    /// Percentage of messages that are lost.
    lost: u32,
    /// Messages until one end of a call crashes.
    crash_after: Option<u32>,
    /// Crashes during a joint change, to show that the seeds reach that case.
    crashes_mid_change: u32,
}

/// Delays of a request and its response. `None` means lost.
type Delays = [Option<Duration>; 2];

impl SimNetwork {
    fn delays(&mut self, between: [u64; 2]) -> Delays {
        self.crash_after = match self.crash_after {
            Some(0) => {
                let dies = between[usize::from(self.rng.below(2) == 0)];
                let dead = self.there.remove(&dies);
                self.crashes_mid_change +=
                    u32::from(dead.is_some_and(|server| server.is_changing()));
                None
            }
            left => left.map(|left| left - 1),
        };
        [(); 2].map(|()| {
            let is_lost = self.rng.below(100) < self.lost;
            let late = if self.lost == 0 { 2 } else { 60 };
            let delay = Duration::from_millis(u64::from(self.rng.below(late)));
            (!is_lost).then_some(delay)
        })
    }
}

#[derive(Debug)]
struct Link {
    network: Arc<Mutex<SimNetwork>>,
    own: u64,
}

fn lock(network: &Mutex<SimNetwork>) -> MutexGuard<'_, SimNetwork> {
    network.lock().unwrap()
}

impl Transport for Link {
    fn call(
        &self,
        target: u64,
        address: &str,
        kind: RpcKind,
        body: Bytes,
        limit: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let (network, own, address) = (Arc::clone(&self.network), self.own, address.to_owned());
        Box::pin(async move {
            let [there, back] = lock(&network).delays([own, target]);
            let exchange = timeout(limit, async {
                let arrived = async |late: Option<Duration>| match late {
                    Some(late) => sleep(late).await,
                    None => std::future::pending().await,
                };
                arrived(there).await;
                let known = {
                    let network = lock(&network);
                    network.there.get(&target).filter(|_| network.there.contains_key(&own)).cloned()
                };
                let reply = known?.handle_rpc(kind, &body).await;
                arrived(back).await;
                Some(reply)
            });
            let reason = match exchange.await {
                Ok(Some(Ok(reply))) => return Ok(reply),
                Ok(Some(Err(error))) => error.to_string(),
                Ok(None) => "server is down".to_owned(),
                Err(_) => "timed out".to_owned(),
            };
            Err(TransportError::Unreachable { target, address, reason })
        })
    }
}

struct Server {
    log: LogStore,
    handle: Option<RaftHandle>,
}

struct Simulation {
    network: Arc<Mutex<SimNetwork>>,
    servers: BTreeMap<u64, Server>,
    rng: Rng,
    /// Keys whose writes were acknowledged.
    written: BTreeSet<String>,
    proposed: u32,
    to: usize,
}

fn member(id: u64) -> Member {
    Member { name: format!("s{id}"), address: format!("s{id}.test:4647"), ..Member::default() }
}

impl Simulation {
    /// Starts four servers. The first bootstraps a single-server cluster.
    async fn new(seed: u64) -> Self {
        let mut rng = Rng(seed);
        let (lost, own) = (rng.below(25), Rng(rng.number()));
        let network = SimNetwork {
            there: BTreeMap::new(),
            rng: own,
            lost,
            crash_after: None,
            crashes_mid_change: 0,
        };
        let server = |id| (id, Server { log: LogStore::held(id), handle: None });
        let servers = (1..=4).map(server).collect();
        let (network, written) = (Arc::new(Mutex::new(network)), BTreeSet::new());
        let mut simulation = Self { network, servers, rng, written, proposed: 0, to: 3 };
        for id in 1..=4 {
            simulation.start(id).await;
        }
        simulation
    }

    async fn start(&mut self, id: u64) {
        let server = self.servers.get_mut(&id).unwrap();
        if server.handle.is_some() {
            return;
        }
        let config = RaftConfig {
            storage: Storage::Memory,
            member: member(id),
            bootstrap: if id == 1 { Bootstrap::Alone } else { Bootstrap::Wait },
            timing: Timing {
                heartbeat_ms: 50,
                election_min_ms: 200,
                election_max_ms: 400,
                propose_ms: 1000,
            },
            retention: Retention { snapshot_every: 1_000_000, kept_entries: 1_000_000 },
            transport: Arc::new(Link { network: Arc::clone(&self.network), own: id }),
        };
        let handle = start(config, without_disk(server.log.clone())).await.unwrap();
        lock(&self.network).there.insert(id, handle.clone());
        server.handle = Some(handle);
    }

    /// Stops a server and keeps only its log.
    async fn kill(&mut self, id: u64) {
        lock(&self.network).there.remove(&id);
        if let Some(handle) = self.servers.get_mut(&id).unwrap().handle.take() {
            handle.shutdown().await;
        }
    }

    fn any(&mut self) -> u64 {
        u64::from(self.rng.below(4)) + 1
    }

    /// Returns the server that claims leadership with the highest term.
    fn leader(&self) -> Option<RaftHandle> {
        let network = lock(&self.network);
        let term = |server: &RaftHandle| server.leadership().borrow().term();
        let leading = network.there.values().filter(|server| term(server).is_some());
        leading.max_by_key(|server| term(server)).cloned()
    }

    async fn write(&mut self) {
        let Some(leader) = self.leader() else { return };
        self.proposed += 1;
        let key = format!("k{}", self.proposed);
        let (table, row) = (RowTable::SchedulerConfig, json!({}));
        let intent = Operation::PutRow { table, key: key.clone(), row, check_index: None };
        if leader.propose(intent).await.is_ok() {
            self.written.insert(key);
        }
    }

    async fn inject_fault(&mut self) {
        match self.rng.below(12) {
            0..=2 => self.write().await,
            3 | 4 => lock(&self.network).crash_after = Some(self.rng.below(30)),
            5 => {
                let id = self.any();
                self.kill(id).await;
            }
            6 | 7 => {
                let id = self.any();
                self.start(id).await;
            }
            8 => self.to = 4 - self.to,
            _ => {
                if let Some(leader) = self.leader() {
                    let (network, to) = (Arc::clone(&self.network), self.to);
                    #[expect(
                        clippy::disallowed_methods,
                        reason = "models a command whose caller may disconnect"
                    )]
                    let given = tokio::spawn(async move { command(&leader, &network, to).await });
                    drop(given);
                }
            }
        }
        sleep(Duration::from_millis(u64::from(self.rng.below(500)))).await;
        let dead: Vec<u64> = {
            let network = lock(&self.network);
            self.servers.keys().filter(|id| !network.there.contains_key(id)).copied().collect()
        };
        for id in dead {
            self.kill(id).await;
        }
        self.assert_voter_count();
    }

    /// Asserts that every stable membership has one or three voters.
    fn assert_voter_count(&self) {
        for server in lock(&self.network).there.values().filter(|server| !server.is_changing()) {
            let members = server.members();
            let voters = members.iter().filter(|member| member.role == Role::Voter).count();
            assert!(voters <= 1 || voters == 3, "{members:?}");
        }
    }

    /// Stops the faults, then asserts that the resize completes and no acknowledged write is lost.
    async fn assert_recovers(&mut self) {
        {
            let mut network = lock(&self.network);
            (network.lost, network.crash_after) = (0, None);
        }
        for id in 1..=4 {
            self.start(id).await;
        }
        let begun = Instant::now();
        loop {
            assert!(begun.elapsed() < TIMEOUT, "the cluster never reaches {} voters", self.to);
            if let Some(leader) = self.leader()
                && command(&leader, &self.network, self.to).await
            {
                break;
            }
            sleep(Duration::from_millis(50)).await;
        }
        self.assert_voter_count();
        let leader = self.leader().unwrap();
        let known: BTreeSet<u64> = leader.members().iter().map(|member| member.id).collect();
        for (id, server) in &self.servers {
            let server = server.handle.as_ref().filter(|_| known.contains(id));
            let Some(server) = server else { continue };
            let mut states = server.watch().follow();
            let has_all = states.wait_for(|state| {
                self.written.iter().all(|key| state.row(RowTable::SchedulerConfig, key).is_some())
            });
            let found = timeout(TIMEOUT, has_all).await.is_ok();
            assert!(found, "s{id} lacks acknowledged writes: {:?}", self.written);
        }
    }
}

/// Runs the steps of `operator grow` on the leader. Returns whether they completed.
async fn command(leader: &RaftHandle, network: &Mutex<SimNetwork>, to: usize) -> bool {
    for _ in 0..50 {
        if !matches!(*leader.leadership().borrow(), Leadership::Leader { .. }) {
            return false;
        }
        let (members, progress) = (leader.members(), leader.progress());
        let unknown = (1..=4).find(|id| members.iter().all(|member| member.id != *id));
        if let Some(id) = unknown {
            // Simulate a server join.
            if leader.change_members(MemberChange::TakeIn(id, member(id))).await.is_err() {
                return false;
            }
            continue;
        }
        let last = leader.stats().last_log_index;
        let server_status = |status: &crate::MemberStatus| {
            let index = progress.get(&status.id).and_then(|progress| progress.index);
            let is_there = lock(network).there.contains_key(&status.id);
            ServerStatus {
                id: status.id,
                name: status.member.name.clone(),
                is_voter: status.role == Role::Voter,
                is_leader: status.is_leader,
                behind: index.map(|index| last.saturating_sub(index)),
                rows: None,
                fault: (!is_there).then(|| "unreachable".to_owned()),
            }
        };
        let statuses: Vec<ServerStatus> = members.iter().map(server_status).collect();
        match next(&statuses, leader.is_changing(), to) {
            Step::Change(voters) => {
                if leader.change_members(MemberChange::Voters(voters)).await.is_err() {
                    return false;
                }
            }
            Step::Done => return true,
            Step::Wait(_) => sleep(Duration::from_millis(100)).await,
            Step::Refuse(reason) => panic!("{reason}"),
        }
    }
    false
}

/// Runs one seed. Returns the acknowledged writes and the crashes during a joint change.
async fn run_seed(seed: u64) -> (usize, u32) {
    let mut simulation = Simulation::new(seed).await;
    for _ in 0..20 {
        simulation.inject_fault().await;
    }
    simulation.assert_recovers().await;
    for id in 1..=4 {
        simulation.kill(id).await;
    }
    let crashes_mid_change = lock(&simulation.network).crashes_mid_change;
    (simulation.written.len(), crashes_mid_change)
}

#[test]
fn one_or_three_voters_under_message_loss_and_crashes() {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse().ok());
    let first = number("STEAD_TEST_SEED").unwrap_or(0);
    let seeds = number("STEAD_TEST_SEEDS").unwrap_or(SEEDS);
    let (mut written, mut crashes_mid_change) = (0, 0);
    for seed in first..first + seeds {
        let tried = std::panic::catch_unwind(|| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build()
                .unwrap();
            runtime.block_on(run_seed(seed))
        });
        let Ok(outcome) = tried else { panic!("STEAD_TEST_SEED={seed} STEAD_TEST_SEEDS=1") };
        written += outcome.0;
        crashes_mid_change += outcome.1;
    }
    println!(
        "{seeds} seeds: {written} writes acknowledged, {crashes_mid_change} servers died in the middle of a change"
    );
    assert!(crashes_mid_change > 0, "no server crashed during a joint change");
}
