//! The node's main loops: registration and heartbeats, the watch on assigned allocations, and the
//! supervisor that reconciles them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use stead_model::{AllocId, Allocation, ClientStatus, Node};
use stead_sys::clock::Reading;
use stead_sys::error::{self, Kind};
use stead_sys::fs;
use stead_sys::open_files::OpenFiles;
use stead_sys::tasks::{Stop, Tasks};
use tokio::sync::{Notify, watch};

use super::alloc::dir::AllocDir;
use super::alloc::handle::{AllocLine, Order};
use super::alloc::{network, runner};
use super::config::{ClientConfig, HostNetwork};
use super::context::{self, Site};
use super::journal::{AllocRow, Recovered, TaskRow};
use super::reconcile::{Known, reconcile};
use super::status::StatusBoard;
use super::upstream::{self, Desired, Lease, Upstream, UpstreamError};
use super::{fingerprint, node};

/// Smallest wall clock jump that is reported. Routine NTP corrections are smaller.
const SET: i64 = 30;

/// A disk with less free space than this is reported as full.
const ROOM: u64 = 64 << 20;

/// Handles of all allocations with state on this node.
pub(crate) type Lines = imbl::OrdMap<AllocId, AllocLine>;

/// Detects host changes between heartbeats: addresses, free disk space, clock jumps and file
/// descriptor exhaustion.
pub(crate) struct Addresses {
    pub interface: String,
    pub networks: BTreeMap<String, HostNetwork>,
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
    pub clock: Reading,
}

impl Addresses {
    pub(crate) fn of(config: &ClientConfig, node: watch::Sender<Arc<Node>>) -> Self {
        Self {
            interface: config.network_interface.clone(),
            networks: config.host_networks.clone(),
            disk: (config.overrides.disk_free_mb == 0).then(|| config.alloc_dir.clone()),
            node,
            alloc_dir: config.alloc_dir.clone(),
            is_full: false,
            is_short_of_files: false,
            clock: Reading::now(),
        }
    }

    /// Polls the host. Returns whether the node changed and must be registered again.
    fn look(&mut self, site: &Site) -> bool {
        let has_news =
            self.look_at_files(site) | self.look_at_clock(site) | self.look_at_disk(site);
        let found = fingerprint::interfaces(&self.interface, &self.networks);
        let free = self.disk.as_ref().map_or(0, |dir| fingerprint::free_mb(dir));
        let has_grown = self.node.send_if_modified(|node| {
            let Some(roomier) = node::roomier(node, free) else { return false };
            *node = Arc::new(roomier);
            true
        });
        let has_moved = self.node.send_if_modified(|node| {
            let Some(moved) = node::moved(node, &found) else { return false };
            let address = moved.attributes.get(node::ADDRESS);
            tracing::warn!(address, "host addresses changed");
            *node = Arc::new(moved);
            true
        });
        has_news || has_grown || has_moved
    }

    /// Reports wall clock jumps, which affect periodic launches, leases and certificates.
    fn look_at_clock(&mut self, site: &Site) -> bool {
        let now = Reading::now();
        let set = now.set_since(std::mem::replace(&mut self.clock, now));
        if set.abs() < SET {
            return false;
        }
        let (way, why) = if set > 0 {
            ("forward", "the clock was set, or the host was suspended")
        } else {
            ("back", "the clock was set")
        };
        site.tell(&format!(
            "System clock jumped {way} by {} s: {why}",
            set.abs()
        ));
        true
    }

    /// Reports when the allocation disk becomes full, and when it recovers.
    fn look_at_disk(&mut self, site: &Site) -> bool {
        let Some(room) = fs::room(&self.alloc_dir) else { return false };
        // Hysteresis, so that usage near the threshold does not flood the node's events.
        let is_full = room < if self.is_full { 2 * ROOM } else { ROOM };
        if is_full == self.is_full {
            return false;
        }
        self.is_full = is_full;
        let dir = self.alloc_dir.display();
        let message = match (is_full, room) {
            (true, 0) => format!("The disk with {dir} is full or read-only"),
            (true, _) => format!("The disk with {dir} is almost full: {} MiB free", room >> 20),
            (false, _) => format!("The disk with {dir} has free space again"),
        };
        site.tell(&message);
        true
    }

    /// Reports when the agent runs out of file descriptors, and when it recovers.
    fn look_at_files(&mut self, site: &Site) -> bool {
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
        site.tell(&message);
        true
    }
}

/// Registers the node whenever it changes, and sends heartbeats in between.
///
/// `registered` is incremented at the first registration, and again whenever the servers have lost
/// the node or rolled back to a state older than `desired`.
pub(crate) async fn register(
    site: Arc<Site>,
    mut addresses: Addresses,
    desired: watch::Receiver<Option<Arc<Desired>>>,
    registered: watch::Sender<u64>,
    stop: Stop,
) {
    let (upstream, mut changes) = (&site.upstream, site.node.clone());
    let (mut is_new, mut known, mut failures) = (true, false, 0);
    loop {
        // Changes go out with this registration. They are marked as seen below, so they cause no
        // further wake-up.
        known &= !addresses.look(&site);
        let current = Arc::clone(&changes.borrow_and_update());
        let seen = desired.borrow().as_ref().map_or((0, 0), |seen| (seen.term, seen.index));
        let asked = async {
            if known {
                upstream.heartbeat(&current.id).await
            } else {
                upstream.register(current).await
            }
        };
        let answer: Result<Lease, UpstreamError> = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancelled only at shutdown. The next agent registers again.
            answer = asked => answer,
        };
        let pause = match answer {
            Ok(lease) => {
                (known, failures) = (true, 0);
                site.contact.heard(lease.ttl);
                site.has_neighbours.store(lease.has_neighbours, Ordering::Relaxed);
                // A new leader must start from a state at least as new as any that the node has
                // seen.
                let (term, index) = seen;
                let went_back = term != 0 && lease.term > term && lease.since < index;
                if went_back {
                    tracing::warn!(
                        "server state was rolled back by a snapshot restore or an older disk"
                    );
                }
                if std::mem::take(&mut is_new) || went_back {
                    registered.send_modify(|times| *times += 1);
                }
                lease.ttl / 2
            }
            Err(error) if error.kind == Kind::NotFound && known => {
                tracing::warn!("node is unknown to the servers; registering again");
                (is_new, known) = (true, false);
                continue;
            }
            Err(error) => {
                let lease = site.contact.lease_left();
                if failures > 3 && lease.is_zero() {
                    tracing::warn!(error = %error::chain(&error), "failed to reach the servers");
                }
                failures += 1;
                upstream::beat_again_after(failures, lease)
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

/// Follows the node's assigned allocations with a blocking query.
pub(crate) async fn watch_desired(
    site: Arc<Site>,
    upstream: Arc<dyn Upstream>,
    mut registered: watch::Receiver<u64>,
    desired: watch::Sender<Option<Arc<Desired>>>,
    stop: Stop,
) {
    let node = site.node.borrow().id.clone();
    tokio::select! {
        biased;
        () = stop.cancelled() => return,
        _ = registered.wait_for(|times| *times > 0) => {}
    }
    let (mut index, mut failures, mut epoch) = (0, 0, 0);
    loop {
        let answer = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // The servers lost the node or rolled back, so their indexes start over.
            Ok(()) = registered.changed() => {
                (index, epoch) = (0, epoch + 1);
                continue;
            }
            // Cancel safe: the query is read-only.
            answer = upstream.desired(&node, index) => answer,
        };
        match answer {
            Ok(answer) => {
                failures = 0;
                // A response from a lagging server must not replace a newer one.
                if answer.index >= index {
                    index = answer.index;
                    desired.send_replace(Some(Arc::new(Desired { epoch, ..answer })));
                }
            }
            Err(error) => {
                tracing::debug!(error = %error::chain(&error), "failed to fetch assigned allocations");
                failures += 1;
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep(upstream::retry_after(failures)) => {}
                }
            }
        }
    }
}

/// Limits on retaining terminal allocations for their logs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Keep {
    /// Maximum number of allocations on the node.
    pub allocs: usize,
    /// Maximum disk usage, in percent.
    pub disk_usage: i64,
}

/// Interval of disk usage checks while there are terminal allocations.
const LOOK: Duration = Duration::from_mins(1);

/// Owns the allocation runners: starts new ones, forwards updates and removes obsolete ones.
pub(crate) struct Keeper {
    pub site: Arc<Site>,
    pub board: Arc<StatusBoard>,
    pub tasks: Tasks,
    pub desired: watch::Receiver<Option<Arc<Desired>>>,
    pub lines: watch::Sender<Lines>,
    pub keep: Keep,
    /// Allocations that were removed or declined but that the servers still list.
    settled: BTreeSet<AllocId>,
    /// Jobs from a previous cluster that still run here, as last reported in a node event.
    strangers: BTreeSet<String>,
    /// Epoch of the last reconciled server state.
    epoch: Option<u64>,
    changed: Arc<Notify>,
}

impl Keeper {
    pub(crate) fn new(
        site: Arc<Site>,
        board: Arc<StatusBoard>,
        tasks: Tasks,
        desired: watch::Receiver<Option<Arc<Desired>>>,
        keep: Keep,
    ) -> Self {
        Self {
            site,
            board,
            tasks,
            desired,
            lines: watch::channel(Lines::new()).0,
            keep,
            settled: BTreeSet::new(),
            strangers: BTreeSet::new(),
            epoch: None,
            changed: Arc::default(),
        }
    }

    /// Restarts the runners from the journal without contacting a server, and removes leftovers
    /// that have no journal row.
    pub(crate) async fn recover(&mut self, recovered: Recovered) {
        for (id, reason) in recovered.damaged {
            tracing::error!(alloc = %id, %reason, "corrupt journal row; removing the allocation");
            let alloc = Arc::new(Allocation { id: id.clone(), ..Allocation::default() });
            let row = AllocRow { alloc, doomed: true, ..AllocRow::default() };
            self.start(row, Some(BTreeMap::new())).await;
        }
        for (_, (row, tasks)) in recovered.allocs {
            self.start(row, Some(tasks)).await;
        }
        let lines = self.lines.borrow().clone();
        sweep(&self.site, &lines).await;
    }

    pub(crate) async fn run(mut self, stop: Stop) {
        let mut node = self.site.node.clone();
        loop {
            self.drop_gone();
            self.step().await;
            let has_ended = self.collect().await;
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Ok(()) = node.changed() => self.republish().await,
                Ok(()) = self.desired.changed() => {}
                () = self.changed.notified() => {}
                () = tokio::time::sleep(LOOK), if has_ended => {}
            }
        }
    }

    async fn step(&mut self) {
        let Some(desired) = self.desired.borrow_and_update().clone() else { return };
        let cluster: Arc<str> = desired.cluster.as_str().into();
        // After a rollback, earlier indexes are meaningless, so treat every allocation as changed.
        let went_back = self.epoch.replace(desired.epoch).is_some_and(|last| last != desired.epoch);
        if went_back {
            self.settled.clear();
        }
        let desired: BTreeMap<AllocId, Arc<Allocation>> =
            desired.allocs.iter().map(|alloc| (alloc.id.clone(), Arc::clone(alloc))).collect();
        let lines = self.lines.borrow().clone();
        let known: BTreeMap<AllocId, Known> = lines
            .iter()
            .map(|(id, line)| {
                let view = line.view.borrow();
                let is_others = !view.cluster.is_empty() && *view.cluster != *cluster;
                let known = Known {
                    index: if went_back { 0 } else { view.alloc.alloc_modify_index },
                    ended: view.ended,
                    of_others: is_others.then(|| Arc::clone(&view.alloc)),
                    ports: view.alloc.host_ports().collect(),
                };
                (id.clone(), known)
            })
            .collect();
        self.settled.retain(|id| desired.contains_key(id));
        let steps = reconcile(&desired, &known, &self.settled);
        let is_strange = |(id, known): &(&AllocId, &Known)| {
            !known.ended && !desired.contains_key(*id) && !steps.forget.contains(*id)
        };
        let strange = known.iter().filter(is_strange).filter_map(|(_, one)| one.of_others.as_ref());
        self.note_strangers(strange.map(|alloc| alloc.job_id.clone()).collect());
        for id in steps.forget {
            if let Some(line) = lines.get(&id) {
                line.tell(Order::Destroy).await;
            }
        }
        for alloc in steps.update {
            if let Some(line) = lines.get(&alloc.id) {
                let alloc = network::with_node_addresses(alloc, &self.site.node.borrow());
                line.tell(Order::Update(alloc)).await;
            }
        }
        for alloc in steps.decline {
            self.settled.insert(alloc.id.clone());
            self.board.put(declined(&alloc));
        }
        for alloc in steps.start {
            let cluster = Arc::clone(&cluster);
            let row = AllocRow { alloc, cluster, since: context::now(), ..AllocRow::default() };
            self.start(row, None).await;
        }
    }

    /// Reports jobs from a previous cluster. They appear in no listing, and use resources that the
    /// servers consider free.
    fn note_strangers(&mut self, jobs: BTreeSet<String>) {
        if !jobs.is_subset(&self.strangers) {
            let names: Vec<&str> = jobs.iter().map(String::as_str).collect();
            let message = format!(
                "Tasks from a previous cluster are still running and are unknown to the \
                 servers; run their jobs ({}) again to replace them, or stop all tasks on \
                 this node with `stead agent -end-tasks`",
                names.join(", ")
            );
            self.site.tell(&message);
        }
        self.strangers = jobs;
    }

    async fn start(&mut self, mut row: AllocRow, tasks: Option<BTreeMap<String, TaskRow>>) {
        let id = row.alloc.id.clone();
        row.alloc = network::with_node_addresses(row.alloc, &self.site.node.borrow());
        let start = runner::Start {
            site: Arc::clone(&self.site),
            board: Arc::clone(&self.board),
            row,
            tasks,
            changed: Arc::clone(&self.changed),
        };
        let line = runner::run(start, &self.tasks).await;
        self.lines.send_modify(|lines| drop(lines.insert(id, line)));
    }

    /// Moves published ports and service registrations to the node's current addresses.
    async fn republish(&self) {
        let node = Arc::clone(&self.site.node.borrow());
        let lines = self.lines.borrow().clone();
        let published = |line: &AllocLine| {
            let alloc = Arc::clone(&line.view.borrow().alloc);
            network::published(&network::with_node_addresses(alloc, &node))
        };
        let published = lines.values().map(published).collect();
        self.site.networks.follow(network::host_networks(&node), published).await;
        for line in lines.values() {
            line.tell(Order::Moved).await;
        }
    }

    fn drop_gone(&mut self) {
        let gone = |lines: &Lines| -> Vec<AllocId> {
            let gone = lines.iter().filter(|(_, line)| line.view.borrow().gone);
            gone.map(|(id, _)| id.clone()).collect()
        };
        let ids = gone(&self.lines.borrow());
        if !ids.is_empty() {
            self.settled.extend(ids.iter().cloned());
            self.lines.send_modify(|lines| {
                for id in &ids {
                    drop(lines.remove(id));
                }
            });
        }
    }

    /// Removes terminal allocations beyond the limits, oldest first, as Nomad does. Returns whether
    /// any remain.
    async fn collect(&self) -> bool {
        let lines = self.lines.borrow().clone();
        let excess = lines.len().saturating_sub(self.keep.allocs);
        let ended_at = |line: &AllocLine| {
            line.tasks.values().map(|task| task.view.borrow().state.finished_at).max()
        };
        // Keep an allocation until the servers have its final status. Otherwise the next agent
        // would run it again.
        let is_told = |id: &AllocId| !self.board.is_unsent(id);
        let mut ended: Vec<_> = lines
            .iter()
            .filter(|(id, line)| line.view.borrow().ended && is_told(id))
            .map(|(_, line)| (ended_at(line), line))
            .collect();
        // Remove one at a time: the freed space is only visible afterwards.
        let is_full = !ended.is_empty()
            && fingerprint::disk_usage(&self.site.settings.alloc_dir) > self.keep.disk_usage;
        let excess = excess.max(usize::from(is_full));
        ended.sort_by_key(|(at, _)| *at);
        // Count allocations with unsent status too, because nothing signals when they become
        // removable.
        let all = lines.values().filter(|line| line.view.borrow().ended).count();
        let is_left = all > excess.min(ended.len());
        for (_, line) in ended.into_iter().take(excess) {
            line.tell(Order::Destroy).await;
        }
        is_left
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
async fn sweep(site: &Site, lines: &Lines) {
    let state = &site.settings.state_dir;
    let own = ["tasks", "etc", "private"].map(|name| state.join(name));
    for dir in std::iter::once(site.settings.alloc_dir.clone()).chain(own) {
        let Ok(entries) = std::fs::read_dir(&dir) else { continue };
        for entry in entries.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.len() != 36 || lines.contains_key(name.as_str()) {
                continue;
            }
            site.drivers.end_unknown(&site.settings.cgroup_parent, &name).await;
            match AllocDir::new(&dir, &name.as_str().into()).remove() {
                Ok(()) => tracing::info!(alloc = %name, "removed leftover allocation directory"),
                Err(error) => tracing::warn!(error = %error::chain(&error), "failed to remove leftover allocation directory"),
            }
        }
    }
    if !lines.is_empty() {
        return;
    }
    // The whole state directory may be gone. Its tasks would then run alongside their replacements.
    for alloc in site.drivers.running_below(state.join("tasks")).await {
        if site.drivers.end_unknown(&site.settings.cgroup_parent, &alloc).await {
            tracing::warn!(%alloc, "client state was lost; killed the remaining processes of the allocation");
        }
    }
}
