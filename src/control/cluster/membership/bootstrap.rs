//! Peer discovery: the loop that brings this server into a cluster.
//!
//! Servers with `bootstrap_expect` exchange hellos until `bootstrap_expect.rs` lets one of them
//! bootstrap the cluster. Other new servers, and members whose address changed, send hellos until
//! the leader has recorded them (`admission.rs`). The loop then keeps `servers.json` current and
//! detects this server's removal. The agent runs it on every persistent server.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use stead_raft::{Member, MemberChange};
use stead_sys::clock;
use stead_sys::error::{self, Error, ErrorKind};
use stead_sys::tasks::CancellationToken;

use super::bootstrap_expect::{BootstrapDecision, BootstrapState, PeerHello};
use super::keys::ClusterKeys;
use super::local_server::LocalServer;
use crate::rpc::server_addresses::ServerAddresses;
use crate::{RpcError, lock};

/// Delay between discovery rounds.
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(250);
/// Number of rounds after which discovery slows down, because the peers may not start for days.
const FAST_DISCOVERY_ROUNDS: u32 = 80;
/// Delay between discovery rounds after that.
const SLOW_DISCOVERY_INTERVAL: Duration = Duration::from_secs(2);
/// A rejection that persists this long is treated as final.
const REJECTION_GRACE: Duration = Duration::from_secs(10);
/// Time that removed peers have to respond before a single server that lost its state bootstraps.
const FORMER_PEER_GRACE: Duration = Duration::from_secs(10);

/// Interval at which a server without a leader queries its peers for the reason.
const LEADERLESS_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Bootstraps or joins a cluster. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(super) struct Bootstrapper {
    local: LocalServer,
    keys: ClusterKeys,
    /// Peer addresses, stored outside the Raft directory so that they survive its loss.
    pub(super) peer_addresses: ServerAddresses,
    /// Addresses at which discovery starts. Never held across an await.
    seeds: Arc<Mutex<Vec<String>>>,
}

impl Bootstrapper {
    pub(super) fn new(
        local: LocalServer,
        keys: ClusterKeys,
        peer_addresses: ServerAddresses,
    ) -> Self {
        Self { local, keys, peer_addresses, seeds: Arc::default() }
    }

    /// Returns whether this server is a member of a working cluster. A member without a leader is
    /// not settled, because all of its peers may have moved at once.
    pub(super) fn is_settled(&self) -> bool {
        let raft = &self.local.raft;
        self.local.hello().state == BootstrapState::Member
            && !(raft.is_outcast() || raft.is_refused())
            && (raft.is_led() || raft.members().len() == 1)
    }

    /// Adds seed addresses. Fails on a member of a working cluster.
    pub(super) fn add_seeds(&self, addresses: Vec<String>) -> Result<(), RpcError> {
        if self.local.raft.is_outcast() || self.local.raft.is_refused() {
            return Err(RpcError::new(ErrorKind::Conflict, self.local.raft.quorum()));
        }
        if self.is_settled() {
            let text = "this server already belongs to a cluster";
            let hint = "join the other server to it with `server_join` in its configuration or \
                        `stead server join`; to move this server instead, stop it, move `server` \
                        out of its data directory (that directory has its jobs and variables) and \
                        start it with `-join`";
            return Err(Error::conflict(text).hint(hint).into());
        }
        lock(&self.seeds).extend(addresses);
        Ok(())
    }

    /// Discovers peers, starting at `addresses`, until the cluster has this server's current
    /// record. Then monitors the membership until `stop`.
    pub(super) async fn run(self, addresses: Vec<String>, stop: CancellationToken) {
        self.warn_if_join_ignored(&addresses);
        lock(&self.seeds).extend(addresses);
        if self.local.is_known() {
            // The local membership may be stale: the server may have been removed while it was
            // down.
            let Some((_, failures)) = stop.run_until_cancelled(self.greet_all()).await else {
                return;
            };
            for rejection in failures.iter().filter(|error| error.kind == ErrorKind::Conflict) {
                tracing::error!("{rejection}");
            }
        }
        // Cancelled only on shutdown.
        if stop.run_until_cancelled(self.discover()).await.is_none() {
            return;
        }
        self.local.raft.note_refusal(None);
        if !self.local.member.has_acl && self.have_acl() {
            tracing::warn!(
                "enforcing ACLs because other servers enforce them; hint: remove `acl {{ \
                 enabled = false }}` from this server's configuration; to disable ACLs \
                 everywhere, set it on every server, stop them all and delete `servers.json` \
                 in their data directories"
            );
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            // Cancel-safe: these loops only read and send queries.
            () = self.detect_removal() => {}
            () = self.persist_peers() => {}
        }
    }

    /// Runs discovery rounds until the cluster has this server's current record. Logs each new
    /// reason for waiting.
    async fn discover(&self) {
        let (mut logged, mut rounds, mut rejected_since) = (String::new(), 0, None);
        let started = clock::monotonic();
        while !self.local.is_known() {
            rounds += 1;
            let is_overdue = started.elapsed() > FORMER_PEER_GRACE;
            let Err((reason, failures)) = self.discovery_round(is_overdue).await else { continue };
            // A server that moved may be rejected as a clone until its old process stops
            // responding.
            let rejection = rejection(&failures);
            let now = clock::monotonic();
            rejected_since = rejection.is_some().then(|| rejected_since.unwrap_or(now));
            if rejected_since.is_none_or(|since| now - since > REJECTION_GRACE) {
                self.local.raft.note_refusal(rejection);
            }
            let is_fast = rounds < FAST_DISCOVERY_ROUNDS;
            let delay = if is_fast { DISCOVERY_INTERVAL } else { SLOW_DISCOVERY_INTERVAL };
            tokio::time::sleep(delay).await;
            let failures = failures.into_iter().map(|error| format!("; {error}"));
            let reason = format!("{reason}{}", failures.collect::<String>());
            if reason != logged {
                tracing::info!("server has not joined the cluster yet: {reason}");
                logged = reason;
            }
        }
        if !logged.is_empty() {
            let servers = self.local.raft.members().len();
            tracing::info!(servers, "server joined the cluster");
        }
    }

    /// Runs one discovery round. On failure, returns the reason for waiting and the failed calls.
    async fn discovery_round(&self, is_overdue: bool) -> Result<(), (String, Vec<RpcError>)> {
        if self.local.raft.leadership().borrow().is_leader() {
            let updated = self
                .local
                .raft
                .change_members(MemberChange::Update(
                    self.local.raft.id(),
                    self.local.member.clone(),
                ))
                .await;
            return updated.map_err(|error| (error.to_string(), Vec::new()));
        }
        let (hellos, failures) = Box::pin(self.greet_all()).await;
        if self.local.is_known() {
            return Ok(());
        }
        if !self.local.raft.members().is_empty() {
            let text = format!(
                "the leader has not recorded the new address {} yet",
                self.local.member.address
            );
            return Err((text, failures));
        }
        let is_unanswered = failures.iter().all(|error| error.kind == ErrorKind::Unavailable);
        let decision = if is_overdue && is_unanswered && self.was_alone().await {
            tracing::warn!(
                "bootstrapping an empty cluster: this server was the only one, and its join \
                 addresses belong to removed servers that do not respond"
            );
            BootstrapDecision::Bootstrap([(self.local.raft.id(), self.local.member.clone())].into())
        } else {
            self.local.discovered().decide(&hellos)
        };
        match decision {
            BootstrapDecision::Wait(reason) => Err((reason, failures)),
            BootstrapDecision::Bootstrap(members) => {
                self.bootstrap(members).await.map_err(|error| (error.reason, failures))
            }
        }
    }

    /// Returns whether this server was the only member when it lost its state, has met no server
    /// since, and is configured to join only servers that had left. That is normal after a move.
    async fn was_alone(&self) -> bool {
        let (own, stored) = (self.local.hello(), &self.peer_addresses);
        let had_shrunk = stored.advertised().is_empty()
            && !stored.former().is_empty()
            && stored.recoveries().borrow().is_empty();
        if own.state != BootstrapState::Joining || own.known.len() > 1 || !had_shrunk {
            return false;
        }
        let is_obsolete = |it: &str| it == self.local.member.address || stored.has_known(it);
        let seeds = lock(&self.seeds).clone();
        for seed in seeds {
            let found = tokio::net::lookup_host(seed.as_str()).await;
            if !is_obsolete(&seed)
                && !found.is_ok_and(|mut all| all.any(|it| is_obsolete(&it.to_string())))
            {
                return false;
            }
        }
        true
    }

    /// Shares the key-encryption key with all peers, then bootstraps the cluster.
    async fn bootstrap(&self, members: BTreeMap<u64, Member>) -> Result<(), RpcError> {
        for (_, member) in members.iter().filter(|(id, _)| **id != self.local.raft.id()) {
            self.keys.share_with(&self.local, &member.address).await?;
        }
        let bootstrapped = self.local.raft.bootstrap(members).await;
        bootstrapped.map_err(|error| RpcError::new(ErrorKind::Internal, error::chain(&error)))
    }

    /// Exchanges hellos with every known peer and seed address. A server without a cluster falls
    /// back on the peers that it had before it lost its state.
    async fn greet_all(&self) -> (Vec<PeerHello>, Vec<RpcError>) {
        let own = self.local.hello();
        let known = own.known.iter().filter(|(id, _)| **id != own.id);
        let mut all: Vec<String> = known.map(|(_, member)| member.address.clone()).collect();
        all.extend(lock(&self.seeds).iter().cloned());
        // Include second-hand addresses, because peers may have moved while this server was down.
        all.extend(self.local.discovered().addresses());
        all.sort();
        all.dedup();
        let (mut hellos, mut failures) = self.greet(&all).await;
        // Stored addresses come last, because the configuration may name another cluster on purpose.
        for mut stored in [self.peer_addresses.advertised(), self.peer_addresses.former()] {
            let has_cluster = |it: &PeerHello| it.state == BootstrapState::Member && !it.is_fenced;
            if own.state == BootstrapState::Member || hellos.iter().any(has_cluster) {
                break;
            }
            stored.retain(|address| !all.contains(address));
            let (more_hellos, more_failures) = self.greet(&stored).await;
            hellos.extend(more_hellos);
            failures.extend(more_failures);
        }
        (hellos, failures)
    }

    async fn greet(&self, addresses: &[String]) -> (Vec<PeerHello>, Vec<RpcError>) {
        let calls = addresses.iter().map(|address| self.local.meet(address));
        let (mut hellos, mut failures) = (Vec::new(), Vec::new());
        for reply in futures::future::join_all(calls).await {
            match reply {
                // The seed addresses may include this server.
                Ok(hello) if hello.id == self.local.raft.id() => {}
                Ok(hello) => hellos.push(hello),
                Err(error) => failures.push(error),
            }
        }
        (hellos, failures)
    }

    /// Warns that a single-server cluster ignores its join addresses, except those of former peers.
    fn warn_if_join_ignored(&self, addresses: &[String]) {
        let others = addresses.iter().filter(|address| {
            **address != self.local.member.address && !self.peer_addresses.has_known(address)
        });
        let others = others.map(String::as_str).collect::<Vec<_>>().join(", ");
        if !others.is_empty() && self.local.is_known() && self.local.raft.members().len() == 1 {
            tracing::warn!(
                "this server is already a single-server cluster and does not join {others}; \
                 hint: stop it and move `server` out of its data directory (tasks keep running), \
                 or join the other server to this one"
            );
        }
    }

    /// Returns whether any peer enforces ACLs or once did. Losing those peers must not disable
    /// ACLs.
    fn have_acl(&self) -> bool {
        self.record_acl();
        self.peer_addresses.have_acl()
    }

    fn record_acl(&self) {
        if self.local.raft.has_other(|other| other.has_acl) {
            self.peer_addresses.set_acl(true);
        }
    }

    /// Persists the peer addresses whenever the membership changes.
    async fn persist_peers(&self) {
        let (id, mut members) = (self.local.raft.id(), self.local.raft.follow_members());
        loop {
            let (own, others): (Vec<_>, Vec<_>) =
                members.borrow_and_update().iter().cloned().partition(|server| server.id == id);
            self.record_acl();
            // The membership of a fenced server is outdated.
            if !own.is_empty() && !self.local.raft.is_outcast() {
                self.peer_addresses
                    .set(others.into_iter().map(|server| server.member.address).collect());
            }
            if members.changed().await.is_err() {
                return;
            }
        }
    }

    /// Queries the peers while there is no leader, to detect that this server was removed.
    async fn detect_removal(&self) {
        let mut members = self.local.raft.follow_members();
        while members.wait_for(|members| members.len() > 1).await.is_ok() {
            if self.local.raft.is_led() {
                self.local.raft.note_refusal(None);
            }
            self.local.raft.lost().await;
            let (_, failures) = self.greet_all().await;
            self.local
                .raft
                .note_refusal(rejection(&failures).filter(|_| !self.local.raft.is_led()));
            tokio::time::sleep(LEADERLESS_POLL_INTERVAL).await;
        }
    }
}

/// Returns the reason if a peer rejected this server.
fn rejection(failures: &[RpcError]) -> Option<String> {
    let rejection = failures.iter().find(|error| error.kind == ErrorKind::Conflict)?;
    Some(rejection.reason.clone())
}
