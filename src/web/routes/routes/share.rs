//! Divides the memory and time of a table between the jobs.
//!
//! Jobs are tried with a small allowance first and with larger ones later, so a costly job never
//! displaces a cheap one. A job's routes are served together or not at all, because one may protect
//! a path of another. Those of a job that does not fit answer 503, or are omitted if even that
//! costs too much. Admission has lower limits, so this affects jobs from earlier releases.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use super::Source;
use crate::{allowance, external};

/// The allowances that are tried in turn. The last is the share of one job.
const ALLOWANCES: [usize; 5] = [256 << 10, 1 << 20, 4 << 20, 16 << 20, 64 << 20];
/// Limit of the served routes. With the next, it keeps the table below the proxy's 64 MiB.
const SERVED_TOTAL: usize = 224 << 20;
const REFUSED_TOTAL: usize = 32 << 20;

/// Maximum cost of a submitted job. During an update, two versions and their instances count.
pub const MAX_JOB_COST: usize = 24 << 20;
/// Cost of all jobs above which no job may add to it.
pub const MAX_TOTAL_COST: usize = 128 << 20;

pub(super) const EXCEEDED: &str = "the job's routes exceed its share of the ingress; hint: use \
                                   fewer or simpler routes, middlewares and regular expressions";

/// A job's items, and their results if they fit.
type Share<'i, I, T> = (&'i [I], Option<Vec<T>>);

/// The treatment of a job's routes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Serve,
    Refuse,
}

/// The cost of each job's routes, roughly in bytes of memory.
#[derive(Debug, Default)]
pub struct Costs(BTreeMap<(String, String), usize>);

impl Costs {
    /// Returns the highest cost of a job, which is `usize::MAX` for one that is not served.
    pub fn highest(&self) -> usize {
        self.0.values().copied().max().unwrap_or(0)
    }

    /// Returns the cost of the jobs that are served.
    pub fn total(&self) -> usize {
        self.0.values().filter(|cost| **cost != usize::MAX).sum()
    }

    /// Runs one stage of the build on the `items` of each job, which must be adjacent. Returns each
    /// job's items with their results, or with `None` if they fit in neither mode.
    pub(super) fn divide<'i, I, T>(
        &mut self,
        items: &'i [I],
        source: impl Fn(&I) -> &Source,
        stage: impl Fn(&I, Mode) -> Option<T>,
    ) -> Vec<Share<'i, I, T>> {
        let jobs = items.chunk_by(|a, b| job_of(source(a)) == job_of(source(b)));
        let mut jobs: Vec<Share<'_, I, T>> = jobs.map(|items| (items, None)).collect();
        let mut costs = vec![usize::MAX; jobs.len()];
        for (mode, total) in [(Mode::Serve, SERVED_TOTAL), (Mode::Refuse, REFUSED_TOTAL)] {
            let (mut left, mut wasted) = (total, 0);
            for allowance in ALLOWANCES {
                for ((items, results), job_cost) in jobs.iter_mut().zip(&mut costs) {
                    if results.is_some() || (wasted > total && allowance > ALLOWANCES[0]) {
                        continue;
                    }
                    let is_configured = source(&items[0]).namespace == external::NAMESPACE;
                    let limit = if is_configured { usize::MAX } else { allowance.min(left) };
                    let work = || items.iter().map(|it| stage(it, mode)).collect::<Option<_>>();
                    let (found, cost) = allowance::within(limit, work);
                    *results = found.filter(|_| cost <= limit);
                    if results.is_none() {
                        wasted = limit.saturating_add(wasted);
                    } else if is_configured {
                        *job_cost = 0;
                    } else {
                        left -= cost;
                        *job_cost = if mode == Mode::Serve { cost } else { usize::MAX };
                    }
                }
            }
        }
        for ((items, _), cost) in jobs.iter().zip(costs) {
            let Source { namespace, job, .. } = source(&items[0]);
            let highest = self.0.entry((namespace.clone(), job.clone())).or_default();
            *highest = cost.max(*highest);
        }
        jobs
    }
}

fn job_of(source: &Source) -> (&str, &str) {
    (&source.namespace, &source.job)
}
