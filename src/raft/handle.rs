//! A server of the cluster, opened.

use std::collections::BTreeMap;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::ReadPolicy;
use openraft::{Config, Instant as _, SnapshotPolicy};
use stead_model::{Index, Timestamp, sparse_json};
use stead_state::disk::Disk;
use stead_state::{Command, Intent, Reply, State, Watch};
use stead_sys::clock;
use stead_sys::tasks::{Stop, Tasks};
use tokio::sync::{mpsc, oneshot, watch};

use super::config::{Bootstrap, RaftConfig, Retention, Storage, Timing};
use super::disk_space::Room;
use super::error::{OpenError, ProposeError, RpcError};
use super::fencing::Outcast;
use super::leadership::{self, Leadership};
use super::log::{DiskState, LogStore};
use super::members::{self, MemberChange, MemberStatus, MembershipError, Progress};
use super::net::{Acked, Desk, Network, Reached, RpcKind, Sendings, serve};
use super::proposer::{self, Proposal};
use super::recovery;
use super::state_machine::Machine;
use super::state_writer::{self, Keeper};
use super::stats::RaftStats;
use super::types::{Member, Openraft};

/// How long a shutdown waits for its own tasks.
const GRACE: Duration = Duration::from_secs(5);
/// Without a leader for so long, a server expects none to come. Nomad: `rpc_hold_timeout`.
const LOST: Duration = Duration::from_secs(5);
/// How long the others may take to agree without a disk that fails, and that one to be well again.
const FAILING: Duration = Duration::from_secs(3);
/// Nearly all proposals are done by then, and pay for one timer only. The others' time counts from here.
const USUAL: Duration = Duration::from_millis(50);
/// How soon it is looked again.
const AGAIN: Duration = Duration::from_millis(50);
/// Why a server in memory is alone for ever.
const KEEPS_NOTHING: &str =
    "this server keeps its log in memory only, so it has nothing to tell to others";

/// A server of the cluster. Clones are the same server.
#[derive(Debug, Clone)]
pub struct RaftHandle {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    id: u64,
    desk: Desk,
    log: LogStore,
    keeper: Option<Keeper>,
    proposals: mpsc::Sender<Proposal>,
    /// Proposals that went past the proposer because nothing was under way.
    direct: AtomicUsize,
    leadership: watch::Receiver<Leadership>,
    members: watch::Receiver<Vec<MemberStatus>>,
    sendings: Sendings,
    reached: Reached,
    started: Timestamp,
    outcast: Arc<Outcast>,
    /// Why the cluster does not listen to this server, as its leader said. Locked for moments only.
    refusal: Mutex<Option<String>>,
    room: Room,
    timing: Timing,
    tasks: Tasks,
}

/// Opens a server: reads what it has, joins in, and becomes a cluster of its own when it should. Returns as
/// soon as it can answer; who leads is told by [`RaftHandle::leadership`].
pub async fn open(config: RaftConfig) -> Result<RaftHandle, OpenError> {
    let opened = match &config.storage {
        Storage::Memory => without_disk(LogStore::in_memory()),
        Storage::Directory(path) => open_directory(path)?,
    };
    start(config, opened).await
}

/// Starts a server on what was opened.
pub(crate) async fn start(
    config: RaftConfig,
    (log, keeper, watch, mut machine): Opened,
) -> Result<RaftHandle, OpenError> {
    let id = log.node();
    let settings = settings(config.timing, config.retention)?;
    let (listed, members) = watch::channel(Vec::new());
    let (sendings, reached) = (Sendings::default(), Reached::default());
    let directory = match config.storage {
        Storage::Memory => None,
        Storage::Directory(path) => Some(path),
    };
    let outcast = Arc::new(Outcast::known(directory.as_deref()));
    let network = Network {
        own: id,
        transport: config.transport,
        watch: watch.clone(),
        members: members.clone(),
        sendings: sendings.clone(),
        reached: Arc::clone(&reached),
        outcast: Arc::clone(&outcast),
        log: log.clone(),
        acked: Acked::default(),
    };
    leadership::skip_terms(&log, &mut machine)
        .await
        .map_err(|error| OpenError::Start(error.to_string()))?;
    let raft = Openraft::new(id, Arc::new(settings), network, log.clone(), machine)
        .await
        .map_err(|fatal| OpenError::Start(fatal.to_string()))?;
    if config.bootstrap == Bootstrap::Alone {
        bootstrap(&raft, BTreeMap::from([(id, config.member)])).await?;
    }
    if is_only_voter(&raft, id) {
        // Nobody has to be waited for.
        let elected = raft.trigger().elect(false).await;
        elected.map_err(|fatal| OpenError::Start(fatal.to_string()))?;
    }
    let tasks = Tasks::new("raft", &Stop::new());
    let (told, leadership) = watch::channel(Leadership::Follower { leader: None });
    listed.send_replace(members::list(&raft));
    let told = (told, listed);
    let following =
        leadership::follow(raft.clone(), told, Arc::clone(&outcast), tasks.stop_token());
    tasks.spawn("leadership", following);
    let (proposals, mailbox) = proposer::mailbox();
    tasks.spawn("proposer", proposer::run(raft.clone(), mailbox, tasks.stop_token()));
    let desk = Desk::new(id, raft, watch, (log.clone(), Arc::clone(&outcast)));
    let (direct, timing) = (AtomicUsize::new(0), config.timing);
    let inner = Inner {
        id,
        desk,
        log,
        keeper,
        proposals,
        direct,
        leadership,
        members,
        sendings,
        reached,
        started: Timestamp(clock::unix_nanos()),
        outcast,
        refusal: Mutex::default(),
        room: Room::of(directory),
        timing,
        tasks,
    };
    Ok(RaftHandle { inner: Arc::new(inner) })
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) type Opened = (LogStore, Option<Keeper>, Watch, Machine);

/// A server whose state is in memory only: what the log has is applied anew.
pub(crate) fn without_disk(log: LogStore) -> Opened {
    let watch = Watch::new(Arc::new(State::new()));
    (log, None, watch.clone(), Machine::in_memory(watch))
}

fn open_directory(path: &Path) -> Result<Opened, OpenError> {
    let directory = |source| OpenError::Directory { path: path.to_owned(), source };
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.map_err(directory)?;
    let (disk, loaded) = Disk::open(&path.join("state.db")).map_err(OpenError::State)?;
    let applied = loaded.meta.get(state_writer::MEMBERSHIP).map(String::as_str);
    recovery::take(path, applied).map_err(|source| OpenError::Recovery { source })?;
    let log = LogStore::open(&path.join("raft.db")).map_err(OpenError::Log)?;
    let watch = Watch::new(Arc::new(loaded.state.clone()));
    let keeper = Keeper::start(disk).map_err(directory)?;
    let machine = Machine::loaded(loaded, keeper.clone(), watch.clone())
        .map_err(|error| OpenError::Start(format!("state.db: {error}")))?;
    Ok((log, Some(keeper), watch, machine))
}

fn settings(timing: Timing, retention: Retention) -> Result<Config, OpenError> {
    let config = Config {
        cluster_name: "stead".to_owned(),
        heartbeat_interval: timing.heartbeat_ms,
        election_timeout_min: timing.election_min_ms,
        election_timeout_max: timing.election_max_ms,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(retention.snapshot_every),
        max_in_snapshot_log_to_keep: retention.kept_entries,
        replication_lag_threshold: retention.snapshot_every.saturating_add(retention.kept_entries),
        install_snapshot_timeout: 60_000,
        enable_pre_vote: Some(true),
        // A leader sends entries while it writes them. One that was killed may lack what others have, and going on in the
        // same term it would put something else in the same place.
        enable_leader_restore: Some(false),
        // The channels' default sizes cost megabytes each.
        api_channel_size: Some(1024),
        notification_channel_size: Some(1024),
        state_machine_channel_size: Some(256),
        log_stage_capacity: Some(64),
        ..Config::default()
    };
    config.validate().map_err(|error| OpenError::Timing(error.to_string()))
}

fn is_only_voter(raft: &Openraft, id: u64) -> bool {
    let metrics = raft.server_metrics();
    let seen = metrics.borrow_watched();
    let sets = seen.membership_config.membership().get_joint_config();
    !sets.is_empty() && sets.iter().all(|voters| voters.iter().eq([&id]))
}

async fn bootstrap(raft: &Openraft, members: BTreeMap<u64, Member>) -> Result<(), OpenError> {
    let wrong = |text: String| OpenError::Bootstrap(text);
    if raft.is_initialized().await.map_err(|error| wrong(error.to_string()))? {
        return Ok(());
    }
    raft.initialize(members).await.map_err(|error| wrong(error.to_string()))
}

impl RaftHandle {
    /// This server's identity: random, kept in its directory, never used twice.
    pub fn id(&self) -> u64 {
        self.inner.id
    }

    /// The newest snapshot of the state on this server. On a follower it may be a little old.
    pub fn state(&self) -> Arc<State> {
        self.inner.desk.watch.state()
    }

    /// The current state and those who wait for it to change.
    pub fn watch(&self) -> &Watch {
        &self.inner.desk.watch
    }

    /// Whether this server leads, or who does, now and from now on.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// How long ago this server was last sure who leads: it heard of a leader, or as one of a quorum.
    pub fn last_contact(&self) -> Duration {
        if !self.inner.leadership.borrow().is_leader() {
            return self.inner.desk.silence();
        }
        let is_alone = self.is_alone();
        let metrics = self.inner.desk.raft.metrics();
        let seen = metrics.borrow_watched();
        let acked = seen.last_quorum_acked.filter(|_| !is_alone);
        acked.map(|at| at.into_inner().elapsed()).unwrap_or_default()
    }

    /// Whether there is a leader, for all this server can know: one that leads nobody any more may have a successor.
    pub fn is_led(&self) -> bool {
        let is_known =
            !matches!(*self.inner.leadership.borrow(), Leadership::Follower { leader: None });
        let patience = Duration::from_millis(self.inner.timing.election_max_ms);
        is_known && self.last_contact() <= patience
    }

    /// Whether this server leads and no other can: followers wait for at least this long before they choose another.
    pub fn is_sure_to_lead(&self) -> bool {
        let patience = Duration::from_millis(self.inner.timing.election_min_ms);
        self.inner.leadership.borrow().is_leader() && self.last_contact() < patience
    }

    /// Whether no other server has a vote.
    fn is_alone(&self) -> bool {
        is_only_voter(&self.inner.desk.raft, self.inner.id)
    }

    /// Whether nobody can have led for longer than it takes to choose a leader, for all this server can know: there is nothing
    /// to wait for.
    pub fn is_lost(&self) -> bool {
        // One that is alone comes to lead, however long it reads its log.
        self.is_outcast() || !self.is_alone() && self.last_contact() > LOST
    }

    /// Whether the cluster said that it does not want this server.
    pub fn is_refused(&self) -> bool {
        lock(&self.inner.refusal).is_some()
    }

    /// Whether the cluster goes on without this server.
    pub fn is_outcast(&self) -> bool {
        self.inner.outcast.why().is_some()
    }

    /// Completes when that is so.
    pub async fn lost(&self) {
        while !self.is_lost() {
            // No sooner can it be.
            tokio::time::sleep(LOST.saturating_sub(self.last_contact()) + AGAIN).await;
        }
    }

    /// Asks the others whether this server still leads: one that stood still does not know what it missed. After that the
    /// state here has all that anybody was told to be done before. Of a server that leads, for all it knows.
    pub async fn is_newest(&self) -> bool {
        let policy = ReadPolicy::ReadIndex;
        self.is_alone() || self.inner.desk.raft.ensure_linearizable(policy).await.is_ok()
    }

    /// Proposes `intent` and waits until it is applied here; gives the state's index then, and the reply. A
    /// refusal by the state machine is a reply.
    pub async fn propose(&self, intent: Intent) -> Result<(Index, Reply), ProposeError> {
        self.in_time(pin!(self.submit(intent))).await?
    }

    /// As [`RaftHandle::propose`], but waits as long as it takes.
    pub async fn submit(&self, intent: Intent) -> Result<(Index, Reply), ProposeError> {
        let trouble = if intent.adds() { self.disk_trouble() } else { self.log_trouble() };
        if let Some(trouble) = self.exile().or(trouble) {
            return Err(trouble);
        }
        let time = Timestamp(clock::unix_nanos());
        let command = Command { time, intent }.detached();
        let text = self.inner.log.is_kept().then(|| sparse_json::text(&command));
        let text = text.transpose().map_err(|error| ProposeError::Invalid(error.to_string()))?;
        self.propose_text(command, text).await.map_err(|error| self.explained(error))
    }

    /// Waits for a proposal no longer than anybody should. It may be agreed on later.
    pub async fn in_time<T>(
        &self,
        proposal: impl Future<Output = T> + Unpin,
    ) -> Result<T, ProposeError> {
        let given_up = async {
            tokio::time::sleep(USUAL).await;
            Box::pin(self.hopeless()).await;
        };
        tokio::select! {
            biased;
            // Dropping it takes nothing back: what is in the log stays there.
            proposed = proposal => Ok(proposed),
            () = given_up => Err(self.explained(ProposeError::no_quorum())),
        }
    }

    /// Completes when a proposal is not worth waiting for any longer.
    async fn hopeless(&self) {
        tokio::select! {
            biased;
            () = tokio::time::sleep(Duration::from_millis(self.inner.timing.propose_ms)) => {}
            () = self.lost(), if !self.is_alone() => {}
            () = self.stuck() => {}
        }
    }

    /// Completes when the log's disk keeps failing.
    async fn stuck(&self) {
        while self.log_trouble().is_none() {
            self.inner.log.failed().await;
            tokio::time::sleep(FAILING).await;
        }
    }

    async fn propose_text(
        &self,
        command: Command,
        text: Option<String>,
    ) -> Result<(Index, Reply), ProposeError> {
        // With nothing under way, a way past the proposer saves two wake-ups.
        let direct = Direct::enter(&self.inner.direct);
        if direct.is_alone {
            let desk = &self.inner.desk;
            // Boxed: its kilobytes would be moved about with every proposal.
            return Box::pin(proposer::alone(&desk.raft, &desk.watch, command, text)).await;
        }
        let (answer, answered) = oneshot::channel();
        let proposal = Proposal { command, text, answer };
        self.inner.proposals.try_send(proposal).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ProposeError::Busy,
            mpsc::error::TrySendError::Closed(_) => ProposeError::Stopped("shut down".to_owned()),
        })?;
        answered.await.unwrap_or_else(|_| Err(ProposeError::Stopped("shut down".to_owned())))
    }

    /// The error with what this server knows about it.
    fn explained(&self, error: ProposeError) -> ProposeError {
        match error {
            ProposeError::Unavailable { .. } => self
                .exile()
                .or_else(|| self.log_trouble())
                .unwrap_or_else(|| ProposeError::Unavailable { reason: self.quorum() }),
            ProposeError::NotLeader { .. }
            | ProposeError::Busy
            | ProposeError::NoSpace
            | ProposeError::NoWrites
            | ProposeError::Unknown
            | ProposeError::Invalid(_)
            | ProposeError::Stopped(_) => error,
        }
    }

    fn exile(&self) -> Option<ProposeError> {
        let why = self.inner.outcast.why()?;
        Some(ProposeError::Unavailable { reason: why.text().to_owned() })
    }

    /// Why this server cannot write its log at the moment.
    fn log_trouble(&self) -> Option<ProposeError> {
        match self.inner.log.disk() {
            DiskState::Good => None,
            DiskState::Full => Some(ProposeError::NoSpace),
            DiskState::Failing => Some(ProposeError::NoWrites),
        }
    }

    /// Why the log's disk takes nothing new. Where that cannot be found out, writing will tell.
    pub fn disk_trouble(&self) -> Option<ProposeError> {
        self.log_trouble().or_else(|| self.inner.room.is_full().then_some(ProposeError::NoSpace))
    }

    /// What is known of the quorum, for people.
    pub fn quorum(&self) -> String {
        if let Some(why) = self.inner.outcast.why() {
            return why.text().to_owned();
        }
        if let Some(refusal) = lock(&self.inner.refusal).clone() {
            return refusal;
        }
        let members = self.members();
        let voters = members.iter().filter(|m| m.role == members::Role::Voter);
        let names: Vec<&str> = voters.map(|voter| voter.member.name.as_str()).collect();
        let voters = names.len();
        if voters == 0 {
            return "this server belongs to no cluster yet, and waits for the others: its log says whom it has found".to_owned();
        }
        format!(
            "{} of {voters} voting servers must answer ({}); start the others; if all have other addresses now, name one with `stead server join`; if they are gone for good, make one that is left a cluster of its own: `stead operator raft recover`",
            voters / 2 + 1,
            names.join(", ")
        )
    }

    /// The members of the cluster, as far as this server knows.
    pub fn members(&self) -> Vec<MemberStatus> {
        let (mut members, is_led) = (members::list(&self.inner.desk.raft), self.is_led());
        for member in &mut members {
            member.is_leader &= is_led;
        }
        members
    }

    /// The same, now and from now on.
    pub fn follow_members(&self) -> watch::Receiver<Vec<MemberStatus>> {
        self.inner.members.clone()
    }

    /// Makes a cluster of these servers. Has an effect once, on servers that belong to none.
    pub async fn bootstrap(&self, members: BTreeMap<u64, Member>) -> Result<(), OpenError> {
        if members.len() > 1 && !self.inner.log.is_kept() {
            return Err(OpenError::Bootstrap(KEEPS_NOTHING.to_owned()));
        }
        bootstrap(&self.inner.desk.raft, members).await
    }

    /// How far each other server has come; nobody when this one does not lead.
    pub fn progress(&self) -> BTreeMap<u64, Progress> {
        members::progress(&self.inner.desk.raft, &self.inner.sendings)
    }

    /// Whether a server did not answer when this one asked it something last.
    pub fn is_away(&self, id: u64) -> bool {
        self.reached().get(&id) == Some(&None)
    }

    /// Whether another member is so.
    pub fn has_other(&self, is: impl Fn(&Member) -> bool) -> bool {
        let members = self.inner.members.borrow();
        members.iter().any(|one| one.id != self.inner.id && is(&one.member))
    }

    /// Since when a server answers this one, which is there since it started; none when it does not, or was not asked.
    pub fn reached_since(&self, id: u64) -> Option<Timestamp> {
        let own = (id == self.id()).then_some(self.inner.started);
        own.or_else(|| self.reached().get(&id).copied().flatten())
    }

    fn reached(&self) -> MutexGuard<'_, BTreeMap<u64, Option<Timestamp>>> {
        lock(&self.inner.reached)
    }

    /// Notes why the leader does not listen to this server, if so. Meanwhile it stands for no election.
    pub fn note_refusal(&self, refusal: Option<String>) {
        let elects = refusal.is_none() && self.inner.outcast.why().is_none();
        let before = std::mem::replace(&mut *lock(&self.inner.refusal), refusal.clone());
        if before != refusal {
            self.inner.desk.raft.runtime_config().elect(elects);
            refusal.inspect(|refusal| tracing::error!("{refusal}"));
        }
    }

    /// Whether the voters are being changed.
    pub fn is_changing(&self) -> bool {
        members::is_changing(&self.inner.desk.raft)
    }

    /// Changes the members. Waits no longer than for a proposal: a leader that moved and is replaced meanwhile would wait for
    /// ever. The change itself goes on, also when who asked goes away: it may have two steps, and must not be left between them.
    pub async fn change_members(&self, change: MemberChange) -> Result<(), MembershipError> {
        let attempt = change.attempt();
        if matches!(change, MemberChange::TakeIn(..)) && !self.inner.log.is_kept() {
            return Err(MembershipError { attempt, reason: KEEPS_NOTHING.to_owned() });
        }
        let changing =
            self.inner.tasks.persist("members", change.make(self.inner.desk.raft.clone()));
        let changed = self.in_time(changing).await;
        changed.map_err(|error| MembershipError { attempt, reason: error.to_string() })?
    }

    /// Asks another voter to lead. That it does is told by [`RaftHandle::leadership`].
    pub async fn transfer_leader(&self, to: u64) -> Result<(), ProposeError> {
        let asked = self.inner.desk.raft.trigger().transfer_leader(to).await;
        asked.map_err(|fatal| ProposeError::Stopped(fatal.to_string()))
    }

    /// Makes the state safe now and lets the log before it go.
    pub async fn snapshot(&self) -> Result<(), ProposeError> {
        let asked = self.inner.desk.raft.trigger().snapshot().await;
        asked.map_err(|fatal| ProposeError::Stopped(fatal.to_string()))
    }

    /// Answers another server's call. The transport hands it over as it came.
    pub async fn handle_rpc(&self, kind: RpcKind, body: &[u8]) -> Result<Bytes, RpcError> {
        serve(&self.inner.desk, kind, body).await
    }

    /// Numbers for `agent-info` and metrics.
    pub fn stats(&self) -> RaftStats {
        let metrics = self.inner.desk.raft.metrics();
        let seen = metrics.borrow_watched();
        let (transactions, entries) = self.inner.log.written();
        RaftStats {
            term: seen.current_term,
            last_log_index: seen.last_log_index.unwrap_or_default(),
            applied_index: seen.last_applied.map_or(0, |id| id.index),
            snapshot_index: seen.snapshot.map_or(0, |id| id.index),
            purged_index: seen.purged.map_or(0, |id| id.index),
            transactions,
            entries,
        }
    }

    /// Stops: nothing more is agreed on, and all that was is on disk when this returns.
    pub async fn shutdown(&self) {
        let inner = &self.inner;
        if !inner.tasks.shutdown(GRACE).await {
            tracing::warn!("raft: its tasks did not stop in time");
        }
        if let Err(error) = inner.desk.raft.shutdown().await {
            tracing::warn!(%error, "raft: did not stop cleanly");
        }
        inner.log.close().await;
        if let Some(keeper) = &inner.keeper {
            keeper.close().await;
        }
    }
}

/// Counts those on their way, and says whether this one is the only one.
struct Direct<'a> {
    count: &'a AtomicUsize,
    is_alone: bool,
}

impl<'a> Direct<'a> {
    fn enter(count: &'a AtomicUsize) -> Self {
        let is_alone = count.fetch_add(1, Ordering::Relaxed) == 0;
        Self { count, is_alone }
    }
}

impl Drop for Direct<'_> {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Ordering::Relaxed);
    }
}
