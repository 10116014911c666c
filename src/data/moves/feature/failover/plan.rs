//! Turns a request into the journal of a failover, without changing anything.

use stead_feature::calls::within;
use stead_feature::{Store, fail, now};
use stead_http::node_api::NodeApiResult;
use stead_model::fencing::DISK_FAULT;
use stead_model::{DeploymentStatus, project};
use stead_operation::phases::FailoverPhase;
use stead_state::State;
use stead_sys::error::{Error, ErrorKind};
use stead_view::{Failover, Move};

use super::entry::{Entry, Reach};
use super::{PROBE_TIMEOUT, allocs};
use crate::feature::journal::{Item, Journal, Step};
use crate::feature::leader::plan::standby::{Fit, Source};
use crate::feature::leader::{constraints, plan, users};
use crate::feature::standby::age;
use crate::feature::standby::record::Set;
use crate::feature::{Moves, conflict, fence, replica};

/// The reason for a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// A command, while the source responds.
    Planned,
    /// A command, while the source is down.
    Lost,
    /// A command that rejects the source's data.
    Forced,
    /// The source's fencing lease has expired.
    Automatic,
}

/// Returns the plan of the copy that the standby has, or `None` if it has none.
pub(super) async fn of_copy(
    cx: &Moves,
    store: &Store,
    set: &Set,
) -> NodeApiResult<Option<Journal>> {
    let Some(node) = set.standby().filter(|node| **node != set.source) else { return Ok(None) };
    let Some(name) = store.0.state().node(node).map(|it| it.name.clone()) else { return Ok(None) };
    let described = replica::Set { cx, store, id: &set.id }.describe(node);
    let silent = format!("the standby {name} does not respond");
    let Some(copy) = within(PROBE_TIMEOUT, silent, described).await?? else { return Ok(None) };
    let plan = copy.label.as_u64().and_then(|revision| set.plan_of(revision));
    let unknown =
        || fail(ErrorKind::Unavailable, format!("the copy on {name} is not recorded yet"));
    plan.cloned().map(Some).ok_or_else(unknown)
}

/// Returns the failover of a set, or `None` if it has no copy.
pub(super) async fn prepare(
    cx: &Moves,
    store: &Store,
    set: &Set,
    occasion: Occasion,
) -> NodeApiResult<Option<Entry>> {
    let (Some(mut plan), Some(copy)) = (of_copy(cx, store, set).await?, &set.copy) else {
        return Ok(None);
    };
    let state = store.0.state();
    let revision = std::mem::replace(&mut plan.planned_index, state.index());
    let mut interrupted = plan.jobs();
    interrupted.retain(|key| allocs::version_at(&state, key, revision).is_some());
    allocs::refresh(store, &mut plan);
    check_source(store, &plan)?;
    Box::pin(check_target(cx, store, &plan)).await?;
    replica::Set { cx, store, id: &set.id }.check_promotion(&plan.target).await?;
    if occasion == Occasion::Planned {
        Box::pin(check_complete(cx, store, set, &plan)).await?;
    }
    let view = Failover {
        status: Move::PLANNED.to_owned(),
        namespace: set.owner.namespace.to_string(),
        jobs: plan.view.jobs.clone(),
        volumes: plan.view.volumes.clone(),
        from: set.source_name.clone(),
        from_id: set.source.to_string(),
        to: plan.view.to.clone(),
        automatic: occasion == Occasion::Automatic,
        lossless: occasion == Occasion::Planned,
        started: now(),
        warnings: warnings(&state, &plan, occasion),
        ..Failover::default()
    };
    let mut entry = Entry {
        view,
        step: FailoverPhase::Queued,
        reach: Reach::Untouched,
        set: set.id.clone(),
        epoch: set.epoch,
        revision,
        plan,
        is_forced: occasion == Occasion::Forced,
        has_disk_fault: fence::has_flag(&state, &set.source, DISK_FAULT),
        back: super::back::Back::default(),
        has_blocked: false,
        held: Vec::new(),
        cancelled: Vec::new(),
        superseded: Vec::new(),
        interrupted,
    };
    if !entry.view.lossless {
        entry.set_loss(age::of(cx, store, copy).await);
    }
    Ok(Some(entry))
}

/// Fails if newer data than the copy is on another node than the source, as after a move.
pub(super) fn check_source(store: &Store, plan: &Journal) -> NodeApiResult<()> {
    let (state, from, keys) = (store.0.state(), &plan.view.from, plan.jobs());
    let is_switching = |other: &Journal| {
        matches!(other.step, Step::Switch | Step::LateSwitch)
            && other.source == plan.source
            && other.jobs().iter().any(|key| keys.contains(key))
    };
    let has_left = Journal::list(store)?.iter().any(is_switching)
        || allocs::claimed_nodes(store, plan).iter().any(|node| *node != plan.source);
    if has_left {
        let text = format!("the data is no longer on {from}");
        return Err(Error::conflict(text).hint("see `stead job standby`").into());
    }
    // The records of a removed node may have been collected with it.
    let mut volumes = plan.items.iter().filter_map(Item::volume);
    let deleted = volumes.find(|it| state.host_volume(&it.namespace, &it.id).is_none());
    deleted.filter(|_| state.node(&plan.source).is_some()).map_or(Ok(()), |volume| {
        Err(conflict(format!("volume {} was deleted after the copy", volume.name)))
    })
}

/// Fails if the jobs would not start on the standby, so that no write is given up in vain.
async fn check_target(cx: &Moves, store: &Store, plan: &Journal) -> NodeApiResult<()> {
    let (state, mut plan) = (store.0.state(), plan.clone());
    if !state.node(&plan.target).is_some_and(|node| node.is_ready()) {
        return Err(conflict(format!(
            "the standby {} is down, draining or ineligible",
            plan.view.to
        )));
    }
    // The scheduler would not place these at once on any node.
    let strays: Vec<_> = allocs::strays(&state, &plan).iter().map(|it| it.job_key()).collect();
    for instance in &mut plan.instances {
        let is_settled = state
            .latest_deployment(&instance.job)
            .is_none_or(|it| !it.is_active() && it.status != DeploymentStatus::Failed);
        instance.should_run &= is_settled && !strays.contains(&instance.job);
    }
    plan::check_start(cx, store, &plan).await
}

/// Fails unless a last pass gives the standby everything that the jobs have on the source.
pub(super) async fn check_complete(
    cx: &Moves,
    store: &Store,
    set: &Set,
    plan: &Journal,
) -> NodeApiResult<()> {
    let state = store.0.state();
    let refusal = |reason: &str| {
        conflict(format!(
            "a failover without a loss is not possible: {reason}; -from-copy uses the last copy instead"
        ))
    };
    // The deployment of a failover that has not succeeded must not block the way back.
    let is_return = Entry::is_unproven(&state, &set.id);
    let obstacle = plan.instances.iter().find_map(|it| users::stop_obstacle(&state, it));
    if let Some(reason) = obstacle.filter(|_| !is_return) {
        return Err(refusal(&reason));
    }
    let target = state.node(&plan.target).ok_or_else(|| conflict("the standby was removed"))?;
    let source = Source::select(cx, store, &set.owner, &plan.source)
        .await
        .map_err(|it| if it.kind == ErrorKind::Conflict { refusal(&it.text) } else { it })?;
    let Fit { plan: current, blocker } = source.fit(cx, store, target).await?;
    if current.outline != plan.outline {
        return Err(refusal(
            "the jobs or their volumes have changed since the last copy; hint: see `stead job standby`",
        ));
    }
    if blocker.is_empty() || is_return {
        check_target(cx, store, &current).await
    } else {
        Err(conflict(blocker))
    }
}

fn warnings(state: &State, plan: &Journal, occasion: Occasion) -> Vec<String> {
    let (from, to, keys) = (&plan.view.from, &plan.view.to, plan.jobs());
    let mut all = plan.view.warnings.clone();
    if occasion != Occasion::Planned && !fence::is_fenced(state, &plan.source, &keys) {
        all.push(format!(
            "if {from} is running but cut off, its tasks keep writing until it reaches the servers; \
             power it off first"
        ));
    }
    for job in keys.iter().filter_map(|key| state.job(key)) {
        let id = &job.id;
        if job.stop {
            all.push(format!("job {id} is stopped"));
        } else if project::is_project(job) {
            all.push(format!("the containers of {id} lose their files outside volumes"));
        } else if constraints::rewrite(job, &plan.substitutions).is_some() {
            all.push(format!(
                "job {id} has a constraint for {from}, which the failover changes to {to}; change \
                 its job file too"
            ));
        }
    }
    all
}
