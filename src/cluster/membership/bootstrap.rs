//! Cluster bootstrap and server join.
//!
//! Servers with `bootstrap_expect` discover each other until one of them bootstraps the cluster.
//! The leader of an existing cluster adds new servers as learners. A member whose address changed
//! reports the new one.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stead_model::Timestamp;
use stead_raft::{Member, MemberChange, MemberStatus, RaftHandle};
use stead_server::secrets::Keyring;
use stead_sys::error::{self, ErrorKind};
use stead_sys::tasks::CancellationToken;
use stead_sys::{clock, ids};

use super::bootstrap_expect::{BootstrapDecision, BootstrapState, DiscoveredPeers, PeerHello};
use super::server_health::PeerHealth;
use crate::cluster::RpcError;
use crate::cluster::pki::ca::CertificateAuthority;
use crate::cluster::pki::tls::Role;
use crate::cluster::rpc::peers::PeerPool;
use crate::cluster::rpc::server_addresses::ServerAddresses;

/// Delay between discovery rounds.
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(250);
/// Number of rounds after which discovery slows down.
const FAST_DISCOVERY_ROUNDS: u32 = 80;
/// Timeout of one membership RPC.
const RPC_TIMEOUT: Duration = Duration::from_secs(2);
/// Time within which a live server responds at its known address.
pub(in crate::cluster) const LIVENESS_TIMEOUT: Duration = Duration::from_secs(1);
/// A rejection that persists this long is treated as final.
const REJECTION_GRACE: Duration = Duration::from_secs(10);
/// Interval at which a server without a leader queries its peers for the reason.
const LEADERLESS_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Bootstraps or joins a cluster. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Bootstrapper {
    raft: RaftHandle,
    /// Random per-process ID. Distinguishes a cloned machine that has the same server ID.
    process: Arc<str>,
    state: BootstrapState,
    keys: ClusterKeys,
    /// This server's current record, which may be newer than the one in the Raft membership.
    member: Member,
    peers: PeerPool,
    peer_addresses: ServerAddresses,
    health: PeerHealth,
    /// Seed addresses. Never held across an await.
    addresses: Arc<Mutex<Vec<String>>>,
    /// Never held across an await.
    discovered: Arc<Mutex<DiscoveredPeers>>,
}

/// Connections and addresses for finding other servers.
#[derive(Debug)]
pub(crate) struct PeerDiscovery {
    pub peers: PeerPool,
    /// Peer addresses, stored outside the Raft directory so that they survive its loss.
    pub peer_addresses: ServerAddresses,
}

/// Keys that all servers share outside the replicated state.
#[derive(Debug, Clone)]
pub(crate) struct ClusterKeys {
    pub keyring: Keyring,
    /// `None` if the operator supplies the certificates.
    pub authority: Option<Arc<CertificateAuthority>>,
    /// Directory that holds the key-encryption key.
    pub directory: PathBuf,
}

/// A server's report on its fitness to vote.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::cluster) struct HealthReport {
    /// Wall clock, in Unix nanoseconds.
    pub clock: i64,
    /// Version of its binary.
    pub version: String,
    /// Peers that it cannot reach, each with the error.
    pub unreached: BTreeMap<u64, String>,
    /// Whether its data disk is full.
    #[serde(default)]
    pub is_full: bool,
}

impl Bootstrapper {
    /// `state` applies until the server is a member of a cluster.
    pub(crate) fn new(
        raft: RaftHandle,
        member: Member,
        state: BootstrapState,
        (keys, PeerDiscovery { peers, peer_addresses }): (ClusterKeys, PeerDiscovery),
    ) -> Self {
        let expect = match state {
            BootstrapState::Waits { expect } => expect,
            BootstrapState::Joins => 0,
            BootstrapState::Belongs | BootstrapState::KeepsNothing => 1,
        };
        let discovered =
            Arc::new(Mutex::new(DiscoveredPeers::new(raft.id(), member.clone(), expect)));
        let process = ids::uuid().into();
        Self {
            raft,
            process,
            state,
            keys,
            member,
            peers,
            peer_addresses,
            health: PeerHealth::default(),
            addresses: Arc::default(),
            discovered,
        }
    }

    fn discovered(&self) -> MutexGuard<'_, DiscoveredPeers> {
        self.discovered.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn hello(&self) -> PeerHello {
        let (id, process) = (self.raft.id(), self.process.to_string());
        let members = self.raft.members();
        if members.is_empty() || self.state == BootstrapState::KeepsNothing {
            let known = self.discovered().known().clone();
            return PeerHello { id, process, standing: self.state, is_outcast: false, known };
        }
        let members = members.into_iter().map(|status| (status.id, status.member));
        let known = members.chain([(id, self.member.clone())]).collect();
        let is_outcast = self.raft.is_outcast();
        PeerHello { id, process, standing: BootstrapState::Belongs, is_outcast, known }
    }

    /// Handles a membership RPC from another server.
    pub(in crate::cluster) async fn handle(
        &self,
        path: &str,
        body: &[u8],
    ) -> Result<Bytes, RpcError> {
        let invalid =
            |error: serde_json::Error| RpcError::new(ErrorKind::Invalid, error.to_string());
        let handle = if path == SHARE_KEY_PATH {
            self.adopt(&serde_json::from_slice::<String>(body).map_err(invalid)?)?;
            serde_json::to_vec(&())
        } else if path == HEALTH_PATH {
            serde_json::to_vec(
                &self.health_report(&serde_json::from_slice(body).map_err(invalid)?).await,
            )
        } else if path == IDENTIFY_PATH {
            serde_json::to_vec(&self.hello())
        } else {
            let other = serde_json::from_slice(body).map_err(invalid)?;
            self.reject_clone(&other).await?;
            self.record_address(&other);
            self.admit(&other).await?;
            self.discovered().merge(&other);
            serde_json::to_vec(&self.hello())
        };
        handle.map(Bytes::from).map_err(invalid)
    }

    /// On the leader, adds a server that has no cluster as a learner, or updates the record of a
    /// member.
    async fn admit(&self, other: &PeerHello) -> Result<(), RpcError> {
        let leads = self.raft.leadership().borrow().is_leader();
        let (true, Some(member)) = (leads, other.known.get(&other.id)) else { return Ok(()) };
        if self.hello().standing != BootstrapState::Belongs {
            return Ok(());
        }
        let known = self.raft.members().into_iter().find(|known| known.id == other.id);
        let done = match (known, other.standing) {
            (Some(known), _) if known.member == *member => return Ok(()),
            (Some(_), _) => {
                self.raft.change_members(MemberChange::Update(other.id, member.clone())).await
            }
            (None, BootstrapState::Waits { .. } | BootstrapState::Joins) => {
                self.check_name(member)?;
                let conn = self.peers.conn(&member.address).await?;
                let key = self.keys.keyring.share();
                conn.call::<_, ()>(SHARE_KEY_PATH, &key, RPC_TIMEOUT).await?;
                tracing::info!(server = %member.name, address = %member.address, "adding server as a learner");
                self.raft.change_members(MemberChange::TakeIn(other.id, member.clone())).await
            }
            (None, BootstrapState::Belongs) if self.is_former_member(other) => {
                let text = "this server was removed from the cluster; hint: to rejoin as a new member, \
                 stop the agent, delete `server` in its data directory and start it again";
                return Err(RpcError::new(ErrorKind::Conflict, text));
            }
            (None, BootstrapState::Belongs | BootstrapState::KeepsNothing) => return Ok(()),
        };
        done.map_err(|error| RpcError::new(error.kind(), error.to_string()))
    }

    /// Rejects a new server that has the name of a live member, which would make the name
    /// ambiguous.
    fn check_name(&self, new: &Member) -> Result<(), RpcError> {
        let progress = self.raft.progress();
        let is_alive = |known: &MemberStatus| {
            let silence = progress.get(&known.id).and_then(|progress| progress.silence);
            known.is_leader || silence.is_some_and(|silence| silence < LIVENESS_TIMEOUT)
        };
        let has_same_name = |known: &&MemberStatus| {
            known.member.name == new.name && known.member.address != new.address && is_alive(known)
        };
        let Some(known) = self.raft.members().iter().find(has_same_name).cloned() else {
            return Ok(());
        };
        let text = format!(
            "the server at {} is also named `{}`; hint: give this server a unique `name` in \
             its configuration",
            known.member.address, new.name
        );
        Err(RpcError::new(ErrorKind::Conflict, text))
    }

    /// Rejects a server while another process with the same ID responds at the member's known
    /// address. One of the two machines is then a clone.
    async fn reject_clone(&self, other: &PeerHello) -> Result<(), RpcError> {
        let Some(at) = self.find_clone(other).await else { return Ok(()) };
        let text = format!(
            "a running server at {at} has the same ID as this server, so one machine is a \
             clone of the other; hint: on the clone, stop the agent, delete `server` and \
             `client` in its data directory and start it again"
        );
        Err(RpcError::new(ErrorKind::Conflict, text))
    }

    /// Returns the address of another process with the same server ID as `other`. A server can have
    /// several addresses, so only the process ID identifies a clone.
    async fn find_clone(&self, other: &PeerHello) -> Option<String> {
        // Older servers send no process ID.
        let is_another = |process: &str| {
            !process.is_empty() && !other.process.is_empty() && process != other.process
        };
        if other.id == self.raft.id() {
            return is_another(&self.process).then(|| self.member.address.clone());
        }
        let known = self.raft.members().into_iter().find(|known| known.id == other.id)?;
        let at = known.member.address;
        let calls = async {
            let conn = self.peers.conn(&at).await?;
            conn.call::<_, PeerHello>(IDENTIFY_PATH, &(), LIVENESS_TIMEOUT).await
        };
        let bootstrap = tokio::time::timeout(LIVENESS_TIMEOUT, calls).await.ok()?.ok()?;
        (bootstrap.id == other.id && is_another(&bootstrap.process)).then_some(at)
    }

    /// Returns a member's address in the Raft membership if it differs from the one that the member
    /// reports.
    fn stale_address(&self, other: &PeerHello) -> Option<String> {
        let reported = other.known.get(&other.id)?;
        let known = self.raft.members().into_iter().find(|known| known.id == other.id)?;
        Some(known.member.address).filter(|address| *address != reported.address)
    }

    /// Routes Raft traffic to the reported address. If all servers have moved, no leader can be
    /// elected to commit the new addresses.
    fn record_address(&self, other: &PeerHello) {
        if self.raft.is_led() && self.stale_address(other).is_some() {
            // The leader detects the change and replicates it.
            return;
        }
        if let Some(member) = other.known.get(&other.id) {
            self.peers.record_address(other.id, &member.address);
        }
    }

    /// Returns whether `other` lists a member of this cluster as its peer.
    fn is_former_member(&self, other: &PeerHello) -> bool {
        self.raft.members().iter().any(|member| other.known.contains_key(&member.id))
    }

    /// Reports this server's health, including which of `others` it cannot reach.
    async fn health_report(&self, others: &BTreeMap<u64, Member>) -> HealthReport {
        let others = others.iter().filter(|(id, _)| **id != self.raft.id());
        let calls = others.map(|(id, member)| async {
            self.check_reachable(*id, member).await.err().map(|error| (*id, error.reason))
        });
        let unreached = futures::future::join_all(calls).await.into_iter().flatten().collect();
        let (version, is_full) = (self.member.version.clone(), self.raft.disk_trouble().is_some());
        HealthReport { clock: clock::unix_nanos(), version, unreached, is_full }
    }

    async fn check_reachable(&self, id: u64, member: &Member) -> Result<(), RpcError> {
        let conn = self.peers.conn(&member.address).await?;
        let bootstrap: PeerHello = conn.call(HELLO_PATH, &self.hello(), RPC_TIMEOUT).await?;
        if bootstrap.id == id {
            return Ok(());
        }
        let reason = format!("a different server responds at {}", member.address);
        Err(RpcError::new(ErrorKind::Conflict, reason))
    }

    /// Fetches a peer's health report, including which of `others` it cannot reach, and its clock
    /// offset in nanoseconds.
    pub(in crate::cluster) async fn probe_with_peers(
        &self,
        id: u64,
        member: &Member,
        others: &BTreeMap<u64, Member>,
    ) -> Result<(HealthReport, i64), RpcError> {
        // A server that lost its disk has a new ID, even at the old address.
        self.check_reachable(id, member).await?;
        // Measure the offset separately, because the reachability checks would distort it.
        let (_, offset_ns) = self.probe(member).await?;
        let conn = self.peers.conn(&member.address).await?;
        Ok((conn.call(HEALTH_PATH, others, RPC_TIMEOUT * 3).await?, offset_ns))
    }

    /// Fetches a peer's health report without reachability checks, and its clock offset in
    /// nanoseconds.
    pub(in crate::cluster) async fn probe(
        &self,
        member: &Member,
    ) -> Result<(HealthReport, i64), RpcError> {
        let conn = self.peers.conn(&member.address).await?;
        let none = BTreeMap::<u64, Member>::new();
        let before = clock::unix_nanos();
        let health_report: HealthReport = conn.call(HEALTH_PATH, &none, RPC_TIMEOUT).await?;
        let offset_ns = health_report.clock - before.midpoint(clock::unix_nanos());
        Ok((health_report, offset_ns))
    }

    /// Returns the peer problems that this server found as leader.
    pub(in crate::cluster) fn health(&self) -> &PeerHealth {
        &self.health
    }

    pub(in crate::cluster) fn authority(&self) -> Option<&CertificateAuthority> {
        self.keys.authority.as_deref()
    }

    /// Returns an owned handle to the CA.
    pub(crate) fn signer(&self) -> Option<Arc<CertificateAuthority>> {
        self.keys.authority.clone()
    }

    /// Creates a join token. Returns it with the address to join.
    pub(in crate::cluster) fn token(
        &self,
        role: Role,
        until: Timestamp,
    ) -> Result<(String, String), RpcError> {
        let none = || {
            let text = "this cluster uses operator-supplied certificates; hint: issue new ones with the \
             same CA, or use the built-in CA with `tls { rpc = true }` and no certificate \
             files";
            RpcError::new(ErrorKind::Invalid, text)
        };
        let token = self.authority().ok_or_else(none)?.token(role, until);
        let token =
            token.map_err(|error| RpcError::new(ErrorKind::Internal, error::chain(&error)))?;
        Ok((token, self.member.address.clone()))
    }

    /// Prepares a forced recovery and stops the agent. After a restart, this server is a
    /// single-server cluster.
    pub(in crate::cluster) fn recover(&self) -> Result<(), RpcError> {
        if !self.raft.is_lost() {
            let text = if self.raft.is_led() {
                "this server has a leader, so there is nothing to recover; hint: `stead \
                 operator shrink -to 1` reduces three servers to one"
            } else {
                "this server had a leader moments ago, so quorum is not lost yet; hint: retry \
                 in a few seconds"
            };
            return Err(RpcError::new(ErrorKind::Conflict, text));
        }
        if self.raft.members().is_empty() {
            let text = "this server is not in a cluster yet, so there is nothing to recover; hint: to \
             bootstrap a single server, start it with `bootstrap_expect = 1`";
            return Err(RpcError::new(ErrorKind::Conflict, text));
        }
        let (directory, address) = (&self.keys.directory, &self.member.address);
        let voters =
            self.raft.members().into_iter().filter(|server| server.role == stead_raft::Role::Voter);
        let others = voters.filter(|server| server.id != self.raft.id());
        let lost = others.map(|server| (server.id, server.member.address)).collect();
        let prepared = stead_raft::prepare_recovery(directory, (self.raft.id(), address), lost);
        prepared.map_err(|error| RpcError::new(ErrorKind::Internal, error::chain(&error)))?;
        // Shut down as on a normal stop. systemd then restarts the agent.
        nix::sys::signal::raise(nix::sys::signal::Signal::SIGTERM).map_err(|error| {
            RpcError::new(ErrorKind::Internal, format!("failed to stop this agent: {error}"))
        })
    }

    pub(in crate::cluster) fn raft(&self) -> &RaftHandle {
        &self.raft
    }

    /// Adds seed addresses. Fails on a member of a working cluster.
    pub(in crate::cluster) fn add_seeds(&self, addresses: Vec<String>) -> Result<(), RpcError> {
        if self.raft.is_outcast() || self.raft.is_refused() {
            return Err(RpcError::new(ErrorKind::Conflict, self.raft.quorum()));
        }
        // A member without a leader accepts addresses, because all of its peers may have moved at
        // once.
        let is_settled = self.raft.is_led() || self.raft.members().len() == 1;
        if self.hello().standing == BootstrapState::Belongs && is_settled {
            let text = "this server already belongs to a cluster; hint: join the other server to it with \
             `server_join` in its configuration or `stead server join`; to move this server \
             instead, stop it, delete `server` in its data directory (this discards its \
             cluster state) and start it with `-join`";
            return Err(RpcError::new(ErrorKind::Conflict, text));
        }
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner).extend(addresses);
        Ok(())
    }

    /// Adopts the key-encryption key of the bootstrapping server or leader. A cluster member
    /// rejects this, because data encrypted with its own key would be lost.
    fn adopt(&self, shared: &str) -> Result<(), RpcError> {
        if !matches!(self.hello().standing, BootstrapState::Waits { .. } | BootstrapState::Joins) {
            return Err(RpcError::new(
                ErrorKind::Conflict,
                "the server already has a cluster and its own key",
            ));
        }
        let adopted = self.keys.keyring.adopt(&self.keys.directory, shared);
        adopted.map_err(|error| RpcError::new(ErrorKind::Internal, error::chain(&error)))
    }

    /// Shares the key-encryption key with all peers, then bootstraps the cluster.
    async fn bootstrap(&self, members: BTreeMap<u64, Member>) -> Result<(), RpcError> {
        let key = self.keys.keyring.share();
        for (_, member) in members.iter().filter(|(id, _)| **id != self.raft.id()) {
            let conn = self.peers.conn(&member.address).await?;
            conn.call::<_, ()>(SHARE_KEY_PATH, &key, RPC_TIMEOUT).await?;
        }
        let bootstrapped = self.raft.bootstrap(members).await;
        bootstrapped.map_err(|error| RpcError::new(ErrorKind::Internal, error::chain(&error)))
    }

    /// Returns whether the Raft membership contains this server's current record.
    fn is_known(&self) -> bool {
        let id = self.raft.id();
        self.raft.members().iter().any(|known| known.id == id && known.member == self.member)
    }

    /// Runs one discovery round. On failure, returns the reason for waiting and the failed calls.
    async fn discovery_round(&self) -> Result<(), (String, Vec<RpcError>)> {
        if self.raft.leadership().borrow().is_leader() {
            let updated = self
                .raft
                .change_members(MemberChange::Update(self.raft.id(), self.member.clone()))
                .await;
            return updated.map_err(|error| (error.to_string(), Vec::new()));
        }
        let (hellos, failures) = self.greet_all().await;
        if self.is_known() {
            return Ok(());
        }
        if !self.raft.members().is_empty() {
            let text =
                format!("the leader has not recorded the new address {} yet", self.member.address);
            return Err((text, failures));
        }
        let decision = self.discovered().decide(&hellos);
        match decision {
            BootstrapDecision::Wait(reason) => Err((reason, failures)),
            BootstrapDecision::Bootstrap(members) => {
                self.bootstrap(members).await.map_err(|error| (error.reason, failures))
            }
        }
    }

    /// Discovers peers, starting at `addresses`, until the cluster has this server's current
    /// record. Then monitors the membership until `stop`.
    pub(crate) async fn run(self, addresses: Vec<String>, stop: CancellationToken) {
        self.warn_if_join_ignored(&addresses);
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner).extend(addresses);
        if self.is_known() {
            // The local membership may be stale: the server may have been removed while it was
            // down.
            let Some((_, failures)) = stop.run_until_cancelled(self.greet_all()).await else {
                return;
            };
            for rejection in failures.iter().filter(|error| error.kind == ErrorKind::Conflict) {
                tracing::error!("{rejection}");
            }
        }
        let (mut reported, mut rounds, mut rejected_since) = (String::new(), 0, None);
        while !self.is_known() {
            rounds += 1;
            let discovery_round = async {
                let Err((reason, failures)) = self.discovery_round().await else { return None };
                // A server that moved may be rejected as a clone until its old process stops
                // responding.
                let rejection = rejection(&failures);
                let now = clock::monotonic();
                rejected_since = rejection.is_some().then(|| rejected_since.unwrap_or(now));
                if rejected_since.is_none_or(|since| now - since > REJECTION_GRACE) {
                    self.raft.note_refusal(rejection);
                }
                // Slow down, because the peers may not start for days.
                tokio::time::sleep(if rounds < FAST_DISCOVERY_ROUNDS {
                    DISCOVERY_INTERVAL
                } else {
                    DISCOVERY_INTERVAL * 8
                })
                .await;
                let failures = failures.into_iter().map(|error| format!("; {error}"));
                Some(format!("{reason}{}", failures.collect::<String>()))
            };
            let reason = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                // Cancelled only on shutdown.
                reason = discovery_round => reason,
            };
            if let Some(reason) = reason.filter(|reason| *reason != reported) {
                tracing::info!("server has not joined the cluster yet: {reason}");
                reported = reason;
            }
        }
        if !reported.is_empty() {
            let servers = self.raft.members().len();
            tracing::info!(servers, "server joined the cluster");
        }
        self.raft.note_refusal(None);
        if !self.member.has_acl && self.have_acl() {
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

    /// Warns that a single-server cluster ignores its join addresses.
    fn warn_if_join_ignored(&self, addresses: &[String]) {
        let others = addresses.iter().filter(|address| **address != self.member.address);
        let others = others.map(String::as_str).collect::<Vec<_>>().join(", ");
        if !others.is_empty() && self.is_known() && self.raft.members().len() == 1 {
            tracing::warn!(
                "this server is already a single-server cluster and does not join {others}; \
                 hint: stop it and delete `server` in its data directory (tasks keep \
                 running), or join the other server to this one"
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
        if self.raft.has_other(|other| other.has_acl) {
            self.peer_addresses.set_acl(true);
        }
    }

    /// Persists the peer addresses whenever the membership changes.
    async fn persist_peers(&self) {
        let (id, mut members) = (self.raft.id(), self.raft.follow_members());
        loop {
            let (own, others): (Vec<_>, Vec<_>) =
                members.borrow_and_update().iter().cloned().partition(|server| server.id == id);
            self.record_acl();
            if !own.is_empty() {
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
        let mut members = self.raft.follow_members();
        while members.wait_for(|members| members.len() > 1).await.is_ok() {
            if self.raft.is_led() {
                self.raft.note_refusal(None);
            }
            self.raft.lost().await;
            let (_, failures) = self.greet_all().await;
            self.raft.note_refusal(rejection(&failures).filter(|_| !self.raft.is_led()));
            tokio::time::sleep(LEADERLESS_POLL_INTERVAL).await;
        }
    }

    /// Exchanges hellos with every known peer and seed address.
    async fn greet_all(&self) -> (Vec<PeerHello>, Vec<RpcError>) {
        let own = self.hello();
        let known = own.known.iter().filter(|(id, _)| **id != own.id);
        let mut all: Vec<String> = known.map(|(_, member)| member.address.clone()).collect();
        all.extend(self.addresses.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned());
        // Include second-hand addresses, because peers may have moved while this server was down.
        all.extend(self.discovered().known().values().map(|member| member.address.clone()));
        all.sort();
        all.dedup();
        let calls = all.iter().map(|address| async {
            let conn = self.peers.conn(address).await?;
            conn.call::<_, PeerHello>(HELLO_PATH, &own, RPC_TIMEOUT).await
        });
        let (mut hellos, mut failures) = (Vec::new(), Vec::new());
        for handle in futures::future::join_all(calls).await {
            match handle {
                // The seed addresses may include this server.
                Ok(handle) if handle.id == own.id => {}
                Ok(handle) => {
                    self.record_address(&handle);
                    self.discovered().merge(&handle);
                    hellos.push(handle);
                }
                Err(error) => failures.push(error),
            }
        }
        (hellos, failures)
    }
}

/// Returns the reason if a peer rejected this server.
fn rejection(failures: &[RpcError]) -> Option<String> {
    let rejection = failures.iter().find(|error| error.kind == ErrorKind::Conflict)?;
    Some(rejection.reason.clone())
}

/// Path prefix of the membership RPCs.
pub(in crate::cluster) const MEMBERSHIP_PREFIX: &str = "/founding/";
const HELLO_PATH: &str = "/founding/meet";
const SHARE_KEY_PATH: &str = "/founding/share-key";
const HEALTH_PATH: &str = "/founding/look";
pub(in crate::cluster) const IDENTIFY_PATH: &str = "/founding/who";
