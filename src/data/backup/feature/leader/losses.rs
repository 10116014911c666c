//! Compares the items of a new backup with their earlier copies, for [`crate::verdict::losses`].

use stead_feature::Store;

use super::alerts::Notice;
use super::restore::recent;
use super::trash;
use crate::details::{Document, Doubt, Level};
use crate::feature::Backups;
use crate::manifest::{Item, Kind};
use crate::placement::Users;
use crate::verdict::Past;
use crate::verdict::losses::{self, KEEP_DAYS};
use crate::{Session, copies};

/// Adds the new doubts to `backup`, and returns the notices. `history` has the backups in the
/// session's repository, newest first.
pub(super) async fn find(
    cx: &Backups,
    store: &Store,
    session: &mut Session,
    history: &[Past<'_>],
    backup: &mut Document,
) -> Vec<Notice> {
    let (Document { manifest, details }, mut notices) = (backup, Vec::new());
    for item in manifest.saved().filter(|it| matches!(it.kind, Kind::Volume | Kind::Dump)) {
        let earlier: Vec<_> = history
            .iter()
            .filter_map(|it| Some((*it, it.manifest.copy_of(item, manifest)?)))
            .collect();
        let Some(&(past, before)) = earlier.first() else { continue };
        let census = match session.census(item, before, earlier.get(1).map(|it| it.1)).await {
            Ok(Some(census)) if census.is_doubtful() => Some(census),
            // A copy that cannot be compared is kept without a notice.
            Err(_) if item.size_bytes < before.size_bytes => None,
            Ok(_) | Err(_) => continue,
        };
        let places = past.details.place(before).zip(details.place(item));
        let is_rebuilt = before.is_same(item)
            && places.is_some_and(|(old, new)| old.installation != new.installation);
        if recent::has_replaced(store, item, past.manifest) {
            continue;
        }
        let is_repeated =
            details.doubts.iter().any(|it| it.level == Level::Reported && it.is_about(item));
        let is_explained = is_rebuilt
            || losses::is_transient(item.name.as_ref())
            || is_intended(cx, store, item, past).await;
        let sizes: Vec<u64> = earlier.iter().map(|it| it.1.size_bytes).collect();
        let level = census
            .filter(|_| !is_explained)
            .map_or(Level::Kept, |it| it.level(&sizes, is_repeated));
        let (doubt, notable) = (
            Doubt::new(past.manifest, before, manifest.started, level),
            census.filter(|_| level == Level::Reported),
        );
        notices.extend(notable.map(|it| Notice {
            item: item.clone(),
            predicate: format!("has lost {} of its {} files", it.lost(), it.before.files),
            hint: format!(
                "check that this is intended; {} has them, and is kept for {KEEP_DAYS} days",
                copies::name(&doubt.backup_id, doubt.started)
            ),
        }));
        losses::add(&mut details.doubts, doubt);
    }
    notices
}

/// Returns whether stead itself has moved, replaced or deleted the item's data since `past`.
async fn is_intended(cx: &Backups, store: &Store, item: &Item, past: Past<'_>) -> bool {
    if Users::of(&store.0.state(), item).are_elsewhere(item) {
        return true;
    }
    trash::list(cx, store).await.entries.iter().any(|it| {
        !it.is_snapshot
            && it.created > past.manifest.started
            && (&it.name, &it.namespace, &it.node_id)
                == (&item.name, &item.namespace, &item.node_id)
    })
}
