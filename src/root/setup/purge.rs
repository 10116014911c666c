//! Deletes the configuration and the agent's state, and keeps everything else.
//!
//! Only paths that are known to be the agent's are disposable. Any other file may be volume data,
//! and is deleted only with [`Volumes::Delete`]. Mounted file systems are never entered.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context as _;
use stead_client::volume::host::teardown;
use stead_config::admin_socket::{LOCK, SOCKET};
use stead_sys::{mount_table, remove_tree};

use super::install;
use super::plan::{CONFIG_DIR, DATA};

/// The agent's state and caches, relative to the data directory, except those in `client`.
const STATE: [&str; 20] = [
    LOCK,
    SOCKET,
    stead_config::machine::FILE,
    "addresses.json",
    "audit-spool.jsonl",
    "audit-spool.new",
    "backup/cache",
    "connect",
    "images",
    "ingress",
    "join-token",
    "last-config.json",
    "mesh",
    "floating-ips.json",
    "mesh.json",
    "safe-defaults",
    "server",
    "servers.json",
    "tls",
    "ui-sessions.json",
];
/// Directories with the data of tasks, and their descriptions.
const TASK_DATA: [(&str, &str); 5] = [
    ("alloc", "files of allocations, such as sticky ephemeral disks"),
    ("client/csi", "files of CSI volumes"),
    ("client/image-volumes", "VOLUME paths of images"),
    ("client/trash", "trash"),
    ("client/volume-copies", "copies of volumes"),
];
/// Directories whose content a new agent would remove as leftovers.
const COLLECTED: [&str; 3] = ["alloc", "client/image-volumes", "client/volume-copies"];
const UUID_LENGTH: usize = 36;
/// A deeper directory counts as data.
const MAX_DEPTH: u8 = 16;

/// Treatment of the data that [`describe`] lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Volumes {
    Keep,
    Delete,
}

/// Returns no entries for anything but a directory, and follows no symlink.
pub(super) fn children(dir: &Path) -> io::Result<Vec<PathBuf>> {
    if dir.is_symlink() || !dir.try_exists()? || !dir.is_dir() {
        return Ok(Vec::new());
    }
    fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect()
}

fn has_files(path: &Path, depth: u8) -> bool {
    path.is_symlink()
        || !path.is_dir()
        || depth == MAX_DEPTH
        || !children(path).is_ok_and(|all| all.iter().all(|it| !has_files(it, depth + 1)))
}

/// Returns the paths in `dir`, the data or configuration directory, that are not disposable.
fn data_in(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = children(dir)?;
    if dir == Path::new(CONFIG_DIR) {
        found.retain(|path| path.is_dir());
    } else {
        for parent in ["backup", "client"].map(|name| dir.join(name)) {
            if found.contains(&parent) && parent.is_dir() && !parent.is_symlink() {
                found.retain(|path| *path != parent);
                found.extend(children(&parent)?);
            }
        }
        // `client` is still in the list if it is a symlink.
        found.retain(|path| !is_state(dir, path) || *path == dir.join("client"));
    }
    found.retain(|path| has_files(path, 0));
    found.sort();
    Ok(found)
}

/// Returns a line for each path with data that a purge does not delete by default.
pub(crate) fn describe() -> anyhow::Result<Vec<String>> {
    let mut lines = Vec::new();
    for dir in [DATA, CONFIG_DIR].map(Path::new) {
        for path in data_in(dir).with_context(|| format!("failed to read {}", dir.display()))? {
            let known = TASK_DATA.iter().find(|(name, _)| path == dir.join(name));
            let names = path.ends_with("host_volumes").then(|| teardown::volume_names(dir));
            let volumes = names.flatten().map(|names| format!(": volumes {names}"));
            let detail = volumes.or_else(|| known.map(|(_, text)| format!(": {text}")));
            lines.push(format!("  {}{}", path.display(), detail.unwrap_or_default()));
        }
    }
    Ok(lines)
}

/// Moves those of `names` that have files into a new directory `kept-<number>` in `dir`. Returns that
/// directory if it was needed.
pub(super) fn set_aside(dir: &Path, names: &[impl AsRef<Path>]) -> anyhow::Result<Option<PathBuf>> {
    let mut candidates = (1..u16::MAX).map(|number| dir.join(format!("kept-{number}")));
    let aside = candidates.find(|path| !path.exists()).context("too many `kept-` directories")?;
    for path in names.iter().map(|name| dir.join(name)) {
        if path.exists() && has_files(&path, 0) {
            let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&aside);
            created
                .and_then(|()| fs::rename(&path, aside.join(path.file_name().unwrap_or_default())))
                .with_context(|| {
                    format!("failed to move {} to {}", path.display(), aside.display())
                })?;
        }
    }
    Ok(aside.exists().then_some(aside))
}

fn resolve(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// Sets aside the entries of `dir` that are named after an allocation or an operation. They stay on
/// their file system.
fn set_entries_aside(dir: &Path) -> anyhow::Result<Option<PathBuf>> {
    let has_operations = dir.ends_with("volume-copies");
    let dir = resolve(dir);
    let mut found = children(&dir).with_context(|| format!("failed to read {}", dir.display()))?;
    found.retain(|path| {
        // The files of an operation are named `<ID>.<suffix>`.
        (has_operations && path.extension().is_some())
            || path.file_name().is_some_and(|name| name.len() == UUID_LENGTH)
    });
    set_aside(&dir, &found)
}

/// Whether `path` is among the agent's state in the data directory `dir`.
fn is_state(dir: &Path, path: &Path) -> bool {
    let is_in = |name: &str| path.starts_with(dir.join(name));
    (STATE.into_iter().any(is_in) || is_in("client"))
        && !TASK_DATA.iter().any(|(name, _)| is_in(name))
}

fn is_purged(path: &Path) -> bool {
    let data = Path::new(DATA);
    !data.is_symlink() && is_state(&resolve(data), &resolve(path))
}

/// Fails if the configuration stores data in a path that a purge deletes as state.
pub(crate) fn check_layout() -> anyhow::Result<()> {
    let Some(config) = install::config() else { return Ok(()) };
    let mut paths = vec![config.data_dir.clone()];
    if let Some(node) = config.client.as_ref().map(|client| &client.node) {
        paths.extend([node.dynamic_volumes.dir.clone(), node.alloc_dir.clone()]);
        paths.extend(["image-volumes", "trash"].map(|name| node.state_dir.join(name)));
        let writable = node.host_volumes.values().filter(|volume| !volume.read_only);
        paths.extend(writable.map(|volume| volume.path.clone()));
    }
    match paths.iter().find(|path| path.exists() && is_purged(path) && has_files(path, 0)) {
        Some(path) => anyhow::bail!(
            "nothing was changed, because the data in {} would be deleted with the agent's state\n\
             hint: run `sudo stead setup -remove`, and move that directory elsewhere first",
            path.display()
        ),
        None => Ok(()),
    }
}

/// Protects the data in a custom `alloc_dir` or `state_dir` from the next agent, if the purge deletes
/// the state that refers to it. Needs the configuration. Returns the directories that now hold it.
pub(crate) fn set_custom_dirs_aside() -> anyhow::Result<Vec<PathBuf>> {
    let Some(config) = install::config() else { return Ok(Vec::new()) };
    let is_affected = is_purged(&config.data_dir.join(LOCK));
    let node = config.client.as_ref().map(|client| &client.node);
    let Some(node) = node.filter(|node| is_affected || is_purged(&node.state_dir)) else {
        return Ok(Vec::new());
    };
    let _lock = lock(&config.data_dir)?;
    let state = &node.state_dir;
    let dirs = [node.alloc_dir.clone(), state.join("image-volumes"), state.join("volume-copies")];
    let is_custom = |dir: &&PathBuf| COLLECTED.iter().all(|it| **dir != Path::new(DATA).join(it));
    dirs.iter().filter(is_custom).filter_map(|dir| set_entries_aside(dir).transpose()).collect()
}

pub(super) fn lock(data_dir: &Path) -> anyhow::Result<Option<fs::File>> {
    let path = data_dir.join(LOCK);
    if !path.exists() {
        return Ok(None);
    }
    let lock = stead_sys::fs::try_lock_file(&path)
        .with_context(|| format!("failed to lock {}", path.display()))?;
    anyhow::ensure!(
        lock.is_some(),
        "an agent that setup did not install is using {}\nhint: stop it first",
        data_dir.display()
    );
    Ok(lock)
}

/// Sets [`COLLECTED`] aside in `dir`, a path without symlinks.
fn set_collected_aside(dir: &Path) -> anyhow::Result<()> {
    let mounts = mount_table::points_under(dir).context("failed to read the mount table")?;
    let is_elsewhere = |path: &PathBuf| {
        resolve(path) != *path || mounts.iter().any(|point| point != dir && path.starts_with(point))
    };
    let (elsewhere, movable): (Vec<_>, Vec<_>) =
        COLLECTED.iter().map(|name| dir.join(name)).partition(is_elsewhere);
    for path in elsewhere {
        set_entries_aside(&path)?;
    }
    set_aside(dir, &movable).map(drop)
}

/// Purges the data or configuration directory. Fails while an agent uses the data directory.
pub(crate) fn purge(dir: &Path, volumes: Volumes) -> anyhow::Result<()> {
    let failed = || format!("failed to delete {}", dir.display());
    let _lock = lock(Path::new(DATA))?;
    if dir.is_symlink() {
        return fs::remove_file(dir).with_context(failed);
    }
    if !dir.exists() {
        return Ok(());
    }
    teardown::unmount_all(dir).with_context(failed)?;
    let real = dir.canonicalize().with_context(failed)?;
    let mut kept = Vec::new();
    if volumes == Volumes::Keep {
        set_collected_aside(&real)?;
        kept = data_in(dir).with_context(failed)?;
    }
    let mounts = mount_table::points_under(&real).with_context(failed)?;
    kept.extend(mounts.iter().filter_map(|it| Some(dir.join(it.strip_prefix(&real).ok()?))));
    // The directory is emptied also if it is a mount point itself.
    let emptied =
        children(dir).and_then(|all| all.iter().try_for_each(|it| delete_except(it, &kept)));
    emptied.and_then(|()| delete_except(dir, &kept)).with_context(failed)
}

fn delete_except(path: &Path, kept: &[PathBuf]) -> io::Result<()> {
    if kept.iter().any(|it| it == path) {
        Ok(())
    } else if kept.iter().any(|it| it.starts_with(path)) {
        children(path)?.iter().try_for_each(|child| delete_except(child, kept))
    } else if path.is_dir() && !path.is_symlink() {
        remove_tree::remove(path)
    } else {
        fs::remove_file(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsent_audit_entries_do_not_reach_the_next_cluster() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["audit-spool.jsonl", "audit-spool.new", "notes.txt"] {
            fs::write(dir.path().join(name), "x").unwrap();
        }
        assert_eq!(data_in(dir.path()).unwrap(), [dir.path().join("notes.txt")]);
    }
}
