//! Lets a bind mount of Docker's volume directory follow the volumes that `import docker` has moved.
//!
//! A path inside such a volume becomes the same path in stead's volume. The directory itself
//! becomes a view with `NAME/_data` for the volumes of both engines, as of the task's start.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use stead_driver::{HostSource, Mount, Plan};
use stead_model::image_volume;
use stead_sys::sort::CollectMap as _;
use stead_sys::tasks::blocking;

use super::Stage;
use super::record::Phase;
use crate::context::ClientContext;

const DATA: &str = "_data";
/// Applies without a record, as on a node to which the volumes were moved or restored.
const DEFAULT_ROOT: &str = "/var/lib/docker/volumes";
/// The parent of each namespace's view, in the state directory.
pub const VIEWS_DIR: &str = "docker-volumes";

/// The name of stead's volume, followed by any subdirectory, by the real path of Docker's `_data`.
pub type Moved = BTreeMap<PathBuf, PathBuf>;

fn file(state_dir: &Path, namespace: &str) -> PathBuf {
    state_dir.join(format!("docker-volumes-{namespace}.json"))
}

fn read(file: &Path) -> io::Result<Moved> {
    match fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Moved::new()),
        bytes => Ok(stead_sys::json::from_slice(&bytes?)?),
    }
}

/// Returns the volume's name and the path in it, for a path in a volume that has moved.
pub fn successor(state_dir: &Path, namespace: &str, path: &Path) -> Option<PathBuf> {
    path.iter().find(|part| *part == DATA)?;
    let moved = read(&file(state_dir, namespace)).ok()?;
    moved.iter().find_map(|(dir, to)| Some(to.join(path.strip_prefix(dir).ok()?)))
}

/// Changes the record of a namespace. The caller holds the import's lock.
pub fn edit(state_dir: &Path, namespace: &str, change: impl FnOnce(&mut Moved)) -> io::Result<()> {
    let file = file(state_dir, namespace);
    let mut moved = read(&file)?;
    change(&mut moved);
    stead_sys::fs::write_atomic(&file, &serde_json::to_vec(&moved)?, 0o600)
}

/// Whether a bind mount of `source` follows the data in `dir`. A view of the whole host does not.
pub fn reaches(source: &Path, dir: &Path) -> bool {
    source.starts_with(dir) || (dir.starts_with(source) && source.parent().is_some())
}

/// Returns the host path for a volume's name that is followed by a path in that volume.
pub fn locate(volumes: &BTreeMap<String, PathBuf>, path: &Path) -> Option<PathBuf> {
    let mut parts = path.iter();
    Some(volumes.get(parts.next()?.to_str()?)?.iter().chain(parts).collect())
}

pub(super) async fn follow(
    client: &ClientContext,
    namespace: &str,
    plan: &mut Plan,
) -> io::Result<()> {
    let file = file(&client.settings.state_dir, namespace);
    let mut names_default = false;
    plan.expand_binds(|source| {
        names_default |= source.starts_with(DEFAULT_ROOT);
        Ok(Vec::new())
    })?;
    if !names_default && !file.exists() {
        return Ok(());
    }
    client.host_volumes.reached(Stage::Loaded).await;
    let volumes = (client.host_volumes.state().entries.values())
        .map(|entry| &entry.record)
        .filter(|it| it.volume.namespace == namespace && it.volume.is_named())
        .filter(|it| it.phase == Phase::Created && it.mount.is_none())
        .map(|it| (it.volume.name.clone(), it.path().to_owned()))
        .collect();
    let (mut changed, view) =
        (plan.clone(), client.settings.state_dir.join(VIEWS_DIR).join(namespace));
    *plan = blocking(move || {
        let moved = read(&file)?;
        changed
            .expand_binds(|it| expand(&HostSource::resolve(it).real, &moved, &volumes, &view))?;
        Ok(changed)
    })
    .await?;
    Ok(())
}

/// Returns the mounts for a bind of `source`. Their mount points are created in `view`, because
/// Docker's disappear with its volumes.
fn expand(
    source: &Path,
    moved: &Moved,
    volumes: &BTreeMap<String, PathBuf>,
    view: &Path,
) -> io::Result<Vec<Mount>> {
    let mut roots = moved.keys().filter_map(|dir| dir.ancestors().nth(2));
    let default = Some(Path::new(DEFAULT_ROOT))
        .filter(|it| source.starts_with(it) && !it.join("metadata.db").exists());
    let Some(root) = roots.find(|root| reaches(source, root)).or(default) else {
        return Ok(Vec::new());
    };
    let lost =
        moved.iter().find(|(dir, to)| source.starts_with(dir) && locate(volumes, to).is_none());
    if let Some((dir, to)) = lost {
        return Err(io::Error::other(format!(
            "{} is now the volume {}, which this node lacks; hint: restore it, or change the mount",
            dir.display(),
            to.display()
        )));
    }
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    let left: BTreeSet<PathBuf> = entries
        .map(|it| it.path().join(DATA))
        .filter(|it| it.is_dir() && !moved.contains_key(it))
        .collect();
    let named = volumes.iter().filter(|(name, _)| {
        !image_volume::is_name(name) && moved.values().all(|to| to != Path::new(name))
    });
    let mut dirs: BTreeMap<PathBuf, PathBuf> = named
        .map(|(name, dir)| (root.join(name).join(DATA), dir.clone()))
        .chain(left.into_iter().map(|dir| (dir.clone(), dir)))
        .chain(moved.iter().filter_map(|(dir, to)| Some((dir.clone(), locate(volumes, to)?))))
        .collect_map();
    dirs.retain(|dir, _| dir.starts_with(root) && reaches(source, dir));
    if dirs.iter().all(|(dir, current)| dir == current)
        && !moved.keys().any(|dir| reaches(source, dir))
    {
        return Ok(Vec::new());
    }
    let mount = |dir: &Path, current: &Path, read_only| Mount {
        source: current.iter().chain(source.iter().skip(dir.iter().count())).collect(),
        target: dir.iter().skip(source.iter().count()).collect(),
        read_only,
        follows_host: false,
    };
    let mut mounts: Vec<_> = dirs.iter().map(|(dir, current)| mount(dir, current, false)).collect();
    if dirs.keys().any(|dir| source.starts_with(dir)) {
        return Ok(mounts);
    }
    if !source.starts_with(root) {
        fs::create_dir_all(root)?;
    }
    fs::create_dir_all(view)?;
    for point in dirs.keys().filter_map(|dir| Some(view.join(dir.strip_prefix(root).ok()?))) {
        fs::create_dir_all(&point)?;
        for dir in point.ancestors().take(3) {
            fs::set_permissions(dir, fs::Permissions::from_mode(0o755))?;
        }
    }
    mounts.insert(0, mount(root, view, true));
    Ok(mounts)
}
