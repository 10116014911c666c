//! The changes to the variables of a job file, for its history. No value is stored or shown.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::job::JobSubmission;
use stead_model::{Job, JobKey, project};
use stead_plan::api::Event;
use stead_project::points;
use stead_state::{State, Table, Topic};
use stead_sys::clock;

use crate::journal;

const PREFIX: &str = "changes/variables/";
const MAX_WRITES: usize = 20;
/// Several writes to a variable within this time count as one.
const DEBOUNCE: Duration = Duration::from_secs(1);

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Write {
    path: String,
    /// Unix nanoseconds.
    time: i64,
    is_deletion: bool,
}

fn path(job: &Job) -> String {
    format!("{PREFIX}{}-{}", points::segment(&job.key()), job.create_index)
}

/// Returns the `known` writes and the newer ones, oldest first.
fn completed(state: &State, job: &Job, mut known: Vec<Write>) -> Vec<Write> {
    let prefix = format!("nomad/jobs/{}", job.id);
    let all = state.variables_by_prefix(&job.namespace, &prefix).map(|it| &it.metadata);
    let own = all.filter(|it| {
        it.key
            .path
            .strip_prefix(&prefix)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            && it.modify_index > job.create_index
    });
    let now: BTreeMap<String, i64> =
        own.map(|it| (it.key.path.to_string(), it.modify_time.0)).collect();
    let last: BTreeMap<_, _> = known.iter().map(|it| (it.path.clone(), it.is_deletion)).collect();
    let deleted =
        last.into_iter().filter(|(path, is_deleted)| !is_deleted && !now.contains_key(path));
    known.extend(deleted.map(|(path, _)| Write {
        path,
        time: clock::unix_nanos(),
        is_deletion: true,
    }));
    known.extend(now.into_iter().map(|(path, time)| Write { path, time, is_deletion: false }));
    stead_sys::sort::Order::order_by_key(&mut *known, |it| (it.time, it.path.clone()));
    known.dedup();
    known.split_off(known.len().saturating_sub(MAX_WRITES))
}

/// Records the writes while this server leads.
#[expect(clippy::infinite_loop, reason = "the end of the term cancels it")]
pub(crate) async fn follow(store: &Store) {
    let changes = store.0.watch().wait_for(&[Topic::Table(Table::Variables)]);
    loop {
        changes.changed().await;
        tokio::time::sleep(DEBOUNCE).await;
        if let Err(error) = record(store).await {
            tracing::debug!(%error, "failed to record the change of a job's variable");
        }
    }
}

async fn record(store: &Store) -> NodeApiResult<()> {
    let jobs: Vec<_> = store
        .0
        .state()
        .jobs()
        .filter(|it| it.parent_id.is_empty() && !project::is_project(it))
        .cloned()
        .collect();
    let mut obsolete = BTreeSet::from_iter(journal::paths(store, PREFIX));
    for job in jobs {
        let path = path(&job);
        let known: Vec<Write> = store.get(&path)?.unwrap_or_default();
        let all = completed(&store.0.state(), &job, known.clone());
        if all != known {
            store.put(&path, &all).await?;
        }
        obsolete.remove(&path);
    }
    for path in obsolete {
        store.delete(&path).await?;
    }
    Ok(())
}

/// Returns a line for each write, oldest first.
pub(crate) fn events(store: &Store, key: &JobKey) -> NodeApiResult<Vec<Event>> {
    let state = store.0.state();
    let Some(job) = state.job(key).filter(|it| !project::is_project(it)) else {
        return Ok(Vec::new());
    };
    let event = |Write { path, time, is_deletion }| Event {
        time: time / 1_000_000_000,
        cause: format!("{} the variable {path}", if is_deletion { "deleted" } else { "changed" }),
        ..Event::default()
    };
    Ok(completed(&state, job, store.get(&path(job))?.unwrap_or_default())
        .into_iter()
        .map(event)
        .collect())
}

/// Names the HCL variables that differ between two versions.
pub(crate) fn describe_inputs(old: &JobSubmission, new: &JobSubmission) -> Option<String> {
    let mut names: BTreeSet<&String> =
        old.variable_flags.keys().chain(new.variable_flags.keys()).collect();
    names.retain(|it| old.variable_flags.get(*it) != new.variable_flags.get(*it));
    let mut all: Vec<String> = names.iter().map(|it| format!("var.{it}")).collect();
    all.extend((old.variables != new.variables).then(|| "the variable files".to_owned()));
    (!all.is_empty()).then(|| format!("changed {}", all.join(", ")))
}
