//! Counts and times API requests. Labels never come from the request, so a caller cannot add series.

use axum::http::{Method, StatusCode};
use stead_sys::metrics::{self, Timer};

use crate::middleware::forward_target::RequestTarget;

/// Route patterns, with Nomad's samples for reading and for writing. Empty means none.
const SAMPLES: &[(&str, &str, &str)] = &[
    ("jobs", "nomad.nomad.job.list", "nomad.nomad.job.register"),
    ("job/**", "nomad.nomad.job.get_job", "nomad.nomad.job.register"),
    ("job/**/allocations", "nomad.nomad.job.allocations", ""),
    ("job/**/evaluations", "nomad.nomad.job.evaluations", ""),
    ("job/**/summary", "nomad.nomad.job_summary.get_job_summary", ""),
    ("job/**/plan", "", "nomad.nomad.job.plan"),
    ("job/**/evaluate", "", "nomad.nomad.job.evaluate"),
    ("job/**/dispatch", "", "nomad.nomad.job.dispatch"),
    ("job/**/revert", "", "nomad.nomad.job.revert"),
    ("job/**/scale", "nomad.nomad.job.scale_status", "nomad.nomad.job.scale"),
    ("allocations", "nomad.nomad.alloc.list", ""),
    ("allocation/*", "nomad.nomad.alloc.get_alloc", ""),
    ("allocation/*/stop", "", "nomad.nomad.alloc.stop"),
    ("evaluations", "nomad.nomad.eval.list", ""),
    ("evaluation/*", "nomad.nomad.eval.get_eval", ""),
    ("deployments", "nomad.nomad.deployment.list", ""),
    ("deployment/*", "nomad.nomad.deployment.get_deployment", ""),
    ("nodes", "nomad.nomad.client.list", ""),
    ("node/*", "nomad.nomad.client.get_node", ""),
];

/// Counts a response of this agent's API.
pub(crate) fn count_response(status: StatusCode) {
    let class = match status.as_u16() {
        ..200 => "1xx",
        200..300 => "2xx",
        300..400 => "3xx",
        400..500 => "4xx",
        _ => "5xx",
    };
    metrics::increment("stead.http.requests", &[("code", class)]);
}

/// Records a request that this server answers from its state, which in Nomad is an RPC. Returns the
/// timer of its route, if it has one.
pub(crate) fn start(method: &Method, pattern: &str, target: &RequestTarget) -> Option<Timer> {
    if !matches!(target, RequestTarget::State | RequestTarget::StaleState) {
        return None;
    }
    metrics::increment("nomad.nomad.rpc.request", &[]);
    if method == Method::GET {
        metrics::increment("nomad.nomad.rpc.query", &[]);
    }
    let &(_, read, write) = SAMPLES.iter().find(|(known, ..)| *known == pattern)?;
    let name = match *method {
        Method::GET => read,
        Method::DELETE if pattern == "job/**" => "nomad.nomad.job.deregister",
        _ => write,
    };
    (!name.is_empty()).then(|| Timer::start(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_sample_belongs_to_a_route() {
        for (pattern, read, _) in SAMPLES {
            let method = if read.is_empty() { Method::PUT } else { Method::GET };
            let path = pattern.replace('*', "x");
            assert_eq!(crate::routes::Table::default().resolve(&method, &path).pattern, *pattern);
        }
    }
}
