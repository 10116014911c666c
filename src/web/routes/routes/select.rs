//! Merges the definitions of a route, which differ while a job is updated.
//!
//! The newest valid definition with a healthy instance applies. The instances of the other valid
//! definitions stay behind it, if they expect the same protocol and paths.
//!
//! Pure: no I/O, clock or randomness.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::Problem;
use super::candidate::Candidate;
use super::claims::Claims;
use crate::middleware::Middleware;
use crate::rule::Rule;

/// Returns one candidate for each route, highest priority first.
pub(super) fn select<'a>(
    candidates: Vec<Candidate<'a>>,
    claims: &Claims,
    problems: &mut Vec<Problem>,
) -> Vec<Candidate<'a>> {
    let mut groups: BTreeMap<_, BTreeMap<&str, Vec<Candidate<'a>>>> = BTreeMap::new();
    for candidate in candidates {
        let router = candidate.router;
        // TCP routers often have the same rule, and differ only in their ports.
        let ports = router.kind.is_transport().then_some(&router.entry_points);
        let key = (candidate.namespace(), router.kind, &router.name, &router.text, ports);
        groups.entry(key).or_default().entry(candidate.job()).or_default().push(candidate);
    }
    let merge = |jobs: BTreeMap<_, _>| {
        let jobs = jobs.into_values().filter_map(|versions| of_job(versions, problems)).collect();
        of_namespace(jobs, claims, problems)
    };
    let mut routes: Vec<Candidate<'a>> = groups.into_values().filter_map(merge).collect();
    demote_unserved(&mut routes);
    // Among equals, a refusal or a restriction must not be bypassed.
    routes.sort_by_key(|it| {
        let restrictions = (it.needs_certificate, it.steps.len());
        (Reverse(it.priority), it.is_demoted, it.error.is_none(), Reverse(restrictions))
    });
    for route in &mut routes {
        let backends = &mut route.service.backends;
        backends.sort_by(|a, b| (a.address, &a.alloc).cmp(&(b.address, &b.alloc)));
        backends.dedup();
    }
    routes
}

fn of_job<'a>(
    mut versions: Vec<Candidate<'a>>,
    problems: &mut Vec<Problem>,
) -> Option<Candidate<'a>> {
    versions.sort_by_key(|it| (it.is_serving(), it.is_live(), it.variant.newest));
    let mut best = versions.pop()?;
    if best.error.is_some() {
        return Some(best);
    }
    for other in versions.into_iter().filter(|other| other.error.is_none()) {
        // Another service is no older version, so its instances must keep their restrictions.
        if !other.variant.is_same_service(best.variant) && !are_equal(&other, &best) {
            let rival = format!("service {:?}", best.variant.source.name);
            problems.push(conflict(&other, &rival));
        } else if other.service.protocol == best.service.protocol
            && other.options.external == best.options.external
            && other.options.proxy_protocol == best.options.proxy_protocol
            && path_changes(&other.steps).eq(path_changes(&best.steps))
        {
            best.service.backends.extend(other.service.backends);
        }
    }
    Some(best)
}

fn are_equal(a: &Candidate<'_>, b: &Candidate<'_>) -> bool {
    (&a.steps, &a.entry, a.service.protocol) == (&b.steps, &b.entry, b.service.protocol)
        && a.options == b.options
}

fn conflict(loser: &Candidate<'_>, rival: &str) -> Problem {
    let message = format!(
        "route {:?} is not served: {rival} defines it differently; hint: remove one of the two, or \
         give both the same options",
        loser.router.name
    );
    loser.variant.problem(&loser.name(), message)
}

fn path_changes(steps: &[Middleware]) -> impl Iterator<Item = &Middleware> {
    steps.iter().filter(|step| {
        matches!(
            step,
            Middleware::StripPrefix(_)
                | Middleware::StripPrefixRegex(_)
                | Middleware::AddPrefix(_)
                | Middleware::ReplacePath(_)
                | Middleware::ReplacePathRegex { .. }
        )
    })
}

/// Several jobs share a route only if they define it alike. Otherwise the name's first job has it.
fn of_namespace<'a>(
    mut jobs: Vec<Candidate<'a>>,
    claims: &Claims,
    problems: &mut Vec<Problem>,
) -> Option<Candidate<'a>> {
    jobs.sort_by_key(|it| {
        let mut hosts = it.rule.iter().flat_map(Rule::named_hosts);
        let is_first = hosts.any(|host| claims.owner(host).is_some_and(|own| own.job == it.job()));
        (is_first, Reverse(it.job()))
    });
    let mut best = jobs.pop()?;
    for other in jobs.into_iter().filter(|other| other.error.is_none()) {
        if best.error.is_none() && are_equal(&other, &best) {
            best.service.backends.extend(other.service.backends);
        } else {
            problems.push(conflict(&other, &format!("job {:?}", best.job())));
        }
    }
    Some(best)
}

/// A route whose instances are starting or gone must not hide the routes that their predecessors
/// or successors serve.
fn demote_unserved(routes: &mut [Candidate<'_>]) {
    let key = |it: &Candidate<'_>| {
        let source = it.variant.source;
        (source.namespace.clone(), source.job.clone(), source.name.clone())
    };
    let mut lowest = BTreeMap::new();
    for route in routes.iter().filter(|it| it.variant.is_live()) {
        let priority = lowest.entry(key(route)).or_insert(route.priority);
        *priority = route.priority.min(*priority);
    }
    for route in routes.iter_mut().filter(|it| !it.is_live()) {
        if let Some(priority) = lowest.get(&key(route)) {
            route.priority = route.priority.min(*priority);
            route.is_demoted = true;
        }
    }
}
