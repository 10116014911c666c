//! Types and manifests of earlier releases.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use crate::details::{Details, Doubt, Level};
use crate::manifest::{Manifest, Status};

/// A released type that stead no longer uses.
pub mod subset {
    use std::path::PathBuf;

    use serde::{Deserialize, Serialize};

    /// The files at or below `paths`, apart from those at or below `without`. Both are relative to
    /// `root`.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Subset {
        pub root: PathBuf,
        pub paths: Vec<String>,
        pub without: Vec<String>,
    }
}

/// Turns the items that version 0.3.0 failed for their size into good copies, each with a doubt.
pub(crate) fn restore_shrunken(backups: &mut [Manifest], details: &mut BTreeMap<String, Details>) {
    let mut open: Vec<Doubt> = Vec::new();
    for index in (0..backups.len()).rev() {
        let Some((backup, older)) = backups[index..].split_first_mut() else { continue };
        // A backup that has missed the item's node does not end a doubt.
        open.retain(|doubt| {
            !backup.items.iter().any(|it| doubt.is_about(it) && !it.snapshot.is_empty())
        });
        for item in backup.items.iter_mut().filter(|it| it.is_suspect()) {
            let Some(id) = compared_backup(&item.reason) else { continue };
            let doubt = older.iter().find(|it| it.id == id).and_then(|earlier| {
                let copy = earlier.copies().find(|it| it.is_same(item) || it.is_namesake(item))?;
                Some(Doubt::new(earlier, copy, backup.started, Level::Reported))
            });
            open.extend(doubt);
            (item.status, item.reason) = (Status::Saved, String::new());
        }
        let own = &mut details.entry(backup.id.clone()).or_default().doubts;
        if own.is_empty() {
            own.clone_from(&open);
        }
    }
}

/// Returns the ID in `it has 8 bytes, but had 900 in backup 1a2b3c4d; hint: …`.
fn compared_backup(reason: &str) -> Option<&str> {
    let (now, before) = reason.split_once(", but had ")?;
    let id = before.split_once(" in backup ")?.1.split(';').next();
    id.filter(|_| now == "it is empty" || now.starts_with("it has "))
}
