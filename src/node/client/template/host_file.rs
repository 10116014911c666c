//! Locates the files that `source` and `file` read, which `disable_file_sandbox` extends to the host.

use std::path::Path;

use stead_driver::TaskDirs;

use super::config::TemplateConfig;
use super::paths::{self, ConfinedPath};
use super::sink;

/// The task's directories, as a container sees them.
const TASK_DIRS: [&str; 3] = ["/alloc", "/local", "/secrets"];

/// Resolves `path` within the task's directories. If the configuration allows it, an absolute path
/// that is not one of the task's is resolved on the host.
pub(super) fn resolve(path: &str, dirs: &TaskDirs, config: &TemplateConfig) -> ConfinedPath {
    let (confined, path) = (paths::resolve(path, dirs), Path::new(path));
    let exists = |location: &ConfinedPath| sink::modified(location).is_some();
    let is_own = TASK_DIRS.iter().any(|dir| path.starts_with(dir))
        || path.starts_with(&dirs.task)
        || path.starts_with(&dirs.shared);
    if !config.reads_host_files || !path.is_absolute() || is_own || exists(&confined) {
        return confined;
    }
    let on_host = |path: &Path| ConfinedPath {
        base: "/".into(),
        path: path.strip_prefix("/").unwrap_or(path).to_owned(),
    };
    // The path as written lets the watch follow a symlink that is replaced. It cannot be opened
    // through an absolute symlink.
    let written = on_host(path);
    match path.canonicalize() {
        Ok(real) if !exists(&written) => on_host(&real),
        Ok(_) | Err(_) => written,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_files_are_read_only_without_the_sandbox() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        let dirs = TaskDirs {
            shared: at("alloc"),
            local: at("task/local"),
            secrets: at("task/secrets"),
            task: at("task"),
            logs: at("alloc/logs"),
            private: at("private"),
            state: at("state"),
        };
        std::fs::create_dir_all(&dirs.local).unwrap();
        std::fs::write(at("host.txt"), "host").unwrap();
        std::os::unix::fs::symlink(at("host.txt"), at("link")).unwrap();
        std::os::unix::fs::symlink(at("host.txt"), at("task/local/link")).unwrap();
        let read = |name: &str, reads_host_files: bool| {
            let config = TemplateConfig { reads_host_files, ..TemplateConfig::default() };
            sink::read(&resolve(at(name).to_str().unwrap(), &dirs, &config)).ok()
        };
        assert_eq!(read("host.txt", false), None);
        assert_eq!(read("host.txt", true), Some(b"host".to_vec()));
        assert_eq!(read("link", true), Some(b"host".to_vec()));
        assert_eq!(read("task/local/link", true), None, "a task's own symlinks stay confined");
    }
}
