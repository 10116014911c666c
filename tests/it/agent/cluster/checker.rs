//! Linearizability checker (Herlihy and Wing 1990). It searches for one order of all operations
//! that explains every response and respects real time.
//!
//! Keys are independent and are checked separately. The search is Wing and Gong's with Lowe's
//! improvements ("Testing for linearizability", 2017). It scans the history once and keeps every
//! possible state, with the operations that took effect before their response.
//!
//! Every write has a unique value, which resolves writes without a response in advance. A value
//! that was read was written before that read, and a value that was never read does not matter.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::history::{Nanos, Operation, Outcome, Request, Value};

/// Number of preceding operations shown with a violation.
const CONTEXT_OPERATIONS: usize = 16;

/// A reason why a history is not linearizable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Violation {
    /// A value was written at two indexes: a request ran twice, or the servers diverged. Holds
    /// every operation on that value.
    WrittenTwice(Value, Vec<Operation>),
    /// A write's index is not above that of a write that completed before it started.
    IndexRegressed(Box<[Operation; 2]>),
    /// A read returned a value that was never written, or written only later.
    NeverWritten(Box<Operation>),
    /// No order explains the last of these operations.
    NoOrder(Vec<Operation>),
}

/// Checks a history. The order of the slice does not matter.
pub(super) fn check(history: &[Operation]) -> Result<(), Violation> {
    let indexes = indexes(history)?;
    check_index_order(history)?;
    let mut keys: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in history {
        keys.entry(&operation.key).or_default().push(operation);
    }
    keys.into_values().try_for_each(|operations| order(&settle(&operations, &indexes)?))
}

/// Maps each index to the value that a response reported for it.
fn indexes(history: &[Operation]) -> Result<HashMap<u64, Value>, Violation> {
    let mut indexes = HashMap::new();
    let outcome = |operation: &Operation| match (operation.request, operation.outcome) {
        (Request::Put(value) | Request::Swap(_, value), Outcome::Written(index)) => {
            Some((value, index))
        }
        (_, Outcome::Found(found)) => found,
        (Request::Get | Request::GetStale, Outcome::Written(_)) | (_, Outcome::Unknown) => None,
    };
    for (value, index) in history.iter().filter_map(outcome) {
        if *indexes.entry(value).or_insert(index) != index {
            let is_of = |one: &&Operation| {
                matches!(one.request, Request::Put(own) | Request::Swap(_, own) if own == value)
                    || outcome(one).is_some_and(|(outcome, _)| outcome == value)
            };
            return Err(Violation::WrittenTwice(
                value,
                history.iter().filter(is_of).cloned().collect(),
            ));
        }
    }
    Ok(indexes.into_iter().map(|(value, index)| (index, value)).collect())
}

/// Checks that write indexes increase in real time across all keys, because they share one log.
fn check_index_order(history: &[Operation]) -> Result<(), Violation> {
    let written = history.iter().filter_map(|operation| match operation.outcome {
        Outcome::Written(index) => Some((index, operation)),
        Outcome::Found(_) | Outcome::Unknown => None,
    });
    let mut begun: Vec<(u64, &Operation)> = written.collect();
    let mut ended = begun.clone();
    begun.sort_by_key(|(_, operation)| operation.began);
    ended.sort_by_key(|(_, operation)| operation.ended);
    let mut ended = ended.into_iter().peekable();
    let mut last: Option<(u64, &Operation)> = None;
    for (index, operation) in begun {
        while let Some(earlier) = ended.next_if(|(_, earlier)| earlier.ended < operation.began) {
            last =
                Some(last.map_or(earlier, |last| if last.0 < earlier.0 { earlier } else { last }));
        }
        if let Some((_, earlier)) = last.filter(|(highest, _)| *highest >= index) {
            return Err(Violation::IndexRegressed(Box::new([earlier.clone(), operation.clone()])));
        }
    }
    Ok(())
}

/// An operation's effect on a key, or its observation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    Put(Value),
    Swap(Option<Value>, Value),
    Holds(Option<Value>),
}

impl Effect {
    fn can_be(self, current: Option<Value>) -> bool {
        match self {
            Self::Put(_) => true,
            Self::Swap(seen, _) => seen == current,
            Self::Holds(found) => found == current,
        }
    }

    /// Returns the key's value afterwards.
    fn leaves(self) -> Option<Value> {
        match self {
            Self::Put(value) | Self::Swap(_, value) => Some(value),
            Self::Holds(found) => found,
        }
    }
}

/// An operation that took effect at some point between its start and `until`.
#[derive(Debug, Clone, Copy)]
struct Settled<'a> {
    operation: &'a Operation,
    effect: Effect,
    until: Nanos,
}

/// Returns the operations on one key that took effect.
fn settle<'a>(
    operations: &[&'a Operation],
    indexes: &HashMap<u64, Value>,
) -> Result<Vec<Settled<'a>>, Violation> {
    let began: HashMap<Value, Nanos> = operations
        .iter()
        .filter_map(|operation| match operation.request {
            Request::Put(value) | Request::Swap(_, value) => Some((value, operation.began)),
            Request::Get | Request::GetStale => None,
        })
        .collect();
    // The first read of each value, which bounds the time of its write.
    let mut found: HashMap<Value, Nanos> = HashMap::new();
    for operation in operations {
        let Outcome::Found(Some((value, _))) = operation.outcome else { continue };
        if began.get(&value).is_none_or(|began| operation.ended < *began) {
            return Err(Violation::NeverWritten(Box::new((*operation).clone())));
        }
        let first = found.entry(value).or_insert(operation.ended);
        *first = operation.ended.min(*first);
    }
    let settled = operations.iter().filter_map(|operation| {
        let (written, value) = match operation.request {
            Request::Put(value) => (Effect::Put(value), value),
            Request::Swap(index, value) => {
                (Effect::Swap(indexes.get(&index).copied(), value), value)
            }
            // A stale read constrains nothing.
            Request::GetStale => return None,
            Request::Get => (Effect::Holds(None), 0),
        };
        let (effect, until) = match operation.outcome {
            Outcome::Written(_) => (written, operation.ended),
            Outcome::Found(current) => {
                (Effect::Holds(current.map(|(value, _)| value)), operation.ended)
            }
            Outcome::Unknown => (written, *found.get(&value)?),
        };
        Some(Settled { operation, effect, until })
    });
    Ok(settled.collect())
}

/// A possible state: the key's value, and the in-flight operations that already took effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Possible {
    current: Option<Value>,
    done: BTreeSet<usize>,
}

/// Searches for a valid order of one key's operations.
fn order(settled: &[Settled<'_>]) -> Result<(), Violation> {
    let begin = settled.iter().enumerate().map(|(at, one)| (one.operation.began, false, at));
    let end = settled.iter().enumerate().map(|(at, one)| (one.until, true, at));
    let mut moments: Vec<(Nanos, bool, usize)> = begin.chain(end).collect();
    moments.sort_unstable();
    let mut in_flight = BTreeSet::new();
    let mut possible = HashSet::from([Possible::default()]);
    for (_, is_end, at) in moments {
        if !is_end {
            in_flight.insert(at);
            continue;
        }
        possible = states_after(at, possible, &in_flight, settled);
        in_flight.remove(&at);
        if possible.is_empty() {
            let last = settled[at].operation;
            let mut before: Vec<&Operation> = settled.iter().map(|one| one.operation).collect();
            before.retain(|operation| operation.began < last.ended && *operation != last);
            before.sort_by_key(|operation| operation.ended);
            let before = before.split_off(before.len().saturating_sub(CONTEXT_OPERATIONS));
            return Err(Violation::NoOrder(before.into_iter().chain([last]).cloned().collect()));
        }
    }
    Ok(())
}

/// Returns the possible states once operation `at` has completed. Other in-flight operations may
/// precede it.
fn states_after(
    at: usize,
    possible: HashSet<Possible>,
    in_flight: &BTreeSet<usize>,
    settled: &[Settled<'_>],
) -> HashSet<Possible> {
    let mut open: Vec<Possible> = possible.iter().cloned().collect();
    let (mut seen, mut states_after) = (possible, HashSet::new());
    while let Some(mut one) = open.pop() {
        if one.done.remove(&at) {
            states_after.insert(one);
            continue;
        }
        for next in in_flight.difference(&one.done) {
            let effect = settled[*next].effect;
            if !effect.can_be(one.current) {
                continue;
            }
            let mut then = Possible { current: effect.leaves(), done: one.done.clone() };
            then.done.insert(*next);
            if seen.insert(then.clone()) {
                open.push(then);
            }
        }
    }
    states_after
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Builds a history of sequential operations on one key.
    fn history(outcome: &[(Request, Outcome)]) -> Vec<Operation> {
        let operation = |(at, (act, outcome)): (usize, &(Request, Outcome))| {
            let began = at as u64 * 10;
            let (key, act, outcome) = ("k".to_owned(), *act, *outcome);
            Operation { client: 0, key, request: act, outcome, began, ended: began + 5 }
        };
        outcome.iter().enumerate().map(operation).collect()
    }

    const FIRST: (Request, Outcome) = (Request::Put(1), Outcome::Written(10));
    const SECOND: (Request, Outcome) = (Request::Put(2), Outcome::Written(20));

    fn found(value: Value, index: u64) -> (Request, Outcome) {
        (Request::Get, Outcome::Found(Some((value, index))))
    }

    #[test]
    fn a_stale_read_is_caught() {
        assert_eq!(check(&history(&[FIRST, found(1, 10), SECOND, found(2, 20)])), Ok(()));
        let stale = check(&history(&[FIRST, SECOND, found(1, 10)]));
        assert!(matches!(stale, Err(Violation::NoOrder(shown)) if shown.len() == 3));
        // A stale read may return the old value.
        let outcome = (Request::GetStale, found(1, 10).1);
        assert_eq!(check(&history(&[FIRST, SECOND, outcome])), Ok(()));
        // During the second write either value is valid, but reads must not go back.
        let mut during = history(&[FIRST, SECOND, found(1, 10), found(2, 20)]);
        during[1].ended = 100;
        assert_eq!(check(&during), Ok(()));
        during.push(Operation { began: 50, ended: 55, ..during[2].clone() });
        assert!(matches!(check(&during), Err(Violation::NoOrder(_))));
    }

    #[test]
    fn a_lost_write_is_caught() {
        let lost = check(&history(&[FIRST, (Request::Get, Outcome::Found(None))]));
        assert!(matches!(lost, Err(Violation::NoOrder(_))));
        let onto_lost = [FIRST, SECOND, (Request::Swap(10, 3), Outcome::Written(30))];
        assert!(matches!(check(&history(&onto_lost)), Err(Violation::NoOrder(_))));
        let refused = (Request::Swap(10, 3), Outcome::Found(Some((2, 20))));
        assert_eq!(check(&history(&[FIRST, SECOND, refused, found(2, 20)])), Ok(()));
        let log_lost = history(&[SECOND, (Request::Put(3), Outcome::Written(20))]);
        assert!(matches!(check(&log_lost), Err(Violation::IndexRegressed(_))));
    }

    #[test]
    fn write_without_a_response_applies_at_most_once() {
        let asked = (Request::Put(2), Outcome::Unknown);
        assert_eq!(check(&history(&[FIRST, asked, found(1, 10), found(1, 10)])), Ok(()));
        assert_eq!(check(&history(&[FIRST, asked, found(1, 10), found(2, 20)])), Ok(()));
        let back = history(&[FIRST, asked, found(2, 20), found(1, 10)]);
        assert!(matches!(check(&back), Err(Violation::NoOrder(_))));
        let again =
            history(&[asked, found(2, 20), (Request::Put(3), Outcome::Written(30)), found(2, 40)]);
        assert!(
            matches!(check(&again), Err(Violation::WrittenTwice(2, outcome)) if outcome.len() == 3)
        );
        let early = history(&[found(2, 20), asked]);
        assert!(matches!(check(&early), Err(Violation::NeverWritten(_))));
    }

    /// Generates a linearizable history in which each operation takes effect at a distinct instant.
    fn linearizable_history(requests: &[(u8, u8, u8, bool)]) -> Vec<Operation> {
        let (mut current, mut is_known, mut history) = (None, true, Vec::new());
        for (at, (kind, before, after, has_response)) in requests.iter().enumerate() {
            let (moment, value) = (at as u64 * 10 + 1000, at as u64 + 1);
            let index = value * 3;
            let seen = current.map_or(0, |(_, index)| index);
            let (act, outcome) = match kind {
                1 if is_known => (Request::Swap(seen, value), Outcome::Written(index)),
                0 | 1 => (Request::Put(value), Outcome::Written(index)),
                2 => (Request::Swap(seen + 1, value), Outcome::Found(current)),
                _ => (Request::Get, Outcome::Found(current)),
            };
            if matches!(outcome, Outcome::Written(_)) {
                current = Some((value, index));
                is_known = false;
            }
            is_known |= has_response;
            let outcome = if *has_response { outcome } else { Outcome::Unknown };
            let (began, ended) = (moment - u64::from(*before), moment + u64::from(*after));
            history.push(Operation {
                client: 0,
                key: "k".into(),
                request: act,
                outcome,
                began,
                ended,
            });
        }
        history
    }

    proptest! {
        #[test]
        fn linearizable_histories_pass_and_stale_reads_fail(
            requests in proptest::collection::vec((0_u8..4, 0_u8..40, 0_u8..40, prop::bool::weighted(0.9)), 1..60),
        ) {
            let mut history = linearizable_history(&requests);
            prop_assert_eq!(check(&history), Ok(()));
            // Append a read that returns a value older than the last write.
            let written = |one: &Operation| match (one.request, one.outcome) {
                (Request::Put(value) | Request::Swap(_, value), Outcome::Written(index)) => Some((value, index)),
                _ => None,
            };
            let last = history.iter().filter(|one| written(one).is_some()).map(|one| one.began).max();
            let stale = history.iter().filter(|one| Some(one.ended) < last).find_map(written);
            if let Some(stale) = stale {
                let (key, began, ended) = ("k".into(), 10_000, 10_001);
                let (act, outcome) = (Request::Get, Outcome::Found(Some(stale)));
                history.push(Operation { client: 1, key, request: act, outcome, began, ended });
                prop_assert!(check(&history).is_err());
            }
        }
    }
}
