//! Measures a volume, and finds a database in it by the files that its engine keeps. Internal, with no
//! stable API.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_sys::text::has_extension;
use stead_sys::tree::{Entry, Found};

/// The size above which a volume without a database is a library.
pub const LARGE_BYTES: u64 = 1 << 30;
/// Number of entries after which the search of a large volume ends.
const SEARCHED_ENTRIES: usize = 100_000;
/// The same for any volume.
const MAX_ENTRIES: usize = 1_000_000;

// PostgreSQL, MySQL, MariaDB, MongoDB, Redis, Prometheus, InfluxDB, ClickHouse, Elasticsearch and CouchDB.
const SERVER_FILES: [&str; 12] = [
    "PG_VERSION",
    "ibdata1",
    "aria_log_control",
    "WiredTiger",
    "dump.rdb",
    "appendonly.aof",
    "appendonlydir",
    "chunks_head",
    "influxd.bolt",
    "format_version.txt",
    "node.lock",
    "_dbs.couch",
];
// LMDB, RocksDB, Badger and Berkeley DB.
const EMBEDDED_FILES: [&str; 4] = ["data.mdb", "IDENTITY", "KEYREGISTRY", "__db.001"];
const EMBEDDED_EXTENSIONS: [&str; 8] =
    ["bolt", "db-wal", "db3", "duckdb", "fdb", "ldb", "sqlite", "sqlite3"];
/// The offset and the magic bytes of SQLite, H2 and bbolt. Other files also end with `.db`, such as
/// the thumbnails of Windows.
const HEADERS: [(usize, &[u8]); 3] =
    [(0, b"SQLite format 3"), (0, b"H:2,"), (16, &[0xED, 0xDA, 0x0C, 0xED])];

/// The kinds of databases, with the one that a second writer harms most at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Database {
    /// A library in the app's own process writes it.
    Embedded,
    Server,
}

/// The result of [`read`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contents {
    /// The disk space of all but an empty top directory.
    pub bytes: u64,
    /// Whether the search has ended early, so that `bytes` is a lower bound.
    pub is_partial: bool,
    pub database: Option<Database>,
    /// The number of directories between the top and the nearest file of that database.
    pub depth: usize,
}

fn database(name: &OsStr, entry: &Entry) -> Option<Database> {
    let has_header = || {
        let mut start = [0; 20];
        entry.read().and_then(|mut file| file.read_exact(&mut start)).is_ok()
            && HEADERS.iter().any(|(offset, magic)| start[*offset..].starts_with(magic))
    };
    if SERVER_FILES.iter().any(|it| name == *it) {
        return Some(Database::Server);
    }
    let is_embedded = EMBEDDED_FILES.iter().any(|it| name == *it)
        || has_extension(name, &EMBEDDED_EXTENSIONS)
        || ((name == "db" || has_extension(name, &["db"])) && entry.meta.is_file() && has_header());
    is_embedded.then_some(Database::Embedded)
}

/// Searches a file or a directory, nearest to the root first. Skips other mounts and the `excluded`
/// relative paths. Blocks.
pub(crate) fn read(root: &Path, excluded: &[String]) -> io::Result<Contents> {
    let (top, mut found) = (Entry::root(root)?, Contents::default());
    if !top.meta.is_dir() {
        let database = database(root.file_name().unwrap_or_default(), &top);
        return Ok(Contents { bytes: top.allocated(), database, ..found });
    }
    let (mut pending, mut entries) = (VecDeque::from([PathBuf::new()]), 0);
    while let Some(parent) = pending.pop_front() {
        // A running task may have replaced the directory.
        let Ok(Found::Entry(dir)) = top.find(Path::new(".").join(&parent)) else { continue };
        for name in if dir.meta.is_dir() { dir.names()? } else { Vec::new() } {
            entries += 1;
            if entries > if found.bytes > LARGE_BYTES { SEARCHED_ENTRIES } else { MAX_ENTRIES } {
                return Ok(Contents { is_partial: true, ..found });
            }
            let path = parent.join(&name);
            let Found::Entry(entry) = dir.find(&name)? else { continue };
            if excluded.iter().any(|it| path == Path::new(it)) {
                continue;
            }
            // Download clients link each film into the library.
            let links = if entry.meta.is_dir() { 1 } else { entry.meta.nlink().max(1) };
            found.bytes = found.bytes.saturating_add(entry.allocated() / links);
            let database = database(&name, &entry);
            if database > found.database {
                (found.database, found.depth) = (database, parent.components().count());
            }
            if entry.meta.is_dir() {
                pending.push_back(path);
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_database_is_found_by_its_files_and_not_by_the_name_of_its_folder() {
        let sqlite = "SQLite format 3\0 and its first page";
        for (path, text, expected) in [
            ("a/b/PG_VERSION", "15", Some(Database::Server)),
            ("Plug-in Support/library.db", sqlite, Some(Database::Embedded)),
            ("holiday/Thumbs.db", "a compound file of Windows", None),
            ("postgresql/db/film.mkv", sqlite, None),
            ("cache/index.db", sqlite, None),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let root = dir.path().canonicalize().unwrap();
            assert_eq!(read(&root, &[]).unwrap(), Contents::default());
            fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            fs::write(root.join(path), text).unwrap();
            std::os::unix::fs::symlink("/", root.join("host")).unwrap();
            let found = read(&root, &["cache".to_owned()]).unwrap();
            assert_eq!((found.database, found.is_partial), (expected, false), "{path}");
        }
    }
}
