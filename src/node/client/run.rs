//! The node's main loops: registration and heartbeats, and the supervisor that reconciles the
//! assigned allocations.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use stead_model::{AllocId, Allocation, ClientStatus, Node};
use stead_sys::clock::ClockSample;
use stead_sys::crash::Scope;
use stead_sys::error::{self, ErrorKind};
use stead_sys::fs;
use stead_sys::open_files::OpenFiles;
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::sync::{Notify, watch};

use super::alloc::dir::AllocDir;
use super::alloc::handle::{AllocCommand, AllocHandle};
use super::alloc::{disk, network, runner};
use super::config::{ClientConfig, GcSettings};
use super::context::{self, ClientContext};
use super::crash::set_aside;
use super::journal::{AllocRow, Recovered, TaskRow};
use super::pacing::Pacer;
use super::reconcile::{AllocDiff, LocalAlloc, reconcile};
use super::status::PendingUpdates;
use super::upstream::{self, DesiredAllocs, Lease, UpstreamError};
use super::{bridge_subnet, fingerprint, gc, node};

/// Smallest wall clock jump that is reported. Routine NTP corrections are smaller.
const MIN_CLOCK_JUMP_SECS: i64 = 30;

/// A disk with less free space than this is reported as full.
const LOW_DISK_BYTES: u64 = 64 << 20;

/// Handles of all allocations with state on this node.
pub(crate) type AllocHandles = imbl::OrdMap<AllocId, AllocHandle>;

/// Detects host changes between heartbeats: addresses, free disk space, clock jumps and file
/// descriptor exhaustion.
pub(crate) struct HostMonitor {
    pub addresses: fingerprint::AddressSelection,
    /// Directory whose free space is advertised, or `None` if `disk_free_mb` is configured.
    pub disk: Option<PathBuf>,
    pub node: watch::Sender<Arc<Node>>,
    /// Parent of the allocation directories.
    pub alloc_dir: PathBuf,
    /// Whether that disk was full at the last poll.
    pub is_full: bool,
    /// Whether the agent was near its file descriptor limit at the last poll.
    pub is_short_of_files: bool,
    /// Clock values at the last poll.
    pub clock: ClockSample,
}

impl HostMonitor {
    pub(crate) fn new(config: &ClientConfig, node: watch::Sender<Arc<Node>>) -> Self {
        Self {
            addresses: fingerprint::AddressSelection::of(config),
            disk: (config.overrides.disk_free_mb == 0).then(|| config.alloc_dir.clone()),
            node,
            alloc_dir: config.alloc_dir.clone(),
            is_full: false,
            is_short_of_files: false,
            clock: ClockSample::now(),
        }
    }

    /// Polls the host. Returns whether the node changed and must be registered again.
    fn poll(&mut self, client: &ClientContext) -> bool {
        let has_events =
            self.check_open_files(client) | self.check_clock(client) | self.check_disk(client);
        let found = self.addresses.interfaces();
        let free = self.disk.as_ref().map_or(0, |dir| fingerprint::free_mb(dir));
        let has_grown = self.node.send_if_modified(|node| {
            let Some(grown) = node::with_more_disk(node, free) else { return false };
            *node = Arc::new(grown);
            true
        });
        let has_moved = self.node.send_if_modified(|node| {
            let Some(moved) = node::with_addresses(node, &found) else { return false };
            let address = moved.attributes.get(node::ADDRESS_ATTRIBUTE);
            tracing::warn!(address, "host addresses changed");
            *node = Arc::new(moved);
            true
        });
        has_events || has_grown || has_moved
    }

    /// Reports wall clock jumps, which affect periodic launches, leases and certificates.
    fn check_clock(&mut self, client: &ClientContext) -> bool {
        let now = ClockSample::now();
        let jump_secs = now.set_since(std::mem::replace(&mut self.clock, now));
        if jump_secs.abs() < MIN_CLOCK_JUMP_SECS {
            return false;
        }
        let (direction, cause) = if jump_secs > 0 {
            ("forward", "the clock was set, or the host was suspended")
        } else {
            ("back", "the clock was set")
        };
        client.emit_node_event(&format!(
            "System clock jumped {direction} by {} s: {cause}",
            jump_secs.abs()
        ));
        true
    }

    /// Reports when the allocation disk becomes full, and when it recovers.
    fn check_disk(&mut self, client: &ClientContext) -> bool {
        let Some(free_bytes) = fs::free_bytes(&self.alloc_dir) else { return false };
        // Hysteresis, so that usage near the threshold does not flood the node's events.
        let is_full = free_bytes < if self.is_full { 2 * LOW_DISK_BYTES } else { LOW_DISK_BYTES };
        if is_full == self.is_full {
            return false;
        }
        self.is_full = is_full;
        let dir = self.alloc_dir.display();
        let message = match (is_full, free_bytes) {
            (true, 0) => format!("The disk with {dir} is full or rejects writes"),
            (true, _) => {
                format!("The disk with {dir} is almost full: {} MiB free", free_bytes >> 20)
            }
            (false, _) => format!("The disk with {dir} has free space again"),
        };
        client.emit_node_event(&message);
        true
    }

    /// Reports when the agent runs out of file descriptors, and when it recovers.
    fn check_open_files(&mut self, client: &ClientContext) -> bool {
        let Ok(files) = OpenFiles::own() else { return false };
        if files.is_short() == self.is_short_of_files {
            return false;
        }
        self.is_short_of_files = files.is_short();
        let OpenFiles { count, most } = files;
        let message = if files.is_short() {
            format!(
                "The agent has {count} of {most} files open, so tasks and connections fail; \
                 raise `LimitNOFILE` in its systemd unit and restart it"
            )
        } else {
            format!("The agent can open files again: {count} of {most} in use")
        };
        client.emit_node_event(&message);
        true
    }
}

/// Registers the node whenever it changes, and sends heartbeats in between.
///
/// `registered` is incremented at the first registration, and again whenever the servers have lost
/// the node or rolled back to a state older than `desired`.
pub(crate) async fn register(
    client: Arc<ClientContext>,
    mut host_monitor: HostMonitor,
    desired: watch::Receiver<Option<Arc<DesiredAllocs>>>,
    registered: watch::Sender<u64>,
    stop: CancellationToken,
) {
    let (upstream, mut changes) = (&client.upstream, client.node.clone());
    let (mut is_new, mut known, mut failures) = (true, false, 0);
    loop {
        // Changes go out with this registration. They are marked as seen below, so they cause no
        // further wake-up.
        known &= !host_monitor.poll(&client);
        let current = Arc::clone(&changes.borrow_and_update());
        let seen = desired.borrow().as_ref().map_or((0, 0), |seen| (seen.term, seen.index));
        let request = async {
            if known {
                upstream.heartbeat(&current.id).await
            } else {
                bridge_subnet::register(&client, current).await
            }
        };
        let response: Result<Lease, UpstreamError> = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancelled only at shutdown. The next agent registers again.
            response = request => response,
        };
        let pause = match response {
            Ok(lease) => {
                (known, failures) = (true, 0);
                client.contact.heard(lease.ttl);
                client.has_neighbours.store(lease.has_neighbours, Ordering::Relaxed);
                // A new leader must start from a state at least as new as any that the node has
                // seen.
                let (term, index) = seen;
                let rolled_back = term != 0 && lease.term > term && lease.since < index;
                if rolled_back {
                    tracing::warn!(
                        "server state was rolled back by a snapshot restore or an older disk"
                    );
                }
                if std::mem::take(&mut is_new) || rolled_back {
                    registered.send_modify(|times| *times += 1);
                }
                lease.ttl / 2
            }
            Err(error) if error.kind == ErrorKind::NotFound && known => {
                tracing::warn!("node is unknown to the servers; registering again");
                (is_new, known) = (true, false);
                continue;
            }
            Err(error) => {
                super::removed::observe(&client, &error);
                let lease = client.contact.lease_left();
                if failures == 0 && matches!(error.kind, ErrorKind::Denied | ErrorKind::Invalid) {
                    tracing::warn!(error = %error::chain(&error), "the servers refused this node");
                } else if failures > 3 && lease.is_zero() {
                    tracing::warn!(error = %error::chain(&error), "failed to reach the servers");
                }
                failures += 1;
                upstream::heartbeat_retry_after(failures, lease)
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            Ok(()) = changes.changed() => known = false,
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Limits on retaining terminal allocations for their logs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GcPolicy {
    /// Maximum number of terminal allocations.
    pub allocs: usize,
    /// Maximum disk usage, in percent.
    pub disk_usage: i64,
    pub settings: GcSettings,
}

impl GcPolicy {
    pub(crate) fn of(config: &ClientConfig) -> Self {
        Self { allocs: config.gc_max_allocs, disk_usage: config.gc_disk_usage, settings: config.gc }
    }
}

/// Owns the allocation runners: starts new ones, forwards updates and removes obsolete ones.
pub(crate) struct AllocSupervisor {
    pub client: Arc<ClientContext>,
    pub updates: Arc<PendingUpdates>,
    pub tasks: TaskSet,
    pub desired: watch::Receiver<Option<Arc<DesiredAllocs>>>,
    pub handles: watch::Sender<AllocHandles>,
    pub gc_policy: GcPolicy,
    /// Whether new allocations are started. Held during their start.
    accepts_allocs: Arc<tokio::sync::Mutex<bool>>,
    /// Allocations that were removed or declined but that the servers still list.
    settled: BTreeSet<AllocId>,
    /// Jobs from a previous cluster that still run here, as last reported in a node event.
    orphaned_jobs: BTreeSet<String>,
    /// Epoch of the last reconciled server state.
    epoch: Option<u64>,
    changed: Arc<Notify>,
    /// The scope that contains the runners of each allocation.
    scopes: BTreeMap<AllocId, Scope>,
}

impl AllocSupervisor {
    pub(crate) fn new(
        client: Arc<ClientContext>,
        updates: Arc<PendingUpdates>,
        tasks: TaskSet,
        desired: watch::Receiver<Option<Arc<DesiredAllocs>>>,
        gc_policy: GcPolicy,
    ) -> Self {
        let (handles, allocs) = watch::channel(AllocHandles::new());
        client.disks.attach(allocs);
        client.projects.attach(desired.clone());
        Self {
            client,
            updates,
            tasks,
            desired,
            handles,
            gc_policy,
            accepts_allocs: Arc::new(true.into()),
            settled: BTreeSet::new(),
            orphaned_jobs: BTreeSet::new(),
            epoch: None,
            changed: Arc::default(),
            scopes: BTreeMap::new(),
        }
    }

    /// Returns the handles of the allocations, and the switch for the start of new ones.
    pub(crate) fn share(&self) -> (watch::Receiver<AllocHandles>, Arc<tokio::sync::Mutex<bool>>) {
        (self.handles.subscribe(), Arc::clone(&self.accepts_allocs))
    }

    /// Restarts the runners from the journal without contacting a server, and removes leftovers
    /// that have no journal row.
    pub(crate) async fn recover(&mut self, recovered: Recovered) {
        self.client.projects.endpoints.recover(self.client.networks.recorded_endpoints());
        // Running tasks resolve each other while their runners are still being recovered.
        for (row, _) in recovered.allocs.values() {
            let rank = super::project::rank(row, false);
            super::project::announce(&self.client, row, rank, super::project::Presence::default());
        }
        for (id, reason) in recovered.damaged {
            tracing::error!(alloc = %id, %reason, "corrupt journal row; removing the allocation");
            let alloc = Arc::new(Allocation { id: id.clone(), ..Allocation::default() });
            let row = AllocRow { alloc, doomed: true, ..AllocRow::default() };
            self.start(row, Some(BTreeMap::new())).await;
        }
        for (_, (row, tasks)) in recovered.allocs {
            self.start(row, Some(tasks)).await;
        }
        let handles = self.handles.borrow().clone();
        remove_leftovers(&self.client, &handles).await;
    }

    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let (mut node, mut pacer) = (self.client.node.clone(), Pacer::default());
        let runners = Arc::clone(&self.changed);
        loop {
            self.remove_gone();
            self.replace_panicked().await;
            self.step().await;
            let has_ended = self.collect_garbage().await;
            let pause = pacer.after_pass(self.handles.borrow().len(), context::monotonic_now());
            // Cancel safe: every other branch leads to a pass too, or ends the loop.
            let runner_changed = async {
                runners.notified().await;
                if !pause.is_zero() {
                    tokio::time::sleep(pause).await;
                }
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Ok(()) = node.changed() => self.republish().await,
                Ok(()) = self.desired.changed() => {}
                () = runner_changed => {}
                () = tokio::time::sleep(self.gc_policy.settings.interval), if has_ended => {}
            }
        }
    }

    async fn step(&mut self) {
        let Some(desired) = self.desired.borrow_and_update().clone() else { return };
        let cluster: Arc<str> = desired.cluster.as_str().into();
        // After a rollback, earlier indexes are meaningless, so treat every allocation as changed.
        let rolled_back =
            self.epoch.replace(desired.epoch).is_some_and(|last| last != desired.epoch);
        if rolled_back {
            self.settled.clear();
        }
        let desired: BTreeMap<AllocId, Arc<Allocation>> =
            desired.allocs.iter().map(|alloc| (alloc.id.clone(), Arc::clone(alloc))).collect();
        let handles = self.handles.borrow().clone();
        let known: BTreeMap<AllocId, LocalAlloc> = handles
            .iter()
            .map(|(id, handle)| {
                let snapshot = handle.snapshot.borrow();
                let is_foreign = !snapshot.cluster.is_empty() && *snapshot.cluster != *cluster;
                let known = LocalAlloc {
                    index: if rolled_back { 0 } else { snapshot.alloc.alloc_modify_index },
                    ended: snapshot.ended,
                    of_others: is_foreign.then(|| Arc::clone(&snapshot.alloc)),
                    ports: snapshot.alloc.host_ports().collect(),
                };
                (id.clone(), known)
            })
            .collect();
        self.settled.retain(|id| desired.contains_key(id));
        let mut diff = reconcile(&desired, &known, &self.settled);
        let is_orphaned = |(id, known): &(&AllocId, &LocalAlloc)| {
            !known.ended && !desired.contains_key(*id) && !diff.forget.contains(*id)
        };
        let orphaned =
            known.iter().filter(is_orphaned).filter_map(|(_, one)| one.of_others.as_ref());
        self.report_orphaned_jobs(orphaned.map(|alloc| alloc.job_id.clone()).collect());
        self.postpone(&mut diff, &desired);
        for id in diff.forget {
            if let Some(handle) = handles.get(&id) {
                handle.send(AllocCommand::Destroy).await;
            }
        }
        for alloc in diff.update {
            if let Some(handle) = handles.get(&alloc.id) {
                let is_set_aside = set_aside::is_stripped(&handle.snapshot.borrow().alloc);
                let alloc = if is_set_aside { set_aside::strip(&alloc) } else { alloc };
                let alloc = network::with_node_addresses(alloc, &self.client.node.borrow());
                handle.send(AllocCommand::Update(alloc)).await;
            }
        }
        for alloc in diff.decline {
            self.settled.insert(alloc.id.clone());
            self.updates.put(declined(&alloc));
        }
        for alloc in diff.start {
            let accepts = Arc::clone(&self.accepts_allocs).lock_owned().await;
            if !*accepts {
                return;
            }
            let cluster = Arc::clone(&cluster);
            let row =
                AllocRow { alloc, cluster, since: context::cluster_now(), ..AllocRow::default() };
            self.start(row, None).await;
        }
    }

    /// Removes the changes that must wait for another allocation, and reports the reason.
    fn postpone(&self, diff: &mut AllocDiff, desired: &BTreeMap<AllocId, Arc<Allocation>>) {
        if diff.start.is_empty() && diff.update.is_empty() && diff.forget.is_empty() {
            return;
        }
        let (handles, node) = (self.handles.borrow().clone(), self.client.node.borrow().clone());
        let local = handles.iter().map(|(id, one)| (id.clone(), one.snapshot.borrow().clone()));
        for status in super::ordering::postpone(diff, desired, &local.collect(), &node) {
            self.updates.put(status);
        }
    }

    /// Reports jobs from a previous cluster. They appear in no listing, and use resources that the
    /// servers consider free.
    fn report_orphaned_jobs(&mut self, jobs: BTreeSet<String>) {
        if !jobs.is_subset(&self.orphaned_jobs) {
            let names: Vec<&str> = jobs.iter().map(String::as_str).collect();
            let message = format!(
                "Tasks from a previous cluster are still running and are unknown to the \
                 servers; run their jobs ({}) again to replace them, or stop all tasks on \
                 this node with `stead agent -end-tasks`",
                names.join(", ")
            );
            self.client.emit_node_event(&message);
        }
        self.orphaned_jobs = jobs;
    }

    /// Starts the runners of an allocation. If it is set aside, or crashes them as they start, they
    /// run without its job and only report the failure.
    async fn start(&mut self, mut row: AllocRow, mut tasks: Option<BTreeMap<String, TaskRow>>) {
        let (id, client) = (row.alloc.id.clone(), &self.client);
        row.alloc = network::with_node_addresses(row.alloc, &client.node.borrow());
        loop {
            if let Some(reason) = client.crashes.verdict(&row.alloc, tasks.is_none()) {
                set_aside::fail(client, &mut row, tasks.get_or_insert_default(), &reason).await;
            }
            let start = runner::AllocRunnerConfig {
                client: Arc::clone(client),
                updates: Arc::clone(&self.updates),
                row: row.clone(),
                tasks: tasks.clone(),
                changed: Arc::clone(&self.changed),
            };
            let scope = client.crashes.scope(&id, &self.changed);
            let runners = self.tasks.in_scope(scope.clone());
            if let Some(handle) = scope.contain(Box::pin(runner::run(start, &runners))).await {
                self.scopes.insert(id.clone(), scope);
                self.handles.send_modify(|handles| drop(handles.insert(id, handle)));
                return;
            }
            if !client.crashes.note_panic(&row.alloc, scope.panic_message().unwrap_or_default()) {
                self.settled.insert(id);
                return;
            }
        }
    }

    /// Sets aside the allocations whose runners have panicked.
    async fn replace_panicked(&mut self) {
        let has_panicked = |_: &AllocId, scope: &mut Scope| scope.panic_message().is_some();
        let panicked: Vec<(AllocId, Scope)> = self.scopes.extract_if(.., has_panicked).collect();
        for (id, scope) in panicked {
            let Some((row, tasks)) = self.handles.borrow().get(&id).map(set_aside::last_rows)
            else {
                continue;
            };
            if self.client.crashes.note_panic(&row.alloc, scope.panic_message().unwrap_or_default())
            {
                self.start(row, Some(tasks)).await;
            }
        }
    }

    /// Moves published ports and service registrations to the node's current addresses.
    async fn republish(&self) {
        let node = Arc::clone(&self.client.node.borrow());
        let handles = self.handles.borrow().clone();
        let published = |handle: &AllocHandle| {
            let alloc = Arc::clone(&handle.snapshot.borrow().alloc);
            network::port_bindings(&network::with_node_addresses(alloc, &node))
        };
        let published = handles.values().map(published).collect();
        self.client.networks.follow(network::host_networks(&node), published).await;
        for handle in handles.values() {
            handle.send(AllocCommand::AddressesChanged).await;
        }
    }

    fn remove_gone(&mut self) {
        let gone = |handles: &AllocHandles| -> Vec<AllocId> {
            let gone = handles.iter().filter(|(_, handle)| handle.snapshot.borrow().gone);
            gone.map(|(id, _)| id.clone()).collect()
        };
        let ids = gone(&self.handles.borrow());
        if !ids.is_empty() {
            self.settled.extend(ids.iter().cloned());
            for id in &ids {
                self.scopes.remove(id);
            }
            self.handles.send_modify(|handles| {
                for id in &ids {
                    drop(handles.remove(id));
                }
            });
        }
    }

    /// Removes terminal allocations beyond the limits. Returns whether any remain.
    async fn collect_garbage(&self) -> bool {
        let handles = self.handles.borrow().clone();
        let run = |handle: &AllocHandle| {
            let snapshot = handle.snapshot.borrow();
            let tasks = handle.tasks.values().map(|task| {
                let state = &task.snapshot.borrow().state;
                (state.finished_at, state.failed)
            });
            let is_free = snapshot.ended
                && !disk::is_awaited(&self.client, &snapshot.alloc)
                && !crate::task::kept_layer::is_awaited(&self.client, &snapshot.alloc);
            is_free.then(|| gc::Run::new(&snapshot.alloc, tasks))
        };
        let ended: Vec<gc::Run> = handles.values().filter_map(run).collect();
        let mut left = ended.len();
        let (dir, policy) = (&self.client.settings.alloc_dir, self.gc_policy);
        let is_full = left > 0
            && (fingerprint::disk_usage(dir) > policy.disk_usage
                || fingerprint::inode_usage(dir) > policy.settings.inode_usage);
        let mut evicted = gc::evictions(ended, policy.allocs, is_full);
        // Keep an allocation until the servers have its final status. Otherwise the next agent
        // would run it again.
        evicted.retain(|id| !self.updates.is_unsent(id));
        // Each completed removal causes another pass.
        for id in evicted.into_iter().take(policy.settings.parallel_destroys) {
            if let Some(handle) = handles.get(&id) {
                handle.send(AllocCommand::Destroy).await;
                left -= 1;
            }
        }
        left > 0
    }
}

/// Returns the final status of an allocation that was already stopped when the node received it.
fn declined(alloc: &Allocation) -> Allocation {
    Allocation {
        client_status: ClientStatus::Complete,
        client_description: "Stopped before it was started".to_owned(),
        task_states: alloc.task_states.clone(),
        ..alloc.bare()
    }
}

/// Stops and removes leftovers of allocations that are not in the journal. These exist if an agent
/// died before writing the first row, or if the journal was deleted.
async fn remove_leftovers(client: &ClientContext, handles: &AllocHandles) {
    let state = &client.settings.state_dir;
    let state_dirs = ["tasks", "etc", "private", "image-volumes"].map(|name| state.join(name));
    for dir in std::iter::once(client.settings.alloc_dir.clone()).chain(state_dirs) {
        let Ok(entries) = std::fs::read_dir(&dir) else { continue };
        for entry in entries.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.len() != 36 || handles.contains_key(name.as_str()) {
                continue;
            }
            client.drivers.end_unknown(&client.settings.cgroup_parent, &name).await;
            let id = name.as_str().into();
            if let Err(error) = crate::volume::trash::keep_image_volumes(client, &id, None).await {
                tracing::warn!(alloc = %name, error, "keeping a leftover allocation directory");
                continue;
            }
            match AllocDir::new(&dir, &id).remove() {
                Ok(()) => tracing::info!(alloc = %name, "removed leftover allocation directory"),
                Err(error) => {
                    tracing::warn!(error = %error::chain(&error), "failed to remove leftover allocation directory");
                }
            }
        }
    }
    if !handles.is_empty() {
        return;
    }
    // The whole state directory may be gone. Its tasks would then run alongside their replacements.
    for alloc in client.drivers.running_below(state.join("tasks")).await {
        if client.drivers.end_unknown(&client.settings.cgroup_parent, &alloc).await {
            tracing::warn!(%alloc, "client state was lost; killed the remaining processes of the allocation");
        }
    }
}
