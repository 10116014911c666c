//! Chooses the host IDs of a job's namespace. Pure: no I/O, clock or randomness.

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::ops::Range;

use stead_model::user_namespace::ID_COUNT;

/// Above the default subordinate IDs of `useradd`, LXD and Incus.
pub(super) const FIRST_ID: u32 = 1 << 30;
/// The last range ends below systemd's foreign IDs and 2^31, the limit of `ping_group_range`.
pub(super) const RANGES: u32 = 1023;

/// Returns the start of the range that contains a host ID.
pub(crate) fn first_id_of(id: u32) -> Option<u32> {
    (FIRST_ID..FIRST_ID + RANGES * ID_COUNT).contains(&id).then_some(id - id % ID_COUNT)
}

/// Returns the IDs in `/etc/subuid` or `/etc/subgid`.
pub(super) fn subordinate(text: &str) -> impl Iterator<Item = Range<u64>> {
    text.lines().filter_map(|line| {
        let first = field(line, 1)?;
        Some(first..first.saturating_add(field(line, 2)?))
    })
}

/// Returns the IDs in `/etc/passwd` or `/etc/group`.
pub(super) fn accounts(text: &str) -> impl Iterator<Item = Range<u64>> {
    text.lines().filter_map(|line| field(line, 2)).map(|id| id..id.saturating_add(1))
}

fn field(line: &str, index: usize) -> Option<u64> {
    line.split(':').nth(index)?.trim().parse().ok()
}

pub(super) fn starting_at(first_id: u32) -> Range<u64> {
    u64::from(first_id)..u64::from(first_id) + u64::from(ID_COUNT)
}

/// Returns the start of a free range. The search begins at a hash of `key`, so that a job usually
/// gets the same range again, and another job does not get it next.
pub(super) fn choose(key: impl Hash, taken: &[Range<u64>]) -> Option<u32> {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    let start = u32::try_from(hasher.finish() % u64::from(RANGES)).ok()?;
    (start..RANGES).chain(0..start).map(|index| FIRST_ID + index * ID_COUNT).find(|first| {
        let own = starting_at(*first);
        taken.iter().all(|other| other.end <= own.start || own.end <= other.start)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_avoid_accounts_subordinate_ids_and_each_other() {
        // Only the first three ranges are not subordinate, and the second has an account.
        let subuid = format!("# comment\nlxd:{}:4000000000\n", FIRST_ID + 4 * ID_COUNT - 1);
        let passwd = format!("root:x:0:0\nann:x:{}:100\n", FIRST_ID + ID_COUNT);
        for key in 0..20 {
            let mut taken: Vec<_> = subordinate(&subuid).chain(accounts(&passwd)).collect();
            let mut chosen = Vec::new();
            while let Some(first) = choose(key, &taken) {
                assert_eq!(first_id_of(first + ID_COUNT - 1), Some(first));
                taken.push(starting_at(first));
                chosen.push(first);
            }
            chosen.sort_unstable();
            assert_eq!(chosen, [FIRST_ID, FIRST_ID + 2 * ID_COUNT]);
        }
    }
}
