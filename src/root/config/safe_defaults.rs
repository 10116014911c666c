//! Detects a data directory that predates the safe defaults. Internal, with no stable API.
//!
//! An agent marks every data directory that it creates. A directory with data but no marker was
//! created by an earlier release, and keeps that release's defaults until `safe_defaults` is set.

use std::io;
use std::path::Path;

use stead_sys::fs::write_atomic;

use crate::admin_socket::LOCK;

/// Name of the marker file in the data directory.
pub const MARKER: &str = "safe-defaults";
/// The marker's line that releases with the mesh add.
const MESH_LINE: &str = "A cluster of such directories has the mesh on by default.\n";
/// The marker's line that releases after 0.2.0 add.
const CANARY_LINE: &str = "A job must allow its canaries to write its volumes.\n";
/// The marker's line that releases after 0.4.0 add.
const SHARED_LINE: &str = "The host has the ingress settings of its cluster.\n";
/// Files that show that an agent has used the data directory.
const AGENT_FILES: [&str; 4] = [LOCK, "server/raft.db", "server/state.db", "client/client.db"];

/// Returns whether an earlier release created `data_dir`.
pub fn is_upgraded(data_dir: &Path) -> bool {
    !data_dir.join(MARKER).exists() && is_used(data_dir)
}

/// Returns whether an agent or a restore has used `data_dir`.
pub fn is_used(data_dir: &Path) -> bool {
    AGENT_FILES.iter().any(|name| data_dir.join(name).exists())
}

/// Marks `data_dir` if no agent has used it yet. Must precede the creation of any other file.
pub fn mark_if_new(data_dir: &Path) -> io::Result<()> {
    let marker = data_dir.join(MARKER);
    if marker.exists() || is_upgraded(data_dir) {
        return Ok(());
    }
    let text = format!(
        "The default of `safe_defaults` is true for this directory.\n{MESH_LINE}{CANARY_LINE}\
         {SHARED_LINE}"
    );
    write_atomic(&marker, text.as_bytes(), 0o644)
}

/// Returns whether a release with the mesh created `data_dir`.
pub fn includes_mesh(data_dir: &Path) -> bool {
    has_line(data_dir, MESH_LINE)
}

/// Returns whether the rules for canaries, volumes and ports apply that are newer than 0.2.0.
pub fn includes_data_rules(config: &crate::Config) -> bool {
    config.safe_defaults && has_line(&config.data_dir, CANARY_LINE)
}

/// Returns whether a release after 0.4.0 created `data_dir`.
pub fn shares_settings(data_dir: &Path) -> bool {
    has_line(data_dir, SHARED_LINE)
}

/// Returns whether a release up to 0.2.0 created `data_dir`.
pub fn predates_data_rules(data_dir: &Path) -> bool {
    is_used(data_dir) && !has_line(data_dir, CANARY_LINE)
}

fn has_line(data_dir: &Path, line: &str) -> bool {
    std::fs::read_to_string(data_dir.join(MARKER)).is_ok_and(|text| text.contains(line))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn new_directory_stays_new_after_use() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!is_upgraded(dir.path()));
        mark_if_new(dir.path()).unwrap();
        fs::write(dir.path().join(LOCK), "").unwrap();
        assert!(!is_upgraded(dir.path()) && includes_mesh(dir.path()));
    }

    #[test]
    fn directory_of_an_earlier_release_is_never_marked() {
        for file in AGENT_FILES {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
            mark_if_new(dir.path()).unwrap();
            assert!(is_upgraded(dir.path()), "{file}");
        }
    }
}
