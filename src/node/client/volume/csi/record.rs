//! The journal record of a volume that an allocation has mounted. It holds no credentials.
//!
//! ```text
//! (none) ──claim granted──▶ Publishing ◀──mount lost──▶ Published
//!                               └────allocation ended───────┤
//!                                                           ▼
//! (none) ◀──the plugin unpublished and unstaged it───── Detaching
//!    ▲                                                      │ the plugin failed or is gone, and
//!    └──────the plugin is back───────── Unmounted ◀─────────┘ the agent unmounted the volume
//! ```
//!
//! The claim needs no record: the leader releases the claims of allocations that have stopped.

use serde::{Deserialize, Serialize};

use super::layout::MountKey;
use crate::journal::{Journal, JournalError};

const KIND: &str = "csi_mount";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    Publishing,
    Published,
    Detaching,
    /// The host has no mount, so the claim is released. The plugin must still clean up.
    Unmounted,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MountRecord {
    pub key: MountKey,
    pub plugin: String,
    /// The provider's ID of the volume.
    pub external_id: String,
    pub is_block: bool,
    /// The kernel's boot ID when the volume was published.
    pub boot_id: String,
    pub phase: Phase,
    /// Number of cleanups that the plugin has failed in the phase `Unmounted`.
    #[serde(default)]
    pub failures: u32,
}

impl MountRecord {
    pub(super) fn find(journal: &Journal, key: &MountKey) -> Option<Self> {
        journal.record(KIND, &key.name())
    }

    /// Returns the records that match `filter`.
    pub(super) fn select(journal: &Journal, filter: impl Fn(&Self) -> bool) -> Vec<Self> {
        journal.records::<Self>(KIND).into_values().filter(filter).collect()
    }

    /// Returns the other records of the same volume and plugin that may be mounted.
    pub(super) fn siblings(&self, journal: &Journal) -> Vec<Self> {
        Self::select(journal, |other| {
            (&other.key.volume, &other.plugin) == (&self.key.volume, &self.plugin)
                && other.key != self.key
                && other.phase != Phase::Unmounted
        })
    }

    /// Sets the phase, and waits until the record is durable.
    pub(super) async fn enter(
        &mut self,
        journal: &Journal,
        phase: Phase,
    ) -> Result<(), JournalError> {
        self.phase = phase;
        journal.put_record(KIND, &self.key.name(), &*self).await
    }

    pub(super) async fn remove(&self, journal: &Journal) -> Result<(), JournalError> {
        journal.remove_record(KIND, &self.key.name()).await
    }
}
