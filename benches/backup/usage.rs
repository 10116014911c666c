//! Runs a command, and samples the memory and the temporary disk space that it causes.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use stead_sys::clock;

use crate::agent::pause;
use crate::times::millis;

const INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Default)]
pub(crate) struct Sample {
    pub(crate) millis: f64,
    /// Includes a `sync` after the command.
    pub(crate) synced_millis: f64,
    /// The peak of the largest process.
    pub(crate) memory_mb: f64,
    /// The peak growth of the scratch directories, plus the unlinked files that are open.
    pub(crate) disk_mb: f64,
}

/// Measures `command` together with the children of the process `parent`.
pub(crate) fn measure(command: &mut Command, parent: Option<u32>, scratch: &[PathBuf]) -> Sample {
    let used = || scratch.iter().map(|dir| allocated(dir)).sum::<u64>();
    let (before, mut sample) = (used(), Sample::default());
    let mut is_watched: HashMap<u32, bool> = processes().map(|pid| (pid, false)).collect();
    nix::unistd::sync();
    let start = clock::monotonic();
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    is_watched.insert(child.id(), true);
    let waiter = std::thread::spawn(move || {
        let (output, elapsed) = (child.wait_with_output().unwrap(), start.elapsed());
        assert!(output.status.success(), "{output:?}");
        nix::unistd::sync();
        (millis(elapsed), millis(start.elapsed()))
    });
    while !waiter.is_finished() {
        let mut disk = used().saturating_sub(before);
        for pid in processes() {
            let is_child = || parent.is_some_and(|it| status(pid, "PPid:") == Some(it.into()));
            if *is_watched.entry(pid).or_insert_with(is_child) {
                let memory = status(pid, "VmHWM:").unwrap_or(0) << 10;
                sample.memory_mb = sample.memory_mb.max(megabytes(memory));
                disk += unlinked(pid);
            }
        }
        sample.disk_mb = sample.disk_mb.max(megabytes(disk));
        pause(INTERVAL);
    }
    (sample.millis, sample.synced_millis) = waiter.join().unwrap();
    sample
}

pub(crate) fn megabytes(bytes: u64) -> f64 {
    f64::from(u32::try_from(bytes / 1000).unwrap()) / 1000.0
}

fn entries(dir: impl AsRef<Path>) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(dir).into_iter().flatten().flatten()
}

fn processes() -> impl Iterator<Item = u32> {
    entries("/proc").filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn status(pid: u32, field: &str) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    text.split_once(field)?.1.split_whitespace().next()?.parse().ok()
}

fn allocated(path: &Path) -> u64 {
    match path.symlink_metadata() {
        Ok(meta) if meta.is_dir() => entries(path).map(|entry| allocated(&entry.path())).sum(),
        meta => meta.map_or(0, |meta| meta.blocks() * 512),
    }
}

fn unlinked(pid: u32) -> u64 {
    let open = entries(format!("/proc/{pid}/fd")).filter_map(|it| it.path().metadata().ok());
    open.filter(|meta| meta.nlink() == 0).map(|meta| meta.blocks() * 512).sum()
}
