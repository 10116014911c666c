//! Sends each job once in a list of allocations.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stead_model::Allocation;

/// The allocation at `position` has the job of the allocation at `source`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SharedJob {
    position: usize,
    source: usize,
}

/// Removes each job that an earlier allocation has too.
pub(super) fn remove(allocs: &mut [Allocation]) -> Vec<SharedJob> {
    let (mut sources, mut shared) = (BTreeMap::new(), Vec::new());
    for (position, alloc) in allocs.iter_mut().enumerate() {
        let Some(job) = &alloc.job else { continue };
        let source = *sources.entry(Arc::as_ptr(job)).or_insert(position);
        if source != position {
            alloc.job = None;
            shared.push(SharedJob { position, source });
        }
    }
    shared
}

/// Reverses [`remove`].
pub(super) fn restore(allocs: &mut [Allocation], shared: &[SharedJob]) {
    for &SharedJob { position, source } in shared {
        if let Ok([alloc, source]) = allocs.get_disjoint_mut([position, source]) {
            alloc.job.clone_from(&source.job);
        }
    }
}

#[cfg(test)]
mod tests {
    use stead_model::Job;

    use super::*;

    #[test]
    fn each_version_is_sent_once_and_restored() {
        let jobs = [0, 1].map(|version| Arc::new(Job { version, ..Job::default() }));
        let original =
            [0, 1, 1, 0, 0].map(|it| Allocation::default().attached(Arc::clone(&jobs[it])));
        let mut allocs = original.clone();
        let shared = remove(&mut allocs);
        assert_eq!(allocs.iter().filter(|alloc| alloc.job.is_some()).count(), 2);
        restore(&mut allocs, &shared);
        assert_eq!(allocs, original);
    }
}
