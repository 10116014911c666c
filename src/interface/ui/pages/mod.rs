//! The pages, by area. Each area lists its routes in `ROUTES`.

mod access;
mod alerts;
pub(crate) mod allocations;
mod audit;
mod backups;
pub(crate) mod catalog;
pub(crate) mod checklist;
mod cluster;
mod data;
mod doctor;
mod editor;
pub(crate) mod git;
mod images;
mod ingress;
pub(crate) mod jobs;
mod login;
pub(crate) mod logs;
mod nodes;
mod overview;
mod people;
pub(crate) mod project;
mod reach;
mod scaling;
mod search;
mod servers;
mod services;
mod settings_form;
mod standby;
pub(crate) mod terminal;
mod updates;
mod variables;
mod volumes;

use axum::http::Method;

use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::Page;
use crate::response::Outcome;
use crate::route::{self, Handler, Route, action, page};

/// The routes of all areas. The first match applies.
const AREAS: &[&[Route]] = &[
    logs::ROUTES,
    terminal::ROUTES,
    editor::ROUTES,
    project::ROUTES,
    login::ROUTES,
    access::ROUTES,
    people::ROUTES,
    allocations::ROUTES,
    nodes::ROUTES,
    servers::ROUTES,
    doctor::ROUTES,
    reach::ROUTES,
    audit::ROUTES,
    services::ROUTES,
    ingress::ROUTES,
    volumes::ROUTES,
    git::ROUTES,
    images::ROUTES,
    variables::ROUTES,
    backups::ROUTES,
    data::ROUTES,
    standby::ROUTES,
    checklist::ROUTES,
    catalog::ROUTES,
    updates::ROUTES,
    scaling::ROUTES,
    alerts::ROUTES,
    search::ROUTES,
    allocations::NOMAD_ROUTES,
    overview::ROUTES,
    jobs::ROUTES,
];

static UNKNOWN_PAGE: Route = page!("**", unknown_page);
static UNKNOWN_ACTION: Route = action!("**", unknown_action).public();

/// Returns the route for the path after `/ui/`, and the values of its wildcards.
pub(crate) fn find(method: &Method, path: &str) -> (&'static Route, Vec<String>) {
    let is_post = method == Method::POST;
    let unknown = if is_post { &UNKNOWN_ACTION } else { &UNKNOWN_PAGE };
    (AREAS.iter().copied().flatten())
        .filter(|route| matches!(route.handler, Handler::Action(_)) == is_post)
        .find_map(|route| Some((route, route::matches(route.pattern, path)?)))
        .unwrap_or_else(|| (unknown, Vec::new()))
}

fn unknown_page(_: &Context) -> impl Future<Output = Result<Page>> {
    std::future::ready(Err(UiError::not_found("There is no page at this address.")))
}

fn unknown_action(_: &Context) -> impl Future<Output = Result<Outcome>> {
    let error = UiError::not_found("This agent does not know the action.").hint("Reload the page.");
    std::future::ready(Err(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_route_is_hidden_by_an_earlier_one() {
        for route in AREAS.iter().copied().flatten() {
            let is_action = matches!(route.handler, Handler::Action(_));
            let method = if is_action { Method::POST } else { Method::GET };
            let (found, _) = find(&method, &route.pattern.replace('*', "x"));
            assert_eq!(found.pattern, route.pattern);
        }
    }
}
