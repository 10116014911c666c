//! Lists the services of an app that do not run the image in its file.

use std::collections::BTreeSet;
use std::sync::Arc;

use stead_backup::feature::node::change as remote;
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::image_pin::{self, ImageName, Pin};
use stead_model::{Job, NodeId, Task};
use stead_plan::hold::{Cause, Hold};
use stead_plan::risk::Origin;
use stead_project::Record;
use stead_project::draft::Session;
use stead_sys::sort::Order as _;

use crate::code::NODE_TIMEOUT;
use crate::journal::{self, Journal};
use crate::{Changes, data, node};

fn task_of<'a>(job: &'a Job, pin: &Pin) -> Option<&'a Task> {
    let task = job.group(&pin.group)?.task(&pin.task);
    task.filter(|it| image_pin::image_of(it) == Some(&pin.image))
}

/// Returns the task with the tag that a pull fetches, beside its digest.
fn with_followed_tag(task: &Task, pin: &Pin) -> Task {
    let mut task = task.clone();
    if let Some((name, held)) = ImageName::parse(pin.released()).zip(ImageName::parse(&pin.image)) {
        task.config
            .get_or_insert_default()
            .insert("image".to_owned(), name.with(name.tag, held.digest).into());
    }
    task
}

/// Returns the nodes on which a group runs, or has last run.
fn nodes(store: &Store, job: &Job, group: &str) -> BTreeSet<NodeId> {
    let (state, key) = (store.0.state(), job.key());
    let all = || {
        state
            .allocs_by_job(&key)
            .filter(|it| it.task_group == group && it.next_allocation.is_empty())
    };
    let running =
        all().filter(|it| !it.is_server_terminal()).map(|it| it.node_id.clone()).collect();
    let last =
        all().max_by_key(|it| it.create_index).map(|it| it.node_id.clone()).into_iter().collect();
    [running, data::nodes(store, job), last]
        .into_iter()
        .find(|it| !it.is_empty())
        .unwrap_or_default()
}

/// `GET changes/holds`.
pub(crate) async fn list(cx: &Changes, session: &Session) -> NodeApiResult<Vec<Hold>> {
    let (store, key) = (&session.store, &session.key);
    let mut versions: Vec<Arc<Job>> =
        store.0.state().job_versions(key).iter().map(|it| Arc::clone(it)).collect();
    versions.order_by_key(|it| std::cmp::Reverse(it.version));
    if versions.is_empty() {
        let record = Record::read(store, key)?;
        let time = record.entries().last().map_or(0, |it| it.version.time);
        let submit_time = stead_model::Timestamp(time * 1_000_000_000);
        versions.extend(record.last_job()?.map(|it| Arc::new(Job { submit_time, ..it })));
    }
    let (Some(job), mut holds) = (versions.first(), Vec::new()) else { return Ok(Vec::new()) };

    for pin in image_pin::pins(job) {
        let Some(task) = task_of(job, &pin) else { continue };
        let first =
            versions.iter().take_while(|it| task_of(it, &pin).is_some()).last().unwrap_or(job);
        let (nodes, task) = (nodes(store, job, &pin.group), &with_followed_tag(task, &pin));
        let mut is_pulled = !nodes.is_empty();
        for id in &nodes {
            let read = async { remote::requested_at(&cx.backups, &node(store, id)?, task).await };
            is_pulled = is_pulled
                && matches!(tokio::time::timeout(NODE_TIMEOUT, read).await, Ok(Ok(Some(time))) if time > first.submit_time.0);
        }
        let cause = journal::latest(store, key)?.iter().find_map(|it| cause(it, first));
        holds.push(Hold { pin, cause: cause.unwrap_or_default(), is_pulled });
    }
    Ok(holds)
}

/// Returns the cause of the holds of `version`, if this change has registered it.
pub(crate) fn cause(change: &Journal, version: &Job) -> Option<Cause> {
    let scope = change.scopes.iter().find(|it| it.key() == version.key())?;
    let (_, deployed) = scope.deployed.filter(|it| it.0 == version.create_index)?;
    match (version.version.checked_sub(deployed)?, change.progress.origin) {
        (0, Origin::Update) if !change.data.is_undo => Some(Cause::Update),
        (0, Origin::Update | Origin::Undo) => Some(Cause::Undo),
        (1, _) if change.returned_at.is_some() => Some(Cause::Rollback),
        _ => None,
    }
}
