//! Measures volumes, and reports those that are full.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use stead_driver::{ExitResult, TaskHandle};
use stead_model::gauge::{Gauge, Labels, float};
use stead_model::host_volume::VolumeUsage;
use stead_sys::backoff::Backoff;
use stead_sys::clock;
use stead_sys::fs::open_beneath;
use stead_sys::mount_table::fd_path;
use stead_sys::quota::{self, Space};

use super::record::Record;
use super::{HostVolumes, IO_TIMEOUT, Status};
use crate::context::ClientContext;

/// Limits of one walk through a volume.
const MAX_WALK_FILES: u64 = 200_000;
const MAX_WALK_TIME: Duration = Duration::from_secs(2);
/// Timeout of a measurement that a scrape or a task's exit waits for.
const SPACE_TIMEOUT: Duration = Duration::from_secs(2);
/// Delays between checks of a running task's size-limited volumes.
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// Measures a volume with bounded work.
pub(super) async fn measure(
    client: &ClientContext,
    record: &Record,
) -> Result<VolumeUsage, String> {
    let (path, limit) = (record.path().to_owned(), record.volume.capacity_bytes.unsigned_abs());
    let work = move |_: &Path| {
        let (mut usage, space) = (walk(&path, MAX_WALK_FILES)?, quota::space(&path)?);
        usage.available_bytes = space.available;
        if is_own(space, limit) {
            (usage.used_bytes, usage.limit_bytes) = (space.used, limit);
        }
        Ok(usage)
    };
    // With a lock of its own, the walk does not delay the start of a task.
    let lock = record.path().join("usage");
    let measured = client.host_volumes.access(&lock, IO_TIMEOUT, work).await;
    measured.map_err(|error| {
        format!("failed to measure {} at {}: {error}", record.subject(), record.path().display())
    })
}

/// Whether `space` is that of a volume with this capacity, and not of a file system that it shares.
fn is_own(space: Space, capacity: u64) -> bool {
    capacity > 0 && space.total <= capacity.saturating_add(1 << 20)
}

/// Counts the files below `root` and their blocks. Follows no symlink out of it, and enters no other
/// file system.
fn walk(root: &Path, max_files: u64) -> io::Result<VolumeUsage> {
    let (top, started) = (fs::metadata(root)?, clock::monotonic());
    if !top.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    let (root, mut usage) = (File::open(root)?, VolumeUsage::default());
    let (mut pending, mut linked) = (vec![PathBuf::from(".")], BTreeSet::new());
    let mut pending_bytes = 0;
    while let Some(dir) = pending.pop() {
        pending_bytes -= dir.as_os_str().len().min(pending_bytes);
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW;
        let opened = open_beneath(&root, &dir, flags, Mode::empty());
        let Ok(entries) = opened.and_then(|opened| fs::read_dir(fd_path(&opened))) else {
            usage.partial = true;
            continue;
        };
        for entry in entries.flatten() {
            let is_spent = usage.files >= max_files || pending_bytes > 4 << 20;
            if is_spent || started.elapsed() > MAX_WALK_TIME {
                return Ok(VolumeUsage { partial: true, ..usage });
            }
            let Ok(meta) = entry.metadata() else { continue };
            usage.files += 1;
            if meta.is_dir() && meta.dev() == top.dev() {
                let path = dir.join(entry.file_name());
                pending_bytes += path.as_os_str().len();
                pending.push(path);
            }
            if meta.is_dir() || meta.nlink() == 1 || linked.insert(meta.ino()) {
                usage.used_bytes = usage.used_bytes.saturating_add(meta.blocks() * 512);
            }
        }
    }
    Ok(usage)
}

/// Returns the gauges of the volumes that have a size limit, which the kernel counts.
pub(crate) async fn gauges(client: &ClientContext) -> Vec<Gauge> {
    let volumes = &client.host_volumes;
    let limited: Vec<Record> = (volumes.state().entries.values())
        .filter(|entry| entry.status == Status::Ready && entry.record.volume.capacity_bytes > 0)
        .map(|entry| entry.record.clone())
        .collect();
    let measure = |record: Record| async move {
        let space = volumes.access(record.path(), SPACE_TIMEOUT, quota::space).await.ok()?;
        let volume = record.volume;
        let labels: Labels = [
            ("node_id", client.node.borrow().id.to_string()),
            ("namespace", volume.namespace),
            ("volume", volume.name),
            ("volume_id", volume.id),
        ]
        .into();
        let values = [
            ("stead.client.host_volume.size", space.total),
            ("stead.client.host_volume.used", space.used),
            ("stead.client.host_volume.available", space.available),
        ];
        is_own(space, volume.capacity_bytes.unsigned_abs())
            .then(|| values.map(|(name, value)| Gauge::new(name, &labels, float(value))))
    };
    let measured = futures::future::join_all(limited.into_iter().map(measure)).await;
    measured.into_iter().flatten().flatten().collect()
}

/// Marks the volumes of a running task as mounted.
struct Mounts<'a> {
    volumes: &'a HostVolumes,
    /// Each path with whether it is read-only.
    paths: Vec<(PathBuf, bool)>,
}

impl<'a> Mounts<'a> {
    fn new(volumes: &'a HostVolumes, paths: Vec<(PathBuf, bool)>) -> Self {
        for (path, _) in &paths {
            *volumes.state().mounted.entry(path.clone()).or_default() += 1;
        }
        Self { volumes, paths }
    }

    fn writable(&self) -> impl Iterator<Item = &Path> {
        self.paths.iter().filter(|(_, read_only)| !read_only).map(|(path, _)| path.as_path())
    }

    fn record(&self, path: &Path) -> Option<Record> {
        let state = self.volumes.state();
        state.entries.values().map(|entry| &entry.record).find(|one| one.path() == path).cloned()
    }

    fn is_limited(&self, path: &Path) -> bool {
        self.record(path).is_some_and(|record| record.volume.capacity_bytes > 0)
    }

    /// Returns the event for a volume that is full.
    async fn check(&self, path: &Path) -> Option<String> {
        let record = self.record(path);
        if record.as_ref().is_some_and(|record| record.mount.is_some()) {
            return None;
        }
        let space = self.volumes.access(path, SPACE_TIMEOUT, quota::space).await;
        let space = space.ok().filter(|space| is_full(*space))?;
        let capacity = record.as_ref().map_or(0, |one| one.volume.capacity_bytes.unsigned_abs());
        let subject =
            record.map_or_else(|| format!("volume {}", path.display()), |one| one.subject());
        let (free, total) = (space.available >> 10, space.total >> 20);
        Some(if is_own(space, capacity) {
            format!(
                "The {subject} is full: {free} KiB of {total} MiB are free; hint: raise its size \
                 limit, or move files out of it"
            )
        } else {
            format!("The disk of {subject} is full: {free} KiB of {total} MiB are free")
        })
    }
}

impl Drop for Mounts<'_> {
    fn drop(&mut self) {
        let mounted = &mut self.volumes.state().mounted;
        for (path, _) in &self.paths {
            mounted.entry(path.clone()).and_modify(|count| *count -= 1);
        }
        mounted.retain(|_, count| *count > 0);
    }
}

/// Writes fail before the last byte is used, because file systems reserve space in large steps.
fn is_full(space: Space) -> bool {
    let margin = (space.total / 50).clamp(2 << 20, 16 << 20).min(space.total / 8);
    space.available < margin
}

/// Waits for `exit`. Meanwhile the task's volumes cannot be deleted, and `emit` gets a message when a
/// size-limited one becomes full. After a failure, all its volumes are checked.
pub(crate) async fn watch_task(
    client: &ClientContext,
    handle: &TaskHandle,
    emit: impl Fn(String),
    exit: impl Future<Output = ExitResult>,
) -> ExitResult {
    let mounts = Mounts::new(&client.host_volumes, handle.volume_paths());
    let mut reported = BTreeSet::new();
    let poll = async {
        let limited: Vec<&Path> =
            mounts.writable().filter(|path| mounts.is_limited(path)).collect();
        let mut delays = POLL_BACKOFF.start();
        while !limited.is_empty() {
            delays.sleep().await;
            for &path in &limited {
                match mounts.check(path).await {
                    Some(message) if reported.insert(path) => emit(message),
                    Some(_) => {}
                    None => drop(reported.remove(path)),
                }
            }
        }
        std::future::pending().await
    };
    let exit = tokio::select! {
        biased;
        exit = exit => exit,
        // Cancel safe: a check has no effect until it completes.
        never = poll => never,
    };
    if !exit.is_successful() {
        let unreported: Vec<&Path> =
            mounts.writable().filter(|path| !reported.contains(path)).collect();
        let checks: Vec<_> = unreported.into_iter().map(|path| mounts.check(path)).collect();
        futures::future::join_all(checks).await.into_iter().flatten().for_each(emit);
    }
    exit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_walk_counts_hard_links_once_and_stops_at_its_limit() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("sub")).unwrap();
        fs::write(dir.path().join("sub/file"), vec![1; 1 << 20]).unwrap();
        fs::hard_link(dir.path().join("sub/file"), dir.path().join("hard")).unwrap();
        std::os::unix::fs::symlink("/usr", dir.path().join("link")).unwrap();
        let usage = walk(dir.path(), 10).unwrap();
        assert_eq!((usage.files, usage.used_bytes >> 20, usage.partial), (4, 1, false));
        let usage = walk(dir.path(), 2).unwrap();
        assert_eq!((usage.files, usage.partial), (2, true));
    }

    #[test]
    fn the_margin_of_a_full_volume_follows_its_size() {
        let is_full_with = |total, available| is_full(Space { total, used: 0, available });
        assert!(is_full_with(1 << 20, 0) && !is_full_with(1 << 20, 1 << 19));
        assert!(is_full_with(1 << 40, 1 << 20) && !is_full_with(1 << 40, 1 << 30));
        assert!(!is_full_with(0, 0));
    }
}
