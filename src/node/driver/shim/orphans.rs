//! Finds shims whose state directory was deleted, by scanning process command lines.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Returns the allocation IDs of the current user's shims whose state directory is under `tasks`.
pub(crate) fn allocs(tasks: &Path) -> BTreeSet<String> {
    let own_uid = nix::unistd::geteuid().as_raw();
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    // Any user can fake a shim's command line.
    let processes =
        processes.filter(|entry| entry.metadata().is_ok_and(|metadata| metadata.uid() == own_uid));
    let cmdline = processes.filter_map(|entry| std::fs::read(entry.path().join("cmdline")).ok());
    cmdline.filter_map(|cmdline| alloc(&cmdline, tasks)).collect()
}

/// Extracts the allocation ID from a shim command line, as built by [`super::spawner`].
fn alloc(cmdline: &[u8], tasks: &Path) -> Option<String> {
    let mut cmdline = cmdline.split(|byte| *byte == 0);
    let is_shim = cmdline.next() == Some(b"stead-shim") && cmdline.next() == Some(b"__shim");
    let state = cmdline.nth(1).filter(|_| is_shim)?;
    let relative = Path::new(OsStr::from_bytes(state)).strip_prefix(tasks).ok()?;
    Some(relative.iter().next()?.to_str()?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_shims_of_this_agent_count() {
        let found =
            |cmdline: &str| alloc(cmdline.replace(' ', "\0").as_bytes(), Path::new("/a/tasks"));
        assert_eq!(found("stead-shim __shim run /a/tasks/id/main "), Some("id".to_owned()));
        assert_eq!(found("stead-shim __shim adopt /a/tasks/id/main "), Some("id".to_owned()));
        for other in
            ["stead-shim __shim run /b/tasks/id/main ", "cat __shim run /a/tasks/id/main ", ""]
        {
            assert_eq!(found(other), None, "{other}");
        }
    }
}
