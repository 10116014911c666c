//! Resolves a task's `volume_mount` blocks to bind mounts of host volumes.
//!
//! `host` manages dynamic host volumes, `csi` mounts CSI volumes, and `propagation` lets the mounts
//! of tasks reach the host. `access` coordinates tasks with backups and restores, and `guard`
//! keeps them from starting without their data.
//!
//! Pure: no I/O, clock or randomness.

pub mod access;
pub(crate) mod csi;
pub mod guard;
pub mod host;
pub mod local_data;
pub(crate) mod propagation;
pub mod slept;
pub(crate) mod trash;
pub mod writers;

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use stead_model::node::HostVolumeInfo;
use stead_model::volume::{VolumeMount, VolumeRequest};

/// A bind mount from the host into a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bind {
    /// Path on the host.
    pub source: PathBuf,
    /// Absolute path inside the task.
    pub target: PathBuf,
    /// Whether the mount is read-only.
    pub read_only: bool,
    /// Whether later host mounts under `source` propagate into the task.
    pub follows_host: bool,
}

/// Failure to resolve a volume mount.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum VolumeError {
    /// The group does not define the volume.
    #[error("volume_mount of `{0}`: the group has no volume with that name")]
    Unknown(String),
    /// The host volume was removed after the allocation was placed.
    #[error(
        "host volume `{0}` is not available on this node; hint: check `client {{ host_volume \
         }}` and that its path exists"
    )]
    Missing(String),
    /// The destination is not a valid mount point.
    #[error(
        "volume_mount of `{volume}`: invalid destination `{destination}`: expected a path \
         without `..`, other than /, /dev, /proc and /sys"
    )]
    Destination {
        /// Name of the volume in the group.
        volume: String,
        /// Destination from the job.
        destination: String,
    },
}

/// Resolves `mounts` against the group's volume requests and the node's host volumes.
pub fn binds(
    mounts: &[VolumeMount],
    requests: &BTreeMap<String, VolumeRequest>,
    host_volumes: &BTreeMap<String, HostVolumeInfo>,
) -> Result<Vec<Bind>, VolumeError> {
    let bind = |mount: &VolumeMount| {
        let unknown = || VolumeError::Unknown(mount.volume.clone());
        let request = requests.get(&mount.volume).ok_or_else(unknown)?;
        let missing = || VolumeError::Missing(request.source.clone());
        let volume = host_volumes.get(&request.source).ok_or_else(missing)?;
        Ok(Bind {
            source: PathBuf::from(&volume.path),
            target: target(mount)?,
            read_only: mount.read_only || request.read_only || volume.read_only,
            follows_host: !matches!(mount.propagation_mode.as_str(), "" | "private"),
        })
    };
    mounts.iter().map(bind).collect()
}

/// Validates the destination. As in Docker, a relative path starts at the root.
pub(crate) fn target(mount: &VolumeMount) -> Result<PathBuf, VolumeError> {
    let parts = Path::new(&mount.destination).components();
    let escapes = parts.clone().any(|part| part == Component::ParentDir);
    let inside: PathBuf = parts.filter(|part| matches!(part, Component::Normal(_))).collect();
    // The container runtime populates these, and would do so inside the volume.
    let is_reserved = ["dev", "proc", "sys"].iter().any(|reserved| inside == Path::new(reserved));
    if escapes || is_reserved || inside.as_os_str().is_empty() {
        let destination = mount.destination.clone();
        return Err(VolumeError::Destination { volume: mount.volume.clone(), destination });
    }
    Ok(Path::new("/").join(inside))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(mount: VolumeMount, read_only: bool) -> Result<Bind, VolumeError> {
        let request =
            VolumeRequest { source: "disk".into(), read_only, ..VolumeRequest::default() };
        let path = "/srv/disk".to_owned();
        let volume = HostVolumeInfo { path, ..HostVolumeInfo::default() };
        let (requests, host_volumes) =
            ([("data".to_owned(), request)], [("disk".to_owned(), volume)]);
        binds(&[mount], &requests.into(), &host_volumes.into()).map(|mut binds| binds.remove(0))
    }

    fn at(destination: &str) -> VolumeMount {
        let (volume, destination) = ("data".to_owned(), destination.to_owned());
        VolumeMount { volume, destination, ..VolumeMount::default() }
    }

    #[test]
    fn mount_resolves_to_the_host_volume() {
        let resolved = resolve(at("var/lib/db/"), false).unwrap();
        assert_eq!((resolved.source, resolved.target), ("/srv/disk".into(), "/var/lib/db".into()));
        assert!(!resolved.read_only && !resolved.follows_host);
        assert!(resolve(at("/data"), true).unwrap().read_only);
        let follows = VolumeMount { propagation_mode: "host-to-task".into(), ..at("/data") };
        assert!(resolve(follows, false).unwrap().follows_host);
    }

    #[test]
    fn invalid_mounts_are_reported_by_name() {
        for invalid in ["", "/", "/a/../..", "..", "/dev/"] {
            let error = resolve(at(invalid), false).unwrap_err();
            assert!(matches!(error, VolumeError::Destination { .. }), "{invalid}: {error}");
        }
        let unknown = VolumeMount { volume: "other".into(), ..at("/data") };
        assert_eq!(resolve(unknown, false), Err(VolumeError::Unknown("other".into())));
        let requests =
            [("data".to_owned(), VolumeRequest { source: "x".into(), ..Default::default() })];
        let missing = binds(&[at("/data")], &requests.into(), &BTreeMap::new());
        assert_eq!(missing, Err(VolumeError::Missing("x".into())));
    }
}
