//! The downloaded indexes, on the leader's disk. A missing or damaged file is downloaded again.
//!
//! A file's first line has the [`Contents`]. For a repository, each further line has an ID, a space
//! and the entry's [`Files`].

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};

use serde_json::json;
use sha2::{Digest as _, Sha256};
use stead_compose::catalog::IndexSource;
use stead_sys::tasks::blocking;

use crate::entry::Files;
use crate::listing::Contents;

const DIRECTORY: &str = "catalog";

pub(super) fn path(data_dir: &Path, source: &IndexSource) -> PathBuf {
    data_dir.join(DIRECTORY).join(format!("{:x}", Sha256::digest(json!(source).to_string())))
}

pub(super) fn line(id: &str, files: &Files) -> String {
    format!("{id} {}\n", json!(files))
}

pub(super) async fn write(path: PathBuf, contents: &Contents, mut lines: String) -> io::Result<()> {
    lines.insert_str(0, &format!("{}\n", serde_json::to_string(contents)?));
    blocking(move || {
        path.parent().map(std::fs::create_dir_all).transpose()?;
        stead_sys::fs::write_atomic(&path, lines.as_bytes(), 0o600)
    })
    .await
}

/// Returns the rest of the first line that starts with `prefix`.
async fn find(path: PathBuf, prefix: String) -> Option<String> {
    let found = blocking(move || {
        let mut lines = BufReader::new(File::open(path)?).lines().map_while(Result::ok);
        Ok(lines.find_map(|line| line.strip_prefix(prefix.as_str()).map(str::to_owned)))
    });
    found.await.ok().flatten()
}

pub(super) async fn contents(path: PathBuf) -> Option<Contents> {
    stead_sys::json::from_str(&find(path, String::new()).await?).ok()
}

pub(super) async fn files(path: PathBuf, id: &str) -> Option<Files> {
    stead_sys::json::from_str(&find(path, format!("{id} ")).await?).ok()
}

/// Deletes all files but `kept`. A failure only wastes space until the next call.
pub(super) async fn prune(data_dir: &Path, kept: Vec<PathBuf>) {
    let directory = data_dir.join(DIRECTORY);
    let pruned = blocking(move || {
        let paths = std::fs::read_dir(directory)?.flatten().map(|entry| entry.path());
        paths.filter(|path| !kept.contains(path)).try_for_each(std::fs::remove_file)
    });
    drop(pruned.await);
}
