//! Checks for the plan of a restore that its downloads fit.

use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_sys::error::ErrorKind;
use stead_sys::mount_table;
use stead_sys::tasks::cpu_bound;
use stead_trash::{Worth, disk};

use super::destination::Destination;
use super::patch::Draft;
use super::survey::Survey;
use super::{Local, Repository, failed, stage};
use crate::Session;
use crate::local::paths;
use crate::local::space::Budget;
use stead_plan::counts::Counts;

/// Reads the repository only if whole copies would not fit. Returns the names of the items for which
/// the trash must give up more than snapshots.
pub(super) async fn check(
    local: &Local<'_>,
    survey: &Survey,
    repository: &Repository,
    session: &mut Session,
    all: &[Destination<'_>],
    counts: &[Option<Counts>],
) -> NodeApiResult<Vec<String>> {
    let mut downloads = Vec::new();
    for it in all.iter().filter(|it| !it.wanted.item.snapshot.is_empty()) {
        let dir = cpu_bound(|| paths::work_parent(&it.entry.path, &local.dir, &survey.writable));
        downloads.push((it, dir.map_err(failed("check the free disk space"))?));
    }
    let (mut budget, mut evicting) = (Budget::default(), Vec::new());
    let counted = |it: &Destination<'_>| counts[it.index].as_ref().map(|it| it.bytes);
    if downloads.iter().all(|(it, dir)| {
        budget.take(dir, counted(it).unwrap_or(it.wanted.item.size_bytes), 0).is_ok()
    }) {
        return Ok(evicting);
    }
    let (mut budget, mut whole) = (Budget::default(), Vec::new());
    for (it, dir) in downloads {
        if whole.iter().any(|outer| stage::is_nested(&it.entry, outer)) {
            continue;
        }
        let (data, volume) = (it.wanted.data(), &it.entry.path);
        let draft = Draft::new(session, repository, it, all, false).await?;
        whole.extend(draft.is_none().then(|| it.entry.clone()));
        let bytes = match draft {
            _ if it.wanted.only_missing => counted(it).unwrap_or_default(),
            Some(draft) if disk::is_same(&dir, volume) => draft.difference.bytes,
            // The replaced files are copied too.
            Some(Draft { difference, .. }) => {
                difference.bytes + cpu_bound(|| difference.changes.size_in(volume))
            }
            // The download reports any damage.
            None => session.needed_bytes(&data.snapshot, &data.path).await.unwrap_or_default(),
        };
        let is_disk = mount_table::points_under(volume).is_ok_and(|points| points.contains(volume));
        if budget.take(&dir, bytes, 0).is_ok() || (is_disk && budget.take(volume, bytes, 0).is_ok())
        {
            continue;
        }
        let evictable = cpu_bound(|| local.client.trash().evictable_bytes(&dir, Worth::Deleted));
        let refuse =
            |error| fail(ErrorKind::Conflict, format!("failed to restore {}: {error}", data.name));
        budget.take(&dir, bytes, evictable).map_err(refuse)?;
        evicting.push(data.name);
    }
    Ok(evicting)
}
