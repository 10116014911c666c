//! Opens the storage of a Raft server and starts its background tasks.

use std::collections::BTreeMap;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};

use openraft::{Config, SnapshotPolicy};
use stead_model::Timestamp;
use stead_state::disk::Disk;
use stead_state::{State, Watch};
use stead_sys::clock;
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::sync::watch;

use super::{Inner, RaftHandle, bootstrap, is_only_voter};
use crate::config::{Bootstrap, RaftConfig, Retention, Storage, Timing};
use crate::disk_space::DiskSpace;
use crate::error::OpenError;
use crate::fencing::Fence;
use crate::latency::LEASE_ROUND_TRIPS;
use crate::leadership::{self, Leadership, Peer};
use crate::log::LogStore;
use crate::net::{AckedLogIds, Network, ReachableSince, RpcHandler, SnapshotProgress};
use crate::state_machine::StateMachine;
use crate::state_writer::{self, StateWriter};
use crate::timers::{self, Timers};
use crate::types::Openraft;
use crate::{log, members, proposer, recovery, storage_check};

/// Timeout of a call, in configured leases. It bounds the round trip. An append that times out is
/// sent again after a pause, so a short timeout only adds to the load of a slow peer.
const CALL_TIMEOUT_LEASES: u64 = 4;

/// Opens the storage, starts Raft and bootstraps a single-server cluster if configured. Returns as
/// soon as the server can handle RPCs. Use [`RaftHandle::leadership`] to wait for a leader.
pub async fn open(config: RaftConfig) -> Result<RaftHandle, OpenError> {
    let opened = match &config.storage {
        Storage::Memory => without_disk(LogStore::in_memory()),
        Storage::Directory(path) => open_directory(path, &config.member.name)?,
    };
    start(config, opened).await
}

/// Starts Raft on opened storage.
pub(crate) async fn start(
    config: RaftConfig,
    OpenedStorage { log, state_writer, watch, mut machine }: OpenedStorage,
) -> Result<RaftHandle, OpenError> {
    let id = log.node();
    let settings = settings(config.timing, config.retention)?;
    let (members_tx, members) = watch::channel(Vec::new());
    let (snapshot_progress, reached) = (SnapshotProgress::default(), ReachableSince::default());
    let directory = match config.storage {
        Storage::Memory => None,
        Storage::Directory(path) => Some(path),
    };
    let fence = Arc::new(Fence::load(directory.as_deref()));
    let timers = Arc::new(Timers::new(config.timing));
    let network = Network {
        own_id: id,
        transport: config.transport,
        watch: watch.clone(),
        members: members.clone(),
        snapshot_progress: snapshot_progress.clone(),
        reached: Arc::clone(&reached),
        fence: Arc::clone(&fence),
        log: log.clone(),
        acked: AckedLogIds::default(),
        timers: Arc::clone(&timers),
    };
    leadership::skip_terms(&log, &mut machine)
        .await
        .map_err(|error| OpenError::Start(error.to_string()))?;
    let raft = Openraft::new(id, Arc::new(settings), network, log.clone(), machine)
        .await
        .map_err(|fatal| OpenError::Start(fatal.to_string()))?;
    if config.bootstrap == Bootstrap::Alone {
        bootstrap(&raft, BTreeMap::from([(id, config.member.clone())])).await?;
    }
    if is_only_voter(&raft, id) {
        // The only voter need not wait for an election timeout.
        let elected = raft.trigger().elect(false).await;
        elected.map_err(|fatal| OpenError::Start(fatal.to_string()))?;
    }
    let tasks = TaskSet::new("raft", &CancellationToken::new());
    let (leadership_tx, leadership) = watch::channel(Leadership::Follower { leader: None });
    members_tx.send_replace(members::list(&raft));
    let (own, stop) = (Peer { id, member: config.member }, tasks.stop_token());
    let following =
        leadership::follow(raft.clone(), own, leadership_tx, members_tx, Arc::clone(&fence), stop);
    tasks.spawn("leadership", following);
    let (proposals, mailbox) = proposer::mailbox();
    tasks.spawn("proposer", proposer::run(raft.clone(), mailbox, tasks.stop_token()));
    let handler = Arc::new(RpcHandler::new(id, raft, watch, log.clone(), fence, timers));
    spawn_timers(Arc::clone(&handler), &tasks);
    let inner = Inner {
        id,
        handler,
        log,
        state_writer,
        proposals,
        in_flight: AtomicUsize::new(0),
        leadership,
        members,
        snapshot_progress,
        reached,
        started: Timestamp(clock::unix_nanos()),
        returned: watch::Sender::default(),
        refusal: Mutex::default(),
        disk_space: DiskSpace::new(directory),
        tasks,
    };
    Ok(RaftHandle { inner: Arc::new(inner) })
}

fn spawn_timers(handler: Arc<RpcHandler>, tasks: &TaskSet) {
    let stop = tasks.stop_token();
    tasks.spawn("timers", async move {
        stop.run_until_cancelled(timers::run(&handler)).await;
    });
}

/// A server's log and state, before Raft is started on them.
pub(crate) struct OpenedStorage {
    log: LogStore,
    /// `None` if the state is in memory only.
    state_writer: Option<StateWriter>,
    watch: Watch,
    machine: StateMachine,
}

/// Returns storage with an in-memory state, which is rebuilt by replaying `log`.
pub(crate) fn without_disk(log: LogStore) -> OpenedStorage {
    let watch = Watch::new(Arc::new(State::new()));
    let machine = StateMachine::in_memory(watch.clone());
    OpenedStorage { log, state_writer: None, watch, machine }
}

fn open_directory(path: &Path, name: &str) -> Result<OpenedStorage, OpenError> {
    let directory = |source| OpenError::Directory { path: path.to_owned(), source };
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(directory)?;
    let (disk, loaded) = Disk::open(&path.join("state.db")).map_err(OpenError::State)?;
    let applied = loaded.meta.get(state_writer::MEMBERSHIP).map(String::as_str);
    recovery::recover_if_requested(path, applied)
        .map_err(|source| OpenError::Recovery { source })?;
    let log = open_log(&path.join("raft.db"), &loaded.meta, name)?;
    let watch = Watch::new(Arc::new(loaded.state.clone()));
    let state_writer = StateWriter::start(disk).map_err(directory)?;
    let machine = StateMachine::loaded(loaded, state_writer.clone(), watch.clone())
        .map_err(|error| OpenError::Start(format!("state.db: {error}")))?;
    Ok(OpenedStorage { log, state_writer: Some(state_writer), watch, machine })
}

/// Opens the log that belongs to the state with metadata `meta`. Fails if one of the two was lost,
/// except that the log of a single voter is rebuilt.
fn open_log(
    path: &Path,
    meta: &BTreeMap<String, String>,
    name: &str,
) -> Result<LogStore, OpenError> {
    let summary = storage_check::read_log(path);
    // An unreadable log fails to open below, with a better message.
    match (summary.ok(), storage_check::applied_log_id(meta)) {
        (Some(log), None) if log.purged.is_some() => {
            return Err(OpenError::Start("state.db is missing or empty".to_owned()));
        }
        (Some(log), Some(applied)) if !log.is_used => {
            let lost = || OpenError::Start("raft.db is missing or empty".to_owned());
            let node = storage_check::only_voter(meta, name).ok_or_else(lost)?;
            log::rebuild(path, node, applied).map_err(OpenError::Log)?;
            tracing::warn!(
                path = %path.display(),
                "rebuilt the missing raft.db from state.db; hint: if the server did not shut down \
                 cleanly, check whether its last changes are still present"
            );
        }
        _ => {}
    }
    LogStore::open(path).map_err(OpenError::Log)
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
        // A leader replicates entries while it writes them, so after a crash it may lack entries
        // that followers have. Resuming the same term could assign their log IDs to different
        // entries.
        enable_leader_restore: Some(false),
        // The default channel sizes cost megabytes each.
        api_channel_size: Some(1024),
        notification_channel_size: Some(1024),
        state_machine_channel_size: Some(256),
        log_stage_capacity: Some(64),
        ..Config::default()
    };
    let config = config.validate().map_err(|error| OpenError::Timing(error.to_string()))?;
    // `timers` applies the timing. openraft uses the first two values as the timeouts of its calls.
    let call_ms = timing.election_max_ms.saturating_mul(CALL_TIMEOUT_LEASES);
    Ok(Config {
        heartbeat_interval: call_ms,
        election_timeout_min: call_ms.saturating_add(1),
        election_timeout_max: call_ms.saturating_mul(LEASE_ROUND_TRIPS.into()),
        enable_tick: false,
        ..config
    })
}
