//! Reads the access of this node's running tasks, and finds the sockets in their host paths.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use stead_client::volume::access::{RunningTask, is_on_network_share};
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::docker_socket;
use stead_sys::error::ErrorKind;
use stead_sys::fs::open_in_root;
use stead_sys::mount_table::fd_path;
use stead_sys::tasks::blocking;

use super::Reach;
use crate::report::code;
use crate::subject::Facts;

/// Maximum number of directory entries that are read below one path, and for one request.
const MAX_ENTRIES: usize = 2_000;
const MAX_TOTAL_ENTRIES: usize = 100_000;
/// Maximum number of sockets that are listed for one path.
const MAX_SOCKETS: usize = 32;

/// Returns the corrected facts in the same order.
pub(super) async fn inspect(reach: &Reach, mut all: Vec<Facts>) -> NodeApiResult<Vec<Facts>> {
    let turn = Arc::clone(&reach.inspecting).lock_owned().await;
    let (running, data_dir) = (reach.cx.node()?.running_tasks(), reach.cx.config.data_dir.clone());
    let work = blocking(move || {
        let _turn = turn;
        let data_dir = resolved(&data_dir);
        let mut search = Search::new(&data_dir);
        for facts in &mut all {
            facts.data_dir = Some(data_dir.clone());
            observe(facts, &running);
            if facts.has_started {
                search.complete(facts);
            }
        }
        Ok(all)
    });
    work.await.map_err(|error| fail(ErrorKind::Internal, error.to_string()))
}

fn observe(facts: &mut Facts, running: &[RunningTask]) {
    let task =
        running.iter().find(|it| it.alloc.id.as_str() == facts.alloc && it.name == facts.task);
    if let Some(access) = task.and_then(|it| it.handle.access()) {
        (facts.access, facts.is_observed, facts.has_started) = (access, true, true);
        facts.gaps.clear();
    }
}

fn resolved(path: &Path) -> PathBuf {
    lossy(fs::canonicalize(path).as_deref().unwrap_or(path))
}

fn is_socket(path: &Path) -> bool {
    path.metadata().is_ok_and(|it| it.file_type().is_socket())
}

/// The sockets at or below a path.
struct Sockets {
    paths: BTreeSet<PathBuf>,
    is_complete: bool,
}

struct Search {
    /// The sockets of the host's programs, the most powerful first. They are found in a directory
    /// of any size.
    known: Vec<PathBuf>,
    done: BTreeMap<PathBuf, Sockets>,
    entries_left: usize,
}

impl Search {
    fn new(data_dir: &Path) -> Self {
        let table = fs::read("/proc/net/unix").unwrap_or_default();
        let table = String::from_utf8_lossy(&table);
        let bound: BTreeSet<&str> =
            table.lines().filter_map(|line| line.get(line.find(" /")? + 1..)).collect();
        // A path through a descriptor has a meaning only in the process that bound it.
        let bound = bound.into_iter().filter(|it| !it.starts_with("/proc/")).take(MAX_ENTRIES);
        let others =
            docker_socket::PATHS.into_iter().chain(bound).map(|it| resolved(Path::new(it)));
        let known = std::iter::once(data_dir.join("api.sock")).chain(others).collect();
        Self { known, done: BTreeMap::new(), entries_left: MAX_TOTAL_ENTRIES }
    }

    fn complete(&mut self, facts: &mut Facts) {
        for storage in &mut facts.access.storage {
            let Some(path) = storage.path.as_mut().filter(|it| it.is_absolute()) else { continue };
            *path = resolved(path);
            if storage.volume.is_some() {
                continue;
            }
            let found = self.done.entry(path.clone()).or_insert_with_key(|root| {
                let known = self.known.iter().chain([root]);
                let known = known.filter(|it| it.starts_with(root) && is_socket(it));
                let mut paths = known.take(MAX_SOCKETS).cloned().collect();
                let is_complete = !root.is_dir()
                    || is_on_network_share(root)
                    || walk(root, &mut paths, &mut self.entries_left).is_some();
                Sockets { paths, is_complete }
            });
            facts.sockets.extend(found.paths.iter().cloned());
            if !found.is_complete {
                let path = code(&path.to_string_lossy());
                facts.gaps.push(format!("only a part of {path} was searched for sockets"));
            }
        }
    }
}

/// Searches breadth first, without following symlinks. Returns `None` at a limit or an error.
fn walk(root: &Path, found: &mut BTreeSet<PathBuf>, total_left: &mut usize) -> Option<()> {
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let top = nix::fcntl::open(root, flags, Mode::empty()).ok()?;
    let (mut queue, mut left) = (VecDeque::from([PathBuf::from(".")]), MAX_ENTRIES);
    while let Some(dir) = queue.pop_front() {
        let opened = open_in_root(&top, &dir, flags, Mode::empty()).ok()?;
        for entry in fs::read_dir(fd_path(&opened)).ok()?.flatten() {
            (left, *total_left) = (left.checked_sub(1)?, total_left.checked_sub(1)?);
            let (kind, path) = (entry.file_type().ok()?, dir.join(entry.file_name()));
            let whole = root.join(path.strip_prefix(".").ok()?);
            if kind.is_socket() {
                if found.len() >= MAX_SOCKETS {
                    return None;
                }
                found.insert(lossy(&whole));
            } else if kind.is_dir() && !whole.starts_with("/proc") && !whole.starts_with("/sys") {
                queue.push_back(path);
            }
        }
    }
    Some(())
}

/// JSON cannot hold a path that is not UTF-8.
fn lossy(path: &Path) -> PathBuf {
    path.to_string_lossy().into_owned().into()
}
