//! The files of a database, which are consistent only as a set.

use std::ffi::{OsStr, OsString};
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use stead_sys::tree::Entry;

/// SQLite and `DuckDB` add these to the name of a database.
const LOG_SUFFIXES: [&str; 4] = ["-wal", "-shm", "-journal", ".wal"];
/// A directory with such an entry belongs to one database engine.
const MARKERS: [&str; 13] = [
    "PG_VERSION",
    "ibdata1",
    "aria_log_control",
    "WiredTiger",
    "appendonly.aof.manifest",
    "chunks_head",
    "influxd.bolt",
    "node.lock",
    "_dbs.couch",
    "data.mdb",
    "IDENTITY",
    "KEYREGISTRY",
    "__db.001",
];

/// Whether a directory is that of a database. `has` returns whether it has an entry of a name.
pub(crate) fn is_directory(has: impl Fn(&OsStr) -> bool) -> bool {
    let has = |name: &str| has(name.as_ref());
    MARKERS.into_iter().any(has) || (has("CURRENT") && has("LOCK"))
}

/// Returns the names of the database to which the file `name` would belong, and of its logs.
pub(crate) fn family(name: &OsStr) -> Vec<OsString> {
    let stem = LOG_SUFFIXES.iter().find_map(|it| name.as_bytes().strip_suffix(it.as_bytes()));
    let stem = stem.filter(|it| !it.is_empty()).map_or(name, OsStr::from_bytes);
    [""].iter().chain(&LOG_SUFFIXES).map(|it| [stem, it.as_ref()].into_iter().collect()).collect()
}

/// Whether the file at `path` is a SQLite database, or has a log beside it. Blocks.
pub(crate) fn has_family(path: &Path) -> bool {
    let (names, mut header) = (family(path.file_name().unwrap_or_default()), [0; 15]);
    let open = |name: &OsString| {
        Entry::root(&path.with_file_name(name)).ok().filter(|it| it.meta.is_file())
    };
    let is_read = open(&names[0])
        .is_some_and(|it| it.read().and_then(|mut it| it.read_exact(&mut header)).is_ok());
    (is_read && header == *b"SQLite format 3")
        || (path.ends_with(&names[0]) && names[1..].iter().any(|it| open(it).is_some()))
}

/// Whether the missing entry at `path` would join a database that exists in `root`. Blocks.
pub(crate) fn would_join(root: &Path, path: &Path) -> bool {
    let has = |dir: &Path, name: &OsStr| root.join(dir).join(name).symlink_metadata().is_ok();
    let mut parents = path.ancestors().skip(1);
    let names = family(path.file_name().unwrap_or_default());
    names.iter().any(|it| root.join(path).with_file_name(it).is_file())
        || parents.any(|dir| is_directory(|name| has(dir, name)))
}

/// Whether a file has a usual name of a SQLite database.
pub(crate) fn has_usual_name(path: &Path) -> bool {
    path.extension()
        .is_some_and(|it| ["db", "db3", "sqlite", "sqlite3"].iter().any(|usual| it == *usual))
}
