//! Finds the routes that a job will have, and their faults, before the job is registered.

use stead_model::Job;
use stead_routes::extensions::{ExtendedRoutes, ExtendedSettings};
use stead_routes::routes::{Problem, Source};
use stead_server::Server;
use stead_state::State;

use super::blocks::Blocks;
use super::scan::scan;
use super::{CLAIMS_PREFIX, Query};
use crate::feature::variables;

/// Returns the problems of `job` once it has replaced its current version.
pub(crate) fn preview(
    server: &Server,
    state: &State,
    settings: &ExtendedSettings,
    job: &Job,
) -> Vec<Problem> {
    let mut problems = routes_with(server, state, settings, job).base.problems;
    problems.retain(|it| it.namespace == job.namespace && it.job == job.id);
    problems
}

/// Returns the routes of the cluster once `job` has replaced its current version.
pub(crate) fn routes_with(
    server: &Server,
    state: &State,
    settings: &ExtendedSettings,
    job: &Job,
) -> ExtendedRoutes {
    let own = Blocks::with_canaries(job, |_| true).sources;
    let mut query = Query { always: true, ports: Vec::new(), ..Query::of(settings) };
    let tags = own.iter().flat_map(|source| &source.tags);
    query.auth_addresses.extend(tags.filter(|tag| tag.contains("://")).cloned());
    let mut feed = scan(state, &query, None).unwrap_or_default();
    // Without the stored owners, the older job counts as the owner of a name.
    feed.variables = variables(server).select(state, CLAIMS_PREFIX, |_| true).unwrap_or_default();
    feed.problems.clear();
    feed.sources.retain(|it| it.namespace != job.namespace || it.job != job.id);
    feed.sources.extend(own.into_iter().map(|it| Source { index: u64::MAX, ..it }));
    feed.routes(settings)
}
