//! Container options that few tasks use: an image archive in the task directory, and Podman's
//! memory and mount options.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_model::user_namespace::Mode;
use stead_sys::text::excerpt;

use super::compose_options::ComposeOptions;
use crate::cgroup::limits::Limits;
use crate::config::Keys;
use crate::user_namespace::Request;
use crate::{DriverError, Settings};

/// The kernel's default. With 0, a cgroup of v1 would not use the swap that it is allowed.
const DEFAULT_SWAPPINESS: u64 = 60;

/// A mount flag that takes something away.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Restriction {
    Exec,
    Suid,
    Dev,
}

/// An entry of Podman's `tmpfs`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tmpfs {
    pub target: PathBuf,
    /// Validated options of tmpfs(5) that limit its size.
    pub size_options: Vec<String>,
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub read_only: bool,
    /// Whether it starts with the image's files at `target`.
    pub copies_image: bool,
}

/// The options. All are unset by default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Extras {
    /// Image archive, relative to the task directory. Only the agent reads it.
    #[serde(skip)]
    pub archive: Option<PathBuf>,
    /// Soft memory reservation, in bytes.
    pub memory_reservation: Option<u64>,
    /// See [`Limits::memory_and_swap`].
    pub memory_and_swap: Option<u64>,
    pub swappiness: Option<u64>,
    pub tmpfs: Vec<Tmpfs>,
    /// Restrictions of the binds and of `tmpfs`, by target.
    pub restrictions: BTreeMap<PathBuf, BTreeSet<Restriction>>,
    /// Leaves the image's `/etc/resolv.conf` in place.
    pub keeps_resolv_conf: bool,
    /// Host path of the profile that replaces the default seccomp filter.
    pub seccomp_profile: Option<PathBuf>,
    pub compose: ComposeOptions,
    /// The container's own choice. Only the agent reads it.
    #[serde(skip)]
    pub user_namespace_mode: Mode,
    /// The client sets it.
    pub user_namespace: Option<Request>,
    /// Host directories in which the job's containers can create symlinks. The client sets them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub writable_sources: BTreeSet<PathBuf>,
    /// The path without symlinks of each host source, or the error. The client sets them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub real_sources: BTreeMap<PathBuf, Result<PathBuf, String>>,
    /// The paths to hide in a root of host directories.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub agent_files: BTreeSet<PathBuf>,
}

impl Extras {
    /// Reads a docker config. As in Nomad, `load` is below `local`, even with a leading slash.
    pub(super) fn of_docker(keys: &Keys<'_>, settings: &Settings) -> Result<Self, DriverError> {
        let load = keys.text("load")?.filter(|path| !path.is_empty());
        let archive = load.map(|path| {
            in_task_dir(&format!("local/{path}"))
                .ok_or_else(|| keys.invalid("load", format!("{path:?} leaves the task directory")))
        });
        let swappiness = keys.unsigned("mem_swappiness")?;
        if swappiness > Some(100) {
            return Err(keys.invalid("mem_swappiness", "must be between 0 and 100"));
        }
        // As in Docker, -1 means unlimited.
        let total = keys.integer("memswap_limit")?.filter(|bytes| *bytes != 0);
        Ok(Self {
            archive: archive.transpose()?,
            memory_and_swap: total.map(|bytes| u64::try_from(bytes).unwrap_or(u64::MAX)),
            swappiness: swappiness.or_else(|| total.map(|_| DEFAULT_SWAPPINESS)),
            compose: ComposeOptions::parse(keys, settings)?,
            user_namespace_mode: user_namespace_mode(keys, "userns_mode")?,
            ..Self::default()
        })
    }

    /// Whether nothing needs to be stored for the shim.
    pub(crate) fn is_unset(&self) -> bool {
        Self { archive: None, user_namespace_mode: Mode::Unset, ..self.clone() } == Self::default()
    }

    /// Applies the memory options. `reserved` is the task's `memory` in bytes, which the scheduler
    /// has set aside and a reservation therefore cannot exceed.
    pub(super) fn apply(&self, limits: &mut Limits, reserved: u64) {
        let reservation = self.memory_reservation.map(|bytes| bytes.min(reserved));
        limits.reservation = reservation.or(limits.reservation);
        (limits.memory_and_swap, limits.swappiness) = (self.memory_and_swap, self.swappiness);
    }
}

pub(super) fn user_namespace_mode(keys: &Keys<'_>, key: &str) -> Result<Mode, DriverError> {
    let text = keys.text(key)?.unwrap_or_default();
    Mode::parse(&text).map_err(|problem| {
        keys.invalid(key, format!("invalid value `{}`: {problem}", excerpt(&text)))
    })
}

/// Normalizes a path that is relative to the task directory. Returns `None` if it leaves it.
pub(super) fn in_task_dir(path: &str) -> Option<PathBuf> {
    let mut clean = PathBuf::new();
    for part in Path::new(path).components() {
        match part {
            Component::Normal(name) => clean.push(name),
            Component::CurDir => {}
            Component::ParentDir if clean.pop() => {}
            Component::ParentDir | Component::RootDir | Component::Prefix(_) => return None,
        }
    }
    Some(clean)
}
