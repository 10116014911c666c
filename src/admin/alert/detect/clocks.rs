//! Finds the hosts whose clocks are wrong.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use crate::event::{Alert, Event};
use crate::ledger::Ledger;

/// Smallest difference or jump that is reported, in seconds.
pub(crate) const MIN_ERROR: i64 = 30;
const HINT: &str = "Check with `timedatectl` that NTP runs and that the hardware clock is in UTC.";

/// The seconds by which each responding host is ahead of the leader, including the leader.
pub(crate) type Offsets = BTreeMap<String, i64>;

pub(super) fn subject(host: &str) -> String {
    Alert::subject(&format!("clock of node {host}"))
}

/// Returns an alert for each host that differs from the median. The leader wins a tie.
pub(crate) fn faults(offsets: &Offsets) -> Vec<Alert> {
    let mut sorted: Vec<_> = offsets.iter().map(|(host, offset)| (*offset, host)).collect();
    sorted.sort_unstable();
    let middle = [sorted.len().saturating_sub(1) / 2, sorted.len() / 2];
    let middle = middle.into_iter().filter_map(|at| sorted.get(at).copied());
    let Some((median, reference)) = middle.min_by_key(|(offset, _)| offset.abs()) else {
        return Vec::new();
    };
    let describe = |(offset, host): (i64, &String)| {
        let direction = if offset > median { "ahead of" } else { "behind" };
        let size = duration(offset - median);
        let title = format!("The clock of {host} is {size} {direction} that of {reference}");
        Alert::new(Event::NodeLost, &subject(host), &title, HINT)
    };
    sorted
        .into_iter()
        .filter(|(offset, _)| (offset - median).abs() >= MIN_ERROR)
        .map(describe)
        .collect()
}

/// Describes a jump of the cluster's time.
pub(crate) fn jump(leader: &str, secs: i64) -> Alert {
    let (direction, size) = (if secs > 0 { "forward" } else { "back" }, duration(secs));
    let title = format!("The clock jumped {direction} by {size} on the leader {leader}");
    Alert::new(Event::NodeLost, &subject(leader), &title, HINT)
}

/// Records the wrong clocks. The problem of a host without a report continues.
pub(crate) fn scan(ledger: &mut Ledger, offsets: &Offsets, now: i64) {
    let faults = faults(offsets);
    // A leader alone has nothing to compare with.
    for own in offsets.keys().filter(|_| offsets.len() > 1).map(|host| subject(host)) {
        match faults.iter().find(|alert| alert.subject == own) {
            Some(alert) => ledger.raise(alert.clone(), now),
            None => ledger.resolve(Event::NodeLost, &own, now),
        }
    }
}

fn duration(secs: i64) -> String {
    match (secs.abs() + 30) / 60 {
        ..2 => format!("{} s", secs.abs()),
        minutes @ 2..60 => format!("{minutes} min"),
        minutes @ 60..2880 => format!("{} h {} min", minutes / 60, minutes % 60),
        minutes => format!("{} days", minutes / 1440),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn titles(offsets: &[i64]) -> Vec<String> {
        let hosts = ["a", "b", "c"].map(str::to_owned).into_iter();
        faults(&hosts.zip(offsets.iter().copied()).collect())
            .into_iter()
            .map(|it| it.title)
            .collect()
    }

    #[test]
    fn the_host_that_differs_from_the_majority_is_named() {
        assert!(titles(&[]).is_empty() && titles(&[0, 3, -20]).is_empty());
        assert_eq!(titles(&[0, -600]), ["The clock of b is 10 min behind that of a"]);
        assert_eq!(
            titles(&[0, -17_999, -18_000]),
            ["The clock of a is 5 h 0 min ahead of that of b"]
        );
    }
}
