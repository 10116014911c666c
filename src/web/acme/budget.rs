//! Limits on orders, which keep one job from using up the CA's limits for the whole cluster.
//!
//! Let's Encrypt allows 300 orders per account in 3 hours, and 50 certificates per registered
//! domain in 7 days. Renewals count towards only the limit per name here, so that they always run.
//!
//! Pure: no I/O, clock or randomness.

use crate::status::format_time;
use crate::stored::{Failure, Progress};
use crate::{DAY, HOUR};

/// The period in which orders are counted.
pub(crate) const ORDER_WINDOW: i64 = 3 * HOUR;
/// The period in which new certificates are counted.
pub(crate) const ISSUE_WINDOW: i64 = 7 * DAY;
const MAX_ORDERS_PER_NAME: usize = 15;
const MAX_ORDERS_PER_JOB: usize = 50;
const MAX_ORDERS_PER_NAMESPACE: usize = 150;
const MAX_ORDERS: usize = 250;
pub(crate) const MAX_NEW_NAMES_PER_JOB: usize = 20;

/// Returns the time until which the name of `progress` must wait, and the reason. `all` has the
/// records of all names, with an order in progress counted as issued.
pub(crate) fn exhausted(
    progress: &Progress,
    all: &[&Progress],
    is_renewal: bool,
    now: i64,
) -> Option<(i64, Failure)> {
    let at_ca = all.iter().filter(|it| it.directory == progress.directory);
    let in_namespace = at_ca.clone().filter(|it| it.namespace == progress.namespace);
    let in_job = in_namespace.clone().filter(|it| it.job == progress.job);
    let mut limits =
        vec![("orders per name", MAX_ORDERS_PER_NAME, ORDER_WINDOW, progress.orders.clone())];
    if !is_renewal {
        let issued = in_job.clone().filter_map(|it| it.first_issued_at).collect();
        limits.extend([
            ("new certificates per job", MAX_NEW_NAMES_PER_JOB, ISSUE_WINDOW, issued),
            ("orders per job", MAX_ORDERS_PER_JOB, ORDER_WINDOW, orders(in_job)),
            ("orders per namespace", MAX_ORDERS_PER_NAMESPACE, ORDER_WINDOW, orders(in_namespace)),
            ("orders per cluster", MAX_ORDERS, ORDER_WINDOW, orders(at_ca)),
        ]);
    }
    limits.into_iter().find_map(|(subject, limit, window, mut times)| {
        times.sort_unstable();
        let until = times.iter().rev().nth(limit - 1)? + window;
        let period = if window == ISSUE_WINDOW { "7 days" } else { "3 hours" };
        (until > now).then(|| {
            let message = format!(
                "stead's limit of {limit} {subject} in {period} is reached until {}",
                format_time(until)
            );
            let hint = "fix the names that fail, and use a wildcard certificate for many names";
            (until, Failure::new(message, hint))
        })
    })
}

fn orders<'a>(records: impl Iterator<Item = &'a &'a Progress>) -> Vec<i64> {
    records.flat_map(|progress| progress.orders.iter().copied()).collect()
}
