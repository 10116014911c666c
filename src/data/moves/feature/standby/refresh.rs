//! Brings one copy up to date. It may be dropped at any point.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt as _;
use serde_json::json;
use stead_feature::Store;
use stead_feature::calls::within;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::fencing::UNLIMITED;
use stead_model::{Index, JobKey};
use stead_state::State;
use stead_sys::clock;

use super::age::{Stamp, Taken};
use super::choice::{self, History};
use super::duty::{self, Duty};
use super::record::{Replica, Set};
use super::{images, retire};
use crate::feature::journal::{Item, Journal};
use crate::feature::leader::claims::Placement;
use crate::feature::leader::images::Build;
use crate::feature::leader::jobs;
use crate::feature::leader::plan::standby::{Fit, Source};
use crate::feature::leader::remote::Remote;
use crate::feature::{Moves, conflict, fence, replica};

/// Timeout of the requests that copy nothing.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);

/// Limits the time of requests to the node `name`.
pub(super) async fn promptly<T>(
    name: &str,
    work: impl Future<Output = NodeApiResult<T>>,
) -> NodeApiResult<T> {
    within(REQUEST_TIMEOUT, format!("node {name} does not respond"), work).await?
}

fn changed() -> NodeApiError {
    conflict("the jobs changed during the pass")
}

/// Changes the record, unless a failover or an operator has taken it over since `set` was read.
pub(super) async fn edit(
    store: &Store,
    set: &Set,
    change: impl Fn(&mut Set) + Send + Sync,
) -> NodeApiResult<Set> {
    let checked = |now: &mut Set| {
        if (now.epoch, &now.failover, now.is_retired) != (set.epoch, &set.failover, set.is_retired)
        {
            return Err(changed());
        }
        change(now);
        Ok(())
    };
    Set::update(store, &set.id, checked).await
}

/// Returns the index of each job's definition.
pub(super) fn versions(state: &State, set: &Set) -> Vec<Option<Index>> {
    set.jobs.iter().map(|key| state.job(key).map(|job| job.job_modify_index)).collect()
}

/// Plans the set again from `owner`, and runs one pass.
pub(super) async fn refresh(
    cx: &Moves,
    store: &Store,
    mut set: Set,
    owner: &JobKey,
    history: &mut History,
) -> NodeApiResult<()> {
    let planned = store.0.state();
    let source =
        promptly(&set.source_name, Source::select(cx, store, owner, &set.source).boxed()).await?;
    if set.jobs != source.jobs() || set.owner != *owner {
        set = edit(store, &set, |it| (it.jobs, it.owner) = (source.jobs(), owner.clone())).await?;
    }
    let definitions = versions(&planned, &set);
    drop(planned);
    let Fit { mut plan, blocker } = choice::choose(cx, store, &set, &source, history).await?;
    // Another job version may write the data with an image that the plan does not have.
    let check = || {
        let state = store.0.state();
        let now = Set::find(&state, &set.id).filter(|now| now.epoch == set.epoch);
        let is_due = now.is_some_and(|now| matches!(duty::of(&state, &now), Duty::Refresh(_)));
        if is_due && versions(&state, &set) == definitions { Ok(()) } else { Err(changed()) }
    };
    // A standby refuses an empty source too, but a new standby has nothing to compare it with.
    if source.filled().is_empty() || drops_data(&set, &plan) {
        retire::check_redundant(cx, store, &set).boxed().await?;
    }
    check()?;
    // Without a claim, the loss of the source would start a job on an empty host path.
    jobs::place(store, &plan, Placement::Source).await?;
    plan.view.id.clone_from(&set.id);
    let target = plan.target.clone();
    let copied = async {
        let (pins, builds, used) = images::provide(cx, store, &set, &plan).boxed().await?;
        plan.pins = pins;
        let plan = announce(cx, store, &set, plan).boxed().await?;
        pass(cx, store, &set, plan, &builds, &check).boxed().await.map(|copy| (copy, used))
    };
    let copied = copied.await;
    if copied.is_err() && check().is_ok() {
        *history.failures.entry(target.clone()).or_default() += 1;
    }
    let (copy, used) = copied?;
    let copy = Replica { filled: source.filled(), ..copy };
    history.failures.remove(&target);
    let record = |it: &mut Set| {
        (it.copy, it.next, it.is_doubtful) = (Some(copy.clone()), None, false);
        (it.error, it.blocker) = (String::new(), blocker.clone());
        it.is_missing = false;
        it.is_unlimited = fence::has_flag(&store.0.state(), &it.source, UNLIMITED);
        it.preferred.take_if(|node| *node == target);
    };
    let set = edit(store, &set, record).await?;
    let standby = Remote { cx, store, node: &target, move_id: &set.id };
    promptly(&copy.plan.view.to, images::commit(standby, &set, &used).boxed()).await?;
    retire::clear_holders(cx, store, &set).await
}

/// Records whether the standby still has the copy.
pub(super) async fn verify(cx: &Moves, store: &Store, set: &Set) -> NodeApiResult<()> {
    let copy = set.copy.as_ref().filter(|it| duty::is_up(&store.0.state(), &it.plan.target));
    let Some(Replica { plan, .. }) = copy else { return Ok(()) };
    let nodes = replica::Set { cx, store, id: &set.id };
    let is_missing = promptly(&plan.view.to, nodes.describe(&plan.target)).await?.is_none();
    if is_missing != set.is_missing {
        edit(store, set, |it| it.is_missing = is_missing).await?;
    }
    Ok(())
}

/// Copies the last writes of jobs that are gone, if the plan of the copy still describes their data.
pub(super) async fn finish(cx: &Moves, store: &Store, set: &Set) -> NodeApiResult<()> {
    let check = || {
        let state = store.0.state();
        let is_possible = duty::of(&state, set) == Duty::Paused
            && set.standby().is_some_and(|node| duty::is_up(&state, node))
            && !duty::written(set).any(|item| duty::is_deleted(&state, set, item));
        if is_possible { Ok(()) } else { Err(changed()) }
    };
    let is_due = set.next.is_none() && !set.is_doubtful && check().is_ok();
    let Some(old) = set.copy.clone().filter(|_| is_due) else { return Ok(()) };
    let passed = pass(cx, store, set, old.plan, &[], &check).boxed().await?;
    let copy = Replica { filled: old.filled, ..passed };
    edit(store, set, |it| (it.copy, it.error) = (Some(copy.clone()), String::new())).await.map(drop)
}

/// A new job version is a new revision, so that a failover finds the version that wrote the data.
fn is_same_plan(state: &State, stored: &Journal, new: &Journal) -> bool {
    let is_newer =
        |key: &JobKey| state.job(key).is_some_and(|it| it.job_modify_index > stored.planned_index);
    let mut new = new.clone();
    (new.planned_index, new.view.started) = (stored.planned_index, stored.view.started);
    json!(new) == json!(stored) && !new.jobs().iter().any(is_newer)
}

/// Returns whether a pass with `plan` would remove a volume from the copy.
fn drops_data(set: &Set, plan: &Journal) -> bool {
    let identity = |item: &Item| (item.path.clone(), item.volume().map(|it| it.id.clone()));
    let kept: BTreeSet<_> = plan.items.iter().map(identity).collect();
    duty::written(set).any(|item| !kept.contains(&identity(item)))
}

/// Stores a plan before its first pass, so that the record describes whichever copy the standby has
/// after a crash. Returns the stored form.
async fn announce(cx: &Moves, store: &Store, set: &Set, plan: Journal) -> NodeApiResult<Journal> {
    let stored = set.next.as_ref().or_else(|| set.copy.as_ref().map(|copy| &copy.plan));
    if let Some(stored) = stored.filter(|stored| is_same_plan(&store.0.state(), stored, &plan)) {
        return Ok(stored.clone());
    }
    let (nodes, mut copy) = (replica::Set { cx, store, id: &set.id }, set.copy.clone());
    if set.standby() == Some(&plan.target) && drops_data(set, &plan) {
        nodes.discard(&plan.target, true).await?;
        copy = None;
    }
    if let (Some(copy), Some(next)) = (&mut copy, &set.next)
        && copy.plan.target == next.target
        && plan.target == next.target
    {
        let found = promptly(&next.view.to, nodes.describe(&next.target)).await?;
        if found.is_some_and(|it| it.label == next.planned_index) {
            copy.plan = next.clone();
        }
    }
    let record = |it: &mut Set| {
        (it.copy, it.next) = (copy.clone(), Some(plan.clone()));
        it.holders.extend([plan.source.clone(), plan.target.clone()]);
        it.error.clear();
    };
    edit(store, set, record).await?;
    Ok(plan)
}

async fn pass(
    cx: &Moves,
    store: &Store,
    set: &Set,
    plan: Journal,
    builds: &[Build],
    check: &(dyn Fn() -> NodeApiResult<()> + Sync),
) -> NodeApiResult<Replica> {
    let standby = promptly(&plan.view.to, Stamp::of(cx, store, &plan.target)).await?;
    let (leader, stamped) = (Stamp::now(), clock::monotonic());
    let request = replica::Pass {
        source: &set.source,
        standby: &plan.target,
        epoch: set.epoch,
        items: &plan.items,
        builds,
        label: json!(plan.planned_index),
        check,
    };
    let passed = replica::Set { cx, store, id: &set.id }.pass(request).await?;
    let later = passed.instant.saturating_duration_since(stamped);
    let taken = Taken { leader: leader.plus(later), standby: standby.plus(later) };
    Ok(Replica { plan, taken, sent_bytes: passed.sent_bytes, filled: BTreeSet::new() })
}
