//! Records the renders in progress in a file, because an OOM kill runs no code in the agent.
//!
//! The first line holds the boot ID and the kernel's count of OOM kills when the agent started. One
//! label per line follows, up to an empty line. The file is never synced: it has to outlive the
//! process, but not the kernel.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

/// The renders in progress.
#[derive(Debug)]
pub(super) struct InFlight {
    file: Option<File>,
    header: String,
    labels: Mutex<Vec<String>>,
}

impl InFlight {
    /// Creates or empties the file.
    pub(super) fn open(path: &Path) -> Self {
        let file = File::create(path)
            .inspect_err(|error| tracing::warn!(%error, "failed to create the list of renders"))
            .ok();
        let (boot, oom_kills) = kernel_state();
        Self { file, header: format!("{boot} {oom_kills}\n"), labels: Mutex::default() }
    }

    /// Lists `label` while `work` runs.
    pub(super) fn during<T>(&self, label: &str, work: impl FnOnce() -> T) -> T {
        self.change(|labels| labels.push(label.to_owned()));
        let result = work();
        self.change(|labels| {
            if let Some(at) = labels.iter().position(|known| known == label) {
                labels.swap_remove(at);
            }
        });
        result
    }

    fn change(&self, change: impl FnOnce(&mut Vec<String>)) {
        let mut labels = self.labels.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut labels);
        let text = format!("{}{}\n\n", self.header, labels.join("\n"));
        if let Some(file) = &self.file {
            // On a full disk, an OOM kill goes unattributed.
            file.write_all_at(text.as_bytes(), 0).unwrap_or_default();
        }
    }
}

/// Returns the renders that the previous agent did not finish, and whether the OOM killer has been
/// active since that agent started.
pub(super) fn left_behind(path: &Path) -> (BTreeSet<String>, bool) {
    let (boot, oom_kills) = kernel_state();
    parse(&std::fs::read_to_string(path).unwrap_or_default(), &boot, oom_kills)
}

fn parse(text: &str, boot: &str, oom_kills: u64) -> (BTreeSet<String>, bool) {
    let mut lines = text.lines();
    let header = lines.next().and_then(|line| line.split_once(' '));
    // After a reboot, the file may be older than the end of its agent.
    let Some((_, before)) = header.filter(|(then, _)| *then == boot) else {
        return (BTreeSet::new(), false);
    };
    let labels = lines.take_while(|line| !line.is_empty()).map(str::to_owned).collect();
    (labels, before.parse().is_ok_and(|before: u64| oom_kills > before))
}

/// Returns the boot ID and the number of OOM kills since the boot.
fn kernel_state() -> (String, u64) {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let counters = read("/proc/vmstat");
    let oom_kills = counters.lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok());
    (read("/proc/sys/kernel/random/boot_id").trim().to_owned(), oom_kills.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_lists_the_renders_in_progress() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("rendering");
        let in_flight = InFlight::open(&path);
        let listed = || left_behind(&path).0.into_iter().collect::<Vec<_>>();
        in_flight.during("first", || {
            in_flight.during("second", || assert_eq!(listed(), ["first", "second"]));
            assert_eq!(listed(), ["first"]);
        });
        assert!(listed().is_empty());
    }

    #[test]
    fn oom_kill_needs_a_higher_count_in_the_same_boot() {
        let (text, labels) = ("boot 3\na\n\n", BTreeSet::from(["a".to_owned()]));
        assert_eq!(parse(text, "boot", 4), (labels.clone(), true));
        assert_eq!(parse(text, "boot", 3), (labels, false));
        assert_eq!(parse(text, "next-boot", 4), (BTreeSet::new(), false));
    }
}
