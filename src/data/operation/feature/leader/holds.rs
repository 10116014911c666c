//! The one way in which an operation stops an app. Internal, with no stable API.
//!
//! The lease names the groups, and the scheduler runs none of them. The owner's job does not change.
//! The release of the lease ends its holds. Every function can be repeated.

use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::{EvalId, JobKey};
pub use stead_server::lease::hold::Held;
use stead_server::lease::hold::Hold;
use stead_server::{DeregisterJob, ForceReschedule};
use stead_state::State;
use stead_sys::error::ErrorKind;

use super::leases;
use crate::Lease;

/// The end of a hold, if that precedes the release of its lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    /// The next version of the job, or [`resume`].
    NextVersion,
    Resumed,
}

/// Returns whether a group of an existing job is held.
pub fn is_held(state: &State, key: &JobKey) -> bool {
    state.job(key).is_some_and(|job| !Hold::on(state, job).is_empty())
}

/// Replaces the hold on a job of the lease. It does not wait for the tasks to exit.
pub async fn hold(store: &Store, key: &JobKey, held: Held, until: Until) -> NodeApiResult<()> {
    set(store, key, held, until).await.map(drop)
}

/// Ends the hold on a job, if it has one. Returns the evaluation that starts its groups.
pub async fn resume(store: &Store, key: &JobKey) -> NodeApiResult<Option<EvalId>> {
    let state = store.0.state();
    let mut all = Lease::of_job(&state, key).into_iter().flat_map(|lease| lease.holds);
    // An ended hold counts, because its evaluation may have been interrupted.
    if !all.any(|it| it.job == *key && state.job(key).is_some_and(|job| it.covers(job))) {
        return Ok(None);
    }
    set(store, key, Held::NOTHING, Until::Resumed).await
}

/// Ends the holds of a lease. With `stays_stopped`, it first stops each job that is still held.
pub(super) async fn end(store: &Store, lease: &Lease, stays_stopped: bool) -> NodeApiResult<()> {
    for Hold { job, .. } in &lease.holds {
        if stays_stopped && is_held(&store.0.state(), job) {
            store.0.deregister_job(job, DeregisterJob::default()).await?;
        }
        resume(store, job).await?;
    }
    Ok(())
}

async fn set(
    store: &Store,
    key: &JobKey,
    held: Held,
    until: Until,
) -> NodeApiResult<Option<EvalId>> {
    let state = store.0.state();
    let mut lease = Lease::of_job(&state, key)
        .ok_or_else(|| fail(ErrorKind::Internal, format!("job {:?} has no lease", key.id)))?;
    let old = lease.holds.iter().position(|it| it.job == *key).map(|at| lease.holds.remove(at));
    let since = old.as_ref().map_or_else(|| state.index(), |it| it.since);
    let new =
        Hold { job: key.clone(), held, since, ends_with_version: until == Until::NextVersion };
    if old.as_ref() != Some(&new) {
        lease.holds.push(new);
        leases::put(store, &lease).await?;
    }
    if store.0.state().job(key).is_none_or(|job| job.is_parent() || job.stop) {
        return Ok(None);
    }
    Ok(Some(store.0.evaluate_job(key, ForceReschedule::Leave).await?.eval_id))
}
