//! The rows that a client has written to a store, and which of them the store must have.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Instant;

/// The time between a request and its response, or between the start and the end of a command.
pub(super) type Span = Range<Instant>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    Required,
    /// The next comparison decides.
    Optional,
    Forbidden,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Difference {
    pub(super) lost: Vec<i64>,
    /// The rows that should have gone.
    pub(super) kept: Vec<i64>,
}

#[derive(Default)]
pub(super) struct Rows {
    all: BTreeMap<i64, (Span, Presence)>,
    /// The point to which the store has returned since the last comparison.
    point: Option<Span>,
}

impl Rows {
    pub(super) fn insert(&mut self, number: i64, written: Span, presence: Presence) {
        self.all.insert(number, (written, presence));
    }

    pub(super) fn set(&mut self, number: i64, presence: Presence) {
        self.all.get_mut(&number).unwrap().1 = presence;
    }

    /// Records that `command` has returned the store to an instant within `point`. The rows that
    /// were certainly written in between become `later`.
    pub(super) fn go_back(&mut self, point: &Span, command: &Span, later: Presence) {
        self.point = Some(point.clone());
        for (written, presence) in self.all.values_mut() {
            if written.end < point.start || written.start > command.end {
                continue;
            }
            let is_between = written.start > point.end && written.end < command.start;
            *presence = if is_between { later } else { Presence::Optional };
        }
    }

    /// Returns the instant to which the store has returned, as the number of rows that it has from
    /// within the point.
    pub(super) fn instant(&self, found: &BTreeSet<i64>) -> Option<usize> {
        let point = self.point.as_ref()?;
        Some(
            self.all
                .iter()
                .filter(|(number, row)| point.contains(&row.0.end) && found.contains(number))
                .count(),
        )
    }

    /// Compares the store's rows, and expects exactly those from now on.
    pub(super) fn compare(&mut self, found: &BTreeSet<i64>) -> Difference {
        self.point = None;
        let mut difference = Difference::default();
        for (number, (_, presence)) in &mut self.all {
            let exists = found.contains(number);
            match presence {
                Presence::Required if !exists => difference.lost.push(*number),
                Presence::Forbidden if exists => difference.kept.push(*number),
                _ => {}
            }
            *presence = if exists { Presence::Required } else { Presence::Forbidden };
        }
        difference
    }
}

#[test]
fn a_return_excuses_only_the_rows_after_its_point() {
    let origin = Instant::now();
    let at = |second| origin + std::time::Duration::from_secs(second);
    for mask in 0..32 {
        // One row each before the point, within it, after it, during the command and after it.
        let mut rows = Rows::default();
        for (number, second) in (0..).zip([0, 11, 20, 31, 40]) {
            rows.insert(number, at(second)..at(second + 1), Presence::Required);
        }
        rows.go_back(&(at(10)..at(15)), &(at(30)..at(35)), Presence::Forbidden);
        let found: BTreeSet<i64> = (0..5).filter(|it| mask >> it & 1 == 1).collect();
        let lost = [0, 4].into_iter().filter(|it| !found.contains(it)).collect();
        assert_eq!(rows.instant(&found), Some(usize::from(found.contains(&1))));
        let kept = found.get(&2).copied().into_iter().collect();
        assert_eq!(rows.compare(&found), Difference { lost, kept });
        assert_eq!(rows.compare(&found), Difference::default());
        assert_eq!(rows.compare(&BTreeSet::new()).lost, Vec::from_iter(found));
    }
}
