//! Makes a damaged repository consistent, and keeps everything that is still readable.
//!
//! `packs` leaves an index of exactly the intact blobs, so the next backup uploads the others again.
//! `snapshots` then replaces each entry that lacks a blob with a marker, by which restores name it.
//! A file is deleted only after its replacement is written, so an interrupted repair can be repeated.

mod packs;
mod snapshots;

use std::path::Path;
use std::sync::atomic::Ordering;

use rustic_core::Id;
use rustic_core::repofile::{Node, NodeType};

use super::{Repository, attributes};
use crate::Repaired;
use crate::error::{EngineError, Failure, Result};

/// Prefix of the tag with the ID of a snapshot that this one replaces.
pub(crate) const REPLACES_TAG: &str = "replaces:";
/// Prefix of the tag that names a snapshot's lost files. It has no names if all are lost.
pub(crate) const LOST_TAG: &str = "lost:";
/// The owner's name of a marker. No real user has a name with a colon.
const LOST_USER: &str = "stead:lost";

impl Repository {
    pub(crate) fn repair(&mut self) -> Result<Repaired> {
        self.store.uncached.store(true, Ordering::Relaxed);
        self.index = None;
        self.known.clear();
        // Credentials that cannot delete must fail before any change.
        self.probe()?;
        let mut repaired = Repaired::default();
        self.repair_packs(&mut repaired)?;
        self.repair_snapshots(&mut repaired)?;
        Ok(repaired)
    }
}

/// Returns the marker of a lost entry. It is a socket, which restic accepts and does not restore.
fn marker(node: &Node) -> Node {
    let time = node.meta.mtime.unwrap_or_default();
    let mut marker = attributes::synthetic(&node.name(), NodeType::Socket, 0, time);
    marker.meta.user = Some(LOST_USER.to_owned());
    marker
}

pub(super) fn is_lost(node: &Node) -> bool {
    node.meta.user.as_deref() == Some(LOST_USER)
}

pub(super) fn lost_error(path: &Path) -> EngineError {
    let message = format!("the backup has lost `{}` to damage", path.display());
    EngineError::new(Failure::Damaged, message).with_hint("use another backup or target")
}

pub(super) fn replaces_tag(id: Id) -> String {
    format!("{REPLACES_TAG}{}", id.to_hex().as_str())
}
