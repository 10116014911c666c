//! Finds shims whose state directory was deleted, by scanning process command lines.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Returns the allocation IDs of the current user's shims whose state directory is under `tasks`.
pub(crate) fn allocs(tasks: &Path) -> BTreeSet<String> {
    let own = nix::unistd::geteuid().as_raw();
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    // Any user can fake a shim's command line.
    let processes = processes.filter(|entry| entry.metadata().is_ok_and(|is| is.uid() == own));
    let words = processes.filter_map(|entry| std::fs::read(entry.path().join("cmdline")).ok());
    words.filter_map(|words| alloc(&words, tasks)).collect()
}

/// Extracts the allocation ID from a shim command line, as built by [`super::launch`].
fn alloc(words: &[u8], tasks: &Path) -> Option<String> {
    let mut words = words.split(|byte| *byte == 0);
    let is_shim = words.next() == Some(b"stead-shim") && words.next() == Some(b"__shim");
    let state = words.nth(1).filter(|_| is_shim)?;
    let below = Path::new(OsStr::from_bytes(state)).strip_prefix(tasks).ok()?;
    Some(below.iter().next()?.to_str()?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_shims_of_this_agent_count() {
        let found = |words: &str| alloc(words.replace(' ', "\0").as_bytes(), Path::new("/a/tasks"));
        assert_eq!(found("stead-shim __shim run /a/tasks/id/main "), Some("id".to_owned()));
        assert_eq!(found("stead-shim __shim adopt /a/tasks/id/main "), Some("id".to_owned()));
        for other in
            ["stead-shim __shim run /b/tasks/id/main ", "cat __shim run /a/tasks/id/main ", ""]
        {
            assert_eq!(found(other), None, "{other}");
        }
    }
}
