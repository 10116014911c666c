//! Jobs: the list, a job's page with its tabs, and deployments and evaluations.

mod actions;
mod definition;
pub(crate) mod deployments;
mod dispatch;
mod evaluations;
mod frame;
pub(crate) mod groups;
pub(crate) mod health;
pub(crate) mod links;
mod list;
pub(crate) mod placement;
pub(crate) mod problem;
pub(crate) mod report;
pub(crate) mod runs;
pub(crate) mod schedule;
pub(crate) mod sleep;
pub(crate) mod summary;
mod versions;

pub(crate) use actions::quoted;
pub(crate) use frame::{frame, target};

use crate::link;
use crate::route::{Route, action, page, raw, redirect};

/// These match any job's name and any group's name, so they come after the other areas' routes.
pub(super) const ROUTES: &[Route] = &[
    page!("jobs", list::page),
    page!("jobs/*", summary::page),
    page!("jobs/*/allocations", summary::allocations),
    page!("jobs/*/deployments", deployments::page),
    page!("jobs/*/versions", versions::page),
    page!("jobs/*/definition", definition::page),
    raw!("jobs/*/definition/download", definition::download),
    page!("jobs/*/evaluations", evaluations::page),
    page!("jobs/*/dispatch", dispatch::page),
    page!("evaluations", evaluations::recent),
    action!("jobs/*/stop", actions::stop),
    action!("jobs/*/start", actions::start),
    action!("jobs/*/purge", actions::purge),
    action!("jobs/*/restart", actions::restart),
    action!("jobs/*/wake", sleep::wake),
    action!("jobs/*/sleep", sleep::sleep),
    action!("jobs/*/retry", actions::retry),
    action!("jobs/*/launch", actions::launch),
    action!("jobs/*/dispatch", dispatch::submit),
    action!("jobs/*/scale", groups::scale),
    action!("jobs/*/revert", versions::revert),
    action!("jobs/*/tag", versions::tag),
    action!("jobs/*/untag", versions::untag),
    action!("deployments/*/promote", deployments::promote),
    action!("deployments/*/fail", deployments::fail),
    action!("deployments/*/pause", deployments::pause),
    action!("deployments/*/resume", deployments::resume),
    // Paths of Nomad's UI.
    raw!("deployments/*", deployments::locate),
    redirect!("deployments", |_| "/ui/jobs".to_owned()),
    redirect!("evaluations/*", |cx| link::with_query(
        "/ui/evaluations",
        &[("currentEval", cx.param(0))]
    )),
    redirect!("jobs/*/clients", |cx| frame::url(cx, "/allocations")),
    redirect!("jobs/*/services", |cx| link::with_query("/ui/services", &[("q", target(cx).1)])),
    redirect!("jobs/*/services/*", |cx| link::service(target(cx).0, cx.param(1))),
    redirect!("jobs/*/variables", |cx| {
        link::with_query("/ui/variables", &[("q", &format!("nomad/jobs/{}", target(cx).1))])
    }),
    redirect!("jobs/*/*", |cx| link::with_query(
        &frame::url(cx, "/allocations"),
        &[("group", cx.param(1))]
    )),
];

/// Reads `bytes` as a Traefik rule and as a cron expression. Panics if a link is not a web address.
pub fn fuzz(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let router_tags = vec![format!("traefik.http.routers.app.rule={text}")];
    let job = stead_view::JobReport { router_tags, ..stead_view::JobReport::default() };
    assert!(links::links(&job).iter().all(|link| link.url.starts_with("http://")));
    drop(schedule::words(&text));
}
