//! Finds a failed, read-only or hung disk by writing to it, and publishes it in the node's attributes.
//!
//! It has no timer. The fencing leases and the alerts call it, so a node without either writes
//! nothing. A full disk is no fault here, because the operator can free it without a loss.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use stead_model::fencing::{ALL, DISK_FAULT, DISK_FAULT_ALLOCS};
use stead_sys::clock::uptime;
use tokio::task::{JoinHandle, spawn_blocking};

use crate::ClientEndpoint;
use crate::exposure::set_attribute;
use crate::volume::writers;

const INTERVAL: Duration = Duration::from_secs(5);
/// Applies while only an alert depends on the result.
const IDLE_INTERVAL: Duration = Duration::from_mins(1);
/// Exceeds the 30 s after which the kernel resets a disk, which may then recover.
const HANG_TIME: Duration = Duration::from_secs(40);

/// The probes of a node by directory. Never held across I/O.
pub(crate) type Probes = Mutex<BTreeMap<PathBuf, Probe>>;

#[derive(Debug, Default)]
pub(crate) struct Probe {
    started: Option<Duration>,
    /// At most one thread waits for a hung disk.
    running: Option<JoinHandle<io::Result<()>>>,
    /// A task may mount a file system that is meant to be read-only without `:ro`.
    was_writable: bool,
    fault: Option<&'static str>,
    /// The allocations that last wrote the directory, and when. They may crash before a probe fails.
    users: (Vec<String>, Duration),
}

impl Probe {
    fn advance(&mut self, dir: &Path, own: &Path, interval: Duration) {
        let now = uptime();
        if let Some(result) = self.running.as_mut().and_then(FutureExt::now_or_never) {
            self.running = None;
            self.record(&result.unwrap_or_else(|error| Err(error.into())));
        }
        let age = self.started.map_or(interval, |at| now.saturating_sub(at));
        if self.running.is_none() && age >= interval {
            let (dir, own) = (dir.to_owned(), own.to_owned());
            (self.started, self.running) =
                (Some(now), Some(spawn_blocking(move || write(&dir, &own))));
        } else if self.running.is_some() && age >= HANG_TIME {
            self.fault = Some("does not respond");
        }
    }

    fn record(&mut self, result: &io::Result<()>) {
        self.was_writable |= result.is_ok();
        self.fault = match result.as_ref().err().and_then(io::Error::raw_os_error) {
            Some(libc::EROFS) if self.was_writable => Some("has become read-only"),
            Some(libc::EIO | libc::EUCLEAN) => Some("returns I/O errors"),
            _ => None,
        };
    }
}

/// Syncs a file without a name, which neither a task nor a copy notices. The probe of the agent's
/// `own` directory covers the others on its file system.
fn write(dir: &Path, own: &Path) -> io::Result<()> {
    if dir != own && fs::metadata(dir)?.dev() == fs::metadata(own)?.dev() {
        return Ok(());
    }
    let flags = libc::O_TMPFILE | libc::O_NOFOLLOW;
    let mut file = File::options().write(true).mode(0o600).custom_flags(flags).open(dir)?;
    file.write_all(b"probe")?;
    file.sync_data()
}

impl ClientEndpoint {
    /// Publishes the results of the earlier probes, and starts the next ones. They cover the state
    /// directory, and the data of the allocations with a fencing lease. Returns whether to call
    /// it again even without a lease. Never waits for a disk.
    #[doc(hidden)]
    pub fn probe_disks(&self) -> bool {
        let (client, fenced) = (&self.client, self.allocs_to_fence());
        let own = &client.settings.state_dir;
        let mut users = BTreeMap::from([(own.clone(), vec![ALL])]);
        for (dir, allocs) in
            (!fenced.is_empty()).then(|| writers::in_use(client)).into_iter().flatten()
        {
            for alloc in fenced.iter().filter(|it| allocs.contains(&it.id)) {
                users.entry(dir.clone()).or_default().push(alloc.id.as_str());
            }
        }
        let mut probes = client.fences.disks.lock().unwrap_or_else(PoisonError::into_inner);
        for (dir, allocs) in users {
            let probe = probes.entry(dir.clone()).or_default();
            probe.was_writable |= dir == *own;
            probe.users = (allocs.into_iter().map(str::to_owned).collect(), uptime());
        }
        // A fault outlasts the allocations that have failed over because of it.
        probes.retain(|_, it| it.fault.is_some() || uptime() < it.users.1 + HANG_TIME * 2);
        let is_needed = probes.len() > 1 || probes.values().any(|it| it.fault.is_some());
        let (mut faults, mut affected) = (Vec::new(), BTreeSet::new());
        for (dir, probe) in probes.iter_mut() {
            probe.advance(
                dir,
                own,
                if is_needed || !fenced.is_empty() { INTERVAL } else { IDLE_INTERVAL },
            );
            if let Some(fault) = probe.fault {
                faults.push(format!("the disk of {} {fault}", dir.display()));
                affected.extend(probe.users.0.iter().map(String::as_str));
            }
        }
        let affected = if affected.contains(ALL) { vec![ALL] } else { Vec::from_iter(affected) };
        set_attribute(client, DISK_FAULT_ALLOCS, &affected.join(","));
        if set_attribute(client, DISK_FAULT, &faults.join("; ")) && !faults.is_empty() {
            tracing::error!(?faults, "the node cannot write to a disk");
        }
        is_needed || !faults.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_evidence_of_a_failure_is_a_fault() {
        let mut probe = Probe::default();
        let mut fails = |code| {
            probe.record(&if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(code)) });
            probe.fault.is_some()
        };
        for code in [libc::EROFS, 0, libc::ENOSPC, libc::EDQUOT, libc::EOPNOTSUPP, libc::EMFILE] {
            assert!(!fails(code), "{code}");
        }
        assert!(fails(libc::EROFS) && fails(libc::EIO) && !fails(0));
    }

    #[test]
    fn a_probe_leaves_the_directory_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        let changed = || fs::metadata(&dir).map(|it| (it.ctime(), it.ctime_nsec())).unwrap();
        let before = changed();
        write(dir.path(), dir.path()).unwrap();
        assert_eq!((changed(), fs::read_dir(&dir).unwrap().count()), (before, 0));
    }
}
