//! ◆ Which directories of the host a task sees as volumes of its group. CSI comes with its issue: a job that asks for it waits
//! and says so.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use stead_model::node::HostVolumeInfo;
use stead_model::volume::{VolumeMount, VolumeRequest};

/// A directory of the host as a task sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bind {
    /// On the host.
    pub source: PathBuf,
    /// Inside, absolute.
    pub target: PathBuf,
    /// The task may not write through it.
    pub read_only: bool,
    /// What the host mounts below the directory later is seen, too.
    pub follows_host: bool,
}

/// Why a task cannot have its volumes.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum VolumeError {
    /// The group does not ask for it.
    #[error("volume_mount of `{0}`: the group has no volume of that name")]
    Unknown(String),
    /// It went after the allocation was placed.
    #[error(
        "host volume `{0}`: this node does not have it (`client {{ host_volume }}` in its configuration, and the path exists)"
    )]
    Missing(String),
    /// Nothing can be mounted there.
    #[error(
        "volume_mount of `{volume}`: nothing can be mounted at `{destination}`; name a directory of the task's own"
    )]
    Destination {
        /// The volume's name in the group.
        volume: String,
        /// As the job says.
        destination: String,
    },
}

/// What `mounts` of a task show, of the volumes that its group asks for, on a node that has those.
pub fn binds(
    mounts: &[VolumeMount],
    asked: &BTreeMap<String, VolumeRequest>,
    has: &BTreeMap<String, HostVolumeInfo>,
) -> Result<Vec<Bind>, VolumeError> {
    let bind = |mount: &VolumeMount| {
        let unknown = || VolumeError::Unknown(mount.volume.clone());
        let request = asked.get(&mount.volume).ok_or_else(unknown)?;
        let missing = || VolumeError::Missing(request.source.clone());
        let volume = has.get(&request.source).ok_or_else(missing)?;
        Ok(Bind {
            source: PathBuf::from(&volume.path),
            target: target(mount)?,
            read_only: mount.read_only || request.read_only || volume.read_only,
            follows_host: !matches!(mount.propagation_mode.as_str(), "" | "private"),
        })
    };
    mounts.iter().map(bind).collect()
}

/// Docker: a path that is not absolute is one below the root.
fn target(mount: &VolumeMount) -> Result<PathBuf, VolumeError> {
    let parts = Path::new(&mount.destination).components();
    let leads_out = parts.clone().any(|part| part == Component::ParentDir);
    let inside: PathBuf = parts.filter(|part| matches!(part, Component::Normal(_))).collect();
    // What the runtime fills itself it would fill there.
    let is_its_own = ["dev", "proc", "sys"].iter().any(|own| inside == Path::new(own));
    if leads_out || is_its_own || inside.as_os_str().is_empty() {
        let destination = mount.destination.clone();
        return Err(VolumeError::Destination { volume: mount.volume.clone(), destination });
    }
    Ok(Path::new("/").join(inside))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn look(mount: VolumeMount, read_only: bool) -> Result<Bind, VolumeError> {
        let request =
            VolumeRequest { source: "disk".into(), read_only, ..VolumeRequest::default() };
        let path = "/srv/disk".to_owned();
        let volume = HostVolumeInfo { path, ..HostVolumeInfo::default() };
        let (asked, has) = ([("data".to_owned(), request)], [("disk".to_owned(), volume)]);
        binds(&[mount], &asked.into(), &has.into()).map(|mut binds| binds.remove(0))
    }

    fn at(destination: &str) -> VolumeMount {
        let (volume, destination) = ("data".to_owned(), destination.to_owned());
        VolumeMount { volume, destination, ..VolumeMount::default() }
    }

    #[test]
    fn a_task_sees_the_directory_that_the_node_calls_so() {
        let seen = look(at("var/lib/db/"), false).unwrap();
        assert_eq!((seen.source, seen.target), ("/srv/disk".into(), "/var/lib/db".into()));
        assert!(!seen.read_only && !seen.follows_host);
        assert!(look(at("/data"), true).unwrap().read_only);
        let follows = VolumeMount { propagation_mode: "host-to-task".into(), ..at("/data") };
        assert!(look(follows, false).unwrap().follows_host);
    }

    #[test]
    fn what_cannot_be_mounted_is_told_by_its_name() {
        for odd in ["", "/", "/a/../..", "..", "/dev/"] {
            let error = look(at(odd), false).unwrap_err();
            assert!(matches!(error, VolumeError::Destination { .. }), "{odd}: {error}");
        }
        let unknown = VolumeMount { volume: "other".into(), ..at("/data") };
        assert_eq!(look(unknown, false), Err(VolumeError::Unknown("other".into())));
        let asked =
            [("data".to_owned(), VolumeRequest { source: "x".into(), ..Default::default() })];
        let missing = binds(&[at("/data")], &asked.into(), &BTreeMap::new());
        assert_eq!(missing, Err(VolumeError::Missing("x".into())));
    }
}
