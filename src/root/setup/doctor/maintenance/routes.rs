//! Findings about routes: their faults, instances that get no traffic, and proxies in front.

use std::collections::BTreeMap;

use stead_view::access::{Address, Audience};
use stead_view::{IngressRoute, IngressStatus};

use super::{Finding, good, hinted, warning};

pub(super) const CHECK: &str = "routes";
const MAX_FINDINGS: usize = 10;
const SEE_STATUS: &str = "see `stead ingress status -namespace '*'`";

pub(super) fn findings(status: &IngressStatus) -> Vec<Finding> {
    let mut findings = Vec::new();
    for route in &status.routes {
        let is_cut_off = route.status == IngressRoute::UNAVAILABLE && !route.backends.is_empty();
        let is_faulty = is_cut_off || route.status == IngressRoute::FAILED;
        for text in is_faulty.then_some(&route.explanation).into_iter().chain(&route.warnings) {
            findings.push(finding(&format!("{}: {text}", route.name)));
        }
    }
    if findings.len() > MAX_FINDINGS {
        let more = findings.split_off(MAX_FINDINGS).len();
        findings.push(warning(CHECK, format!("further warnings: {more}"), SEE_STATUS));
    }
    let of_fronts = status.problems.iter().filter(|problem| problem.job_id.is_empty());
    findings.extend(of_fronts.map(|problem| finding(&problem.message)));
    findings
}

/// Lists the addresses by their clients.
pub(super) fn of_access(all: &[Address]) -> Vec<Finding> {
    let mut by_audience: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for it in all {
        let is_port = !it.address.contains("://") && !it.job_id.is_empty();
        let owner = if is_port { format!(" ({})", it.job_id) } else { String::new() };
        by_audience.entry(it.audience).or_default().push(format!("{}{owner}", it.address));
    }
    let line = |(audience, names): (Audience, Vec<String>)| {
        let text = format!("{}: {}", audience.as_str(), names.join(", "));
        good("access", stead_sys::text::escape_controls(&text, &[]))
    };
    by_audience.into_iter().rev().map(line).collect()
}

fn finding(text: &str) -> Finding {
    let text = stead_sys::text::escape_controls(text, &[]);
    let (cause, hint) = hinted(&text, SEE_STATUS);
    warning(CHECK, cause, hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_route_is_reported() {
        for (state, count) in [(IngressRoute::FAILED, 1), (IngressRoute::SLEEPING, 0)] {
            let route = IngressRoute { status: state.to_owned(), ..IngressRoute::default() };
            let status = IngressStatus { routes: vec![route], ..IngressStatus::default() };
            assert_eq!(findings(&status).len(), count, "{state}");
        }
    }
}
