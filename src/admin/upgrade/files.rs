//! The stored state of an upgrade. `systemd/rollback.sh` changes it, and describes it.

use std::fs::{self, File};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use stead_sys::command::command;
use stead_sys::fs::{try_lock_file, write_atomic};

use crate::health::Health;

const DIR: &str = "/var/lib/stead-upgrade";
const SCRIPT: &str = "/var/lib/stead-upgrade/rollback.sh";
const LIST: &str = "/var/lib/stead-upgrade/files";
const UNDONE: &str = "/var/lib/stead-upgrade/undone";
const BASELINE: &str = "/var/lib/stead-upgrade/trial/baseline.json";
const LOCK: &str = "/run/stead-setup.lock";

/// Excludes other changes of the installation until the file is dropped.
pub fn lock() -> anyhow::Result<File> {
    // A user who can read the file could hold the lock.
    let created = File::options().create(true).append(true).mode(0o600).open(LOCK);
    let locked = created.and_then(|_| try_lock_file(Path::new(LOCK)));
    locked.with_context(|| format!("failed to lock {LOCK}"))?.context(
        "another setup or upgrade is running on this host\n\
         hint: repeat the command when it has finished",
    )
}

/// Returns whether an upgrade was started, and neither completed nor undone.
pub fn is_pending() -> bool {
    Path::new(LIST).exists()
}

/// Returns whether the pending upgrade may have started the new agent.
pub(crate) fn has_begun() -> bool {
    is_pending() && Path::new(DIR).join("trial/end").exists()
}

/// Describes an unfinished or undone upgrade, and its remedy.
pub fn problem() -> Option<(String, String)> {
    let repeat = "repeat `stead setup` with the new binary, or reinstall the package";
    if is_pending() {
        let found = "an upgrade is running or was interrupted; the next start of the service may \
                     restore the previous version";
        return Some((found.to_owned(), format!("if it was interrupted, {repeat}")));
    }
    let found = format!("the last upgrade was undone: {}", fs::read_to_string(UNDONE).ok()?.trim());
    Some((found, format!("fix the cause, then {repeat}; to keep this version, delete {UNDONE}")))
}

/// Deletes the previous files and the record of an undone upgrade, if there are any.
pub fn commit() -> anyhow::Result<()> {
    if Path::new(SCRIPT).exists() { run("commit", &[]) } else { Ok(()) }
}

/// Keeps `paths`, the first of which is the binary. An interrupted upgrade retains its older files.
pub(crate) fn keep(paths: &[&str]) -> anyhow::Result<()> {
    let script = include_bytes!("../../../systemd/rollback.sh");
    let created = fs::DirBuilder::new().recursive(true).mode(0o755).create(DIR);
    created
        .and_then(|()| write_atomic(Path::new(SCRIPT), script, 0o644))
        .with_context(|| format!("failed to write {SCRIPT}"))?;
    run("keep", paths)
}

pub(crate) fn undo(reason: &str) -> anyhow::Result<()> {
    run("undo", &[reason])
}

/// Returns the path of the binary that an undo would leave at `binary`.
pub(crate) fn previous(binary: &str) -> PathBuf {
    let kept = Path::new(binary).with_file_name(".stead.previous");
    if is_pending() && kept.exists() { kept } else { PathBuf::from(binary) }
}

/// Returns the health before an interrupted upgrade, or else stores and returns `current`.
pub(crate) fn baseline(current: Health) -> anyhow::Result<Health> {
    let stored = fs::read(BASELINE).unwrap_or_default();
    if let Ok(earlier) = stead_sys::json::from_slice::<Health>(&stored) {
        return Ok(earlier);
    }
    write_atomic(Path::new(BASELINE), &serde_json::to_vec(&current)?, 0o600)
        .with_context(|| format!("failed to write {BASELINE}"))?;
    Ok(current)
}

pub(crate) fn run(verb: &str, arguments: &[&str]) -> anyhow::Result<()> {
    // In its own process group, the script receives no signal from the terminal.
    let output = command("sh").args([SCRIPT, verb]).args(arguments).process_group(0).output();
    let output = output.with_context(|| format!("failed to run {SCRIPT}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`{SCRIPT} {verb}` failed: {}", stderr.trim());
    Ok(())
}
