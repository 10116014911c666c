//! Distinguishes a source that has lost its data from a directory that its app has emptied.
//!
//! Pure: no I/O, clock or randomness.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::protocol::Roots;

/// The directory or file of an item on the source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Root {
    /// The inode number and the creation time of a directory. Device numbers change with a reboot.
    pub identity: Option<(u64, Option<Duration>)>,
    pub is_empty: bool,
    pub is_written: bool,
}

impl Root {
    /// Returns a value that differs once another directory has replaced the tasks' data, as after the
    /// loss of a disk or a restore.
    pub(super) fn generation(&self) -> Option<(u64, Option<Duration>)> {
        self.identity.filter(|_| self.is_written)
    }
}

/// Returns an item whose copy has data that `now` must not replace. An item may become empty only if
/// it is still the same directory, and the tasks have data in another item.
pub(super) fn lost<'a>(copied: &Roots, now: &'a Roots) -> Option<&'a str> {
    let has_data = now.values().any(|root| root.is_written && !root.is_empty);
    now.iter().find_map(|(name, root)| {
        let before = copied.get(name).filter(|before| root.is_empty && !before.is_empty)?;
        (!has_data || before.identity != root.identity).then_some(name.as_str())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn roots(all: [(u64, bool); 2]) -> Roots {
        let root =
            |(inode, is_empty)| Root { identity: Some((inode, None)), is_empty, is_written: true };
        ["db", "inbox"].map(str::to_owned).into_iter().zip(all.map(root)).collect()
    }

    #[test]
    fn only_the_same_directory_beside_other_data_may_become_empty() {
        let copied = roots([(1, false), (2, false)]);
        assert_eq!(lost(&copied, &roots([(1, false), (2, true)])), None);
        assert_eq!(lost(&copied, &roots([(3, false), (4, false)])), None);
        assert_eq!(lost(&copied, &roots([(1, false), (4, true)])), Some("inbox"));
        assert_eq!(lost(&copied, &roots([(1, true), (2, true)])), Some("db"));
        assert_eq!(lost(&Roots::new(), &roots([(1, true), (2, true)])), None);
    }
}
