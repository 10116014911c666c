//! The dynamic host volumes of this node, including Docker named volumes.
//! [`stead_model::host_volume`] describes the protocol with the leader.
//!
//! ```text
//! calls.rs        the leader's calls ─┐
//! mounts.rs       a task's start ─────┼─▶ provision.rs ─▶ mkdir.rs, plugin.rs
//! maintenance.rs  the agent's start ──┘        │
//!                                          record.rs: the journal, and a file beside the data
//! ```
//!
//! Only the first creation of a volume may create its directory, unless that is just a mount point. A
//! volume whose data is missing later is unavailable: the node does not list it, and its tasks fail.
//!
//! Operations on one volume are serialized. Those on different volumes never wait for each other.

mod calls;
mod file_server;
pub(crate) mod image;
pub(crate) mod image_content;
#[doc(hidden)]
pub mod imported;
mod maintenance;
mod mkdir;
mod mounts;
mod parking;
mod plugin;
pub mod plugin_output;
mod provision;
mod record;
mod restore;
pub mod teardown;
mod trash;
mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

pub(crate) use calls::{DeleteOptions, serve, serve_trash};
pub(crate) use maintenance::start;
pub(crate) use mounts::{prepare_named, resolve_requests};
use record::{Phase, Record};
pub(crate) use restore::{list, provide};
use stead_model::Node;
use stead_model::host_volume::{MKDIR_PLUGIN, plugin_attribute};
use stead_model::image_volume::ATTRIBUTE_PREFIX;
use stead_model::volume_claim::VolumeLocality;
use stead_sys::tasks::blocking;
use tokio::sync::{Notify, OwnedMutexGuard, watch};
pub(crate) use usage::{gauges, watch_task};

use crate::config::ClientConfig;
use crate::context::ClientContext;

/// Timeout of file system calls that normally return at once.
const IO_TIMEOUT: Duration = Duration::from_secs(10);
/// The version that Nomad's `mkdir` plugin reports.
const MKDIR_VERSION: &str = "0.0.1";

/// Settings of dynamic host volumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostVolumeSettings {
    /// Parent of the volumes that plugins create.
    pub dir: PathBuf,
    /// Directory of the executable plugins.
    pub plugin_dir: PathBuf,
    /// Timeout of a plugin's `create` and `delete` operations.
    pub plugin_timeout: Duration,
}

impl HostVolumeSettings {
    /// Largest `plugin_timeout`. With a rollback, it fits in the time that the leader waits.
    pub const MAX_PLUGIN_TIMEOUT: Duration = Duration::from_secs(90);

    /// Returns the defaults for a data directory.
    pub fn in_dir(data_dir: &Path) -> Self {
        Self {
            dir: data_dir.join("host_volumes"),
            plugin_dir: data_dir.join("host_volume_plugins"),
            plugin_timeout: Duration::from_mins(1),
        }
    }
}

/// Whether tasks can use a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Status {
    /// Recorded by a previous agent. The node lists it until a check fails, so that a restart does
    /// not interrupt scheduling.
    Unchecked,
    /// Just created for a task. The node lists it once its record is durable.
    Unsaved,
    Ready,
    /// Holds the reason, which is empty before the first check.
    Unavailable(String),
}

#[derive(Debug, Clone)]
struct Entry {
    record: Record,
    status: Status,
}

/// Progress of the agent's start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Loading,
    /// The records beside the data have been read.
    Loaded,
    /// The servers' records have been read too.
    Synced,
}

#[derive(Debug, Default)]
struct State {
    /// By key in `Node::host_volumes`.
    entries: BTreeMap<String, Entry>,
    /// Versions of the executable plugins.
    plugins: BTreeMap<String, String>,
    /// IDs of the volumes that this agent deleted, which the servers may still list.
    deleted: BTreeSet<String>,
    /// Number of mounts of each path by running tasks.
    mounted: BTreeMap<PathBuf, usize>,
    /// The running allocations whose data has yet to enter the volume of an image, by its key.
    holders: BTreeMap<String, Arc<stead_model::Allocation>>,
    images: image_content::Tracked,
    locks: BTreeMap<String, Weak<tokio::sync::Mutex<()>>>,
}

/// The volume manager.
#[derive(Debug)]
pub(crate) struct HostVolumes {
    settings: HostVolumeSettings,
    /// Names of the volumes in the agent's configuration, available or not.
    static_names: BTreeSet<String>,
    /// Never held across an await.
    state: Mutex<State>,
    stage: watch::Sender<Stage>,
    /// Held while the volumes are reported to the leader.
    syncing: tokio::sync::Mutex<()>,
    needs_check: Notify,
    needs_reserve: Notify,
    needs_review: Notify,
    needs_save: Notify,
    needs_sync: Notify,
    pub(crate) needs_fingerprint: Arc<Notify>,
}

impl HostVolumes {
    pub(crate) fn new(config: &ClientConfig) -> Self {
        Self {
            settings: config.dynamic_volumes.clone(),
            static_names: config.host_volumes.keys().cloned().collect(),
            state: Mutex::default(),
            stage: watch::channel(Stage::Loading).0,
            syncing: tokio::sync::Mutex::default(),
            needs_check: Notify::new(),
            needs_reserve: Notify::new(),
            needs_review: Notify::new(),
            needs_save: Notify::new(),
            needs_sync: Notify::new(),
            needs_fingerprint: Arc::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn entry(&self, key: &str) -> Option<Entry> {
        self.state().entries.get(key).cloned()
    }

    async fn reached(&self, stage: Stage) {
        // The sender is in `self`, so this cannot fail.
        drop(self.stage.subscribe().wait_for(|current| *current >= stage).await);
    }

    /// Waits for the lock called `name`. A volume's lock is called after its key.
    async fn lock(&self, name: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let locks = &mut self.state().locks;
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks.get(name).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(name.to_owned(), Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }

    /// Runs `work` on `path` with a timeout. Calls for one path are serialized, so a file system that
    /// hangs occupies only one thread.
    async fn access<T: Send + 'static>(
        &self,
        path: &Path,
        timeout: Duration,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let run = async {
            let guard = self.lock(&format!("\0{}", path.display())).await;
            let path = path.to_owned();
            blocking(move || {
                let _guard = guard;
                work(&path)
            })
            .await
        };
        tokio::time::timeout(timeout, run).await.unwrap_or_else(|_| {
            let text = format!("the file system did not respond in {} s", timeout.as_secs());
            Err(io::Error::new(io::ErrorKind::TimedOut, text))
        })
    }
}

/// Stores a volume's record in memory, and updates the node.
fn set_entry(client: &ClientContext, record: Record, status: Status) {
    let volumes = &client.host_volumes;
    let key = record.volume.node_key();
    let before = volumes.state().entries.insert(key, Entry { record, status: status.clone() });
    let has_changed = before.is_none_or(|before| before.status != status);
    match status {
        Status::Unavailable(reason) if has_changed && !reason.is_empty() => {
            client.emit_node_event(&reason);
            volumes.needs_check.notify_one();
        }
        Status::Unsaved => volumes.needs_save.notify_one(),
        Status::Unchecked | Status::Ready | Status::Unavailable(_) => {}
    }
    publish(client);
}

/// Updates the node's volumes and plugins. A change triggers a registration.
fn publish(client: &ClientContext) {
    let volumes = &client.host_volumes;
    client.node_out.send_if_modified(|node| {
        let updated = with_volumes(node, &volumes.state(), &volumes.static_names);
        let has_changed =
            updated.host_volumes != node.host_volumes || updated.attributes != node.attributes;
        if has_changed {
            *node = Arc::new(updated);
        }
        has_changed
    });
}

fn with_volumes(node: &Node, state: &State, static_names: &BTreeSet<String>) -> Node {
    let mut node = node.clone();
    for (key, _) in node.host_volumes.extract_if(.., |_, info| !info.id.is_empty()) {
        node.attributes.remove(&VolumeLocality::attribute(&key));
    }
    node.attributes.retain(|name, _| {
        !name.starts_with("plugins.host_volume.") && !name.starts_with(ATTRIBUTE_PREFIX)
    });
    let plugins = state.plugins.iter().map(|(id, version)| (id.as_str(), version.as_str()));
    for (id, version) in plugins.chain([(MKDIR_PLUGIN, MKDIR_VERSION)]) {
        node.attributes.insert(plugin_attribute(id), version.to_owned());
    }
    for (key, Entry { record, status }) in &state.entries {
        let is_usable = matches!(status, Status::Unchecked | Status::Ready);
        if !is_usable || record.phase != Phase::Created || static_names.contains(key) {
            continue;
        }
        node.host_volumes.insert(key.clone(), record.volume.node_info());
        if let Some(content) = state.images.content(&record.volume.id) {
            node.attributes.insert(format!("{ATTRIBUTE_PREFIX}{key}"), content.as_str().to_owned());
        }
        if record.is_shared {
            let shared = VolumeLocality::Shared.as_str().to_owned();
            node.attributes.insert(VolumeLocality::attribute(key), shared);
        }
    }
    node
}
