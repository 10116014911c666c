//! Finds the databases of other apps that an app can reach. New code may migrate them, and no rollback or
//! undo returns them.

use std::collections::BTreeSet;
use std::path::Path;

use futures::future::join_all;
use serde_json::{Value, json};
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

/// Whether another job, or a variable that is not the job's own, has `name` as a word.
pub(crate) fn mention(store: &Store, job: &Job, name: &str) -> bool {
    let has = |value: Value| {
        value.to_string().split(|it: char| !it.is_alphanumeric() && it != '-').any(|it| it == name)
    };
    let (state, own) = (store.0.state(), format!("nomad/jobs/{}", job.id));
    let mut others = state.jobs().filter(|it| it.key() != job.key() && it.parent_id.is_empty());
    let mut paths =
        state.variables_by_prefix(&job.namespace, "").map(|it| it.metadata.key.path.to_string());
    others.any(|it| has(json!(it.task_groups)))
        || paths.any(|path| {
            !Path::new(&path).starts_with(&own)
                && !store
                    .0
                    .variable(&job.namespace, &path)
                    .is_ok_and(|it| it.is_none_or(|it| !has(json!(it.items))))
        })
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
