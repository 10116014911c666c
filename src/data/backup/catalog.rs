//! Reads and writes the manifests of a repository, and relates its snapshots to them.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde::Serialize;
use stead_sys::sort::Order as _;

use crate::cause::Cause;
use crate::details::{Details, Document};
use crate::error::unless_lost;
use crate::manifest::{self, Item, LOST, MANIFEST_PATH, MANIFEST_TAG, Manifest, Status};
use crate::repository::{LOST_TAG, REPLACES_TAG};
use crate::spare::{self, Spare};
use crate::{EngineError, Failure, Label, Session, Snapshot, images};

const REPAIR_HINT: &str = "hint: run `stead backup repair`, and use restic only to read";
const MAX_MANIFEST_BYTES: u64 = 16 << 20;
/// Age in seconds from which a snapshot without a manifest cannot belong to a running backup.
pub(crate) const ORPHAN_AGE: i64 = 24 * 3600;

/// The backups in a repository.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    /// The readable manifests, newest first.
    pub backups: Vec<Manifest>,
    /// IDs of the backups whose manifest is damaged, or from a newer version of stead.
    pub unreadable: Vec<String>,
    /// By ID of the backup.
    details: BTreeMap<String, Details>,
    /// By ID.
    snapshots: BTreeMap<String, Snapshot>,
    /// IDs of the backups that have a spare.
    spared: HashSet<String>,
    /// IDs of the backups whose stored manifest is damaged, or predates a repair.
    outdated: HashSet<String>,
    /// Those of `unreadable` of which no copy is left.
    destroyed: Vec<String>,
    /// Whether a snapshot file is damaged. It may be that of a manifest.
    has_damaged_snapshots: bool,
}

impl Catalog {
    /// Reads all manifests. The spare stands in for a damaged one.
    pub async fn read(session: &mut Session) -> Result<Self, EngineError> {
        let listing = session.snapshots().await?;
        let mut catalog =
            Self { has_damaged_snapshots: !listing.damaged.is_empty(), ..Self::default() };
        // The manifests of each backup, newest first, and then its spares.
        let mut copies: BTreeMap<&str, Vec<&Snapshot>> = BTreeMap::new();
        for tag in [MANIFEST_TAG, spare::TAG] {
            for snapshot in listing.snapshots.iter().rev().filter(|it| has_tag(it, tag)) {
                let Some(id) = manifest::backup_id(&snapshot.tags) else { continue };
                copies.entry(id).or_default().push(snapshot);
                if tag == spare::TAG && values(snapshot, LOST_TAG).next().is_none() {
                    catalog.spared.insert(id.to_owned());
                }
            }
        }
        for (id, copies) in copies {
            let json = catalog.read_first_intact(session, id, &copies).await?;
            let parsed = json.and_then(|json| stead_sys::json::from_slice::<Document>(&json).ok());
            match parsed.filter(|it| it.manifest.format <= manifest::FORMAT && it.manifest.id == id)
            {
                Some(Document { manifest, details }) => {
                    catalog.details.insert(id.to_owned(), details);
                    catalog.backups.push(manifest);
                }
                None => catalog.unreadable.push(id.to_owned()),
            }
        }
        catalog.backups.order_by_key(|backup| std::cmp::Reverse((backup.started, backup.index)));
        crate::compat::restore_shrunken(&mut catalog.backups, &mut catalog.details);
        catalog.follow_repairs(&listing.snapshots);
        catalog.find_images(&listing.snapshots);
        catalog.snapshots = listing.snapshots.into_iter().map(|it| (it.id.clone(), it)).collect();
        Ok(catalog)
    }

    async fn read_first_intact(
        &mut self,
        session: &mut Session,
        id: &str,
        copies: &[&Snapshot],
    ) -> Result<Option<Vec<u8>>, EngineError> {
        for copy in copies {
            let json = if has_tag(copy, MANIFEST_TAG) {
                unless_lost(session.read(&copy.id, MANIFEST_PATH, MAX_MANIFEST_BYTES).await)?
            } else {
                self.outdated.insert(id.to_owned());
                let json =
                    unless_lost(session.read(&copy.id, spare::PATH, spare::MAX_BYTES).await)?;
                let spare = json.and_then(|json| stead_sys::json::from_slice::<Spare>(&json).ok());
                spare.map(|spare| spare.manifest.into_bytes())
            };
            if json.is_some() {
                return Ok(json);
            }
        }
        self.destroyed.push(id.to_owned());
        Ok(None)
    }

    /// Points local images to the snapshots of their nodes.
    fn find_images(&mut self, snapshots: &[Snapshot]) {
        for snapshot in snapshots.iter().filter(|it| values(it, "kind:").eq([images::KIND])) {
            let details =
                manifest::backup_id(&snapshot.tags).and_then(|id| self.details.get_mut(id));
            let all = details.into_iter().flat_map(|it| &mut it.local_images);
            let is_intact = values(snapshot, LOST_TAG).next().is_none();
            for image in all.filter(|it| is_intact && it.task.node_name == snapshot.host) {
                image.snapshot = Some(snapshot.id.clone());
            }
        }
    }

    /// Points items to the snapshots that a repair has written. It can have been interrupted before
    /// [`Self::rewrite`].
    fn follow_repairs(&mut self, snapshots: &[Snapshot]) {
        let replaced = |new| values(new, REPLACES_TAG).map(move |old| (old, new));
        let replacements: HashMap<&str, &Snapshot> = snapshots.iter().flat_map(replaced).collect();
        for backup in &mut self.backups {
            for item in &mut backup.items {
                let Some(new) = replacements.get(item.snapshot.as_str()) else { continue };
                self.outdated.insert(backup.id.clone());
                item.snapshot.clone_from(&new.id);
                if let Some(names) = values(new, LOST_TAG).next() {
                    mark_lost(item, names);
                }
            }
        }
    }

    /// Stores the results of [`Session::repair`] in the manifests, and gives each backup a spare.
    /// Returns the new catalog, and the IDs of the backups that have no manifest left.
    pub(crate) async fn rewrite(session: &mut Session) -> Result<(Self, Vec<String>), EngineError> {
        let old = Self::read(session).await?;
        let mut obsolete: HashSet<&str> = old.destroyed.iter().map(String::as_str).collect();
        for backup in &old.backups {
            if old.defect_of(backup).is_none() && old.spared.contains(&backup.id) {
                continue;
            }
            let (mut manifest, details) = (backup.clone(), old.details(&backup.id).clone());
            for item in manifest.items.iter_mut().filter(|item| old.lacks_snapshot(item)) {
                mark_lost(item, "");
            }
            write(session, &Document { manifest, details }).await?;
            obsolete.insert(&backup.id);
        }
        session.forget(&old.snapshots_where(|id, _| obsolete.contains(id)).0).await?;
        Ok((Self::read(session).await?, old.destroyed))
    }

    /// Replaces a manifest with one that has fewer items, and removes the snapshots of the others.
    pub(crate) async fn replace(
        &self,
        session: &mut Session,
        manifest: Manifest,
    ) -> Result<(), EngineError> {
        let (old, _) = self.snapshots_where(|id, _| id == manifest.id);
        let (_, unused) = self.snapshots_where(|id, snapshot| {
            id == manifest.id
                && values(snapshot, "kind:").any(|it| matches!(it, "volume" | "dump"))
                && manifest.items.iter().all(|it| it.snapshot != snapshot.id)
        });
        if unused.is_empty() {
            return Ok(());
        }
        let details = self.details(&manifest.id).clone();
        write(session, &Document { manifest, details }).await?;
        session.forget(&old).await?;
        session.forget(&unused).await
    }

    /// Returns the details of the backup with this ID.
    pub fn details(&self, backup_id: &str) -> &Details {
        self.details.get(backup_id).unwrap_or(Details::NONE)
    }

    /// Returns a message for each backup that needs a repair.
    pub fn faults(&self) -> Vec<String> {
        let unreadable = self.unreadable.iter();
        let unreadable = unreadable.map(|id| format!("the manifest of backup {id} is unreadable"));
        unreadable.chain(self.backups.iter().filter_map(|backup| self.defect_of(backup))).collect()
    }

    /// Returns a message if the snapshot of one of a backup's items is missing, and has no spare.
    pub fn fault_of(&self, backup: &Manifest) -> Option<String> {
        self.lost_snapshot(backup).filter(|_| !self.spared.contains(&backup.id))
    }

    /// Returns a message if a backup needs a repair, even if its spare keeps it restorable.
    pub(crate) fn defect_of(&self, backup: &Manifest) -> Option<String> {
        let outdated = self.outdated.get(&backup.id);
        let text = |id| format!("the manifest of backup {id} is damaged; {REPAIR_HINT}");
        outdated.map(text).or_else(|| self.lost_snapshot(backup))
    }

    fn lost_snapshot(&self, backup: &Manifest) -> Option<String> {
        let lost = backup.items.iter().find(|item| self.lacks_snapshot(item))?.label();
        Some(format!("backup {} has lost the snapshot of {lost}; {REPAIR_HINT}", backup.id))
    }

    fn lacks_snapshot(&self, item: &Item) -> bool {
        !item.snapshot.is_empty() && !self.snapshots.contains_key(&item.snapshot)
    }

    /// Returns the snapshots of `expired` and of interrupted runs: the IDs of the manifests, and
    /// those of the others. Snapshots that stead did not write are never among them.
    pub fn removable(&self, expired: &[&Manifest], now: i64) -> (Vec<String>, Vec<String>) {
        let expired: HashSet<&str> = expired.iter().map(|backup| backup.id.as_str()).collect();
        let known = self.backups.iter().map(|backup| &backup.id).chain(&self.unreadable);
        let known: HashSet<&str> = known.map(String::as_str).collect();
        self.snapshots_where(|id, snapshot| {
            let is_old = snapshot.time / 1_000_000_000 < now - ORPHAN_AGE;
            expired.contains(id) || (is_old && !self.has_damaged_snapshots && !known.contains(id))
        })
    }

    /// Selects snapshots by their backup's ID. The first list has the spares and then the manifests:
    /// deleted in this order, no backup is left with only its spare.
    fn snapshots_where(
        &self,
        is_selected: impl Fn(&str, &Snapshot) -> bool,
    ) -> (Vec<String>, Vec<String>) {
        let (mut spares, mut manifests, mut others) = (Vec::new(), Vec::new(), Vec::new());
        for (id, snapshot) in &self.snapshots {
            match manifest::backup_id(&snapshot.tags).filter(|it| is_selected(it, snapshot)) {
                Some(_) if has_tag(snapshot, spare::TAG) => spares.push(id.clone()),
                Some(_) if has_tag(snapshot, MANIFEST_TAG) => manifests.push(id.clone()),
                Some(_) => others.push(id.clone()),
                None => {}
            }
        }
        ([spares, manifests].concat(), others)
    }
}

/// Writes the manifest, which makes a backup exist, and then its spare.
pub(crate) async fn write(session: &mut Session, backup: &Document) -> Result<(), EngineError> {
    let label = |kind, path: &str| Label {
        host: manifest::CLUSTER_HOST.to_owned(),
        path: path.to_owned(),
        tags: manifest::tags(&backup.manifest.id, kind),
    };
    let snapshots = backup.manifest.items.iter().map(|item| item.snapshot.clone());
    let roots = session.roots(snapshots.filter(|id| !id.is_empty()).collect()).await?;
    let manifest = encode(backup)?;
    session.save_bytes(&label("manifest", MANIFEST_PATH), manifest.as_bytes()).await?;
    let json = encode(&Spare { manifest, roots })?;
    session.save_bytes(&label(spare::KIND, spare::PATH), json.as_bytes()).await.map(drop)
}

pub(crate) fn has_lost_files(item: &Item) -> bool {
    item.status == Status::Failed && item.has_cause(Cause::Lost)
}

/// Returns whether the item was saved as a good copy, of which damage has left at least a part.
pub(crate) fn was_good(item: &Item) -> bool {
    item.status == Status::Saved
        || (has_lost_files(item) && !item.snapshot.is_empty() && !item.reason.ends_with(NEVER_GOOD))
}

/// End of the reason of a damaged item that was no good copy before.
const NEVER_GOOD: &str = "; the item had failed before";

/// Without `names`, nothing of the item is left.
pub(crate) fn mark_lost(item: &mut Item, names: &str) {
    let note = if was_good(item) { "" } else { NEVER_GOOD };
    if names.is_empty() {
        item.snapshot.clear();
    }
    let names = if names.is_empty() { "all of its data" } else { names };
    (item.status, item.reason) = (Status::Failed, format!("{LOST}: {names}{note}"));
}

fn encode(value: &impl Serialize) -> Result<String, EngineError> {
    serde_json::to_string_pretty(value).map_err(|error| EngineError::new(Failure::Other, error))
}

fn has_tag(snapshot: &Snapshot, tag: &str) -> bool {
    snapshot.tags.iter().any(|it| it == tag)
}

/// Returns the rest of each tag that starts with `prefix`.
fn values<'a>(snapshot: &'a Snapshot, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    snapshot.tags.iter().filter_map(move |tag| tag.strip_prefix(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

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
            snapshots: states
                .into_iter()
                .chain(manifests)
                .map(snapshot)
                .map(|it| (it.id.clone(), it))
                .collect(),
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
