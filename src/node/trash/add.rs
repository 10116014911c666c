//! Adds entries. `near` is a directory on the data's file system that no task can reach. Its
//! subdirectory [`PRIVATE_DIR`] takes the data that a rename cannot move to the state directory.

use std::path::{Path, PathBuf};
use std::{fs, io};

use stead_model::trash::{RETENTION_DAYS, TrashEntry};
use stead_sys::{clock, ids, quota};

use crate::{Claim, PRIVATE_DIR, Record, Standing, Trash, Worth, disk};

const SECONDS_PER_DAY: i64 = 86_400;

impl Trash {
    /// Renames a file or directory into the trash. Adds no entry if `source` is missing, or if it is
    /// empty and not a snapshot. No task may be able to write its parents.
    pub fn put(&self, record: &Record, source: &Path, near: &Path) -> io::Result<()> {
        if !is_worth_keeping(record, source)? {
            return Ok(());
        }
        disk::check_no_mounts(source)?;
        self.put_with(record, Some(near), |data| disk::rename(source, data))
    }

    /// Adds an entry whose data `place` creates atomically and durably at the given path. If it
    /// fails with `CrossesDevices`, it is called again with a path in `near`.
    pub fn put_with(
        &self,
        record: &Record,
        near: Option<&Path>,
        place: impl Fn(&Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let attempt = |near| self.begin(record.clone(), near)?.fill(|it| place(it.data()));
        match attempt(None) {
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices && near.is_some() => {
                attempt(near)
            }
            result => result,
        }
    }

    /// Like [`Self::put`], but copies data that must stay in its place, such as a mount point.
    pub fn put_copy(&self, record: &Record, source: &Path, near: Option<&Path>) -> io::Result<()> {
        if !is_worth_keeping(record, source)? {
            return Ok(());
        }
        let size = disk::measure(source)?;
        self.begin(record.clone(), near)?.fill(|record| {
            if !self.make_room_up_to(record.parent(), size, Worth::Snapshot)? {
                let (dir, size) = (record.parent().display(), size.div_ceil(1 << 20));
                let text = format!("{dir} lacks the disk space for a copy of {size} MiB");
                return Err(io::Error::new(io::ErrorKind::StorageFull, text));
            }
            disk::copy(source, &record.partial())?;
            disk::rename(&record.partial(), record.data())
        })
    }

    /// Begins an entry that the operation in `record.held_by` fills, and returns the path for the
    /// data. It is listed after [`Self::complete`].
    pub fn reserve(&self, record: Record, near: Option<&Path>) -> io::Result<PathBuf> {
        Ok(self.begin(record, near)?.record.partial())
    }

    /// Lists the entries that an operation has reserved and filled. They stay held.
    pub fn complete(&self, holder: &str) -> io::Result<()> {
        self.for_each_held(holder, |Claim { record, .. }| {
            if record.has_data() { Ok(()) } else { disk::rename(&record.partial(), record.data()) }
        })
    }

    /// Writes the record of a new entry.
    fn begin(&self, mut record: Record, near: Option<&Path>) -> io::Result<Claim<'_>> {
        let own = disk::create_private(&self.dir)?;
        let parent = near.map_or(Ok(own), |near| disk::create_private(&near.join(PRIVATE_DIR)))?;
        record.sequence = clock::unix_nanos();
        record.remaining_secs = (RETENTION_DAYS * SECONDS_PER_DAY).unsigned_abs();
        let TrashEntry { id, location, created, expires, .. } = &mut record.entry;
        if *created == 0 {
            *created = record.sequence / 1_000_000_000;
        }
        *expires = created.saturating_add(RETENTION_DAYS * SECONDS_PER_DAY);
        let mut state = self.state();
        loop {
            *id = format!("{:08x}", ids::random_u64() >> 32);
            if !state.records.contains_key(id) && state.claimed.insert(id.clone()) {
                break;
            }
        }
        drop(state);
        *location = parent.join(id).display().to_string();
        let claim = Claim { trash: self, record };
        claim.save().map(|()| claim)
    }
}

impl Claim<'_> {
    /// Creates the data of a new entry with `place`, and records its size.
    fn fill(mut self, place: impl FnOnce(&Record) -> io::Result<()>) -> io::Result<()> {
        if let Err(error) = place(&self.record) {
            if !self.record.has_data() {
                // The next sweep retries.
                drop(self.delete());
            }
            return Err(error);
        }
        let data = self.record.data();
        let size = if Record::index(data).exists() {
            disk::usage(&[data]).map(|it| it.total)
        } else {
            disk::measure(data)
        };
        self.record.entry.size_bytes = size.unwrap_or_default();
        let free_bytes = quota::space(self.record.parent()).ok().map(|it| it.available);
        let standing = Standing { free_bytes, ..Standing::default() };
        self.trash.state().standings.insert(self.record.entry.id.clone(), standing);
        if let Err(error) = self.save() {
            tracing::warn!(%error, "failed to record the size of a trash entry");
        }
        Ok(())
    }
}

fn is_worth_keeping(record: &Record, source: &Path) -> io::Result<bool> {
    match fs::symlink_metadata(source) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
        Ok(meta) if !meta.is_dir() && !meta.is_file() => {
            Err(io::Error::other("it is neither a directory nor a regular file"))
        }
        Ok(_) => Ok(record.entry.is_snapshot || !disk::is_empty(source)?),
    }
}
