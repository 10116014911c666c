//! Finds the databases of other apps that an app can reach. New code may migrate them, and no rollback or
//! undo returns them.

use std::collections::BTreeSet;

use futures::future::join_all;
use stead_backup::local::contents::Database;
use stead_feature::Store;
use stead_model::{Job, TaskGroup, project};
use stead_plan::store::{Effect, StoreLine};

use crate::code::NODE_TIMEOUT;
use crate::{Changes, data};

/// Number of other apps whose data is inspected.
const MAX_APPS: usize = 8;

/// Returns a line with `effect` for each such database, as far as the nodes respond.
pub(crate) async fn databases(
    cx: &Changes,
    store: &Store,
    job: &Job,
    effect: Effect,
) -> Vec<StoreLine> {
    let own: BTreeSet<String> =
        job.task_groups.iter().flat_map(|it| project::networks(job, it)).collect();
    let state = store.0.state();
    let mut searches = Vec::new();
    for other in state.jobs().filter(|it| it.namespace == job.namespace && it.id != job.id) {
        // The websites on a proxy's network have tags, and are not worth a search.
        let may_serve = |group: &&TaskGroup| {
            project::networks(other, group).iter().any(|it| own.contains(it))
                && group.all_services().all(|it| it.tags.is_empty())
        };
        let groups: Vec<&TaskGroup> = other.task_groups.iter().filter(may_serve).collect();
        if !groups.is_empty()
            && !other.stop
            && !project::is_one_off(other)
            && !data::declared(other).is_empty()
        {
            searches.push(served(cx, store, other, groups, effect));
        }
    }
    searches.truncate(MAX_APPS);
    join_all(searches).await.concat()
}

async fn served(
    cx: &Changes,
    store: &Store,
    job: &Job,
    groups: Vec<&TaskGroup>,
    effect: Effect,
) -> Vec<StoreLine> {
    let nodes = data::nodes(store, job);
    let listed = tokio::time::timeout(NODE_TIMEOUT, data::written(cx, store, job, &nodes)).await;
    let volumes = listed.into_iter().flatten().flatten().filter(|it| {
        it.database() == Some(Database::Server)
            && it.writers().any(|mount| groups.iter().any(|group| group.name == mount.group))
    });
    volumes.map(|it| it.line(effect)).collect()
}
