//! Builds the routes from the settings and the services' tags.
//!
//! 1. `variant` groups the sources by their tags, which the `tags` module parses. `siblings`
//!    then extends the restrictions of a route to the other routes of its service.
//! 2. `candidate` resolves the names in each router, with `steps` and `auth_server`.
//! 3. `claims` assigns the host names to namespaces.
//! 4. `select` merges the definitions of each route, and orders the routes.
//! 5. `server_names` divides the TLS server names between HTTPS and TCP routes, and `udp` the ports.
//! 6. `output` writes them for the proxy, and `entry_steps` adds the entry points' middlewares.
//!
//! `share` limits the cost of each job in the first three steps.
//!
//! A route with an error keeps its place but loses its backends, so that its requests get a 503
//! and do not reach a broader route.
//!
//! Pure: no I/O, clock or randomness.

mod auth_server;
mod candidate;
mod claims;
mod client_auth;
mod entry_steps;
mod external_service;
mod gateway;
mod output;
mod select;
mod server_names;
mod share;
mod siblings;
mod steps;
#[cfg(test)]
mod tests;
mod types;
mod udp;
mod variant;

use self::candidate::Candidate;
use self::claims::Claims;
pub use self::entry_steps::original_name;
pub use self::gateway::GatewaySource;
use self::output::Output;
pub use self::share::{Costs, MAX_JOB_COST, MAX_TOTAL_COST};
pub use self::types::{Claim, Instance, Problem, RouteInfo, Routes, Source, UI_ROUTE, WantedName};
use self::variant::Variant;
use crate::extensions::{ExtendedRoutes, ExtendedSettings};
use crate::settings::Settings;

/// Builds the routes. `claims` is [`Routes::claims`] of an earlier call, or empty. The order of
/// `sources` does not matter. A route that is safe only with the extensions has no backends.
pub fn routes(settings: &Settings, sources: &[Source], claims: &[Claim]) -> Routes {
    extended_routes(&settings.clone().into(), sources, claims).into_downgraded()
}

/// Like [`routes`], with the extensions.
pub fn extended_routes(
    settings: &ExtendedSettings,
    sources: &[Source],
    claims: &[Claim],
) -> ExtendedRoutes {
    build(settings, sources, claims, &mut Costs::default())
}

/// Returns the costs of the routes of `sources`.
pub fn costs(settings: &ExtendedSettings, sources: &[Source]) -> Costs {
    let mut costs = Costs::default();
    build(settings, sources, &[], &mut costs);
    costs
}

fn build(
    settings: &ExtendedSettings,
    sources: &[Source],
    claims: &[Claim],
    costs: &mut Costs,
) -> ExtendedRoutes {
    if !settings.enabled {
        return Routes { claims: claims.to_vec(), ..Routes::default() }.into();
    }
    let configured = crate::external::sources(&settings.extensions);
    let mut variants = variant::group(settings, sources, costs);
    variants.extend(variant::group(settings, &configured, costs));
    for variant in &mut variants {
        external_service::complete(settings, variant);
    }
    variants.sort_by_key(|variant| variant.source.is_stopped);
    let count = variants.partition_point(|variant| !variant.source.is_stopped);
    siblings::restrict(settings, &mut variants[..count], costs);
    let running = &variants[..count];
    let mut candidates = Vec::new();
    for variant in &variants {
        let routers = variant.tags.routers.iter().filter(|router| {
            ![&router.name, &router.text].iter().any(|text| variant.is_unresolved(text))
        });
        candidates.extend(routers.map(|it| Candidate::new(settings, variant, it)));
    }
    let claims = Claims::settle(settings, claims, &candidates, &variants);
    candidates.retain(|candidate| !candidate.variant.source.is_stopped);
    let jobs = costs.divide(
        &candidates,
        |it| it.variant.source,
        |it, mode| it.complete(settings, running, &claims, mode),
    );
    let omitted: Vec<_> =
        jobs.iter().filter(|it| it.1.is_none()).map(|it| it.0[0].variant).collect();
    let candidates: Vec<_> = jobs.into_iter().filter_map(|it| it.1).flatten().collect();
    let mut problems = problems(running, &candidates);
    let message = || format!("the tags publish nothing: {}", share::EXCEEDED);
    problems.extend(omitted.iter().map(|it| it.problem("", message())));
    let mut output = Output::new(settings, &claims);
    if let Some(ui) = &settings.ui {
        output.add_ui(ui, running);
    }
    let mut selected = select::select(candidates, &claims, &mut problems);
    server_names::divide(&mut selected, &claims, &mut problems);
    udp::divide(&mut selected, &mut problems);
    for route in &selected {
        output.add(route);
    }
    problems.sort();
    problems.dedup();
    let mut routes = output.finish();
    routes.problems = problems;
    entry_steps::apply(settings, running, &mut routes);
    routes.claims = claims.into_list();
    routes
}

fn problems(variants: &[Variant<'_>], candidates: &[Candidate<'_>]) -> Vec<Problem> {
    let mut found = Vec::new();
    let mut add = |variant: &Variant<'_>, route: &str, message: String| {
        if !variant.is_unresolved(&message) {
            found.push(variant.problem(route, message));
        }
    };
    for variant in variants {
        for warning in &variant.tags.warnings {
            add(variant, "", warning.clone());
        }
    }
    for candidate in candidates {
        let (route, name) = (candidate.name(), &candidate.router.name);
        if let Some(error) = &candidate.error {
            add(candidate.variant, &route, format!("route {name:?} is not served: {error}"));
        }
        for warning in &candidate.warnings {
            add(candidate.variant, &route, format!("route {name:?}: {warning}"));
        }
    }
    found
}
