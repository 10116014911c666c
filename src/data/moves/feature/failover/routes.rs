//! The handlers of `/v1/failovers`.

use std::collections::BTreeMap;

use stead_feature::{Store, fail, now};
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, JobKey, NodeId};
use stead_operation::Lease;
use stead_operation::feature::jobs::is_up as is_job_up;
use stead_operation::phases::{FailoverPhase, Phase as _};
use stead_state::State;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::sort::CollectMap as _;
use stead_sys::text::excerpt;
use stead_view::{Failover, FailoverRequest, Move};

use super::entry::{Entry, NODE_ID_PREFIX, Reach};
use super::plan::{self, Occasion};
use super::{is_up, responds, retire};
use crate::feature::journal::{Journal, Step};
use crate::feature::leader::users;
use crate::feature::standby::record::Set;
use crate::feature::{Moves, conflict};

/// Number of ended failovers that are listed.
const MAX_ENDED: usize = 20;
const ID_LENGTH: usize = 8;
/// Time within which a second command for jobs that have started counts as a repetition.
const REPETITION_SECS: i64 = 30;

/// Returns the failover with this ID, or all if it is empty.
pub(crate) fn list(cx: &Moves, store: &Store, id: &str) -> NodeApiResult<Vec<Failover>> {
    let state = store.0.state();
    let unknown = || fail(ErrorKind::NotFound, format!("no failover has the ID `{}`", excerpt(id)));
    let all = if id.is_empty() {
        Entry::all(&state)
    } else {
        vec![Entry::find(&state, id).ok_or_else(unknown)?]
    };
    Ok(all.iter().map(|entry| view(cx, &state, entry)).collect())
}

/// Adds the progress. The result shows early if the cleanup has to wait for a node.
fn view(cx: &Moves, state: &State, entry: &Entry) -> Failover {
    let mut view = entry.view.clone();
    let status = cx.backups.engine.status(&view.id).unwrap_or_default();
    let is_cleanup = matches!(entry.step, FailoverPhase::Retire | FailoverPhase::Waiting);
    let awaited = retire::awaited(state, entry).filter(|_| is_cleanup);
    let is_delayed =
        awaited.is_some() || status.stuck || (!view.lossless && entry.reach == Reach::Committed);
    if Lease::find(state, &view.id).is_some()
        || (entry.step.is_active() && !(is_cleanup && is_delayed))
    {
        Move::RUNNING.clone_into(&mut view.status);
    }
    view.phase = match awaited {
        Some(id) => {
            let name = state.node(&id).map_or("a removed node", |it| it.name.as_str());
            format!("waiting for {name} to return")
        }
        None if entry.step == FailoverPhase::Done => String::new(),
        None if status.phase.is_empty() => entry.step.describe().to_owned(),
        None if status.error.is_empty() => status.phase,
        None => format!("{}; retrying after: {}", status.phase, status.error),
    };
    let is_undo = |it: &Entry| it.back.undoes.as_ref() == Some(&entry.view.id);
    if entry.back.is_due
        && let Some(undo) = Entry::all(state).into_iter().rfind(is_undo)
    {
        add_undo(&mut view, self::view(cx, state, &undo));
    }
    view
}

/// Adds the progress or the result of the failover that undoes `view`.
fn add_undo(view: &mut Failover, undo: Failover) {
    match undo.status.as_str() {
        Move::RUNNING => {
            view.phase = format!("returning the jobs to {}", undo.to);
            view.status = undo.status;
        }
        Move::SUCCEEDED => Move::FAILED.clone_into(&mut view.status),
        Move::UNHEALTHY => {
            view.warnings.push(format!("the failover was undone: {}", view.error));
            (view.to, view.error) = (undo.to, undo.error);
        }
        _ => view.warnings.push(format!("failed to undo the failover: {}", undo.error)),
    }
}

pub(crate) async fn start(
    cx: &Moves,
    store: &Store,
    request: FailoverRequest,
) -> NodeApiResult<Failover> {
    let state = store.0.state();
    let namespace = if request.namespace.is_empty() { "default" } else { &request.namespace };
    let key = JobKey::new(namespace, request.job.as_str());
    let unknown =
        || fail(ErrorKind::NotFound, format!("job `{}` not found", excerpt(&request.job)));
    let job = state.job(&key).ok_or_else(unknown)?;
    let sets = Set::of_job(&state, &key);
    let (source, from) = select_source(store, job, &sets, &request.from)?;
    let set = sets.into_iter().find(|set| set.source == source);
    if let Some(set) = &set {
        check_idle(&state, &set.id)?;
        check_previous(cx, &state, set)?;
    }
    let occasion = if request.from_copy {
        Occasion::Forced
    } else if !is_up(&state, &source) {
        Occasion::Lost
    } else if responds(cx, store, &source).await {
        Occasion::Planned
    } else {
        let text = format!("node {from} does not respond, but is not marked down yet");
        let hint = "retry, or pass -from-copy if it is lost";
        return Err(Error::unavailable(text).hint(hint).into());
    };
    let entry = match set.filter(|set| set.standby().is_some_and(|node| is_up(&state, node))) {
        Some(set) => Box::pin(plan::prepare(cx, store, &set, occasion)).await?,
        None => None,
    };
    let Some(entry) = entry else {
        let offer = without_copy(&state, job, &source, from)?;
        return if request.dry_run { Ok(offer) } else { Err(conflict(offer.error)) };
    };
    if request.dry_run {
        return Ok(entry.view);
    }
    if !entry.view.lossless && !request.accept_loss {
        let text = format!(
            "the failover would lose the writes of up to {} s",
            entry.view.lost_millis.div_ceil(1000)
        );
        let hint = "run the command again, or set `AcceptLoss`";
        return Err(Error::conflict(text).hint(hint).into());
    }
    submit(cx, store, entry).await
}

/// Returns the ID and the name of the node that the job leaves: the only one, or the only lost one.
fn select_source(
    store: &Store,
    job: &Job,
    sets: &[Set],
    from: &str,
) -> NodeApiResult<(NodeId, String)> {
    let (state, claims) = (store.0.state(), store.0.volume_claims(&job.key()));
    let mut nodes: BTreeMap<NodeId, String> =
        sets.iter().map(|set| (set.source.clone(), set.source_name.clone())).collect_map();
    if nodes.is_empty() {
        let located = users::locate(&state, job, &claims).into_iter().flat_map(|it| it.nodes);
        nodes.extend(
            located.filter_map(|id| state.node(&id)).map(|it| (it.id.clone(), it.name.clone())),
        );
        nodes.extend(claims.into_iter().map(|it| (it.node_id, it.node_name)));
    }
    nodes.retain(|id, name| !id.is_empty() && (name == from || id.as_str().starts_with(from)));
    if nodes.keys().any(|id| !is_up(&state, id)) {
        nodes.retain(|id, _| !is_up(&state, id));
    }
    let mut nodes = nodes.into_iter();
    match (nodes.next(), nodes.next()) {
        (Some(only), None) => Ok(only),
        (Some((_, one)), Some((_, other))) => {
            let text =
                format!("job {} has data on several nodes, such as {one} and {other}", job.id);
            Err(Error::conflict(text).hint("select one with -from").into())
        }
        (None, _) if from.is_empty() => Err(conflict(format!("job {} is on no node", job.id))),
        (None, _) => Err(conflict(format!("job {} has no data on `{}`", job.id, excerpt(from)))),
    }
}

/// Describes a job that only a backup can bring back. Fails if its node is not lost.
fn without_copy(
    state: &State,
    job: &Job,
    source: &NodeId,
    from: String,
) -> NodeApiResult<Failover> {
    let set = Set::of_job(state, &job.key()).into_iter().find(|set| set.source == *source);
    let latest = set.as_ref().and_then(|set| Entry::last_switch(state, &set.id));
    let copy = set.and_then(|set| set.copy).filter(|it| !is_up(state, &it.plan.target));
    let mut error = copy.map_or_else(
        || format!("job {} has no standby copy", job.id),
        |it| format!("the standby copy of job {} is on {}, which is down", job.id, it.plan.view.to),
    );
    if is_up(state, source) {
        return Err(conflict(format!(
            "{error}; hint: {from} is up, so `stead job move` can move the job without a loss"
        )));
    }
    if let Some(entry) = latest {
        let Failover { id, from: old, .. } = &entry.view;
        let place = if entry.outdated().is_some() && entry.step != FailoverPhase::Done {
            format!(
                "is still on {old}; to use that copy, purge {from} and run `stead job release-volumes`"
            )
        } else {
            format!("may be in the trash of {old}; see `stead trash list`")
        };
        error = format!("{error} (its data from before failover {id} {place})");
    }
    let ready = state.nodes().filter(|node| node.is_ready());
    let to = ready.min_by_key(|it| {
        (it.node_pool != job.node_pool, state.allocs_by_node_non_terminal(&it.id).count())
    });
    Ok(Failover {
        status: Failover::NO_COPY.to_owned(),
        namespace: job.namespace.clone(),
        jobs: vec![job.id.clone()],
        from,
        from_id: source.to_string(),
        to: to.map(|node| node.name.clone()).unwrap_or_default(),
        error,
        ..Failover::default()
    })
}

/// Refuses a repeated command, and has the caller retry while the old data becomes the copy.
fn check_previous(cx: &Moves, state: &State, set: &Set) -> NodeApiResult<()> {
    let Some(entry) = Entry::last_switch(state, &set.id) else { return Ok(()) };
    let Failover { id, to, started, .. } = &entry.view;
    let text = format!("failover {id} to {to} is in progress");
    let hint = "see `stead operation list`";
    if entry.step == FailoverPhase::Observe
        && now().saturating_sub(*started) < REPETITION_SECS
        && set.jobs.iter().all(|key| is_job_up(state, key))
    {
        return Err(Error::conflict(text).hint(hint).into());
    }
    let is_stuck = cx.backups.engine.status(id).is_some_and(|it| it.stuck);
    let is_demoting = entry.back.copy.is_some() && retire::awaited(state, &entry).is_none();
    if set.copy.is_none() && is_demoting && !is_stuck {
        return Err(Error::unavailable(text).hint(hint).into());
    }
    Ok(())
}

fn check_idle(state: &State, set: &str) -> NodeApiResult<()> {
    let Some(other) = Entry::pending(state, set) else { return Ok(()) };
    let text = format!("failover {} is in progress", other.view.id);
    Err(Error::conflict(text).hint("see `stead operation list`").into())
}

/// Stores a new journal for the leader's loop.
pub(super) async fn submit(cx: &Moves, store: &Store, mut entry: Entry) -> NodeApiResult<Failover> {
    let _lock = cx.failover_requests.lock().await;
    check_idle(&store.0.state(), &entry.set)?;
    let mut moves = Journal::list(store)?;
    moves.retain(|it| it.step != Step::Done);
    let mut ended = Entry::all(&store.0.state());
    ended.retain(|it| {
        it.step == FailoverPhase::Done
            && moves.iter().all(|other| !it.superseded.contains(&other.view.id))
    });
    for old in &ended[..ended.len().saturating_sub(MAX_ENDED - 1)] {
        store.0.delete_record::<Entry>(&old.view.id).await?;
    }
    entry.view.id = stead_sys::ids::uuid().chars().take(ID_LENGTH).collect();
    entry.plan.view.id = format!("{NODE_ID_PREFIX}{}", entry.view.id);
    Move::RUNNING.clone_into(&mut entry.view.status);
    entry.save(store).await?;
    Ok(entry.view)
}
