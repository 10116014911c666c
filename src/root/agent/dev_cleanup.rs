//! Finds the data directories of killed `-dev` agents, so that the next one can stop their tasks.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Prefix of a `-dev` data directory. The agent's PID follows.
const PREFIX: &str = "stead-dev-";

/// Returns the data directory for a `-dev` agent in this process.
pub(crate) fn dev_dir() -> PathBuf {
    std::env::temp_dir().join(format!("{PREFIX}{}", std::process::id()))
}

/// Returns the `-dev` data directories in the same parent directory whose agent has exited.
///
/// Any user can create such a name in the temporary directory. Only directories that this user owns
/// and that other users cannot write count.
pub(crate) fn abandoned_dirs(dev_dir: &Path) -> Vec<PathBuf> {
    let Some(entries) = dev_dir.parent().and_then(|dir| std::fs::read_dir(dir).ok()) else {
        return Vec::new();
    };
    let is_abandoned = |dir: &PathBuf| {
        let name = dir.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let process = name.strip_prefix(PREFIX).and_then(|number| number.parse::<u32>().ok());
        let has_exited = process.is_some_and(|id| id == std::process::id() || !is_running(id));
        let is_ours = std::fs::symlink_metadata(dir).is_ok_and(|found| {
            found.is_dir()
                && found.uid() == nix::unistd::geteuid().as_raw()
                && found.mode() & 0o022 == 0
        });
        has_exited && is_ours
    };
    entries.flatten().map(|entry| entry.path()).filter(is_abandoned).collect()
}

/// Returns whether the process exists and is not a zombie (see `stat` in proc(5)).
fn is_running(id: u32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
    let state = stat.rsplit_once(") ").and_then(|(_, rest)| rest.chars().next());
    state.is_some_and(|state| !matches!(state, 'Z' | 'X'))
}

#[cfg(test)]
mod tests {
    use std::fs::{Permissions, create_dir, set_permissions};
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn only_private_directories_of_exited_agents_count() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        // These PIDs exceed the kernel's maximum.
        for name in ["stead-dev-4000000001", "stead-dev-4000000002", "stead-dev-1", "other"] {
            create_dir(at(name)).unwrap();
        }
        set_permissions(at("stead-dev-4000000002"), Permissions::from_mode(0o777)).unwrap();
        symlink(at("other"), at("stead-dev-4000000003")).unwrap();
        assert_eq!(abandoned_dirs(&at("stead-dev-2")), [at("stead-dev-4000000001")]);
    }
}
