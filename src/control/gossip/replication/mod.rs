//! Replication of ACL policies, roles, global tokens, namespaces and node pools from the
//! authoritative region.
//!
//! A region marks each copy, and replication changes and deletes only marked objects. All others
//! are local: they stay as they are, also if the authoritative region has an object with the same
//! name. Roles and tokens that depend on such a name are withheld, because they would get other
//! permissions than intended.
//!
//! Pure: no I/O, clock or randomness.

mod object;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use stead_model::Timestamp;

pub use self::object::{Key, Kind, Object};

/// The state of the region that replicates.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Replica {
    /// All objects, local ones and copies.
    pub objects: BTreeMap<Key, Object>,
    /// The marks. A mark is written before its object is created, and removed after its deletion.
    pub copies: BTreeSet<Key>,
    /// The namespaces and node pools that cannot be deleted.
    pub in_use: BTreeSet<Key>,
}

/// One write. After any prefix of a plan, a new plan completes the work.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// Marks an object as a copy.
    Mark(Key),
    /// Creates or updates an object.
    Put(Box<Object>),
    /// Deletes an object.
    Delete(Key),
    /// Removes the mark of a deleted object.
    Unmark(Key),
}

/// The difference between a region and the authoritative one.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// The writes, in order.
    pub steps: Vec<Step>,
    /// The differences that remain, each with its cause and remedy.
    pub conflicts: Vec<String>,
}

/// The objects that hold each role name and token secret.
struct Owners<'a>(BTreeMap<(Kind, &'a str), &'a Key>);

impl<'a> Owners<'a> {
    fn of(objects: impl Iterator<Item = (&'a Key, &'a Object)>) -> Self {
        Self(objects.filter_map(|(key, object)| Some((object.unique_value()?, key))).collect())
    }

    /// Returns whether an object with another key holds the unique value of `object`.
    fn collides(&self, key: &Key, object: &Object) -> bool {
        object.unique_value().and_then(|value| self.0.get(&value)).is_some_and(|it| *it != key)
    }
}

/// Returns the steps that give `replica` the objects of `source`.
pub fn plan(source: &[Object], replica: &Replica, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    let wanted = wanted(source, replica, now, &mut plan.conflicts);
    let owners = Owners::of(wanted.iter());
    let (mut early, mut late) = (Vec::new(), Vec::new());
    let mut recreated = BTreeSet::new();
    // In reverse order, tokens go before their roles.
    for key in replica.copies.iter().rev() {
        let current = replica.objects.get(key);
        let steps = if key.kind >= Kind::Role { &mut early } else { &mut late };
        match (wanted.get(key), current) {
            (None, Some(_)) if replica.in_use.contains(key) => plan.conflicts.push(format!(
                "{key} was deleted in the authoritative region, but is kept while this region \
                 uses it"
            )),
            (None, _) => {
                steps.extend(current.map(|_| Step::Delete(key.clone())));
                steps.push(Step::Unmark(key.clone()));
            }
            (Some(new), Some(old)) if !old.can_become(new) || owners.collides(key, old) => {
                steps.push(Step::Delete(key.clone()));
                recreated.insert(key);
            }
            (Some(_), _) => {}
        }
    }
    plan.steps = early;
    for (key, object) in &wanted {
        if !replica.copies.contains(key) {
            plan.steps.push(Step::Mark(key.clone()));
        }
        let is_current = replica.objects.get(key).is_some_and(|old| old.is_equivalent(object));
        if !is_current || recreated.contains(key) {
            plan.steps.push(Step::Put(Box::new(object.clone())));
        }
    }
    plan.steps.extend(late);
    plan
}

/// Returns the objects of `source` that the replica can hold.
fn wanted(
    source: &[Object],
    replica: &Replica,
    now: Timestamp,
    conflicts: &mut Vec<String>,
) -> BTreeMap<Key, Object> {
    let source: BTreeMap<Key, &Object> = source.iter().map(|it| (it.key(), it)).collect();
    let local: BTreeMap<&Key, &Object> =
        replica.objects.iter().filter(|(key, _)| !replica.copies.contains(key)).collect();
    let owners = Owners::of(local.iter().map(|(key, object)| (*key, *object)));
    let (mut wanted, mut withheld) = (BTreeMap::new(), BTreeMap::<&Key, String>::new());
    // Keys sort dependencies first.
    for (key, object) in source.iter().filter(|(_, object)| object.is_replicated(now)) {
        let object = object.without_links(|link| !source.contains_key(link));
        let differs = local.get(key).is_some_and(|own| !own.is_equivalent(&object));
        let cause = if differs || owners.collides(key, &object) {
            "this region has a different one of its own; hint: delete the local one to get the copy"
                .to_owned()
        } else if let Some(label) = object.links().iter().find_map(|link| withheld.get(link)) {
            format!("it depends on {label}")
        } else {
            wanted.insert(key.clone(), object);
            continue;
        };
        conflicts.push(format!("{} is not replicated: {cause}", object.label()));
        withheld.insert(key, object.label());
    }
    wanted
}
