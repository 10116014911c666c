//! CSI on the node: supervises plugin tasks, and mounts their volumes for allocations.
//!
//! ```text
//!  plugin task ── csi.sock ──▶ supervisor ──▶ registry ──▶ the node's plugin maps
//!                                                │
//!  a task is prepared ──▶ attach: claim, stage, publish
//!  its allocation ends ─▶ detach: unpublish, unstage, release the claim
//!  the leader calls ────▶ serve:  controller operations, detach, expand
//! ```
//!
//! A volume is attached before every start of a task, and only if its mount is missing. The same code
//! therefore covers the first start, a crash of the agent, a reboot and a mount that died with its
//! plugin. `record` holds the progress, `layout` the paths, and `host` checks the mounts themselves.
//!
//! Nothing here runs on a node without plugin tasks and volumes.

mod attach;
mod detach;
mod error;
mod host;
mod layout;
pub(crate) mod ordering;
pub(crate) mod plugin_task;
mod record;
mod registry;
mod serve;
mod supervisor;
mod users;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use stead_model::Allocation;
use stead_model::csi::PluginConfig;
use stead_sys::tasks::TaskSet;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, mpsc, watch};

pub(crate) use self::attach::attach;
pub(crate) use self::detach::{before_halt, release};
use self::layout::VolumeKey;
use self::registry::Registry;
pub(crate) use self::serve::serve;
use self::users::{TaskLink, Users};
use crate::context::ClientContext;
use crate::task::event::TaskEventKind;
use crate::task::handle::{TaskCommand, TaskSnapshot};
use crate::task::prepare::TaskRef;

/// Time after which a step that has not finished is reported in a task event.
const SLOW_STEP: Duration = Duration::from_secs(3);

/// The node's CSI state in memory.
#[derive(Debug)]
pub(crate) struct CsiManager {
    /// Parent of the plugins' mount directories, without symlinks.
    root: PathBuf,
    plugins: Registry,
    users: Users,
    /// Never held across an await.
    locks: Mutex<BTreeMap<VolumeKey, Weak<AsyncMutex<()>>>>,
    tasks: TaskSet,
}

impl CsiManager {
    pub(crate) fn new(state_dir: &Path, tasks: &TaskSet) -> Self {
        let state_dir = state_dir.canonicalize().unwrap_or_else(|_| state_dir.to_owned());
        Self {
            root: state_dir.join("csi"),
            plugins: Registry::default(),
            users: Users::default(),
            locks: Mutex::default(),
            tasks: tasks.clone(),
        }
    }

    /// Waits until no other operation on the volume is in progress, as the specification requires.
    async fn lock(&self, volume: &VolumeKey) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks.get(volume).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(volume.clone(), Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }
}

/// Follows a new or recovered task if it is a plugin, or if its group has CSI volumes.
pub(crate) fn follow_task(
    client: &Arc<ClientContext>,
    alloc: &Arc<Allocation>,
    task: &str,
    snapshot: &watch::Receiver<TaskSnapshot>,
    commands: &mpsc::Sender<TaskCommand>,
    tasks: &TaskSet,
) {
    let Ok(task_ref) = TaskRef::find(alloc, task) else { return };
    let link = || TaskLink { snapshot: snapshot.clone(), commands: commands.downgrade() };
    if alloc.uses_csi_volumes() {
        client.csi.users.add(&alloc.id, link());
    }
    if let Some(config) = PluginConfig::of(task_ref.task) {
        supervisor::spawn(client, task_ref, config, link(), tasks);
    }
}

fn volume_event(message: String) -> TaskEventKind {
    TaskEventKind::Source { source: "Volume", message }
}

/// Awaits `step`, and calls `report` once if it is slow.
async fn report_if_slow<T>(step: impl Future<Output = T>, report: impl FnOnce()) -> T {
    let mut step = Box::pin(step);
    if let Ok(result) = tokio::time::timeout(SLOW_STEP, &mut step).await {
        return result;
    }
    report();
    step.await
}
