//! Measures the proportional set size (PSS) of processes, in which shared pages count once.
//!
//! The kernel can reclaim the file-backed part. Cached pages that no process maps are not counted.
//! Set `STEAD_BINARY` to an installed or copied binary: the linker's own output can be cached in
//! folios of 2 MB, each of which a single page fault maps.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::proc;
use crate::table::show;

/// Sizes in megabytes.
#[derive(Default)]
pub(crate) struct Memory {
    by_program: BTreeMap<String, f64>,
    file_backed: f64,
}

impl Memory {
    pub(crate) fn of(pids: impl IntoIterator<Item = u32>) -> Self {
        let mut memory = Self::default();
        for (program, [size, file_backed]) in pids.into_iter().filter_map(measure) {
            *memory.by_program.entry(program).or_default() += size;
            memory.file_backed += file_backed;
        }
        memory
    }

    /// Measures an agent, and its descendants that run the same binary. The agent is a subreaper,
    /// so these include its daemons.
    pub(crate) fn of_stead(agent: u32) -> Self {
        // Shims run it from a read-only mount, which has another path.
        let program =
            |pid: u32| fs::metadata(format!("/proc/{pid}/exe")).ok().map(|it| (it.dev(), it.ino()));
        let is_ours = |pid: &u32| {
            let mut ancestors = std::iter::successors(Some(*pid), |pid| parent(*pid));
            program(*pid) == program(agent) && ancestors.any(|pid| pid == agent)
        };
        Self::of(proc::all().into_iter().filter(is_ours))
    }

    pub(crate) fn total(&self) -> f64 {
        self.by_program.values().fold(0.0, |sum, size| sum + size)
    }

    /// Formats `total (anonymous + file-backed)`. Shared memory counts as anonymous.
    pub(crate) fn summary(&self) -> String {
        let sizes = [self.total(), self.total() - self.file_backed, self.file_backed];
        let [total, anonymous, file_backed] = sizes.map(|size| show(Some(size)));
        format!("{total} ({anonymous} + {file_backed})")
    }

    pub(crate) fn breakdown(&self) -> String {
        let parts = self
            .by_program
            .iter()
            .map(|(program, size)| format!("{program} {}", show(Some(*size))));
        parts.collect::<Vec<_>>().join(", ")
    }
}

/// Returns a process's program name with its total and file-backed megabytes, or `None` if it has
/// exited.
fn measure(pid: u32) -> Option<(String, [f64; 2])> {
    let kib = [field(pid, "smaps_rollup", "Pss:")?, field(pid, "smaps_rollup", "Pss_File:")?];
    let program = Path::new(cmdline(pid).first()?).file_name()?.to_string_lossy().into_owned();
    Some((program, kib.map(|kib| f64::from(kib) * 1024.0 / 1e6)))
}

fn parent(pid: u32) -> Option<u32> {
    field(pid, "status", "PPid:")
}

fn field(pid: u32, file: &str, name: &str) -> Option<u32> {
    let text = fs::read_to_string(format!("/proc/{pid}/{file}")).ok()?;
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

pub(crate) fn cmdline(pid: u32) -> Vec<String> {
    let text = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    text.split('\0').map(str::to_owned).collect()
}
