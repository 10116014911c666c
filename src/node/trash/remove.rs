//! Deletes entries: on request, when they expire, and when their disk runs short.

use std::collections::BTreeSet;
use std::io;

use stead_model::trash::TrashEntry;
use stead_sys::fs::remove_with_temporaries;
use stead_sys::quota;

use crate::mounted::Mounted;
use crate::{Claim, Record, Trash, Worth, disk};

impl Claim<'_> {
    fn delete_data(&self) -> io::Result<()> {
        let (record, partial) = (&self.record, self.record.partial());
        // Without its disk, the data would be left behind.
        record.parent().metadata()?;
        if record.has_data() {
            disk::check_no_mounts(record.data())?;
            Mounted::read().check(record)?;
            disk::rename(record.data(), &partial)?;
        }
        if record.definition.as_ref().is_some_and(|volume| volume.capacity_bytes > 0) {
            // A full btrfs subvolume refuses to remove files. Other failures do not matter.
            drop(quota::set_limit(&partial, 0));
        }
        disk::remove(&Record::attachment(record.data()))?;
        disk::remove(&Record::index(record.data()))?;
        disk::remove(&partial)
    }

    pub(crate) fn delete(&self) -> io::Result<()> {
        if !self.record.is_evicted {
            self.delete_data()?;
        }
        remove_with_temporaries(&self.path())?;
        self.trash.state().records.remove(&self.record.entry.id);
        self.trash.state().standings.remove(&self.record.entry.id);
        Ok(())
    }

    /// Deletes the data first, because the record cannot be written on a full disk.
    pub(crate) fn evict(mut self) -> io::Result<()> {
        self.delete_data()?;
        let TrashEntry { id, name, .. } = &self.record.entry;
        tracing::warn!(id, name, "deleted a trash entry early: its disk is nearly full");
        self.record.is_evicted = true;
        self.publish();
        // Some file systems count the space as free only after a sync.
        disk::sync(self.record.parent())?;
        self.save()
    }
}

impl Trash {
    /// Deletes an entry that is not held.
    pub fn remove(&self, id: &str) -> io::Result<TrashEntry> {
        let claim = self.claim(id, "")?;
        claim.delete().map(|()| claim.record.entry.clone())
    }

    /// Deletes the entries that an operation holds or has reserved, except mounted ones.
    pub fn remove_held(&self, holder: &str) -> io::Result<()> {
        self.for_each_held(holder, |claim| match claim.delete() {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => Ok(()),
            result => result,
        })
    }

    /// Returns the entries that were deleted early. [`Self::remove`] drops their records.
    pub fn evicted(&self) -> Vec<TrashEntry> {
        self.select(|it| it.is_evicted).into_iter().map(|record| record.entry).collect()
    }

    /// Deletes expired entries, the remains of a crash, and entries on disks that are
    /// short of space. `now` is in Unix seconds. Returns whether a later sweep may have work.
    pub fn sweep(&self, now: i64) -> bool {
        self.sweep_up_to(now, Worth::Deleted)
    }

    /// Like [`Self::sweep`], and evicts no entry that is worth more than `limit`.
    pub fn sweep_up_to(&self, now: i64, limit: Worth) -> bool {
        let is_due = |it: &Record| {
            let is_absent = it.data().try_exists().is_ok_and(|exists| !exists);
            !it.is_evicted && ((it.entry.expires <= now && it.remaining_secs == 0) || is_absent)
        };
        let mut records = self.select(|it| !it.is_evicted);
        records.retain(|record| record.parent().exists());
        for record in records.iter().filter(|it| is_due(it)) {
            let Ok(claim) = self.claim(&record.entry.id, "") else { continue };
            // The data of a new entry may have arrived before the claim.
            if is_due(&claim.record)
                && let Err(error) = claim.delete()
                && error.kind() != io::ErrorKind::ResourceBusy
            {
                tracing::warn!(id = record.entry.id, %error, "failed to delete a trash entry");
            }
        }
        for dir in records.iter().map(Record::parent).collect::<BTreeSet<_>>() {
            self.relieve(dir, limit);
        }
        self.state().records.values().any(|it| it.entry.expires > now || it.parent().exists())
    }

    /// Counts `secs` of the monotonic clock towards the retention of the entries that existed at
    /// the previous call.
    pub fn age(&self, secs: u64) {
        let waiting = self.select(|it| it.remaining_secs > 0 && !it.is_evicted);
        let ids = waiting.iter().map(|it| it.entry.id.clone()).collect();
        let known = std::mem::replace(&mut self.state().aging, ids);
        for record in waiting.iter().filter(|it| known.contains(&it.entry.id)) {
            let Ok(mut claim) = self.claim(&record.entry.id, "") else { continue };
            claim.record.remaining_secs = claim.record.remaining_secs.saturating_sub(secs);
            if claim.save().is_err() {
                // Entries must also expire on a full disk.
                claim.publish();
            }
        }
    }
}
