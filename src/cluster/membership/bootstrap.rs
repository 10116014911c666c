//! ◇ How a server comes into a cluster: those that wait for one look for each other until one of them founds it; the leader of one
//! that is there takes in whoever asks, without a vote; and a member that has moved tells where it is.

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

/// Between two rounds of asking.
const ROUND: Duration = Duration::from_millis(250);
/// After so many it is asked less often.
const EAGER: u32 = 80;
/// How long one server may take to answer.
const PATIENCE: Duration = Duration::from_secs(2);
/// How long one may take that is where it is known to be.
pub(in crate::cluster) const ALIVE: Duration = Duration::from_secs(1);
/// What is refused for so long is meant.
const REFUSED_FOR: Duration = Duration::from_secs(10);
/// How often a server without a leader asks why it has none.
const WONDER: Duration = Duration::from_secs(10);

/// How a server comes into a cluster. Clones are the same one.
#[derive(Debug, Clone)]
pub(crate) struct Founding {
    raft: RaftHandle,
    /// Names this process: a copy of the machine has the same identity, and another of these.
    process: Arc<str>,
    standing: Standing,
    secrets: Secrets,
    /// This server as it is now, whatever the cluster remembers.
    member: Member,
    lines: Peers,
    companions: ServerAddresses,
    conditions: Conditions,
    /// Where others are looked for. Locked for moments only.
    addresses: Arc<Mutex<Vec<String>>>,
    /// Locked for moments only.
    circle: Arc<Mutex<Circle>>,
}

/// How a server finds others.
#[derive(Debug)]
pub(crate) struct Ways {
    pub lines: Peers,
    /// Whom it has beside it: kept outside of its own data, which may be lost.
    pub companions: ServerAddresses,
}

/// What the servers of a cluster must share that is not in its state.
#[derive(Debug, Clone)]
pub(crate) struct Secrets {
    pub keyring: Keyring,
    /// Signs certificates; none where they come from files.
    pub authority: Option<Arc<Authority>>,
    /// Where its key is kept.
    pub directory: PathBuf,
}

/// How a server is that is to vote.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::cluster) struct Look {
    /// What its clock says, in nanoseconds.
    pub clock: i64,
    /// The version of its binary.
    pub version: String,
    /// The servers that it does not reach, each with the reason.
    pub unreached: BTreeMap<u64, String>,
    /// Whether the disk with its data has no room.
    #[serde(default)]
    pub is_full: bool,
}

impl Founding {
    /// Of a server that is `standing` so as long as it belongs to no cluster.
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

    /// Answers what other servers say who look for a cluster, or look after theirs.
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

    /// As the leader: takes in whoever belongs to no cluster, and notes where a member is that has moved.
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
                tracing::info!(server = %member.name, address = %member.address, "a server joins");
                self.raft.change_members(MemberChange::TakeIn(other.id, member.clone())).await
            }
            (None, Standing::Belongs) if self.was_here(other) => {
                let text = "this server was taken out of the cluster; to have it join as a new one, stop it, delete `server` in its data directory, and start it";
                return Err(RpcError::new(Kind::Conflict, text));
            }
            (None, Standing::Belongs | Standing::KeepsNothing) => return Ok(()),
        };
        done.map_err(|error| RpcError::new(error.kind(), error.to_string()))
    }

    /// Refuses a new server that is called as another which is alive: nobody could name either.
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
            "the server at {} is called `{}`, too: give this one another `name` in its configuration",
            known.member.address, new.name
        );
        Err(RpcError::new(Kind::Conflict, text))
    }

    /// Refuses a server while another process of the same identity answers where the cluster knows it: then one of their machines
    /// is a copy of the other.
    async fn check_alone(&self, other: &Introduction) -> Result<(), RpcError> {
        let Some(at) = self.twin(other).await else { return Ok(()) };
        let text = format!(
            "another server that is alive, at {at}, has the identity of this one: one machine is a copy of the other; on the copy, stop \
             the agent, delete `server` and `client` in its data directory, and start it"
        );
        Err(RpcError::new(Kind::Conflict, text))
    }

    /// Where somebody else answers who is what `other` says to be. A server may be reached at several addresses, so only what its
    /// process is called tells it from a copy.
    async fn twin(&self, other: &Introduction) -> Option<String> {
        // Servers of an earlier version do not say it.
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

    /// Where a member is, as the cluster knows, when it says to be elsewhere.
    fn other_place(&self, other: &Introduction) -> Option<String> {
        let told = other.known.get(&other.id)?;
        let known = self.raft.members().into_iter().find(|known| known.id == other.id)?;
        Some(known.member.address).filter(|address| *address != told.address)
    }

    /// Raft finds it there from now on: of servers that have all moved, none can lead and tell the cluster so.
    fn note(&self, other: &Introduction) {
        if self.raft.is_led() && self.other_place(other).is_some() {
            // Its leader finds out, and tells all.
            return;
        }
        if let Some(member) = other.known.get(&other.id) {
            self.lines.note(other.id, &member.address);
        }
    }

    /// Whether another server believes that it is in this cluster.
    fn was_here(&self, other: &Introduction) -> bool {
        self.raft.members().iter().any(|member| other.known.contains_key(&member.id))
    }

    /// How this server is, and whom of these it does not reach.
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
        let reason = format!("another server answers at {}", member.address);
        Err(RpcError::new(Kind::Conflict, reason))
    }

    /// How another server is, and whom of `others` it does not reach; and how far its clock is ahead of this one's.
    pub(in crate::cluster) async fn look_at(
        &self,
        id: u64,
        member: &Member,
        others: &BTreeMap<u64, Member>,
    ) -> Result<(Look, i64), RpcError> {
        // One that lost its disk is another, also at the old address.
        self.reach(id, member).await?;
        // Reaching the others takes time, of which the clock must not tell.
        let (_, ahead) = self.glance(member).await?;
        let line = self.lines.line(&member.address).await?;
        Ok((line.ask(LOOK, others, PATIENCE * 3).await?, ahead))
    }

    /// How another server is, whomever it reaches; and how far its clock is ahead of this one's.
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

    /// What is wrong with other servers, as their leader found.
    pub(in crate::cluster) fn conditions(&self) -> &Conditions {
        &self.conditions
    }

    pub(in crate::cluster) fn authority(&self) -> Option<&Authority> {
        self.secrets.authority.as_deref()
    }

    /// The same, to keep.
    pub(crate) fn signer(&self) -> Option<Arc<Authority>> {
        self.secrets.authority.clone()
    }

    /// A token for agents that join, and where they do.
    pub(in crate::cluster) fn token(
        &self,
        role: Role,
        until: Timestamp,
    ) -> Result<(String, String), RpcError> {
        let none = || {
            let text = "the certificates of this cluster come from files; make others with the tool that made those, or let stead make them: `tls { rpc = true }` and no files";
            RpcError::new(Kind::Invalid, text)
        };
        let token = self.authority().ok_or_else(none)?.token(role, until);
        let token = token.map_err(|error| RpcError::new(Kind::Internal, error::chain(&error)))?;
        Ok((token, self.member.address.clone()))
    }

    /// Ends this agent; when it starts again, this server is a cluster of its own.
    pub(in crate::cluster) fn recover(&self) -> Result<(), RpcError> {
        if !self.raft.is_lost() {
            let text = if self.raft.is_led() {
                "this server has a leader: nothing is lost. `stead operator shrink -to 1` makes three servers one"
            } else {
                "there was a leader a moment ago: nothing is lost yet. Run it again in some seconds"
            };
            return Err(RpcError::new(Kind::Conflict, text));
        }
        if self.raft.members().is_empty() {
            let text = "this server belongs to no cluster yet, so there is nothing to recover: to begin one alone, start it with `bootstrap_expect = 1`";
            return Err(RpcError::new(Kind::Conflict, text));
        }
        let (directory, address) = (&self.secrets.directory, &self.member.address);
        let voters =
            self.raft.members().into_iter().filter(|one| one.role == stead_raft::Role::Voter);
        let others = voters.filter(|one| one.id != self.raft.id());
        let lost = others.map(|one| (one.id, one.member.address)).collect();
        let prepared = stead_raft::prepare(directory, (self.raft.id(), address), lost);
        prepared.map_err(|error| RpcError::new(Kind::Internal, error::chain(&error)))?;
        // As systemd would end it, which then starts it again.
        nix::sys::signal::raise(nix::sys::signal::Signal::SIGTERM)
            .map_err(|error| RpcError::new(Kind::Internal, format!("end this agent: {error}")))
    }

    pub(in crate::cluster) fn raft(&self) -> &RaftHandle {
        &self.raft
    }

    /// Looks for others there too. Refused by a server that has its cluster.
    pub(in crate::cluster) fn look_for(&self, addresses: Vec<String>) -> Result<(), RpcError> {
        if self.raft.is_outcast() || self.raft.is_refused() {
            return Err(RpcError::new(Kind::Conflict, self.raft.quorum()));
        }
        // The others of its own cluster may have moved, all at once.
        let is_settled = self.raft.is_led() || self.raft.members().len() == 1;
        if self.introduction().standing == Standing::Belongs && is_settled {
            let text = "this server belongs to a cluster already: let the other join it, with `server_join` in its configuration or `stead server join` there; or, \
                        to have this one join, stop it, delete `server` in its data directory (all that it knows goes with that), and start it with `-join`";
            return Err(RpcError::new(Kind::Conflict, text));
        }
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner).extend(addresses);
        Ok(())
    }

    /// Takes the key of the one that founds. What was sealed with the own key would be lost, so not in a cluster.
    fn adopt(&self, shared: &str) -> Result<(), RpcError> {
        if !matches!(self.introduction().standing, Standing::Waits { .. } | Standing::Joins) {
            return Err(RpcError::new(Kind::Conflict, "it has a cluster, and its own key"));
        }
        let adopted = self.secrets.keyring.adopt(&self.secrets.directory, shared);
        adopted.map_err(|error| RpcError::new(Kind::Internal, error::chain(&error)))
    }

    /// Gives all others the own key, then makes the cluster.
    async fn found(&self, members: BTreeMap<u64, Member>) -> Result<(), RpcError> {
        let key = self.secrets.keyring.share();
        for (_, member) in members.iter().filter(|(id, _)| **id != self.raft.id()) {
            let line = self.lines.line(&member.address).await?;
            line.ask::<_, ()>(SHARE, &key, PATIENCE).await?;
        }
        let founded = self.raft.bootstrap(members).await;
        founded.map_err(|error| RpcError::new(Kind::Internal, error::chain(&error)))
    }

    /// Whether the cluster knows this server, and as it is now.
    fn is_known(&self) -> bool {
        let id = self.raft.id();
        self.raft.members().iter().any(|known| known.id == id && known.member == self.member)
    }

    /// What it takes to be known; why it is not yet.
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
                format!("its leader does not know yet that it is at {}", self.member.address);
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

    /// Looks for the others, first at `addresses`, until this server belongs to a cluster that knows where it is.
    pub(crate) async fn run(self, addresses: Vec<String>, stop: Stop) {
        self.warn_of_joining(&addresses);
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner).extend(addresses);
        if self.is_known() {
            // As it believes. It may have been taken out while it was away.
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
                // One that has moved may be refused until nobody takes it for the one that was there.
                let refusal = refusal(&failures);
                let now = clock::monotonic();
                refused = refusal.is_some().then(|| refused.unwrap_or(now));
                if refused.is_none_or(|since| now - since > REFUSED_FOR) {
                    self.raft.note_refusal(refusal);
                }
                // It may wait for days until there is somebody.
                tokio::time::sleep(if rounds < EAGER { ROUND } else { ROUND * 8 }).await;
                let failures = failures.into_iter().map(|error| format!("; {error}"));
                Some(format!("{why}{}", failures.collect::<String>()))
            };
            let why = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                // Dropped by the stop only.
                why = round => why,
            };
            if let Some(why) = why.filter(|why| *why != told) {
                tracing::info!("the cluster does not know this server yet: {why}");
                told = why;
            }
        }
        if !told.is_empty() {
            let servers = self.raft.members().len();
            tracing::info!(servers, "this server belongs to a cluster");
        }
        self.raft.note_refusal(None);
        if !self.member.has_acl && self.have_acl() {
            tracing::warn!(
                "other servers want to know who asks, and so does this one: take `acl {{ enabled = false }}` out of its configuration; where \
                 all are to let everybody in, say that on each, stop them all, and delete `servers.json` in their data directories"
            );
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            // Only looks and asks.
            () = self.look_after() => {}
            () = self.remember() => {}
        }
    }

    /// One that is a cluster already joins nobody, whatever its owner wants.
    fn warn_of_joining(&self, addresses: &[String]) {
        let others = addresses.iter().filter(|address| **address != self.member.address);
        let others = others.map(String::as_str).collect::<Vec<_>>().join(", ");
        if !others.is_empty() && self.is_known() && self.raft.members().len() == 1 {
            tracing::warn!(
                "this server is a cluster of its own, and does not join {others}: for that, stop it and delete `server` in its data directory \
                 (what it runs goes on), or let the other join this one"
            );
        }
    }

    /// Whether others want to know who asks, or did: that they are gone opens nothing.
    fn have_acl(&self) -> bool {
        self.note_acl();
        self.companions.have_acl()
    }

    fn note_acl(&self) {
        if self.raft.has_other(|other| other.has_acl) {
            self.companions.note_acl(true);
        }
    }

    /// Keeps in mind whom it has beside it.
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

    /// Finds out why no leader is heard of: the cluster may have let this server go.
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

    /// What everybody says who is known or named.
    async fn ask_all(&self) -> (Vec<Introduction>, Vec<RpcError>) {
        let own = self.introduction();
        let known = own.known.iter().filter(|(id, _)| **id != own.id);
        let mut all: Vec<String> = known.map(|(_, member)| member.address.clone()).collect();
        all.extend(self.addresses.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned());
        // Where others said that others are: they may have moved while this one was away.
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
                // It may be named among the others.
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

/// Why a cluster does not want this server, if one said so.
fn refusal(failures: &[RpcError]) -> Option<String> {
    let refusal = failures.iter().find(|error| error.kind == Kind::Conflict)?;
    Some(refusal.reason.clone())
}

/// Below this are the calls of servers that have no cluster yet.
pub(in crate::cluster) const FOUNDING: &str = "/founding/";
const MEET: &str = "/founding/meet";
const SHARE: &str = "/founding/share-key";
const LOOK: &str = "/founding/look";
pub(in crate::cluster) const WHO: &str = "/founding/who";
