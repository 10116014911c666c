//! Resolves template and artifact paths to locations on the host.
//! Pure: no I/O, clock or randomness.

use std::path::{Component, Path, PathBuf};

use stead_driver::TaskDirs;

/// A path beneath a directory that tasks can write to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfinedPath {
    /// The task directory or the shared allocation directory.
    pub base: PathBuf,
    /// Path relative to `base`. It may contain `..`, so it must be opened with `open_beneath`.
    pub path: PathBuf,
}

/// Resolves `path`. It is either relative to the task directory, or starts with one of the task's
/// directories as seen on the host or in a container.
pub fn resolve(path: &str, dirs: &TaskDirs) -> ConfinedPath {
    let path = Path::new(path);
    let shared = |path: &Path| ConfinedPath { base: dirs.shared.clone(), path: path.to_path_buf() };
    let in_task_dir =
        |path: &Path| ConfinedPath { base: dirs.task.clone(), path: path.to_path_buf() };
    // Try the task directory first. The two overlap only if a task has an unusual name.
    if let Ok(rest) = path.strip_prefix(&dirs.task) {
        return in_task_dir(rest);
    }
    if let Some(rest) = [dirs.shared.as_path(), Path::new("/alloc"), Path::new("../alloc")]
        .iter()
        .find_map(|base| path.strip_prefix(base).ok())
    {
        return shared(rest);
    }
    let relative: PathBuf =
        path.components().filter(|part| !matches!(part, Component::RootDir)).collect();
    in_task_dir(&relative)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_resolve_as_the_task_sees_them() {
        let dirs = TaskDirs {
            shared: "/a/1/alloc".into(),
            local: "/a/1/web/local".into(),
            secrets: "/a/1/web/secrets".into(),
            task: "/a/1/web".into(),
            logs: "/a/1/alloc/logs".into(),
            private: "/p/1/web".into(),
            state: "/s".into(),
        };
        for (path, base, below) in [
            ("local/app.conf", "/a/1/web", "local/app.conf"),
            ("/local/app.conf", "/a/1/web", "local/app.conf"),
            ("/a/1/web/local/app.conf", "/a/1/web", "local/app.conf"),
            ("/secrets/x", "/a/1/web", "secrets/x"),
            ("../alloc/data/x", "/a/1/alloc", "data/x"),
            ("/alloc/x", "/a/1/alloc", "x"),
            ("/a/1/alloc/x", "/a/1/alloc", "x"),
            ("/etc/app.conf", "/a/1/web", "etc/app.conf"),
        ] {
            assert_eq!(
                resolve(path, &dirs),
                ConfinedPath { base: base.into(), path: below.into() },
                "{path}"
            );
        }
    }
}
