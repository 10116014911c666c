//! Selects the entries that give way when a disk is short of space: by worth, and then by age.

use std::io;
use std::path::Path;

use stead_model::trash::TrashEntry;
use stead_sys::quota;
use stead_sys::sort::Order as _;

use crate::mounted::Mounted;
use crate::{Claim, Record, Trash, disk};

/// The cost of losing an entry, in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Worth {
    /// A snapshot of a volume that has a newer one.
    Superseded,
    /// The data of a failed update, or a download that can be repeated.
    Leftover,
    /// The newest snapshot of a volume.
    Snapshot,
    /// Replaced data, which may have the only copy of some files.
    Replaced,
    /// A deleted volume.
    Deleted,
}

impl Trash {
    /// Gives the entries that an operation has created the worth [`Worth::Leftover`].
    pub fn mark_leftovers(&self, operation: &str) {
        for entry in self.created_by(operation) {
            self.state().standings.entry(entry.id.clone()).or_default().is_leftover = true;
            // On a full disk, the mark lasts only as long as the agent.
            drop(self.claim(&entry.id, "").and_then(|claim| claim.save()));
        }
    }

    /// Like [`Self::make_room_up_to`], for entries of any worth.
    pub fn make_room(&self, dir: &Path, bytes: u64) -> io::Result<bool> {
        self.make_room_up_to(dir, bytes, Worth::Deleted)
    }

    /// Deletes entries on the file system of `dir` until `bytes` more fit there. Deletes nothing if
    /// those up to `limit` would not be enough. Returns whether the bytes fit.
    pub fn make_room_up_to(&self, dir: &Path, bytes: u64, limit: Worth) -> io::Result<bool> {
        let shortage = disk::shortage(dir, bytes)?;
        if shortage > 0 && shortage <= self.evictable_bytes(dir, limit) {
            let is_short = || disk::shortage(dir, bytes).is_ok_and(|bytes| bytes > 0);
            self.evict_while(&self.evictable(dir, limit), is_short);
        }
        Ok(disk::shortage(dir, bytes)? == 0)
    }

    /// Returns the space that [`Self::make_room_up_to`] can free.
    pub fn evictable_bytes(&self, dir: &Path, limit: Worth) -> u64 {
        size(&self.evictable(dir, limit))
    }

    /// Deletes the unused snapshots of `volume`, for as long as `data` shares files with any.
    #[doc(hidden)]
    pub fn evict_sharing(&self, volume: &TrashEntry, data: &Path) {
        let is_shared = |data: &Path| disk::usage(&[data]).is_ok_and(|it| it.is_shared);
        let mut records = self.evictable(data, Worth::Snapshot);
        records.retain(|it| {
            (&it.entry.namespace, &it.entry.name) == (&volume.namespace, &volume.name)
                && is_shared(it.data())
        });
        self.evict_while(&records, || is_shared(data));
    }

    /// Deletes entries if that ends a shortage, or at least doubles the free space.
    pub(crate) fn relieve(&self, dir: &Path, limit: Worth) {
        let shortage = || disk::shortage(dir, 0).unwrap_or_default();
        let Some(space) = quota::space(dir).ok().filter(|_| shortage() > 0) else { return };
        let mut records = self.evictable(dir, limit);
        // An only copy that was added to a short disk has not made it any fuller.
        records.retain(|it| {
            self.worth(it) <= Worth::Snapshot
                || self.standing(it).free_bytes.is_none_or(|then| space.available < then / 2)
        });
        if size(&records) >= shortage().min(space.available) {
            self.evict_while(&records, || shortage() > 0);
        }
    }

    fn worth(&self, record: &Record) -> Worth {
        let own = &record.entry;
        let supersedes = |it: &Record| {
            it.entry.is_snapshot
                && !it.is_evicted
                && (&it.entry.namespace, &it.entry.name) == (&own.namespace, &own.name)
                && it.sequence > record.sequence
        };
        if self.standing(record).is_leftover {
            Worth::Leftover
        } else if own.is_snapshot {
            if self.select(supersedes).is_empty() { Worth::Snapshot } else { Worth::Superseded }
        } else if own.operation.starts_with(crate::DELETION_PREFIX) {
            Worth::Deleted
        } else {
            Worth::Replaced
        }
    }

    /// Returns the unused entries on the file system of `dir`, in the order of their eviction.
    pub(crate) fn evictable(&self, dir: &Path, limit: Worth) -> Vec<Record> {
        let (mut all, mounted) = (self.list(), Mounted::read());
        all.retain(|it| it.held_by.is_empty() && disk::is_same(it.parent(), dir));
        all.retain(|it| self.worth(it) <= limit && mounted.check(it).is_ok());
        all.order_by_cached_key(|it| self.worth(it));
        all
    }

    pub(crate) fn evict_while(&self, records: &[Record], is_short: impl Fn() -> bool) {
        for record in records.iter().take_while(|_| is_short()) {
            match self.claim(&record.entry.id, "").map(Claim::evict) {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    tracing::warn!(id = record.entry.id, %error, "failed to delete a trash entry");
                }
                // Another thread may be freeing the space, so the rest waits for the next sweep.
                Err(_) => return,
            }
        }
    }
}

fn size(records: &[Record]) -> u64 {
    // A crash or a full disk can leave a record without its size.
    let size = |record: &Record| match record.entry.size_bytes {
        0 => disk::measure(record.data()).unwrap_or_default(),
        bytes => bytes,
    };
    let (linked, others): (Vec<_>, Vec<_>) =
        records.iter().partition(|it| Record::index(it.data()).exists());
    let linked: Vec<&Path> = linked.into_iter().map(Record::data).collect();
    others
        .into_iter()
        .map(size)
        .fold(disk::usage(&linked).unwrap_or_default().exclusive, u64::saturating_add)
}
