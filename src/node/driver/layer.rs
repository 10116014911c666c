//! Writable layers that outlive a container's process.
//!
//! A container writes to its state directory, which is removed after each run, unless the client has
//! created [`dir`]. The client also removes that directory.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Directory of the layers, beside the state directories of an allocation's tasks.
pub const LAYERS: &str = "@layers";

/// Returns the directory with `upper` and `work` for the task whose state directory is `state`.
pub fn dir(state: &Path) -> PathBuf {
    state.with_file_name(LAYERS).join(state.file_name().unwrap_or_default())
}

/// Keeps the task's layer from now on, including that of a run in progress.
pub fn keep(state: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir(state))
}

/// Saves the layer of a run that began before [`keep`], and has exited.
pub(crate) fn adopt(state: &Path) -> io::Result<()> {
    let (old, kept) = (state.join("upper"), dir(state));
    if kept.is_dir() && old.is_dir() && !kept.join("upper").exists() {
        fs::rename(old, kept.join("upper"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layer_of_a_running_container_is_adopted_only_if_it_is_kept() {
        let alloc = tempfile::tempdir().unwrap();
        let state = alloc.path().join("web");
        fs::create_dir_all(state.join("upper/data")).unwrap();
        adopt(&state).unwrap();
        assert!(!dir(&state).exists());
        keep(&state).unwrap();
        adopt(&state).unwrap();
        assert!(dir(&state).join("upper/data").is_dir());
    }
}
