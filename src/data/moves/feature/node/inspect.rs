//! Inspects the paths of a move on this node, and finds the tasks that use them.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use stead_backup::details::Directory;
use stead_backup::feature::node::{active_users, escaped_dirs, users};
use stead_backup::local::{nested_paths, paths};
use stead_client::ClientEndpoint;
use stead_client::volume::access::{DynamicVolume, is_on_network_share};
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::tasks::blocking;
use stead_sys::{clock, mount_table, quota};

use super::scan;
use crate::feature::Moves;
use crate::feature::journal::{Item, Kind};
use crate::feature::protocol::{Data, Found};

/// Timeout of file system calls that normally return at once.
const IO_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a task may still count as running after the leader has seen it stop.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Space that a copy leaves free, unless that exceeds 5% of the file system.
pub(super) const RESERVE_BYTES: u64 = 256 << 20;
/// A larger read-only file counts as different on each node.
const MAX_HASHED_BYTES: u64 = 4 << 20;
/// Trees in which a new file can run as root.
const PRIVILEGED_TREES: [&str; 4] = ["/etc", "/root", "/usr", "/var/spool"];

fn is_system(path: &Path) -> bool {
    !stead_inventory::system::holds_data(path, false)
}

/// The paths of a node that need care. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Inspector {
    /// The paths that tasks can write. A symlink below them is not followed.
    writable: Arc<Vec<PathBuf>>,
    /// The agent's own directories.
    own: Arc<Vec<PathBuf>>,
    client: ClientEndpoint,
}

impl Inspector {
    pub(crate) async fn new(cx: &Moves, items: &[Item]) -> NodeApiResult<Self> {
        let client = cx.node()?;
        let mounts = users(client).await?.into_iter().flat_map(|task| task.mounts);
        let mut writable: Vec<PathBuf> =
            mounts.filter(|mount| !mount.read_only).map(|mount| mount.source).collect();
        writable.extend(client.node().host_volumes.values().map(|it| PathBuf::from(&it.path)));
        writable.extend(items.iter().filter(|it| it.is_written).map(|it| it.path.clone()));
        writable.retain(|path| !is_system(path));
        let paths = items.iter().map(|it| it.path.clone()).collect();
        writable.extend(escaped_dirs(client, paths).await);
        let settings = client.settings();
        let own = [&cx.config.data_dir, &settings.state_dir, &settings.alloc_dir];
        let own = own.map(|dir| dir.canonicalize().unwrap_or_else(|_| dir.clone())).to_vec();
        Ok(Self { writable: Arc::new(writable), own: Arc::new(own), client: client.clone() })
    }

    /// Returns `path` without symlinks. It may be missing.
    pub(crate) async fn resolve(&self, path: &Path) -> NodeApiResult<PathBuf> {
        let (owned, writable) = (path.to_owned(), Arc::clone(&self.writable));
        let resolved = with_timeout(move || paths::resolve(&owned, &writable)).await;
        resolved.map_err(|error| fail(ErrorKind::Internal, format!("{}: {error}", path.display())))
    }

    /// Returns the private directory for copies of the `real` path. Blocks.
    pub(crate) fn work_parent(&self, real: &Path) -> io::Result<PathBuf> {
        paths::work_parent(real, &self.client.settings().state_dir.canonicalize()?, &self.writable)
    }

    /// Serves [`crate::feature::protocol::Action::ListWritten`].
    pub(crate) async fn written(&self) -> Vec<(PathBuf, String)> {
        let mut found = Vec::new();
        for (path, job) in self.client.writers().directories() {
            let (own, dir) = (Arc::clone(&self.own), path.clone());
            let has_data = move || {
                let is_local = !is_system(&dir)
                    && own.iter().all(|it| !dir.starts_with(it))
                    && !is_on_network_share(&dir);
                Ok(is_local && !stead_transfer::is_empty(&dir)?)
            };
            if with_timeout(has_data)
                .await
                .unwrap_or_else(|it| it.kind() != io::ErrorKind::NotFound)
            {
                found.push((path, job));
            }
        }
        found
    }

    /// Inspects an item on the source. `volumes` are the node's.
    pub(crate) async fn source(&self, item: &Item, volumes: &[DynamicVolume]) -> Found {
        let Some(wanted) = item.volume() else {
            return with_mounts(item, self.path(item, &item.path).await).await;
        };
        let reason = match volumes.iter().find(|it| it.volume.id == wanted.id) {
            None => "the node does not have it in use".to_owned(),
            Some(DynamicVolume { unavailable: Some(reason), .. }) => reason.clone(),
            Some(DynamicVolume { file_system: Some(mount), .. }) => {
                format!("it is on {mount}, which its options name")
            }
            Some(DynamicVolume { bound: Some(path), .. }) if item.bound.is_none() => {
                format!("its options bind {}; hint: use a bind mount instead", path.display())
            }
            Some(_) => match self.path(item, &item.path).await {
                Found::Missing => "its directory is missing".to_owned(),
                found => return found,
            },
        };
        Found::Refused(reason)
    }

    /// Inspects the place of an item on the destination.
    pub(crate) async fn target(&self, item: &Item) -> Found {
        if let Some(volume) = item.volume()
            && let Err(reason) = self.client.check_vacancy(volume).await
        {
            return Found::Refused(reason);
        }
        if !item.has_fixed_path() {
            return Found::Missing;
        }
        let found = without_mounts(item, self.path(item, &item.target_path).await);
        if item.volume().is_some() {
            registered(&item.target_path, found, &self.own)
        } else {
            found
        }
    }

    async fn path(&self, item: &Item, path: &Path) -> Found {
        let disks = self.client.check_disks(&[path.to_owned()]).await;
        let (this, path, item) = (self.clone(), path.to_owned(), item.clone());
        let found = with_timeout(move || this.examine(&path, &item)).await;
        match (found, disks) {
            (Ok(Found::Missing | Found::Data(_)), Err(cause)) => Found::Refused(cause),
            (found, _) => found.unwrap_or_else(|error| Found::Refused(error.to_string())),
        }
    }

    fn examine(&self, path: &Path, item: &Item) -> io::Result<Found> {
        let is_bind = item.kind == Kind::HostPath;
        let system = || Found::NotLocal("it belongs to the operating system".to_owned());
        if is_system(path) {
            return Ok(system());
        }
        let real = paths::resolve(path, &self.writable)?;
        if is_system(&real) {
            return Ok(system());
        }
        if real.ancestors().find(|it| it.exists()).is_some_and(is_on_network_share) {
            return Ok(Found::NotLocal("it is on a network file system".to_owned()));
        }
        let Some(meta) = paths::inspect(&real)? else { return Ok(Found::Missing) };
        if !meta.is_dir() && !meta.is_file() {
            let reason = "it is a socket or a device".to_owned();
            return Ok(if is_bind { Found::NotLocal(reason) } else { Found::Refused(reason) });
        }
        if self.own.iter().any(|dir| dir.starts_with(&real)) {
            return Ok(Found::Refused("it contains the agent's own directory".to_owned()));
        }
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
        let is_hashed = !item.is_written && meta.is_file() && meta.len() <= MAX_HASHED_BYTES;
        let content = is_hashed.then(|| std::fs::read(&real)).and_then(Result::ok);
        let hashed = content.map(|bytes| (Sha256::digest(bytes).into(), meta.mtime()));
        let hashed = hashed.or_else(|| crate::feature::standby::listing::digest(item, &real));
        Ok(Found::Data(Data {
            digest: hashed.map(|it| it.0),
            modified: hashed.map_or(0, |it| it.1),
            is_file: meta.is_file(),
            is_empty: if item.is_whole {
                scan::is_skeleton(&(real.clone(), item.cuts.clone()))?
            } else {
                stead_transfer::is_empty(&real)?
            },
            identity: format!("{}:{}:{}", boot.trim(), meta.dev(), meta.ino()),
            mounts: Vec::new(),
            parents: if item.has_plugin() { Vec::new() } else { parents(path) },
            real,
        }))
    }
}

/// Returns the directories above `path` that a new host would not create as they are.
fn parents(path: &Path) -> Vec<Directory> {
    let describe = |path: &Path| {
        let meta = path.metadata().ok().filter(|_| !is_system(path))?;
        let (uid, gid, mode) = (meta.uid(), meta.gid(), meta.mode() & 0o7777);
        ((uid, gid, mode) != (0, 0, 0o755)).then(|| Directory { path: path.into(), uid, gid, mode })
    };
    let mut all: Vec<_> = path.ancestors().skip(1).filter_map(describe).collect();
    all.reverse();
    all
}

/// Adds the mounts in an item that moves with its server. On btrfs, this reads all directories.
async fn with_mounts(item: &Item, found: Found) -> Found {
    match found {
        Found::Data(data) if item.is_whole && !data.is_file => {
            let real = data.real.clone();
            match blocking(move || nested_paths(&real)).await {
                Ok(mounts) => Found::Data(Data { mounts, ..data }),
                Err(error) => Found::Refused(error.to_string()),
            }
        }
        other => other,
    }
}

/// Refuses a place with a mount that only the destination has, because a copy stays on one file system.
fn without_mounts(item: &Item, found: Found) -> Found {
    let Found::Data(Data { real, .. }) = &found else { return found };
    let points = if item.is_whole { mount_table::points_under(real) } else { Ok(Vec::new()) };
    let is_cut = |point: &PathBuf| item.cuts_below(real).any(|cut| point.starts_with(cut));
    match points.map(|all| all.into_iter().rfind(|it| it != real && !is_cut(it))) {
        Ok(None) => found,
        Ok(Some(point)) => Found::Refused(format!(
            "{} is a mount point only on this node; hint: copy it yourself, and leave it out with \
             -skip",
            point.display()
        )),
        Err(error) => Found::Refused(error.to_string()),
    }
}

/// Restricts the place of a registered volume. The source node reports its path, and must not be able
/// to choose where the destination writes. `own` are the agent's directories.
fn registered(path: &Path, found: Found, own: &[PathBuf]) -> Found {
    let is_privileged = |real: &Path| {
        PRIVILEGED_TREES.iter().any(|tree| real.starts_with(tree))
            || own.iter().any(|dir| real.starts_with(dir))
    };
    let reason = match &found {
        Found::Missing => "does not exist; hint: create it as an empty directory",
        Found::Data(data) if is_privileged(&data.real) => {
            "is in a directory of the system or the agent; hint: copy the data yourself"
        }
        Found::Data(_) | Found::NotLocal(_) | Found::Refused(_) => return found,
    };
    let text = path.to_string_lossy();
    Found::Refused(format!("{} {reason}", stead_sys::text::escape_controls(&text, &[])))
}

async fn with_timeout<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let result = tokio::time::timeout(IO_TIMEOUT, blocking(work)).await;
    result.unwrap_or_else(|_| Err(io::Error::other("its file system does not respond")))
}

/// Fails if a task can write one of the `held` paths.
pub(crate) async fn check_unused(client: &ClientEndpoint, held: &[PathBuf]) -> NodeApiResult<()> {
    check_unused_except(client, held, &[]).await
}

/// Like [`check_unused`], without the `cuts` within those paths.
pub(super) async fn check_unused_except(
    client: &ClientEndpoint,
    held: &[PathBuf],
    cuts: &[PathBuf],
) -> NodeApiResult<()> {
    let is_held = |source: &Path| {
        let is_cut = |root: &PathBuf| {
            cuts.iter().any(|it| source.starts_with(it) && it != root && it.starts_with(root))
        };
        held.iter().any(|root| source.starts_with(root) && !is_cut(root))
    };
    let started = clock::monotonic();
    loop {
        // A task stops counting as starting only after it counts as running.
        let is_starting = client.is_starting_on(held);
        let user = active_users(client).await?.into_iter().find(|task| {
            let mut writable = task.mounts.iter().filter(|mount| !mount.read_only);
            writable.any(|mount| is_held(&mount.source))
        });
        if user.is_none() && !is_starting {
            return Ok(());
        }
        if started.elapsed() > IDLE_TIMEOUT {
            let job =
                user.map_or_else(|| "a job".to_owned(), |it| format!("job {:?}", it.alloc.job_id));
            return Err(Error::conflict(format!("{job} uses the data")).hint("stop it").into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Fails unless the file systems of the `real` paths can take `sizes` more bytes.
pub(crate) fn check_space(items: &[Item], real: &[PathBuf], sizes: &[u64]) -> io::Result<()> {
    let mut needed: BTreeMap<(u64, u64), u64> = BTreeMap::new();
    for ((item, path), size) in items.iter().zip(real).zip(sizes) {
        let dir = path.parent().filter(|_| item.is_file).unwrap_or(path);
        let space = quota::space(dir)?;
        let is_limited = item.volume().is_some_and(|volume| volume.capacity_bytes > 0);
        let reserve = if is_limited { 0 } else { RESERVE_BYTES.min(space.total / 20) };
        let sum = needed.entry((dir.metadata()?.dev(), space.total)).or_insert(reserve);
        *sum = sum.saturating_add(*size);
        if *sum > space.available {
            let [needed, free] = [*sum, space.available].map(stead_api::size::binary);
            let text = format!("{} needs {needed} of disk space, and {free} are free", item.name);
            return Err(io::Error::other(text));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_and_docker_volumes_are_data() {
        for path in ["/run/media/me/disk", "/var/lib/docker/volumes/db/_data", "/srv/a"] {
            assert!(!is_system(Path::new(path)), "{path}");
        }
        for path in ["/", "/run/docker.sock", "/var/lib/docker/volumes"] {
            assert!(is_system(Path::new(path)), "{path}");
        }
    }

    #[test]
    fn a_registered_volume_needs_an_existing_unprivileged_path() {
        let own = [PathBuf::from("/var/lib/stead")];
        let is_refused =
            |found| matches!(registered(Path::new("/srv/a"), found, &own), Found::Refused(_));
        let at =
            |real: &str| Found::Data(Data { real: real.into(), is_empty: true, ..Data::default() });
        assert!(is_refused(Found::Missing));
        assert!(is_refused(at("/etc/cron.d")));
        assert!(is_refused(at("/var/lib/stead/host_volume_plugins")));
        assert!(!is_refused(at("/srv/a")));
    }
}
