//! CSI endpoints.
//!
//! - `volumes`: create, register, delete, deregister and detach.
//! - `spec`: validation and updates of a volume's specification.
//! - `claims`: the nodes' calls.
//! - `snapshots`: snapshots and the provider's list of volumes.
//! - `controller`: calls to plugins.
//! - `secrets`: the encrypted part of a volume.
//!
//! `leader::volume_watcher` attaches and detaches volumes.

mod claims;
pub(crate) mod controller;
pub(crate) mod secrets;
mod snapshots;
mod spec;
mod volumes;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError, Weak};

pub use snapshots::CsiPage;
use stead_model::Index;
use stead_model::csi::Volume;
use stead_state::State;
use tokio::sync::OwnedMutexGuard;
pub use volumes::PutCsiVolume;

use crate::leader::evals::runner::Event;
use crate::{Server, ServerError, now};

/// One lock for each volume with a controller call in progress. CSI allows one call at a time.
#[derive(Debug, Default)]
pub(crate) struct VolumeLocks(Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>);

impl VolumeLocks {
    fn get(&self, key: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        locks.retain(|_, lock| lock.strong_count() > 0);
        locks.get(key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let lock = Arc::default();
            locks.insert(key.to_owned(), Arc::downgrade(&lock));
            lock
        })
    }
}

impl Server {
    /// Waits until no other controller call or change of specification is in progress for a volume.
    /// Claims do not take this lock.
    pub(crate) async fn lock_csi_volume(&self, key: &str) -> OwnedMutexGuard<()> {
        self.inner.csi_locks.get(key).lock_owned().await
    }

    /// Applies `change` to a volume and writes it if it differs, starting over after a concurrent
    /// write. Returns the result of `change` and the volume, or `None` if there is no such volume.
    pub(crate) async fn update_csi_volume<T: Send>(
        &self,
        key: &str,
        change: impl Fn(&State, &mut Volume) -> T + Send + Sync,
    ) -> Result<Option<(T, Volume)>, ServerError> {
        loop {
            let state = self.state();
            let Some(stored) = state.record::<Volume>(key) else { return Ok(None) };
            let mut volume = stored.value.clone();
            let result = change(&state, &mut volume);
            drop(state);
            if volume == stored.value {
                return Ok(Some((result, volume)));
            }
            volume.modify_time = now();
            match self.put_record(key, &volume, Some(stored.modify_index)).await {
                Ok(index) => return Ok(Some((result, Volume { modify_index: index, ..volume }))),
                Err(ServerError::Conflict(_)) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Retries the blocked evaluations after a volume or a controller has changed at `index`.
    pub(crate) async fn retry_csi_placements(&self, index: Index) {
        if let Some(loops) = self.loops() {
            // No node has this class, so every blocked evaluation considers it feasible.
            let event = Event::CapacityGained("csi".to_owned(), index);
            let _ended = loops.evals.send(event).await.is_err();
        }
    }

    /// Lets a drain continue that waits for a volume to be detached.
    pub(crate) fn wake_drainer(&self) {
        if let Some(loops) = self.loops().filter(|one| one.flags.draining.load(Ordering::Acquire)) {
            // A pending wake-up is sufficient.
            let _full = loops.drains.try_send(()).is_err();
        }
    }
}
