//! Keeps one user namespace for each job that has an allocation on the node.
//!
//! ```text
//!  <dir>/ranges/<first ID>/namespace   the namespace, mounted last
//!  <dir>/ranges/<first ID>/job         its job
//!  <dir>/<allocation ID>               a symlink to the job's `namespace`
//! ```
//!
//! The directory outlives the agent but need not outlive a reboot, because no file on disk has an
//! ID of a range.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statfs::{NSFS_MAGIC, statfs};
use stead_sys::mount_table::fd_path;

use super::{JobNamespace, ranges};

const RANGES: &str = "ranges";
const NAMESPACE: &str = "namespace";
const JOB: &str = "job";

/// Serializes the changes. A directory belongs to one agent.
static CHANGES: Mutex<()> = Mutex::new(());

/// The namespaces of one agent. All methods block.
#[derive(Debug, Clone)]
pub struct Registry {
    dir: PathBuf,
}

impl Registry {
    /// The directory exists only while a job has a namespace.
    pub fn new(dir: PathBuf) -> Self {
        Self { dir }
    }

    /// Returns the namespace that an allocation holds.
    pub fn held_by(&self, alloc: &str) -> Option<JobNamespace> {
        mounted_in(&self.dir.join(fs::read_link(self.dir.join(alloc)).ok()?.parent()?))
    }

    /// Returns the namespace of `job`, which exists at least until `alloc` releases it. Idempotent.
    /// The error is [`io::ErrorKind::Unsupported`] if the host's configuration allows no further one.
    pub fn acquire(&self, alloc: &str, job: &str) -> io::Result<JobNamespace> {
        let _turn = CHANGES.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(held) = self.held_by(alloc) {
            return Ok(held);
        }
        let all = entries(&self.dir.join(RANGES))?;
        let is_own = |dir: &&PathBuf| fs::read(dir.join(JOB)).is_ok_and(|it| it == job.as_bytes());
        let existing = all.iter().filter(is_own).find_map(|dir| mounted_in(dir));
        let namespace = existing.map_or_else(|| self.create(job, &all), Ok)?;
        let link = self.dir.join(alloc);
        // It remains after a reboot if the directory is on a disk.
        fs::remove_file(&link).unwrap_or_default();
        symlink(format!("{RANGES}/{}/{NAMESPACE}", namespace.first_id), link)?;
        Ok(namespace)
    }

    fn create(&self, job: &str, others: &[PathBuf]) -> io::Result<JobNamespace> {
        let read = |path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
        let mut taken: Vec<_> =
            others.iter().filter_map(|dir| first_id(dir)).map(ranges::starting_at).collect();
        for (accounts, subordinate) in
            [("/etc/passwd", "/etc/subuid"), ("/etc/group", "/etc/subgid")]
        {
            taken.extend(ranges::accounts(&read(accounts)));
            taken.extend(ranges::subordinate(&read(subordinate)));
        }
        let first_id = ranges::choose((&self.dir, job), &taken).ok_or_else(|| {
            super::unsupported(&format!(
                "other jobs, /etc/subuid and /etc/subgid use all {} ID ranges from {}",
                ranges::RANGES,
                ranges::FIRST_ID
            ))
        })?;
        let namespace = super::create(first_id)?;
        let dir = self.dir.join(RANGES).join(first_id.to_string());
        fs::create_dir_all(&self.dir)?;
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        let (path, none) = (dir.join(NAMESPACE), None::<&str>);
        let store = || -> io::Result<()> {
            fs::write(dir.join(JOB), job)?;
            File::create(&path)?;
            Ok(mount(Some(&fd_path(&namespace)), &path, none, MsFlags::MS_BIND, none)?)
        };
        // Otherwise each attempt would use up a range.
        store().inspect_err(|_| fs::remove_dir_all(&dir).unwrap_or_default())?;
        Ok(JobNamespace { path, first_id })
    }

    /// Releases the namespaces of all allocations but those that `is_kept` accepts. The others must
    /// have no processes.
    pub fn retain(&self, is_kept: impl Fn(&str) -> bool) -> io::Result<()> {
        let _turn = CHANGES.lock().unwrap_or_else(PoisonError::into_inner);
        let mut used = BTreeSet::new();
        for link in entries(&self.dir)?.iter().filter(|path| !path.ends_with(RANGES)) {
            if is_kept(&link.file_name().unwrap_or_default().to_string_lossy()) {
                used.insert(self.dir.join(fs::read_link(link)?));
            } else {
                fs::remove_file(link)?;
            }
        }
        for dir in entries(&self.dir.join(RANGES))? {
            let path = dir.join(NAMESPACE);
            if !used.contains(&path) {
                // If it stays mounted, the removal reports that.
                umount2(&path, MntFlags::MNT_DETACH).unwrap_or_default();
                fs::remove_dir_all(dir)?;
            }
        }
        // Each fails unless the directory is empty.
        drop(fs::remove_dir(self.dir.join(RANGES)).and_then(|()| fs::remove_dir(&self.dir)));
        Ok(())
    }
}

fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed?.map(|entry| Ok(entry?.path())).collect(),
    }
}

fn first_id(dir: &Path) -> Option<u32> {
    dir.file_name()?.to_str()?.parse().ok()
}

fn mounted_in(dir: &Path) -> Option<JobNamespace> {
    let (path, first_id) = (dir.join(NAMESPACE), first_id(dir)?);
    (statfs(&path).ok()?.filesystem_type() == NSFS_MAGIC).then_some(JobNamespace { path, first_id })
}
