//! The copies of a server's state from before its upgrades. They are in `server/upgrades`, so they
//! are moved and purged together with the key that decrypts them.
//!
//! `TIME-VERSION.snap` is a snapshot. `TIME-VERSION.files` has the databases of a stopped agent.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use stead_sys::clock;
use stead_sys::fs::write_atomic;

const RETAINED: usize = 3;
const DATABASES: [&str; 4] = ["raft.db", "raft.db-wal", "state.db", "state.db-wal"];

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    /// Unix seconds.
    time: i64,
    version: String,
    path: PathBuf,
}

impl Entry {
    fn of(path: PathBuf) -> Option<Self> {
        let name = path.file_name()?.to_str()?;
        let stem = name.strip_suffix(".snap").or_else(|| name.strip_suffix(".files"))?;
        let (time, version) = stem.split_once('-')?;
        let (time, version) = (time.parse::<i64>().ok()?, version.to_owned());
        Some(Self { time, version, path })
    }
}

pub(crate) fn has_state(server_dir: &Path) -> bool {
    DATABASES.iter().any(|name| server_dir.join(name).exists())
}

/// Stores `snapshot`, or without one the databases, and then deletes expired copies.
pub(crate) fn save(
    server_dir: &Path,
    version: &str,
    snapshot: Option<&[u8]>,
) -> io::Result<PathBuf> {
    let dir = server_dir.join("upgrades");
    let partial = dir.join("partial");
    fs::remove_dir_all(&partial).unwrap_or_default();
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&partial)?;
    // The order must survive a clock that was set back.
    let next = list(&dir)?.last().map_or(0, |last| last.time.saturating_add(1));
    let time = next.max(clock::unix_nanos() / 1_000_000_000);
    let suffix = if snapshot.is_some() { "snap" } else { "files" };
    let path = dir.join(format!("{time}-{version}.{suffix}"));
    let written = if let Some(bytes) = snapshot {
        let file = partial.join("snapshot");
        write_atomic(&file, bytes, 0o600).and_then(|()| fs::rename(&file, &path))
    } else {
        copy_databases(server_dir, &partial).and_then(|()| fs::rename(&partial, &path))
    };
    fs::remove_dir_all(&partial).unwrap_or_default();
    written?;
    File::open(&dir)?.sync_all()?;
    for old in expired(&list(&dir)?) {
        if old.is_dir() {
            fs::remove_dir_all(old)?;
        } else {
            fs::remove_file(old)?;
        }
    }
    Ok(path)
}

fn copy_databases(from: &Path, to: &Path) -> io::Result<()> {
    for name in DATABASES.into_iter().filter(|name| from.join(name).exists()) {
        fs::copy(from.join(name), to.join(name))?;
        File::open(to.join(name))?.sync_all()?;
    }
    File::open(to)?.sync_all()
}

/// Returns the entries, oldest first.
fn list(dir: &Path) -> io::Result<Vec<Entry>> {
    let mut all: Vec<_> =
        fs::read_dir(dir)?.flatten().filter_map(|it| Entry::of(it.path())).collect();
    all.sort();
    Ok(all)
}

/// Spares the first copy of the latest version, because only it precedes all failed attempts.
fn expired(all: &[Entry]) -> Vec<&Path> {
    let first = all.last().and_then(|last| all.iter().find(|it| it.version == last.version));
    let older = all.iter().rev().skip(RETAINED);
    older.filter(|it| Some(*it) != first).map(|it| it.path.as_path()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_attempts_do_not_expire_the_first_copy() {
        let names = "1-0.1.0.snap 2-0.2.0.snap 3-0.2.0.files 4-0.2.0.files 5-0.2.0.snap \
                     6-0.2.0.snap my-own.snap";
        let all: Vec<_> = names.split(' ').filter_map(|name| Entry::of(name.into())).collect();
        assert_eq!(expired(&all), ["3-0.2.0.files", "1-0.1.0.snap"].map(Path::new));
    }
}
