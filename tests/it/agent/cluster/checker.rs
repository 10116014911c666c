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

use super::history::{Act, Moment, Operation, Told, Value};

/// Number of preceding operations shown with a violation.
const SHOWN: usize = 16;

/// A reason why a history is not linearizable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Violation {
    /// A value was written at two indexes: a request ran twice, or the servers diverged. Holds
    /// every operation on that value.
    Twice(Value, Vec<Operation>),
    /// A write's index is not above that of a write that completed before it started.
    Back(Box<[Operation; 2]>),
    /// A read returned a value that was never written, or written only later.
    Nowhere(Box<Operation>),
    /// No order explains the last of these operations.
    NoOrder(Vec<Operation>),
}

/// Checks a history. The order of the slice does not matter.
pub(super) fn check(history: &[Operation]) -> Result<(), Violation> {
    let indexes = indexes(history)?;
    forward_only(history)?;
    let mut keys: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in history {
        keys.entry(&operation.key).or_default().push(operation);
    }
    keys.into_values().try_for_each(|operations| order(&settle(&operations, &indexes)?))
}

/// Maps each index to the value that a response reported for it.
fn indexes(history: &[Operation]) -> Result<HashMap<u64, Value>, Violation> {
    let mut indexes = HashMap::new();
    let told = |operation: &Operation| match (operation.act, operation.told) {
        (Act::Put(value) | Act::Swap(_, value), Told::Written(index)) => Some((value, index)),
        (_, Told::Found(found)) => found,
        (Act::Get | Act::GetStale, Told::Written(_)) | (_, Told::Nothing) => None,
    };
    for (value, index) in history.iter().filter_map(told) {
        if *indexes.entry(value).or_insert(index) != index {
            let is_of = |one: &&Operation| {
                matches!(one.act, Act::Put(own) | Act::Swap(_, own) if own == value)
                    || told(one).is_some_and(|(told, _)| told == value)
            };
            return Err(Violation::Twice(value, history.iter().filter(is_of).cloned().collect()));
        }
    }
    Ok(indexes.into_iter().map(|(value, index)| (index, value)).collect())
}

/// Checks that write indexes increase in real time across all keys, because they share one log.
fn forward_only(history: &[Operation]) -> Result<(), Violation> {
    let written = history.iter().filter_map(|operation| match operation.told {
        Told::Written(index) => Some((index, operation)),
        Told::Found(_) | Told::Nothing => None,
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
            return Err(Violation::Back(Box::new([earlier.clone(), operation.clone()])));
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
    fn can_be(self, there: Option<Value>) -> bool {
        match self {
            Self::Put(_) => true,
            Self::Swap(seen, _) => seen == there,
            Self::Holds(found) => found == there,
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
    until: Moment,
}

/// Returns the operations on one key that took effect.
fn settle<'a>(
    operations: &[&'a Operation],
    indexes: &HashMap<u64, Value>,
) -> Result<Vec<Settled<'a>>, Violation> {
    let began: HashMap<Value, Moment> = operations
        .iter()
        .filter_map(|operation| match operation.act {
            Act::Put(value) | Act::Swap(_, value) => Some((value, operation.began)),
            Act::Get | Act::GetStale => None,
        })
        .collect();
    // The first read of each value, which bounds the time of its write.
    let mut found: HashMap<Value, Moment> = HashMap::new();
    for operation in operations {
        let Told::Found(Some((value, _))) = operation.told else { continue };
        if began.get(&value).is_none_or(|began| operation.ended < *began) {
            return Err(Violation::Nowhere(Box::new((*operation).clone())));
        }
        let first = found.entry(value).or_insert(operation.ended);
        *first = operation.ended.min(*first);
    }
    let settled = operations.iter().filter_map(|operation| {
        let (written, value) = match operation.act {
            Act::Put(value) => (Effect::Put(value), value),
            Act::Swap(index, value) => (Effect::Swap(indexes.get(&index).copied(), value), value),
            // A stale read constrains nothing.
            Act::GetStale => return None,
            Act::Get => (Effect::Holds(None), 0),
        };
        let (effect, until) = match operation.told {
            Told::Written(_) => (written, operation.ended),
            Told::Found(there) => (Effect::Holds(there.map(|(value, _)| value)), operation.ended),
            Told::Nothing => (written, *found.get(&value)?),
        };
        Some(Settled { operation, effect, until })
    });
    Ok(settled.collect())
}

/// A possible state: the key's value, and the in-flight operations that already took effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Possible {
    there: Option<Value>,
    done: BTreeSet<usize>,
}

/// Searches for a valid order of one key's operations.
fn order(settled: &[Settled<'_>]) -> Result<(), Violation> {
    let begin = settled.iter().enumerate().map(|(at, one)| (one.operation.began, false, at));
    let end = settled.iter().enumerate().map(|(at, one)| (one.until, true, at));
    let mut moments: Vec<(Moment, bool, usize)> = begin.chain(end).collect();
    moments.sort_unstable();
    let mut under_way = BTreeSet::new();
    let mut possible = HashSet::from([Possible::default()]);
    for (_, is_end, at) in moments {
        if !is_end {
            under_way.insert(at);
            continue;
        }
        possible = having_done(at, possible, &under_way, settled);
        under_way.remove(&at);
        if possible.is_empty() {
            let last = settled[at].operation;
            let mut before: Vec<&Operation> = settled.iter().map(|one| one.operation).collect();
            before.retain(|operation| operation.began < last.ended && *operation != last);
            before.sort_by_key(|operation| operation.ended);
            let before = before.split_off(before.len().saturating_sub(SHOWN));
            return Err(Violation::NoOrder(before.into_iter().chain([last]).cloned().collect()));
        }
    }
    Ok(())
}

/// Returns the possible states once operation `at` has completed. Other in-flight operations may
/// precede it.
fn having_done(
    at: usize,
    possible: HashSet<Possible>,
    under_way: &BTreeSet<usize>,
    settled: &[Settled<'_>],
) -> HashSet<Possible> {
    let mut open: Vec<Possible> = possible.iter().cloned().collect();
    let (mut seen, mut having_done) = (possible, HashSet::new());
    while let Some(mut one) = open.pop() {
        if one.done.remove(&at) {
            having_done.insert(one);
            continue;
        }
        for next in under_way.difference(&one.done) {
            let effect = settled[*next].effect;
            if !effect.can_be(one.there) {
                continue;
            }
            let mut then = Possible { there: effect.leaves(), done: one.done.clone() };
            then.done.insert(*next);
            if seen.insert(then.clone()) {
                open.push(then);
            }
        }
    }
    having_done
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Builds a history of sequential operations on one key.
    fn history(told: &[(Act, Told)]) -> Vec<Operation> {
        let operation = |(at, (act, told)): (usize, &(Act, Told))| {
            let began = at as u64 * 10;
            let (key, act, told) = ("k".to_owned(), *act, *told);
            Operation { client: 0, key, act, told, began, ended: began + 5 }
        };
        told.iter().enumerate().map(operation).collect()
    }

    const FIRST: (Act, Told) = (Act::Put(1), Told::Written(10));
    const SECOND: (Act, Told) = (Act::Put(2), Told::Written(20));

    fn found(value: Value, index: u64) -> (Act, Told) {
        (Act::Get, Told::Found(Some((value, index))))
    }

    #[test]
    fn a_stale_read_is_caught() {
        assert_eq!(check(&history(&[FIRST, found(1, 10), SECOND, found(2, 20)])), Ok(()));
        let stale = check(&history(&[FIRST, SECOND, found(1, 10)]));
        assert!(matches!(stale, Err(Violation::NoOrder(shown)) if shown.len() == 3));
        // A stale read may return the old value.
        let told = (Act::GetStale, found(1, 10).1);
        assert_eq!(check(&history(&[FIRST, SECOND, told])), Ok(()));
        // During the second write either value is valid, but reads must not go back.
        let mut during = history(&[FIRST, SECOND, found(1, 10), found(2, 20)]);
        during[1].ended = 100;
        assert_eq!(check(&during), Ok(()));
        during.push(Operation { began: 50, ended: 55, ..during[2].clone() });
        assert!(matches!(check(&during), Err(Violation::NoOrder(_))));
    }

    #[test]
    fn a_lost_write_is_caught() {
        let lost = check(&history(&[FIRST, (Act::Get, Told::Found(None))]));
        assert!(matches!(lost, Err(Violation::NoOrder(_))));
        let onto_lost = [FIRST, SECOND, (Act::Swap(10, 3), Told::Written(30))];
        assert!(matches!(check(&history(&onto_lost)), Err(Violation::NoOrder(_))));
        let refused = (Act::Swap(10, 3), Told::Found(Some((2, 20))));
        assert_eq!(check(&history(&[FIRST, SECOND, refused, found(2, 20)])), Ok(()));
        let log_lost = history(&[SECOND, (Act::Put(3), Told::Written(20))]);
        assert!(matches!(check(&log_lost), Err(Violation::Back(_))));
    }

    #[test]
    fn a_write_without_an_answer_is_done_once_or_never() {
        let asked = (Act::Put(2), Told::Nothing);
        assert_eq!(check(&history(&[FIRST, asked, found(1, 10), found(1, 10)])), Ok(()));
        assert_eq!(check(&history(&[FIRST, asked, found(1, 10), found(2, 20)])), Ok(()));
        let back = history(&[FIRST, asked, found(2, 20), found(1, 10)]);
        assert!(matches!(check(&back), Err(Violation::NoOrder(_))));
        let again = history(&[asked, found(2, 20), (Act::Put(3), Told::Written(30)), found(2, 40)]);
        assert!(matches!(check(&again), Err(Violation::Twice(2, told)) if told.len() == 3));
        let early = history(&[found(2, 20), asked]);
        assert!(matches!(check(&early), Err(Violation::Nowhere(_))));
    }

    /// Generates a linearizable history in which each operation takes effect at a distinct instant.
    fn honest(wishes: &[(u8, u8, u8, bool)]) -> Vec<Operation> {
        let (mut there, mut is_known, mut history) = (None, true, Vec::new());
        for (at, (kind, before, after, is_told)) in wishes.iter().enumerate() {
            let (moment, value) = (at as u64 * 10 + 1000, at as u64 + 1);
            let index = value * 3;
            let seen = there.map_or(0, |(_, index)| index);
            let (act, told) = match kind {
                1 if is_known => (Act::Swap(seen, value), Told::Written(index)),
                0 | 1 => (Act::Put(value), Told::Written(index)),
                2 => (Act::Swap(seen + 1, value), Told::Found(there)),
                _ => (Act::Get, Told::Found(there)),
            };
            if matches!(told, Told::Written(_)) {
                there = Some((value, index));
                is_known = false;
            }
            is_known |= is_told;
            let told = if *is_told { told } else { Told::Nothing };
            let (began, ended) = (moment - u64::from(*before), moment + u64::from(*after));
            history.push(Operation { client: 0, key: "k".into(), act, told, began, ended });
        }
        history
    }

    proptest! {
        #[test]
        fn whoever_keeps_its_word_is_believed_and_a_stale_read_is_not(
            wishes in proptest::collection::vec((0_u8..4, 0_u8..40, 0_u8..40, prop::bool::weighted(0.9)), 1..60),
        ) {
            let mut history = honest(&wishes);
            prop_assert_eq!(check(&history), Ok(()));
            // Append a read that returns a value older than the last write.
            let written = |one: &Operation| match (one.act, one.told) {
                (Act::Put(value) | Act::Swap(_, value), Told::Written(index)) => Some((value, index)),
                _ => None,
            };
            let last = history.iter().filter(|one| written(one).is_some()).map(|one| one.began).max();
            let stale = history.iter().filter(|one| Some(one.ended) < last).find_map(written);
            if let Some(stale) = stale {
                let (key, began, ended) = ("k".into(), 10_000, 10_001);
                let (act, told) = (Act::Get, Told::Found(Some(stale)));
                history.push(Operation { client: 1, key, act, told, began, ended });
                prop_assert!(check(&history).is_err());
            }
        }
    }
}
