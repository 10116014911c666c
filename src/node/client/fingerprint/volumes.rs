//! Detects whether each host volume is local to the node or shared with others.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use stead_model::volume_claim::VolumeLocality;
use stead_sys::file_system::FileSystem;

use crate::config::{ClientConfig, HostVolume};
use crate::volume::guard::declared;

/// Types of network and cluster file systems, without the `fuse.` prefix.
const NETWORK_FILE_SYSTEMS: &[&str] = &[
    "afs",
    "beegfs",
    "ceph",
    "ceph-fuse",
    "cifs",
    "gcsfuse",
    "gfs2",
    "glusterfs",
    "juicefs",
    "lustre",
    "mfs",
    "nfs",
    "nfs4",
    "ocfs2",
    "rclone",
    "s3fs",
    "seaweedfs",
    "smb3",
    "sshfs",
];

/// Returns the volumes for which `access` still blocks after `limit` without any progress.
pub(super) fn stalled(
    mut volumes: BTreeMap<String, HostVolume>,
    access: fn(&Path),
    limit: Duration,
) -> BTreeMap<String, HostVolume> {
    let (sender, finished) = mpsc::sync_channel(volumes.len());
    volumes.retain(|name, volume| {
        let (sender, name, path) = (sender.clone(), name.clone(), volume.path.clone());
        let work = move || {
            access(&path);
            drop(sender.send(name));
        };
        std::thread::Builder::new().name("volume".to_owned()).spawn(work).is_ok()
    });
    drop(sender);
    while let Ok(name) = finished.recv_timeout(limit) {
        volumes.remove(&name);
    }
    volumes
}

/// Returns the node attribute of each volume. Without safe defaults, a local volume has none, so
/// jobs are not tied to it.
pub(super) fn attributes(
    config: &ClientConfig,
    volumes: &BTreeMap<String, HostVolume>,
) -> Vec<(String, String)> {
    if volumes.is_empty() {
        return Vec::new();
    }
    // Resolve the paths first, which triggers automounts.
    let resolve = |volume: &HostVolume| volume.path.join(".").canonicalize().unwrap_or_default();
    let paths: Vec<_> = volumes.values().map(resolve).collect();
    attributes_at(config, volumes, paths, &[])
}

/// Like [`attributes`], for volumes whose disks are missing. It does not access them.
pub(super) fn declared_attributes(
    config: &ClientConfig,
    volumes: &BTreeMap<String, HostVolume>,
) -> Vec<(String, String)> {
    if volumes.is_empty() {
        return Vec::new();
    }
    let mut shares = declared::unmounted().unwrap_or_default();
    shares.retain(|it| NETWORK_FILE_SYSTEMS.contains(&it.kind.trim_start_matches("fuse.")));
    attributes_at(config, volumes, volumes.values().map(|it| it.path.clone()).collect(), &shares)
}

fn attributes_at(
    config: &ClientConfig,
    volumes: &BTreeMap<String, HostVolume>,
    paths: Vec<PathBuf>,
    unmounted_shares: &[FileSystem],
) -> Vec<(String, String)> {
    let mounts = std::fs::read("/proc/self/mounts").unwrap_or_default();
    let mounts = String::from_utf8_lossy(&mounts);
    let mut attributes = Vec::new();
    for ((name, volume), path) in volumes.iter().zip(paths) {
        let is_shared = config.shared_volumes.contains(name)
            || is_on_network(&path, &mounts)
            || unmounted_shares.iter().any(|it| path.starts_with(&it.mount_point));
        let locality = if is_shared {
            VolumeLocality::Shared
        } else if config.safe_defaults {
            VolumeLocality::Local
        } else {
            if !volume.read_only {
                tracing::warn!(
                    "a job that uses host volume `{name}` can move to another node's directory of \
                     that name; hint: set `safe_defaults = true` to keep jobs with their data"
                );
            }
            continue;
        };
        attributes.push((VolumeLocality::attribute(name), locality.as_str().to_owned()));
    }
    attributes
}

/// Whether `path` is on a network file system now.
pub(crate) fn is_on_network_share(path: &Path) -> bool {
    let path = path.canonicalize().unwrap_or_default();
    let mounts = std::fs::read("/proc/self/mounts").unwrap_or_default();
    is_on_network(&path, &String::from_utf8_lossy(&mounts))
}

/// Whether `path` is on a network file system. `mounts` is in the format of fstab(5), in which a
/// later mount hides the earlier ones at or below its mount point.
fn is_on_network(path: &Path, mounts: &str) -> bool {
    let kind = mounts.lines().rev().find_map(|line| {
        let mut fields = line.split(' ').skip(1);
        let mount_point = fields.next()?.replace("\\040", " ");
        // The root can be listed after the mounts that were moved below it.
        fields.next().filter(|_| mount_point != "/" && path.starts_with(mount_point))
    });
    kind.is_some_and(|kind| NETWORK_FILE_SYSTEMS.contains(&kind.trim_start_matches("fuse.")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_volume_whose_access_blocks_is_stalled() {
        static DISK: std::sync::Barrier = std::sync::Barrier::new(2);
        let volume = HostVolume { path: "/a".into(), read_only: false };
        let volumes = BTreeMap::from([("a".to_owned(), volume)]);
        assert!(stalled(volumes.clone(), |_| (), Duration::MAX).is_empty());
        let block = |_: &Path| {
            DISK.wait();
        };
        assert!(stalled(volumes, block, Duration::ZERO).contains_key("a"));
        DISK.wait();
    }

    #[test]
    fn the_innermost_mount_decides() {
        let mounts = "/dev/sda1 / ext4 rw 0 0\n\
            systemd-1 /mnt/nas autofs rw 0 0\n\
            nas:/export /mnt/nas nfs4 rw 0 0\n\
            /dev/sdb1 /mnt/nas/cache xfs rw 0 0\n\
            box: /mnt/storage\\040box fuse.sshfs rw 0 0\n\
            a:b /mnt/pool fuse.mergerfs rw 0 0\n";
        let is_shared = |path: &str| is_on_network(Path::new(path), mounts);
        assert!(is_shared("/mnt/nas/photos") && is_shared("/mnt/storage box"));
        assert!(
            !["/srv", "/mnt/nas2", "/mnt/nas/cache/db", "/mnt/pool"].into_iter().any(is_shared)
        );
    }

    #[test]
    fn local_volumes_are_reported_only_with_safe_defaults() {
        let dir = tempfile::tempdir().unwrap();
        let volume = HostVolume { path: dir.path().to_owned(), read_only: false };
        let volumes = [("a".to_owned(), volume.clone()), ("b".to_owned(), volume)].into();
        let mut config = ClientConfig::new(dir.path().to_owned(), dir.path().to_owned());
        config.shared_volumes.insert("b".to_owned());
        let values = |config: &ClientConfig| -> Vec<String> {
            attributes(config, &volumes).into_iter().map(|(_, value)| value).collect()
        };
        assert_eq!(values(&config), ["local", "shared"]);
        config.safe_defaults = false;
        assert_eq!(values(&config), ["shared"]);
    }
}
