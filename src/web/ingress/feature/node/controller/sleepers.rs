//! Lists the instances and routes of a table whose jobs may sleep, or are moving.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::JobKey;
use stead_routes::extensions::ExtendedTable;
use stead_routes::routes::RouteInfo;
use stead_routes::table::Backend;
use stead_routes::wake::Sleepers;

use super::reach::Viewpoint;
use crate::feature::feed::Feed;

/// `table` already has the addresses that this node dials.
pub(super) fn sleepers(
    table: &ExtendedTable,
    routes: &[RouteInfo],
    feed: &Feed,
    from: &Viewpoint<'_>,
) -> Sleepers {
    // A forward auth server may be at a port that no route has.
    let instances = feed.sources.iter().filter_map(|source| source.instance.as_ref());
    let registered = instances.filter(|it| it.healthy).filter_map(|it| {
        let at = feed.allocs.get(&it.alloc).filter(|at| at.sleeper.is_some())?;
        from.reach(&Backend { address: it.address, alloc: it.alloc.clone() }, at).ok()
    });
    let registered: Vec<Backend> = registered.collect();
    let http = table.http.iter().flat_map(|route| &route.service.backends);
    let tcp = table.tcp.iter().flat_map(|route| &route.backends);
    let all = registered.iter().chain(http).chain(tcp);
    let mut found = Sleepers::default();
    found.instances.extend(all.filter_map(|backend| {
        Some((backend.address, feed.allocs.get(&backend.alloc)?.sleeper.clone()?))
    }));
    let may_sleep = |route: &&RouteInfo| {
        feed.sleeping_jobs.get(&route.namespace).is_some_and(|jobs| jobs.contains(&route.job))
    };
    found.routes.extend(routes.iter().filter(may_sleep).map(|route| route.name.clone()));
    let is_stopped = |route: &&RouteInfo| {
        feed.stopped_sleepers.get(&route.namespace).is_some_and(|jobs| jobs.contains(&route.job))
    };
    found.stopped.extend(routes.iter().filter(is_stopped).map(|route| route.name.clone()));
    let is_moving = |route: &&RouteInfo| {
        feed.moving_jobs.contains(&JobKey::new(&route.namespace, route.job.as_str()))
    };
    found.moving.extend(routes.iter().filter(is_moving).map(|route| route.name.clone()));
    found
}
