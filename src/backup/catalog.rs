//! Reads the manifests of a repository, and relates its snapshots to them.

use std::collections::BTreeMap;

use crate::details::{Details, Document};
use crate::manifest::{self, Manifest};
use crate::{EngineError, Failure, Session, Snapshot};

const MAX_MANIFEST_BYTES: u64 = 16 << 20;
/// Age in seconds from which a snapshot without a manifest cannot belong to a running backup.
const ORPHAN_AGE: i64 = 24 * 3600;

/// The backups in a repository.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    /// The readable manifests, newest first.
    pub backups: Vec<Manifest>,
    /// IDs of the backups whose manifest is damaged, or from a newer version of stead.
    pub unreadable: Vec<String>,
    /// By ID of the backup.
    details: BTreeMap<String, Details>,
    snapshots: Vec<Snapshot>,
    /// Whether a snapshot file is damaged. It may be that of a manifest.
    has_damaged_snapshots: bool,
}

impl Catalog {
    /// Reads all manifests. A damaged one does not hide the others.
    pub async fn read(session: &mut Session) -> Result<Self, EngineError> {
        let listing = session.snapshots().await?;
        let (mut backups, mut unreadable) = (Vec::new(), Vec::new());
        let mut details = BTreeMap::new();
        for snapshot in listing.snapshots.iter().filter(|snapshot| is_manifest(snapshot)) {
            let Some(id) = manifest::backup_id(&snapshot.tags) else { continue };
            let read = session.read(&snapshot.id, manifest::MANIFEST_PATH, MAX_MANIFEST_BYTES);
            let parsed = match read.await {
                Ok(json) => serde_json::from_slice::<Document>(&json).ok().map(|document| {
                    details.insert(id.to_owned(), document.details);
                    document.manifest
                }),
                Err(error) if matches!(error.failure, Failure::Damaged | Failure::NotFound) => None,
                Err(error) => return Err(error),
            };
            match parsed.filter(|parsed| parsed.format <= manifest::FORMAT && parsed.id == id) {
                Some(parsed) => backups.push(parsed),
                None => unreadable.push(id.to_owned()),
            }
        }
        backups.sort_by_key(|backup| std::cmp::Reverse((backup.started, backup.index)));
        let has_damaged_snapshots = !listing.damaged.is_empty();
        Ok(Self {
            backups,
            unreadable,
            details,
            snapshots: listing.snapshots,
            has_damaged_snapshots,
        })
    }

    /// Returns the details of the backup with this ID.
    pub fn details(&self, backup_id: &str) -> &Details {
        self.details.get(backup_id).unwrap_or(Details::NONE)
    }

    /// Returns a message for each backup that cannot be restored completely.
    pub fn faults(&self) -> Vec<String> {
        let unreadable = self.unreadable.iter();
        let unreadable = unreadable.map(|id| format!("the manifest of backup {id} is unreadable"));
        unreadable.chain(self.backups.iter().filter_map(|backup| self.fault_of(backup))).collect()
    }

    /// Returns a message if the snapshot of one of a backup's items is missing.
    pub fn fault_of(&self, backup: &Manifest) -> Option<String> {
        let exists = |id: &str| self.snapshots.iter().any(|snapshot| snapshot.id == id);
        let lost = backup.saved().find(|item| !exists(&item.snapshot))?;
        Some(format!(
            "backup {} has lost the snapshot of {}; hint: use restic only to read this repository",
            backup.id,
            lost.label()
        ))
    }

    /// Returns the snapshots of `expired` and of interrupted runs: the IDs of the manifests, and
    /// those of the others. Snapshots that stead did not write are never among them.
    pub fn removable(&self, expired: &[&Manifest], now: i64) -> (Vec<String>, Vec<String>) {
        let (mut manifests, mut others) = (Vec::new(), Vec::new());
        for snapshot in &self.snapshots {
            let Some(id) = manifest::backup_id(&snapshot.tags) else { continue };
            let is_orphan = !self.has_damaged_snapshots
                && snapshot.time / 1_000_000_000 < now - ORPHAN_AGE
                && self.backups.iter().all(|backup| backup.id != id)
                && self.unreadable.iter().all(|unreadable| unreadable != id);
            if is_orphan || expired.iter().any(|backup| backup.id == id) {
                let list = if is_manifest(snapshot) { &mut manifests } else { &mut others };
                list.push(snapshot.id.clone());
            }
        }
        (manifests, others)
    }
}

fn is_manifest(snapshot: &Snapshot) -> bool {
    snapshot.tags.iter().any(|tag| tag == manifest::MANIFEST_TAG)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{Item, Status};

    const NOW: i64 = 10 * ORPHAN_AGE;

    fn catalog() -> Catalog {
        let snapshot = |(backup, kind): (&str, &str)| Snapshot {
            id: format!("{backup} {kind}"),
            time: if backup == "running" { NOW * 1_000_000_000 } else { 1 },
            tags: if backup == "foreign" { Vec::new() } else { manifest::tags(backup, kind) },
            ..Snapshot::default()
        };
        let backup = |id: &str| {
            let snapshot = format!("{id} state");
            let items = vec![Item { snapshot, status: Status::Saved, ..Item::default() }];
            Manifest { id: id.into(), items, ..Manifest::default() }
        };
        let states =
            ["kept", "expired", "killed", "running", "foreign", "newer"].map(|id| (id, "state"));
        let manifests = ["kept", "expired", "newer", "hollow"].map(|id| (id, "manifest"));
        Catalog {
            backups: ["kept", "expired", "hollow"].map(backup).into(),
            unreadable: vec!["newer".into()],
            snapshots: states.into_iter().chain(manifests).map(snapshot).collect(),
            ..Catalog::default()
        }
    }

    #[test]
    fn only_expired_backups_and_old_interrupted_runs_are_removed() {
        let catalog = catalog();
        let (manifests, others) = catalog.removable(&[&catalog.backups[1]], NOW);
        assert_eq!(manifests, ["expired manifest"]);
        assert_eq!(others, ["expired state", "killed state"]);
        let damaged = Catalog { has_damaged_snapshots: true, ..catalog };
        assert_eq!(damaged.removable(&[], NOW), (vec![], vec![]));
    }

    #[test]
    fn an_unreadable_manifest_and_a_missing_snapshot_are_faults() {
        let faults = catalog().faults();
        assert_eq!(faults.len(), 2);
        assert!(faults[0].contains("backup newer") && faults[1].contains("backup hollow has lost"));
    }
}
