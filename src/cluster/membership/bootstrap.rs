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
use stead_sys::error::{self, Kind};
use stead_sys::tasks::Stop;
use stead_sys::{clock, ids};

use super::bootstrap_expect::{Circle, Introduction, Standing, Verdict};
use super::server_health::Conditions;
use crate::cluster::RpcError;
use crate::cluster::pki::ca::Authority;
use crate::cluster::pki::tls::Role;
use crate::cluster::rpc::peers::Peers;
use crate::cluster::rpc::server_addresses::ServerAddresses;

/// Delay between discovery rounds.
const ROUND: Duration = Duration::from_millis(250);
/// Number of rounds after which discovery slows down.
const EAGER: u32 = 80;
/// Timeout of one membership RPC.
const PATIENCE: Duration = Duration::from_secs(2);
/// Time within which a live server responds at its known address.
pub(in crate::cluster) const ALIVE: Duration = Duration::from_secs(1);
/// A rejection that persists this long is treated as final.
const REFUSED_FOR: Duration = Duration::from_secs(10);
/// Interval at which a server without a leader queries its peers for the reason.
const WONDER: Duration = Duration::from_secs(10);

/// Bootstraps or joins a cluster. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Founding {
    raft: RaftHandle,
    /// Random per-process ID. Distinguishes a cloned machine that has the same server ID.
    process: Arc<str>,
    standing: Standing,
    secrets: Secrets,
    /// This server's current record, which may be newer than the one in the Raft membership.
    member: Member,
    lines: Peers,
    companions: ServerAddresses,
    conditions: Conditions,
    /// Seed addresses. Never held across an await.
    addresses: Arc<Mutex<Vec<String>>>,
    /// Never held across an await.
    circle: Arc<Mutex<Circle>>,
}

/// Connections and addresses for finding other servers.
#[derive(Debug)]
pub(crate) struct Ways {
    pub lines: Peers,
    /// Peer addresses, stored outside the Raft directory so that they survive its loss.
    pub companions: ServerAddresses,
}

/// Keys that all servers share outside the replicated state.
#[derive(Debug, Clone)]
pub(crate) struct Secrets {
    pub keyring: Keyring,
    /// `None` if the operator supplies the certificates.
    pub authority: Option<Arc<Authority>>,
    /// Directory that holds the key-encryption key.
    pub directory: PathBuf,
}

/// A server's report on its fitness to vote.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::cluster) struct Look {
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

impl Founding {
    /// `state` applies until the server is a member of a cluster.
    pub(crate) fn new(
        raft: RaftHandle,
        member: Member,
        standing: Standing,
        (secrets, Ways { lines, companions }): (Secrets, Ways),
    ) -> Self {
        let expect = match standing {
            Standing::Waits { expect } => expect,
            Standing::Joins => 0,
            Standing::Belongs | Standing::KeepsNothing => 1,
        };
        let circle = Arc::new(Mutex::new(Circle::new(raft.id(), member.clone(), expect)));
        let process = ids::uuid().into();
        Self {
            raft,
            process,
            standing,
            secrets,
            member,
            lines,
            companions,
            conditions: Conditions::default(),
            addresses: Arc::default(),
            circle,
        }
    }

    fn circle(&self) -> MutexGuard<'_, Circle> {
        self.circle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn introduction(&self) -> Introduction {
        let (id, process) = (self.raft.id(), self.process.to_string());
        let members = self.raft.members();
        if members.is_empty() || self.standing == Standing::KeepsNothing {
            let known = self.circle().known().clone();
            return Introduction { id, process, standing: self.standing, is_outcast: false, known };
        }
        let members = members.into_iter().map(|status| (status.id, status.member));
        let known = members.chain([(id, self.member.clone())]).collect();
        let is_outcast = self.raft.is_outcast();
        Introduction { id, process, standing: Standing::Belongs, is_outcast, known }
    }

    /// Handles a membership RPC from another server.
    pub(in crate::cluster) async fn answer(
        &self,
        path: &str,
        body: &[u8],
    ) -> Result<Bytes, RpcError> {
        let unread = |error: serde_json::Error| RpcError::new(Kind::Invalid, error.to_string());
        let answer = if path == SHARE {
            self.adopt(&serde_json::from_slice::<String>(body).map_err(unread)?)?;
            serde_json::to_vec(&())
        } else if path == LOOK {
            serde_json::to_vec(&self.look(&serde_json::from_slice(body).map_err(unread)?).await)
        } else if path == WHO {
            serde_json::to_vec(&self.introduction())
        } else {
            let other = serde_json::from_slice(body).map_err(unread)?;
            self.check_alone(&other).await?;
            self.note(&other);
            self.take_in(&other).await?;
            self.circle().meet(&other);
            serde_json::to_vec(&self.introduction())
        };
        answer.map(Bytes::from).map_err(unread)
    }

    /// On the leader, adds a server that has no cluster as a learner, or updates the record of a
    /// member.
    async fn take_in(&self, other: &Introduction) -> Result<(), RpcError> {
        let leads = self.raft.leadership().borrow().is_leader();
        let (true, Some(member)) = (leads, other.known.get(&other.id)) else { return Ok(()) };
        if self.introduction().standing != Standing::Belongs {
            return Ok(());
        }
        let known = self.raft.members().into_iter().find(|known| known.id == other.id);
        let done = match (known, other.standing) {
            (Some(known), _) if known.member == *member => return Ok(()),
            (Some(_), _) => {
                self.raft.change_members(MemberChange::Update(other.id, member.clone())).await
            }
            (None, Standing::Waits { .. } | Standing::Joins) => {
                self.check_name(member)?;
                let line = self.lines.line(&member.address).await?;
                let key = self.secrets.keyring.share();
                line.ask::<_, ()>(SHARE, &key, PATIENCE).await?;
                tracing::info!(server = %member.name, address = %member.address, "adding server as a learner");
                self.raft.change_members(MemberChange::TakeIn(other.id, member.clone())).await
            }
            (None, Standing::Belongs) if self.was_here(other) => {
                let text = "this server was removed from the cluster; hint: to rejoin as a new member, \
                 stop the agent, delete `server` in its data directory and start it again";
                return Err(RpcError::new(Kind::Conflict, text));
            }
            (None, Standing::Belongs | Standing::KeepsNothing) => return Ok(()),
        };
        done.map_err(|error| RpcError::new(error.kind(), error.to_string()))
    }

    /// Rejects a new server that has the name of a live member, which would make the name
    /// ambiguous.
    fn check_name(&self, new: &Member) -> Result<(), RpcError> {
        let progress = self.raft.progress();
        let is_alive = |known: &MemberStatus| {
            let silence = progress.get(&known.id).and_then(|progress| progress.silence);
            known.is_leader || silence.is_some_and(|silence| silence < ALIVE)
        };
        let is_namesake = |known: &&MemberStatus| {
            known.member.name == new.name && known.member.address != new.address && is_alive(known)
        };
        let Some(known) = self.raft.members().iter().find(is_namesake).cloned() else {
            return Ok(());
        };
        let text = format!(
            "the server at {} is also named `{}`; hint: give this server a unique `name` in \
             its configuration",
            known.member.address, new.name
        );
        Err(RpcError::new(Kind::Conflict, text))
    }

    /// Rejects a server while another process with the same ID responds at the member's known
    /// address. One of the two machines is then a clone.
    async fn check_alone(&self, other: &Introduction) -> Result<(), RpcError> {
        let Some(at) = self.twin(other).await else { return Ok(()) };
        let text = format!(
            "a running server at {at} has the same ID as this server, so one machine is a \
             clone of the other; hint: on the clone, stop the agent, delete `server` and \
             `client` in its data directory and start it again"
        );
        Err(RpcError::new(Kind::Conflict, text))
    }

    /// Returns the address of another process with the same server ID as `other`. A server can have
    /// several addresses, so only the process ID identifies a clone.
    async fn twin(&self, other: &Introduction) -> Option<String> {
        // Older servers send no process ID.
        let is_another = |process: &str| {
            !process.is_empty() && !other.process.is_empty() && process != other.process
        };
        if other.id == self.raft.id() {
            return is_another(&self.process).then(|| self.member.address.clone());
        }
        let known = self.raft.members().into_iter().find(|known| known.id == other.id)?;
        let at = known.member.address;
        let asked = async {
            let line = self.lines.line(&at).await?;
            line.ask::<_, Introduction>(WHO, &(), ALIVE).await
        };
        let found = tokio::time::timeout(ALIVE, asked).await.ok()?.ok()?;
        (found.id == other.id && is_another(&found.process)).then_some(at)
    }

    /// Returns a member's address in the Raft membership if it differs from the one that the member
    /// reports.
    fn other_place(&self, other: &Introduction) -> Option<String> {
        let told = other.known.get(&other.id)?;
        let known = self.raft.members().into_iter().find(|known| known.id == other.id)?;
        Some(known.member.address).filter(|address| *address != told.address)
    }

    /// Routes Raft traffic to the reported address. If all servers have moved, no leader can be
    /// elected to commit the new addresses.
    fn note(&self, other: &Introduction) {
        if self.raft.is_led() && self.other_place(other).is_some() {
            // The leader detects the change and replicates it.
            return;
        }
        if let Some(member) = other.known.get(&other.id) {
            self.lines.note(other.id, &member.address);
        }
    }

    /// Returns whether `other` lists a member of this cluster as its peer.
    fn was_here(&self, other: &Introduction) -> bool {
        self.raft.members().iter().any(|member| other.known.contains_key(&member.id))
    }

    /// Reports this server's health, including which of `others` it cannot reach.
    async fn look(&self, others: &BTreeMap<u64, Member>) -> Look {
        let others = others.iter().filter(|(id, _)| **id != self.raft.id());
        let asked = others.map(|(id, member)| async {
            self.reach(*id, member).await.err().map(|error| (*id, error.reason))
        });
        let unreached = futures::future::join_all(asked).await.into_iter().flatten().collect();
        let (version, is_full) = (self.member.version.clone(), self.raft.disk_trouble().is_some());
        Look { clock: clock::unix_nanos(), version, unreached, is_full }
    }

    async fn reach(&self, id: u64, member: &Member) -> Result<(), RpcError> {
        let line = self.lines.line(&member.address).await?;
        let found: Introduction = line.ask(MEET, &self.introduction(), PATIENCE).await?;
        if found.id == id {
            return Ok(());
        }
        let reason = format!("a different server responds at {}", member.address);
        Err(RpcError::new(Kind::Conflict, reason))
    }

    /// Fetches a peer's health report, including which of `others` it cannot reach, and its clock
    /// offset in nanoseconds.
    pub(in crate::cluster) async fn look_at(
        &self,
        id: u64,
        member: &Member,
        others: &BTreeMap<u64, Member>,
    ) -> Result<(Look, i64), RpcError> {
        // A server that lost its disk has a new ID, even at the old address.
        self.reach(id, member).await?;
        // Measure the offset separately, because the reachability checks would distort it.
        let (_, ahead) = self.glance(member).await?;
        let line = self.lines.line(&member.address).await?;
        Ok((line.ask(LOOK, others, PATIENCE * 3).await?, ahead))
    }

    /// Fetches a peer's health report without reachability checks, and its clock offset in
    /// nanoseconds.
    pub(in crate::cluster) async fn glance(
        &self,
        member: &Member,
    ) -> Result<(Look, i64), RpcError> {
        let line = self.lines.line(&member.address).await?;
        let none = BTreeMap::<u64, Member>::new();
        let before = clock::unix_nanos();
        let look: Look = line.ask(LOOK, &none, PATIENCE).await?;
        let ahead = look.clock - before.midpoint(clock::unix_nanos());
        Ok((look, ahead))
    }

    /// Returns the peer problems that this server found as leader.
    pub(in crate::cluster) fn conditions(&self) -> &Conditions {
        &self.conditions
    }

    pub(in crate::cluster) fn authority(&self) -> Option<&Authority> {
        self.secrets.authority.as_deref()
    }

    /// Returns an owned handle to the CA.
    pub(crate) fn signer(&self) -> Option<Arc<Authority>> {
        self.secrets.authority.clone()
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
            RpcError::new(Kind::Invalid, text)
        };
        let token = self.authority().ok_or_else(none)?.token(role, until);
        let token = token.map_err(|error| RpcError::new(Kind::Internal, error::chain(&error)))?;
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
            return Err(RpcError::new(Kind::Conflict, text));
        }
        if self.raft.members().is_empty() {
            let text = "this server is not in a cluster yet, so there is nothing to recover; hint: to \
             bootstrap a single server, start it with `bootstrap_expect = 1`";
            return Err(RpcError::new(Kind::Conflict, text));
        }
        let (directory, address) = (&self.secrets.directory, &self.member.address);
        let voters =
            self.raft.members().into_iter().filter(|one| one.role == stead_raft::Role::Voter);
        let others = voters.filter(|one| one.id != self.raft.id());
        let lost = others.map(|one| (one.id, one.member.address)).collect();
        let prepared = stead_raft::prepare(directory, (self.raft.id(), address), lost);
        prepared.map_err(|error| RpcError::new(Kind::Internal, error::chain(&error)))?;
        // Shut down as on a normal stop. systemd then restarts the agent.
        nix::sys::signal::raise(nix::sys::signal::Signal::SIGTERM)
            .map_err(|error| RpcError::new(Kind::Internal, format!("failed to stop this agent: {error}")))
    }

    pub(in crate::cluster) fn raft(&self) -> &RaftHandle {
        &self.raft
    }

    /// Adds seed addresses. Fails on a member of a working cluster.
    pub(in crate::cluster) fn look_for(&self, addresses: Vec<String>) -> Result<(), RpcError> {
        if self.raft.is_outcast() || self.raft.is_refused() {
            return Err(RpcError::new(Kind::Conflict, self.raft.quorum()));
        }
        // A member without a leader accepts addresses, because all of its peers may have moved at
        // once.
        let is_settled = self.raft.is_led() || self.raft.members().len() == 1;
        if self.introduction().standing == Standing::Belongs && is_settled {
            let text = "this server already belongs to a cluster; hint: join the other server to it with \
             `server_join` in its configuration or `stead server join`; to move this server \
             instead, stop it, delete `server` in its data directory (this discards its \
             cluster state) and start it with `-join`";
            return Err(RpcError::new(Kind::Conflict, text));
        }
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner).extend(addresses);
        Ok(())
    }

    /// Adopts the key-encryption key of the bootstrapping server or leader. A cluster member
    /// rejects this, because data encrypted with its own key would be lost.
    fn adopt(&self, shared: &str) -> Result<(), RpcError> {
        if !matches!(self.introduction().standing, Standing::Waits { .. } | Standing::Joins) {
            return Err(RpcError::new(Kind::Conflict, "the server already has a cluster and its own key"));
        }
        let adopted = self.secrets.keyring.adopt(&self.secrets.directory, shared);
        adopted.map_err(|error| RpcError::new(Kind::Internal, error::chain(&error)))
    }

    /// Shares the key-encryption key with all peers, then bootstraps the cluster.
    async fn found(&self, members: BTreeMap<u64, Member>) -> Result<(), RpcError> {
        let key = self.secrets.keyring.share();
        for (_, member) in members.iter().filter(|(id, _)| **id != self.raft.id()) {
            let line = self.lines.line(&member.address).await?;
            line.ask::<_, ()>(SHARE, &key, PATIENCE).await?;
        }
        let founded = self.raft.bootstrap(members).await;
        founded.map_err(|error| RpcError::new(Kind::Internal, error::chain(&error)))
    }

    /// Returns whether the Raft membership contains this server's current record.
    fn is_known(&self) -> bool {
        let id = self.raft.id();
        self.raft.members().iter().any(|known| known.id == id && known.member == self.member)
    }

    /// Runs one discovery round. On failure, returns the reason for waiting and the failed calls.
    async fn round(&self) -> Result<(), (String, Vec<RpcError>)> {
        if self.raft.leadership().borrow().is_leader() {
            let noted = self
                .raft
                .change_members(MemberChange::Update(self.raft.id(), self.member.clone()))
                .await;
            return noted.map_err(|error| (error.to_string(), Vec::new()));
        }
        let (answers, failures) = self.ask_all().await;
        if self.is_known() {
            return Ok(());
        }
        if !self.raft.members().is_empty() {
            let text =
                format!("the leader has not recorded the new address {} yet", self.member.address);
            return Err((text, failures));
        }
        let verdict = self.circle().verdict(&answers);
        match verdict {
            Verdict::Wait(why) => Err((why, failures)),
            Verdict::Found(members) => {
                self.found(members).await.map_err(|error| (error.reason, failures))
            }
        }
    }

    /// Discovers peers, starting at `addresses`, until the cluster has this server's current
    /// record. Then monitors the membership until `stop`.
    pub(crate) async fn run(self, addresses: Vec<String>, stop: Stop) {
        self.warn_of_joining(&addresses);
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner).extend(addresses);
        if self.is_known() {
            // The local membership may be stale: the server may have been removed while it was
            // down.
            let Some((_, failures)) = stop.run_until_cancelled(self.ask_all()).await else {
                return;
            };
            for refusal in failures.iter().filter(|error| error.kind == Kind::Conflict) {
                tracing::error!("{refusal}");
            }
        }
        let (mut told, mut rounds, mut refused) = (String::new(), 0, None);
        while !self.is_known() {
            rounds += 1;
            let round = async {
                let Err((why, failures)) = self.round().await else { return None };
                // A server that moved may be rejected as a clone until its old process stops
                // responding.
                let refusal = refusal(&failures);
                let now = clock::monotonic();
                refused = refusal.is_some().then(|| refused.unwrap_or(now));
                if refused.is_none_or(|since| now - since > REFUSED_FOR) {
                    self.raft.note_refusal(refusal);
                }
                // Slow down, because the peers may not start for days.
                tokio::time::sleep(if rounds < EAGER { ROUND } else { ROUND * 8 }).await;
                let failures = failures.into_iter().map(|error| format!("; {error}"));
                Some(format!("{why}{}", failures.collect::<String>()))
            };
            let why = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                // Cancelled only on shutdown.
                why = round => why,
            };
            if let Some(why) = why.filter(|why| *why != told) {
                tracing::info!("server has not joined the cluster yet: {why}");
                told = why;
            }
        }
        if !told.is_empty() {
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
            () = self.look_after() => {}
            () = self.remember() => {}
        }
    }

    /// Warns that a single-server cluster ignores its join addresses.
    fn warn_of_joining(&self, addresses: &[String]) {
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
        self.note_acl();
        self.companions.have_acl()
    }

    fn note_acl(&self) {
        if self.raft.has_other(|other| other.has_acl) {
            self.companions.note_acl(true);
        }
    }

    /// Persists the peer addresses whenever the membership changes.
    async fn remember(&self) {
        let (id, mut members) = (self.raft.id(), self.raft.follow_members());
        loop {
            let (own, others): (Vec<_>, Vec<_>) =
                members.borrow_and_update().iter().cloned().partition(|one| one.id == id);
            self.note_acl();
            if !own.is_empty() {
                self.companions.set(others.into_iter().map(|one| one.member.address).collect());
            }
            if members.changed().await.is_err() {
                return;
            }
        }
    }

    /// Queries the peers while there is no leader, to detect that this server was removed.
    async fn look_after(&self) {
        let mut members = self.raft.follow_members();
        while members.wait_for(|members| members.len() > 1).await.is_ok() {
            if self.raft.is_led() {
                self.raft.note_refusal(None);
            }
            self.raft.lost().await;
            let (_, failures) = self.ask_all().await;
            self.raft.note_refusal(refusal(&failures).filter(|_| !self.raft.is_led()));
            tokio::time::sleep(WONDER).await;
        }
    }

    /// Exchanges hellos with every known peer and seed address.
    async fn ask_all(&self) -> (Vec<Introduction>, Vec<RpcError>) {
        let own = self.introduction();
        let known = own.known.iter().filter(|(id, _)| **id != own.id);
        let mut all: Vec<String> = known.map(|(_, member)| member.address.clone()).collect();
        all.extend(self.addresses.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned());
        // Include second-hand addresses, because peers may have moved while this server was down.
        all.extend(self.circle().known().values().map(|member| member.address.clone()));
        all.sort();
        all.dedup();
        let asked = all.iter().map(|address| async {
            let line = self.lines.line(address).await?;
            line.ask::<_, Introduction>(MEET, &own, PATIENCE).await
        });
        let (mut answers, mut failures) = (Vec::new(), Vec::new());
        for answer in futures::future::join_all(asked).await {
            match answer {
                // The seed addresses may include this server.
                Ok(answer) if answer.id == own.id => {}
                Ok(answer) => {
                    self.note(&answer);
                    self.circle().meet(&answer);
                    answers.push(answer);
                }
                Err(error) => failures.push(error),
            }
        }
        (answers, failures)
    }
}

/// Returns the reason if a peer rejected this server.
fn refusal(failures: &[RpcError]) -> Option<String> {
    let refusal = failures.iter().find(|error| error.kind == Kind::Conflict)?;
    Some(refusal.reason.clone())
}

/// Path prefix of the membership RPCs.
pub(in crate::cluster) const FOUNDING: &str = "/founding/";
const MEET: &str = "/founding/meet";
const SHARE: &str = "/founding/share-key";
const LOOK: &str = "/founding/look";
pub(in crate::cluster) const WHO: &str = "/founding/who";
